//! Shell. Locks whole databases, and runs the requests that need nothing else: flushes, KEYS and
//! DBSIZE, and those that are too large to be copied (ADR 82).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use commands::Growth;
use futures_util::future::try_join_all;
use resp::redis::Reply;
use ring::{DatabaseSet, Point, RangeSet};
use runner::{Request, Responses, Scan};
use store::RecordKey;
use tokio::time::sleep;
use transactions::units::{Ballot, Flush, Part, Step};
use transactions::{CommitOutcome, DatabaseLock, Filter, Response, Ticket};

use super::scan::{Scanner, Source};
use super::{AbortReason, Attempt, Locks, Standing, internal_error, reserve};
use crate::commands::spanning::DatabaseRequest;
use crate::data::transactions::cause::Cause;
use crate::data::transactions::commit::{Commit, Committer};
use crate::data::transactions::memory::Reservation;
use crate::data::transactions::scheduler::PATIENCE;
use crate::data::transactions::unit::{Division, Unit, roster};
use crate::error_replies::refusal_reply;
use crate::routing::table::ShardIndex;

/// A listing that has found no snapshot free keeps its lock for at most this many rounds instead.
const MAX_LOCKED_ROUNDS: usize = 4;
/// What each further failure adds to the pause of a listing, and the most that this may be.
const LISTING_BACKOFF: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(200)];
/// The votes of a request that holds a database may take this many times the patience for a lock.
const VOTING_FACTOR: u32 = 8;
/// And this much longer for each MiB of the request.
const VOTING_TIME_PER_MIB: Duration = Duration::from_millis(500);

/// What a request on whole databases has come to.
pub(in crate::data::transactions) enum Conclusion<'a> {
    Listed(Reply),
    /// The division is that of a large request. A flush has none.
    Voted(Box<Unit<'a>>, Option<Division>),
}

impl<'a> Attempt<'a, '_> {
    /// Runs the only request of the batch.
    pub(in crate::data::transactions) async fn run_on_databases(
        &self,
        kind: &DatabaseRequest,
        memory: &mut Reservation,
    ) -> Result<Conclusion<'a>, AbortReason> {
        let request = &self.jobs().next().ok_or_else(internal_error)?.request;
        let database = request.context().database;
        let filter = |options, only_counts| Filter { database, options, only_counts };
        match kind {
            DatabaseRequest::Flush { all_databases } => {
                self.flush((!all_databases).then_some(database)).await
            }
            DatabaseRequest::Count => self.list_all(filter(Vec::new(), true), memory).await,
            DatabaseRequest::Keys(pattern) => {
                let options = vec![Bytes::from_static(b"MATCH"), pattern.clone()];
                self.list_all(filter(options, false), memory).await
            }
            DatabaseRequest::Large => self.run_large(request, memory).await,
        }
    }

    /// The ranges of each shard. Fails unless they cover the ring.
    fn ranges_by_shard(&self) -> Result<BTreeMap<ShardIndex, RangeSet>, AbortReason> {
        let mut owned: BTreeMap<ShardIndex, Vec<_>> = BTreeMap::new();
        for (range, _) in self.routes.table.owners.iter() {
            if let Some(shard) = self.routes.index(range.start()) {
                owned.entry(shard).or_default().push(range);
            }
        }
        let claimed = RangeSet::from_iter(owned.values().flatten().copied());
        if let Some(gap) = RangeSet::full().subtract(&claimed).iter().next() {
            return Err(AbortReason::Retry(self.routes.unowned(gap.start())));
        }
        Ok(owned.into_iter().map(|(shard, ranges)| (shard, ranges.into_iter().collect())).collect())
    }

    /// Locks some databases on all shards.
    pub(super) async fn lock_everywhere(
        &self,
        lock: DatabaseLock,
    ) -> Result<Responses, AbortReason> {
        self.lock_databases(lock, &self.ranges_by_shard()?).await
    }

    async fn lock_databases(
        &self,
        lock: DatabaseLock,
        ranges: &BTreeMap<ShardIndex, RangeSet>,
    ) -> Result<Responses, AbortReason> {
        let mut locks = Locks::new();
        for (shard, ranges) in ranges {
            // However patient the request is, the other shards must not pause for a silent one.
            let checked = self.peer(*shard)?.check(PATIENCE, self.service.thread.now());
            checked.map_err(AbortReason::Retry)?;
            let mut request = self.new_lock(*shard);
            request.options.databases = Some((lock, ranges.iter().collect()));
            locks.insert(*shard, request);
        }
        // While it waits for a shard that is known to be slow, the others must not pause.
        let late_shard = &self.jobs().next().ok_or_else(internal_error)?.late_shard;
        let first = late_shard.get().and_then(|shard| locks.remove_entry(&shard));
        let mut responses = Responses::default();
        for locks in first.map(|it| Locks::from([it])).into_iter().chain([locks]) {
            let granted = self.lock(locks, 0, None).await.inspect_err(|_| {
                let mut shards = self.shards();
                let late = shards.find(|(.., standing)| matches!(standing, Standing::Locking));
                late_shard.set(late.map(|(shard, ..)| shard).or(late_shard.get()));
            })?;
            responses.exchanges.extend(granted.exchanges);
        }
        Ok(responses)
    }

    fn ticket(&self, shard: ShardIndex) -> Result<Ticket, AbortReason> {
        let mut tickets = self.tickets();
        tickets.find(|(index, ..)| *index == shard).map(|(.., it)| it).ok_or_else(internal_error)
    }

    async fn flush(&self, database: Option<u8>) -> Result<Conclusion<'a>, AbortReason> {
        let databases = database.map_or(DatabaseSet::ALL, |it| [it].into_iter().collect());
        let ranges = self.ranges_by_shard()?;
        let roster = roster(&self.routes, ranges.keys().copied(), self.service)?;
        self.lock_databases(DatabaseLock { databases, is_exclusive: true }, &ranges).await?;
        let mut steps = Vec::new();
        for (shard, ranges) in ranges {
            let ballot = Ballot {
                roster: roster.clone(),
                ticket: self.ticket(shard)?,
                writes: Vec::new(),
                growth: Growth::None,
                flush: Some(Flush { database, ranges: ranges.iter().collect() }),
                receipts: Vec::new(),
            };
            steps.push((shard, Step::Vote(ballot)));
        }
        self.check_wanted()?;
        let timeout = self.patience().saturating_mul(VOTING_FACTOR);
        let unit = Unit::vote(self.service, self.id, &self.routes, roster, steps, timeout).await;
        Ok(Conclusion::Voted(unit, None))
    }

    /// Has the shards execute a request, without a lock or a copy for each key.
    async fn run_large(
        &self,
        request: &Request,
        memory: &mut Reservation,
    ) -> Result<Conclusion<'a>, AbortReason> {
        // Fails if a key has no owner.
        let mut ranges = self.ranges_by_shard()?;
        let division = Division::of_large(request, |point| self.routes.index(point));
        let mut division = division.ok_or(AbortReason::Retry(Cause::Conflicts))?;
        let max_bytes = self.budget().max_fetched_bytes;
        let reply_bytes = if division.has_long_replies() { max_bytes } else { 0 };
        reserve(memory, division.n_bytes() + reply_bytes)?;
        let roster = roster(&self.routes, division.shards(), self.service)?;
        ranges.retain(|shard, _| division.shards().any(|it| it == *shard));
        let databases = request.keys().iter().filter_map(RecordKey::database).collect();
        let lock = DatabaseLock { databases, is_exclusive: !request.is_read_only() };
        let at_ms = time_of(&self.lock_databases(lock, &ranges).await?);
        let patience = self.patience().saturating_mul(VOTING_FACTOR)
            + VOTING_TIME_PER_MIB * (request.n_bytes() >> 20) as u32;
        let mut steps = Vec::new();
        for share in division.take_shares(reply_bytes, usize::MAX) {
            let part = Part {
                roster: roster.clone(),
                priority: self.priority,
                deadline_ms: at_ms,
                patience,
                is_atomic: lock.is_exclusive,
                candidate: None,
                yields: false,
                documents: self.service.thread.router.settings.documents(),
                max_reply_bytes: share.max_reply_bytes,
                commands: share.commands,
                receipts: Vec::new(),
                ticket: Some(self.ticket(share.shard)?),
            };
            steps.push((share.shard, Step::Run(part)));
        }
        self.check_wanted()?;
        let unit = Unit::vote(self.service, self.id, &self.routes, roster, steps, patience).await;
        Ok(Conclusion::Voted(unit, Some(division)))
    }

    /// Lists or counts the keys that a database has at one instant.
    async fn list_all(
        &self,
        filter: Filter,
        memory: &mut Reservation,
    ) -> Result<Conclusion<'a>, AbortReason> {
        let n_failures = self.jobs().map(|job| job.n_failures).max().unwrap_or(0);
        if let Some(n_retries @ 1..) = n_failures.checked_sub(1) {
            let [step, max] = LISTING_BACKOFF;
            sleep(step.saturating_mul(n_retries).min(max)).await;
        }
        let databases = [filter.database].into_iter().collect();
        let lock = DatabaseLock { databases, is_exclusive: false };
        let at_ms = time_of(&self.lock_everywhere(lock).await?);
        let scan = Scan { filter, start: Point::MIN, min_keys: usize::MAX };
        if self.jobs().any(|job| job.n_missed_snapshots == 1) {
            let mut scanner = Scanner::new(scan.clone());
            if self.scan_up_to(&mut scanner, Source::Locked, MAX_LOCKED_ROUNDS, memory).await? {
                self.confirm().await?;
                return Ok(Conclusion::Listed(scanner.into_reply()));
            }
        }
        let taking = self.tickets().map(|(_, peer, ticket)| async move {
            let step = Step::Snapshot { ticket, at_ms };
            match self.call(&peer.locks, step.encode(self.id)).await? {
                Response::Done => Ok(()),
                Response::NoSnapshot => Err(AbortReason::Retry(Cause::Listings)),
                _ => Err(AbortReason::Retry(Cause::Conflicts)),
            }
        });
        try_join_all(taking).await?;
        self.stop_renewing();
        let mut scanner = Scanner::new(scan);
        self.scan_up_to(&mut scanner, Source::Snapshot, usize::MAX, memory).await?;
        Ok(Conclusion::Listed(scanner.into_reply()))
    }

    /// Returns whether the scan has ended within `n_rounds`.
    async fn scan_up_to(
        &self,
        scanner: &mut Scanner,
        source: Source,
        n_rounds: usize,
        memory: &mut Reservation,
    ) -> Result<bool, AbortReason> {
        let max_bytes = self.service.thread.config.keys_reply_bytes_max;
        for _ in 0..n_rounds {
            let Some(first) = scanner.next_point() else { break };
            self.check_wanted()?;
            reserve(memory, scanner.reserved_bytes(&self.routes))?;
            self.scan_once(scanner, first, &self.routes, source).await?;
            if scanner.name_bytes > max_bytes {
                let limit = format!("over the limit of {max_bytes} bytes");
                let text = format!("ERR the matching keys are {limit}; use SCAN");
                return Err(AbortReason::Error(refusal_reply(&text)));
            }
        }
        Ok(scanner.next_point().is_none())
    }

    /// Releases the locks, and fails unless they have held.
    async fn confirm(&self) -> Result<(), AbortReason> {
        let commit = Commit::new(self.parts().into_values().collect(), Vec::new(), <_>::default());
        match Committer::new(self.service, self.id, commit).decide().await {
            CommitOutcome::Committed => Ok(()),
            _ => Err(AbortReason::Retry(Cause::Conflicts)),
        }
    }
}

/// The Unix time in milliseconds at which the last shard has granted its lock.
fn time_of(grants: &Responses) -> u64 {
    grants.exchanges.iter().map(|it| it.grant.now_micros / 1_000).max().unwrap_or(0)
}
