//! Shell. One attempt at a batch, up to its commit: locks and fetches keys in rounds, and rehearses
//! the requests after each.

mod databases;
mod locking;
mod modes;
mod scan;
mod threads;
mod votes;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commands::Growth;
use resp::redis::Refusal;
use ring::{DatabaseSet, Point};
use runner::{Budget, Finished, Needs, Progress, Rehearsal, Responses, Verdict};
use store::RecordKey;
use tokio::time::{Instant, sleep, timeout};
use transactions::{
    Failure, Lock, LockOptions, MAX_ITEMS, Part, Priority, RENEW_INTERVAL, Request, Response,
    Ticket, TransactionId, write_bytes,
};

use super::Transactions;
use super::candidacy::{may_yield, options};
use super::cause::Cause;
use super::commit::Commit;
use super::job::{Job, is_obsolete};
use super::link::{Fault, StepKind, StepLink};
use super::memory::{self, Reservation};
use super::routes::{Peer, Routes, empty_lock};
use super::scheduler::{Batch, HolderId, PATIENCE};
use crate::error_replies::{MORE_MEMORY, refusal_reply};
use crate::routing::table::ShardIndex;
pub(super) use databases::Conclusion;
use modes::Modes;
use votes::{Effects, Parts};

/// The memory for a declared key in all the structures of an attempt.
const KEY_BYTES: usize = 512;
/// An attempt may go on fetching for this many times the limit on a script's CPU time.
const MAX_TIME_FACTOR: u32 = 24;

/// Why an attempt has ended without any effect.
#[derive(Debug)]
pub(super) enum AbortReason {
    /// All requests can try again.
    Retry(Cause),
    /// The requests with these ascending indexes must wait for a key. Without a cause, another
    /// batch of this worker has it, or another worker is its nominee.
    Blocked { key: RecordKey, cause: Option<Cause>, requests: Vec<usize> },
    /// The batch needs this many bytes, which are not free.
    Memory(usize),
    /// A request takes long, and would delay unrelated ones.
    Slow,
    /// The tentative requests with these ascending indexes have found something to write.
    Writes(Vec<usize>),
    /// A request is no longer wanted.
    Obsolete,
    /// Some request would always get this error reply.
    Error(Bytes),
}

impl From<Fault> for AbortReason {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Transient(cause, _) => Self::Retry(cause),
            Fault::Permanent(error) => Self::Error(error),
        }
    }
}

/// An attempt's standing with one shard.
#[derive(Clone, Copy)]
enum Standing {
    Unasked,
    Locking,
    Locked(Ticket),
    /// It has traded its ticket for a snapshot.
    Listing,
}

/// The requests of one round.
type Locks = BTreeMap<ShardIndex, Lock>;

pub(super) struct Attempt<'a, 'batch> {
    pub(super) id: TransactionId,
    service: &'a Transactions,
    holder: HolderId,
    pub(super) batch: &'batch Batch<Job>,
    priority: Priority,
    started: Instant,
    routes: Rc<Routes>,
    /// One for each of the routes' shards.
    standings: Vec<Cell<Standing>>,
    /// The sizes of the values that shards have left out of their responses.
    withheld: RefCell<HashMap<Bytes, usize>>,
    options: LockOptions,
    modes: RefCell<Modes>,
    /// The databases that it has locked in order to list them.
    listed: Cell<DatabaseSet>,
    /// Whether a client caches one of its keys.
    pub(super) is_tracked: Cell<bool>,
}

impl<'a, 'batch> Attempt<'a, 'batch> {
    pub(super) fn new(
        service: &'a Transactions,
        holder: HolderId,
        batch: &'batch Batch<Job>,
        priority: Priority,
    ) -> Self {
        let routes = service.routes();
        Self {
            id: TransactionId(service.random()),
            service,
            holder,
            batch,
            priority,
            started: service.thread.now(),
            standings: vec![Cell::new(Standing::Unasked); routes.peers.len()],
            routes,
            withheld: RefCell::default(),
            options: options(service, batch),
            modes: RefCell::new(Modes::of(batch)),
            is_tracked: Cell::new(false),
            listed: Cell::default(),
        }
    }

    pub(super) fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.batch.entries.iter().map(|entry| &entry.job)
    }

    fn shards(&self) -> impl Iterator<Item = (ShardIndex, &Peer, Standing)> {
        let shards = (0..).zip(&self.routes.peers).zip(&self.standings);
        shards.map(|((index, peer), standing)| (index, peer, standing.get()))
    }

    fn tickets(&self) -> impl Iterator<Item = (ShardIndex, &Peer, Ticket)> {
        self.shards().filter_map(|(index, peer, standing)| match standing {
            Standing::Locked(ticket) => Some((index, peer, ticket)),
            Standing::Unasked | Standing::Locking | Standing::Listing => None,
        })
    }

    /// A part without writes for each ticket.
    fn parts(&self) -> Parts {
        Parts::from_iter(self.tickets().map(|(index, peer, ticket)| {
            let shard = Some(peer.clone());
            (index, Part { shard, ticket, writes: Vec::new(), growth: Growth::None })
        }))
    }

    fn peer(&self, shard: ShardIndex) -> Result<&Peer, AbortReason> {
        self.routes.peers.get(shard as usize).ok_or_else(internal_error)
    }

    fn stop_renewing(&self) {
        self.tickets()
            .for_each(|(index, ..)| self.standings[index as usize].set(Standing::Listing));
    }

    fn check_wanted(&self) -> Result<(), AbortReason> {
        let is_obsolete = self.jobs().any(|job| is_obsolete(self.service, job));
        if is_obsolete { Err(AbortReason::Obsolete) } else { Ok(()) }
    }

    /// Sends a step that changes no key, and waits for its response for a limited time.
    async fn call(&self, link: &Rc<StepLink>, frame: Bytes) -> Result<Response, Fault> {
        let answer = timeout(self.patience(), link.send(self.id, frame, StepKind::Other));
        let result = answer.await.map_err(|_| link.silence())?.result;
        result.map_err(|(Failure::Refused(fault) | Failure::Unknown(fault))| fault)
    }

    /// Whether starting over voluntarily cannot starve a request.
    pub(super) fn may_yield(&self) -> bool {
        may_yield(self.batch)
    }

    fn budget(&self) -> Budget {
        let thread = &self.service.thread;
        memory::budget(&thread.config, thread.max_value_bytes.get())
    }

    fn patience(&self) -> Duration {
        self.jobs().map(|job| job.patience).max().unwrap_or(PATIENCE)
    }

    /// A request that only renews the shard's ticket, or asks for one.
    fn new_lock(&self, shard: ShardIndex) -> Lock {
        let ticket = self.tickets().find(|(index, ..)| *index == shard).map(|(.., it)| it);
        Lock { ticket, options: self.options.clone(), ..empty_lock(self.priority, self.batch.mode) }
    }

    /// Renews the tickets, until dropped. The next step finds out if one has ended.
    pub(super) async fn renew(&self) -> ! {
        loop {
            sleep(RENEW_INTERVAL).await;
            for (index, peer, _) in self.tickets() {
                drop(peer.send(self.id, &Request::Lock(self.new_lock(index))));
            }
        }
    }

    /// The steps that release whatever the attempt has locked or queued for.
    pub(super) fn abort(&self) -> Commit {
        let asked = self.shards().filter(|(.., standing)| !matches!(standing, Standing::Unasked));
        Commit::abort(asked.map(|(_, peer, _)| Some(peer.clone())).collect())
    }

    /// Returns the requests' results, which count only once the effects are committed.
    pub(super) async fn rehearse(
        &self,
        memory: &mut Reservation,
    ) -> Result<(Vec<Verdict>, Effects), AbortReason> {
        let Transactions { thread, hints, .. } = self.service;
        let budget = self.budget();
        let requests = self.jobs().map(|job| Arc::clone(&job.request)).collect();
        let (mut rehearsal, mut needs) = Rehearsal::start(
            requests,
            budget,
            self.service.random(),
            thread.clock.unix_micros(),
            &hints.borrow(),
        );
        let max_keys = (thread.config.clients_bytes_max / 4 / KEY_BYTES).min(MAX_ITEMS);
        if needs.keys.len() > max_keys {
            let text = format!(
                "ERR transaction is over the limit of {max_keys} keys; split it, or {MORE_MEMORY}"
            );
            return Err(AbortReason::Error(refusal_reply(&text)));
        }
        loop {
            let responses =
                self.round(needs, rehearsal.n_bytes(), Some(&rehearsal), memory).await?;
            rehearsal.absorb(responses);
            let (advanced, progress) = self.advance(rehearsal, memory).await?;
            rehearsal = advanced;
            let Progress::Needs(more) = progress else { break };
            self.claim(&more, &rehearsal)?;
            needs = more;
        }
        if self.options.is_no_touch {
            Box::pin(self.touch(&rehearsal)).await?;
        }
        thread.counters.transactions.skews.add(usize::from(rehearsal.has_skewed_clocks()));
        if !rehearsal.commit_wait(thread.clock.monotonic()).is_zero() {
            Box::pin(self.wait_for_clocks(&mut rehearsal)).await?;
        }
        let rehearsal_bytes = rehearsal.n_bytes();
        let Finished { verdicts, writes, origins, messages, tracked, reports } =
            rehearsal.finish(&mut hints.borrow_mut());
        self.record_writes(&writes);
        for (index, report) in reports {
            self.batch.entries[index].job.report.replace(Some(report));
        }
        // The locks have yet to be confirmed, so no write can fall between the read and this.
        for (index, key) in tracked {
            self.batch.entries[index].job.track.iter().for_each(|track| track(key.key()));
        }
        let mut parts = self.parts();
        for (key, write, growth) in writes {
            let part = self.routes.index(key.point()).and_then(|index| parts.get_mut(&index));
            let part = part.ok_or_else(internal_error)?;
            part.growth = part.growth.max(growth);
            part.writes.push((key, write));
        }
        let frame_bytes: usize = parts.values().flat_map(|it| &it.writes).map(write_bytes).sum();
        reserve(memory, rehearsal_bytes + frame_bytes)?;
        let message_key = self.jobs().find_map(|job| job.request.message_key());
        let publisher = message_key.and_then(|key| self.routes.index(key.point()));
        Ok((verdicts, Effects { parts, publisher, messages, origins }))
    }

    /// Gets what a rehearsal needs, which holds `held_bytes` of memory. It is `None` while it waits
    /// on another thread.
    async fn round(
        &self,
        mut needs: Needs,
        held_bytes: usize,
        rehearsal: Option<&Rehearsal>,
        memory: &mut Reservation,
    ) -> Result<Responses, AbortReason> {
        self.check_deadline()?;
        let budget = self.budget();
        let scans = std::mem::take(&mut needs.scans);
        if !scans.is_empty() {
            Box::pin(self.lock_listed(&scans)).await?;
        }
        let mut locks = self.divide(needs, rehearsal)?;
        let spare_bytes = (memory.free_bytes / 2).min(budget.max_fetched_bytes / 8);
        let n_bytes = held_bytes + self.size(&mut locks, spare_bytes);
        reserve(memory, n_bytes)?;
        // The locks come last, so that the request's time follows that of the listings.
        let scans = if scans.is_empty() {
            Vec::new()
        } else {
            Box::pin(self.scan_all(scans, n_bytes, memory)).await?
        };
        Ok(Responses { scans, ..self.lock(locks, held_bytes, rehearsal).await? })
    }

    fn check_deadline(&self) -> Result<(), AbortReason> {
        let thread = &self.service.thread;
        let limit = thread.config.script_time_max * MAX_TIME_FACTOR;
        if thread.now() <= self.started + limit {
            return Ok(());
        }
        let refusal = Refusal(format!(
            "ERR a transaction across shards may fetch keys for at most {} ms; nothing was \
             applied; do less at once, or raise --max-script-ms (node.maxScriptMilliseconds)",
            limit.as_millis()
        ));
        // Declared keys take few rounds.
        Err(AbortReason::Error(refusal_reply(&refusal.with_undeclared_keys().0)))
    }

    /// Waits until every shard has passed the time that the results reveal. Asking again usually
    /// shows that, and takes less time than a timer.
    async fn wait_for_clocks(&self, rehearsal: &mut Rehearsal) -> Result<(), AbortReason> {
        let locks = self.tickets().map(|(index, ..)| (index, self.new_lock(index))).collect();
        let responses = self.lock(locks, rehearsal.n_bytes(), Some(rehearsal)).await?;
        rehearsal.absorb(responses);
        if rehearsal.has_skewed_clocks() {
            // The requests have trusted a clock that is too far ahead.
            return Err(AbortReason::Retry(Cause::Conflicts));
        }
        let delay = rehearsal.commit_wait(self.service.thread.clock.monotonic());
        if !delay.is_zero() {
            sleep(delay).await;
        }
        Ok(())
    }
}

/// See [`Rehearsal::needing`]. On another thread, a rehearsal waits only for its first request.
fn needing(rehearsal: Option<&Rehearsal>, matches: impl Fn(Point) -> bool) -> Vec<usize> {
    rehearsal.map_or_else(|| vec![0], |rehearsal| rehearsal.needing(matches))
}

fn reserve(memory: &mut Reservation, n_bytes: usize) -> Result<(), AbortReason> {
    if memory.try_grow(n_bytes) { Ok(()) } else { Err(AbortReason::Memory(n_bytes)) }
}

fn internal_error() -> AbortReason {
    let text = "ERR the router has failed to run the transaction; nothing was applied; report this";
    AbortReason::Error(refusal_reply(text))
}
