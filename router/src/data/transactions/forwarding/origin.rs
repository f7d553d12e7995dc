//! Shell. Sends a client's requests to the nominee of their keys, and waits for the replies.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use invariant::invariant;
use planted::Bug;
use ring::{Feature, Point};
use runner::Body;
use shell::clock::since_boot;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use transactions::WorkerId;
use transactions::forwarding::{
    Action, Answer, Call, Executed, MAX_SILENCE, Message, Receipts, Run, Status,
};

use super::directory::Contact;
use super::packing::pack;
use super::settlement::Recorded;
use crate::data::transactions::completions::{finish, in_doubt};
use crate::data::transactions::job::{Job, is_abandoned, is_obsolete};
use crate::data::transactions::scheduler::{Entry, HolderId, MAX_BATCH_REQUESTS};
use crate::data::transactions::{Completion, Transactions};

/// The most that the commands of a run may take, apart from scripts. A larger request stays here.
pub(crate) const MAX_RUN_BYTES: usize = 256 << 10;
/// The most that the scripts of a run may take, so that it fits into one message.
const MAX_RUN_SCRIPT_BYTES: usize = 16 << 20;
/// How many of a client's next requests decide where they go.
const LOOKAHEAD: usize = 32;
/// How long to wait for an answer before asking again.
const QUERY_INTERVAL: Duration = Duration::from_millis(250);
/// A ping or a read can be repeated, and receipts tell what has become of a write. So each times
/// out after one attempt on each route.
const MAX_HARMLESS_SILENCE: Duration = QUERY_INTERVAL.saturating_mul(2);
/// How often to check that the client of a blocking command is still there.
const BLOCKED_CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// Names the nominee in errors.
const NOMINEE: &str = "the router that schedules a contended key";

/// A worker's unanswered runs and pings.
#[derive(Default)]
pub(crate) struct Calls {
    last_number: u64,
    /// The most advanced answer to each.
    open: BTreeMap<(WorkerId, u64), watch::Sender<Option<Answer>>>,
    /// The numbers of all those.
    numbers: BTreeSet<u64>,
    /// The session under which new runs get their receipts.
    session: Option<u64>,
}

impl Calls {
    /// Stops using a session that is about to be fenced.
    pub(super) fn retire(&mut self, session: u64) {
        self.session.take_if(|current| *current == session);
    }
}

impl Transactions {
    /// Forwards the waiting requests that another worker should schedule.
    pub(in crate::data::transactions) fn forward_waiting(self: &Rc<Self>) {
        let directory = self.directory.borrow();
        if directory.is_empty() {
            return;
        }
        let choose = |queue: &VecDeque<Entry<Job>>| {
            let run = queue.iter().take(MAX_BATCH_REQUESTS).scan(0, |n_bytes, entry| {
                *n_bytes += entry.n_bytes;
                (entry.job.may_be_forwarded && *n_bytes <= MAX_RUN_BYTES).then_some(entry)
            });
            let target = directory.target(run.clone().take(LOOKAHEAD).flat_map(Entry::points))?;
            Some((target, run.count()))
        };
        let diverted = self.scheduler.borrow_mut().divert(self.thread.now(), choose);
        for (holder, (nominee, point), entries) in diverted {
            self.n_batches.update(|n| n + 1);
            let forward = Forward { service: Rc::clone(self), nominee, point, entries };
            self.tasks.spawn_local(forward.run(holder));
        }
    }

    pub(super) fn on_answer(&self, from: WorkerId, answer: Answer) {
        let calls = self.calls.borrow();
        let Some(latest) = calls.open.get(&(from, answer.number)) else { return };
        self.directory.borrow_mut().set_stamp(from, answer.stamp, since_boot());
        if answer.status != Status::Running {
            self.learn(&answer.nominations);
        }
        if latest.borrow().as_ref().is_none_or(|it| it.status == Status::Running) {
            latest.send_replace(Some(answer));
        }
    }
}

/// Requests of one client on their way to the nominee of the key at `point`.
struct Forward {
    service: Rc<Transactions>,
    nominee: WorkerId,
    point: Point,
    entries: Vec<Entry<Job>>,
}

impl Forward {
    async fn run(mut self, holder: HolderId) {
        invariant!(
            self.entries.iter().all(|entry| entry.job.may_be_forwarded),
            "a request that has come back is not forwarded again"
        );
        let service = &self.service;
        let mut completions = match self.results().await {
            Some(results) => {
                service.thread.counters.transactions.forwards.add(results.len());
                let complete = |(entry, Executed { reply, cost }): (&Entry<Job>, Executed)| {
                    entry.job.request.add_execution_time(cost);
                    Some(Completion::Ran(reply))
                };
                self.entries.iter().zip(results).map(complete).collect()
            }
            None if planted::is(Bug::RetryForwardedWrites) => Vec::new(),
            None => in_doubt(service, &self.entries, self.entries.len(), NOMINEE),
        };
        completions.resize_with(self.entries.len(), || None);
        // Whatever has come back runs here, so no request can circle between workers.
        self.entries.iter_mut().for_each(|entry| entry.job.may_be_forwarded = false);
        finish(service, holder, self.entries, completions);
    }

    /// Returns the results of the first requests, or `None` if the outcome of all is unknown.
    async fn results(&self) -> Option<Vec<Executed>> {
        let contact = || self.service.directory.borrow().contact(self.nominee, since_boot());
        if contact() == Contact::Unknown {
            self.call(Action::Ping, Duration::ZERO).await;
        }
        for includes_scripts in [false, true] {
            let Contact::Alive(stamp) = contact() else { break };
            if self.is_obsolete() {
                break;
            }
            let run = pack(self.entries.iter().map(|entry| &entry.job));
            let run = if includes_scripts { run } else { Run { scripts: Vec::new(), ..run } };
            if run.scripts.iter().map(Bytes::len).sum::<usize>() > MAX_RUN_SCRIPT_BYTES {
                break;
            }
            if let Status::Done(results) = self.call(Action::Start(run), stamp).await? {
                return Some(results);
            }
        }
        Some(Vec::new())
    }

    fn is_obsolete(&self) -> bool {
        self.entries.iter().any(|entry| is_obsolete(&self.service, &entry.job))
    }

    /// Sends a ping or a run under a new number. Returns its final status, or `None` if the nominee
    /// has fallen silent.
    async fn call(&self, mut action: Action, stamp: Duration) -> Option<Status> {
        let Transactions { calls, directory, .. } = &*self.service;
        let (sender, answers) = watch::channel(None);
        calls.borrow_mut().last_number += 1;
        let number = calls.borrow().last_number;
        calls.borrow_mut().open.insert((self.nominee, number), sender);
        calls.borrow_mut().numbers.insert(number);
        let is_ping = action == Action::Ping;
        let routes = self.service.routes();
        let mut recorded = None;
        if let Action::Start(run) = &mut action {
            run.receipts = self.receipts(number, routes.digest);
            recorded = run.receipts.map(|Receipts { session, .. }| {
                let (routes, entries) = (&*routes, &self.entries[..]);
                Recorded { session, number, routes, sent_at: since_boot(), entries }
            });
        }
        let max_silence = self.max_silence(is_ping, recorded.is_some());
        let heard_at = Cell::new(self.service.thread.now());
        let status = if self.send(number, stamp, self.point, action) {
            let status =
                self.await_status((number, stamp), is_ping, answers, &heard_at, max_silence);
            let settled = self.settle_after_silence(recorded, &heard_at);
            tokio::select! {
                biased;
                status = status => status,
                results = settled => Some(Status::Done(results)),
                never = self.watch_blocked_client(number, stamp), if !is_ping => match never {},
            }
        } else {
            Some(Status::Done(Vec::new()))
        };
        calls.borrow_mut().open.remove(&(self.nominee, number));
        calls.borrow_mut().numbers.remove(&number);
        invariant!(
            calls.borrow().open.len() == calls.borrow().numbers.len(),
            "each open call has a number of its own"
        );
        if status.is_none() {
            directory.borrow_mut().set_stamp(self.nominee, None, since_boot());
        }
        status
    }

    /// Where the run with this number should leave receipts. A read needs none, and a thread of
    /// this process cannot die alone.
    fn receipts(&self, number: u64, shards: u128) -> Option<Receipts> {
        let thread = &self.service.thread;
        let is_needed = thread.allows(Feature::ForwardedReceipts)
            && !thread.router.mail.is_local(self.nominee)
            && self.entries.iter().any(|entry| entry.job.writes());
        let calls = &mut *self.service.calls.borrow_mut();
        invariant!(calls.numbers.contains(&number), "the floor keeps the receipts of an open run");
        is_needed.then(|| Receipts {
            session: *calls.session.get_or_insert_with(|| self.service.random()),
            floor: calls.numbers.first().copied().unwrap_or(number),
            shards,
        })
    }

    /// Asks the shards about a run whose nominee is silent. Never returns if they cannot tell.
    async fn settle_after_silence(
        &self,
        run: Option<Recorded<'_>>,
        heard_at: &Cell<Instant>,
    ) -> Vec<Executed> {
        let Some(run) = run else { return pending().await };
        let thread = &self.service.thread;
        while let left @ 1.. =
            (heard_at.get() + MAX_HARMLESS_SILENCE).duration_since(thread.now()).as_millis()
        {
            sleep(Duration::from_millis(left as u64)).await;
        }
        self.service.directory.borrow_mut().set_stamp(self.nominee, None, since_boot());
        if planted::is(Bug::RetryForwardedWrites) {
            return Vec::new();
        }
        match Box::pin(self.service.settle(run)).await {
            Some(results) => results,
            None => pending().await,
        }
    }

    /// Withdraws a blocking command once its client has left, so that no popped element is lost.
    async fn watch_blocked_client(&self, number: u64, stamp: Duration) -> ! {
        if self.entries.iter().any(|it| matches!(it.job.request.body(), Body::Attempt(..))) {
            while !self.is_obsolete() {
                sleep(BLOCKED_CHECK_INTERVAL).await;
            }
            self.send(number, stamp, self.point, Action::Withdraw);
        }
        pending().await
    }

    async fn await_status(
        &self,
        (number, mut stamp): (u64, Duration),
        is_ping: bool,
        mut answers: watch::Receiver<Option<Answer>>,
        heard_at: &Cell<Instant>,
        max_silence: Duration,
    ) -> Option<Status> {
        let thread = &self.service.thread;
        let sent_at = thread.now();
        let mut via = self.point;
        loop {
            let query_at = Instant::now() + QUERY_INTERVAL;
            let mut is_silent = true;
            while let Ok(Ok(())) = timeout_at(query_at, answers.changed()).await {
                let answer = answers.borrow_and_update().clone()?;
                if answer.status != Status::Running {
                    return Some(answer.status);
                }
                stamp = stamp.max(answer.stamp.unwrap_or(stamp));
                heard_at.set(thread.now());
                is_silent = false;
            }
            if heard_at.get() + max_silence <= thread.now() {
                return None;
            }
            if is_silent {
                // The key's shard may be down, while both routers are fine.
                via =
                    if via == self.point { self.service.routes().detour(via) } else { self.point };
            }
            // A router that is shutting down cannot wait as long as the nominee would.
            let withdraws = thread.is_draining.get()
                || self.is_obsolete()
                || self.entries.iter().any(|entry| is_abandoned(&entry.job, sent_at));
            let query = if withdraws { Action::Withdraw } else { Action::Query };
            self.send(number, stamp, via, if is_ping { Action::Ping } else { query });
        }
    }

    fn max_silence(&self, is_ping: bool, has_receipts: bool) -> Duration {
        let thread = &self.service.thread;
        if is_ping || self.entries.iter().all(|entry| entry.job.request.is_read_only()) {
            MAX_HARMLESS_SILENCE
        } else if has_receipts || thread.router.mail.is_local(self.nominee) {
            // A thread of this process can only be busy, and a shard with receipts may fail over.
            MAX_SILENCE.max(thread.retry_timeout())
        } else {
            MAX_SILENCE
        }
    }

    /// Returns false if the call has certainly not been sent.
    fn send(&self, number: u64, stamp: Duration, via: Point, action: Action) -> bool {
        let calls = self.service.calls.borrow();
        invariant!(calls.open.contains_key(&(self.nominee, number)), "an ended call is never sent");
        let oldest = calls.open.range((self.nominee, 0)..=(self.nominee, number)).next();
        let floor = oldest.map_or(number, |((_, number), _)| *number);
        let call = Call { number, floor, stamp, via, action };
        self.service.send(self.nominee, via, &Message::Call(call))
    }
}
