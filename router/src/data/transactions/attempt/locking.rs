//! Shell. Sends one round of an attempt's requests for locks.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::try_join_all;
use ring::{Point, RingRange};
use runner::{Exchange, Needs, Rehearsal, Responses};
use store::RecordKey;
use tokio::time::timeout;
use transactions::{Extent, Failure, Fetched, Grant, Lock, Precedence, Response};

use super::modes::yield_key;
use super::{AbortReason, Attempt, Locks, Standing, internal_error, needing};
use crate::data::transactions::cause::Cause;
use crate::data::transactions::link::{Answer, Fault, StepKind};
use crate::routing::table::ShardIndex;

/// The size of a record in a response, apart from its value.
const ITEM_BYTES: usize = 64;
/// The room for a page of unknown size. Most are smaller.
const PAGE_BYTES: usize = 1_280;
/// A large rehearsal is expensive to repeat, so it waits longer for a shard.
const PATIENCE_PER_MIB: Duration = Duration::from_millis(100);

impl Attempt<'_, '_> {
    /// Divides what a round needs among the shards.
    pub(super) fn divide(
        &self,
        needs: Needs,
        rehearsal: Option<&Rehearsal>,
    ) -> Result<Locks, AbortReason> {
        let mut locks = Locks::new();
        let new_lock = |shard: &ShardIndex| self.new_lock(*shard);
        let owner = |key: &RecordKey| {
            self.routes.index(key.point()).ok_or_else(|| AbortReason::Blocked {
                key: key.clone(),
                cause: Some(self.routes.unowned(key.point())),
                requests: needing(rehearsal, |point| self.routes.index(point).is_none()),
            })
        };
        for (key, extent) in needs.keys {
            locks.entry(owner(&key)?).or_insert_with_key(new_lock).keys.push((key, extent));
        }
        for key in needs.watched {
            locks.entry(owner(&key)?).or_insert_with_key(new_lock).watched.push(key);
        }
        for key in needs.pages {
            locks.entry(owner(&key)?).or_insert_with_key(new_lock).pages.push(key);
        }
        let involved = locks.keys().copied().chain(self.tickets().map(|(index, ..)| index)).next();
        let any = involved.map_or_else(|| self.random_shard(), Ok)?;
        locks.entry(any).or_insert_with_key(new_lock).queries = needs.queries;
        locks.values_mut().for_each(|lock| self.mark_shared(lock));
        Ok(locks)
    }

    /// The shard that tells the time to a batch without keys. If it is down, a retry draws again.
    fn random_shard(&self) -> Result<ShardIndex, AbortReason> {
        let point = Point(u128::from(self.service.random()) << u64::BITS);
        self.routes.index(point).ok_or_else(|| AbortReason::Retry(self.routes.unowned(point)))
    }

    /// Limits the responses to what is expected, plus `spare_bytes`. Returns their total.
    pub(super) fn size(&self, locks: &mut Locks, spare_bytes: usize) -> usize {
        let withheld = self.withheld.borrow();
        let known = |key: &RecordKey| withheld.get(key.as_bytes()).copied();
        let share = spare_bytes / locks.len().max(1);
        for lock in locks.values_mut() {
            let whole = lock.keys.iter().filter(|(_, extent)| *extent == Extent::Whole);
            let values = whole.filter_map(|(key, _)| known(key));
            let pages = lock.pages.iter().map(|page| known(page).unwrap_or(PAGE_BYTES));
            let n_items = keys_of(lock).count() + lock.queries.len();
            lock.max_bytes = share + n_items * ITEM_BYTES + values.chain(pages).sum::<usize>();
        }
        locks.values().map(|lock| lock.max_bytes).sum()
    }

    /// Sends a round's locks. It locks nothing if one of its shards is known to be unavailable.
    pub(super) async fn lock(
        &self,
        locks: Locks,
        held_bytes: usize,
        rehearsal: Option<&Rehearsal>,
    ) -> Result<Responses, AbortReason> {
        let patience = self.patience() + PATIENCE_PER_MIB * (held_bytes >> 20) as u32;
        let now = self.service.thread.now();
        for (shard, lock) in &locks {
            let checked = self.routes.peers[*shard as usize].check(patience, now);
            checked.map_err(|cause| self.blame(*shard, lock, cause.into(), rehearsal))?;
        }
        let asking = locks.iter().map(|(shard, lock)| self.ask(*shard, lock, rehearsal));
        let Ok(grants) = timeout(patience, try_join_all(asking)).await else {
            let late = self.shards().find(|(.., standing)| matches!(standing, Standing::Locking));
            let (shard, peer, _) = late.ok_or_else(internal_error)?;
            let (cause, range) = peer.delay_of(self.id);
            if cause == Cause::Locked {
                self.service.record_conflict(keys_in(&locks[&shard], range));
            }
            let fault = Fault::Transient(cause, range);
            return Err(self.blame(shard, &locks[&shard], fault, rehearsal));
        };
        let mut responses = Responses::default();
        for (lock, (grant, awaited, interval)) in locks.into_values().zip(grants?) {
            let keys = lock.keys.iter().map(|(key, _)| key).zip(&grant.records);
            for (key, record) in keys.chain(lock.pages.iter().zip(&grant.pages)) {
                if let Fetched::Header(header) = record {
                    self.withheld.borrow_mut().insert(key.as_bytes().clone(), header.value_bytes);
                }
            }
            responses.awaited.extend(awaited);
            responses.exchanges.push(Exchange { lock, grant, interval });
        }
        Ok(responses)
    }

    async fn ask(
        &self,
        shard: ShardIndex,
        lock: &Lock,
        rehearsal: Option<&Rehearsal>,
    ) -> Result<(Grant, Vec<(Point, Precedence)>, Range<Duration>), AbortReason> {
        let clock = &self.service.thread.clock;
        let sent_at = clock.monotonic();
        let standing = &self.standings[shard as usize];
        standing.set(Standing::Locking);
        let link = &self.routes.peers[shard as usize].locks;
        let yields = rehearsal.is_some() && self.yields_to_nominees();
        let kind = if yields { StepKind::YieldingLock } else { StepKind::Other };
        let Answer { result, contended, nominations } =
            link.send(self.id, lock.encode(self.id, link.version()), kind).await;
        self.service.learn(&nominations);
        if let Some(point) = contended {
            self.service.record_conflict(keys_of(lock).filter(|key| key.point() == point));
        }
        let is_foreign = |point| self.service.directory.borrow().is_foreign(point);
        let granted = |grant: Grant, awaited| {
            standing.set(Standing::Locked(grant.ticket));
            Ok((grant, awaited, sent_at..clock.monotonic()))
        };
        match result {
            Ok(Response::Granted(grant)) => granted(grant, Vec::new()),
            Ok(Response::Awaited { keys, is_tracked, grant }) => {
                self.is_tracked.update(|was_tracked| was_tracked || is_tracked);
                granted(grant, keys)
            }
            Ok(Response::Queued(_))
                if let Some(key) = keys_of(lock).find(|key| is_foreign(key.point())) =>
            {
                Err(yield_key(key, rehearsal))
            }
            Ok(_) => Err(AbortReason::Retry(Cause::Conflicts)),
            Err(Failure::Refused(fault) | Failure::Unknown(fault)) => {
                Err(self.blame(shard, lock, fault, rehearsal))
            }
        }
    }

    /// Finds the requests that a shard's fault concerns.
    fn blame(
        &self,
        shard: ShardIndex,
        lock: &Lock,
        fault: Fault,
        rehearsal: Option<&Rehearsal>,
    ) -> AbortReason {
        let Fault::Transient(cause, range) = fault else { return fault.into() };
        let requests = needing(rehearsal, |point| {
            range.contains(point) && self.routes.index(point) == Some(shard)
        });
        match keys_in(lock, range).next().filter(|_| !requests.is_empty()) {
            Some(key) => AbortReason::Blocked { key: key.clone(), cause: Some(cause), requests },
            None => AbortReason::Retry(cause),
        }
    }
}

fn keys_of(lock: &Lock) -> impl Iterator<Item = &RecordKey> {
    lock.keys.iter().map(|(key, _)| key).chain(&lock.watched).chain(&lock.pages)
}

fn keys_in(lock: &Lock, range: RingRange) -> impl Iterator<Item = &RecordKey> {
    keys_of(lock).filter(move |key| range.contains(key.point()))
}
