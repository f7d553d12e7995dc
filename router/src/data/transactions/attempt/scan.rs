//! Shell. Lists keys on all shards at once, under a lock on their database. Before cluster version
//! 0.6 there is no such lock, so unlike the rest of an attempt a scan follows ranges that move.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use resp::redis::Reply;
use ring::{DatabaseSet, Feature, Point, RangeSet, RingRange};
use runner::{Scan, Scanned};
use store::RecordKey;
use tokio::time::sleep;
use transactions::units::Step;
use transactions::{DatabaseLock, Failure, List, Listed, MAX_LISTED_BYTES, Request, Response};

use super::{AbortReason, Attempt, reserve};
use crate::data::transactions::cause::Cause;
use crate::data::transactions::link::{Fault, StepKind};
use crate::data::transactions::memory::Reservation;
use crate::data::transactions::routes::{Peer, Routes};
use crate::routing::table::ShardIndex;

/// The most ranges in one request. A shard would not get to more.
const MAX_RANGES: usize = 128;
/// The pause after meeting an intent, or a range that is being handed off.
const RETRY_DELAY: Duration = Duration::from_millis(2);

/// Where the shards read their keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Locked,
    Snapshot,
}

impl Attempt<'_, '_> {
    /// Keeps writers out of the databases that are about to be listed, until the attempt ends.
    pub(super) async fn lock_listed(&self, scans: &[Scan]) -> Result<(), AbortReason> {
        if self.batch.is_mixed {
            return Err(AbortReason::Slow);
        }
        let listed = DatabaseSet::from_iter(scans.iter().map(|scan| scan.filter.database));
        let databases = listed - self.listed.get();
        if !databases.is_empty() && self.service.thread.allows(Feature::DatabaseLocks) {
            let lock = DatabaseLock { databases, is_exclusive: false };
            let locked = self.lock_everywhere(lock).await;
            locked.map_err(|it| {
                if let AbortReason::Retry(cause) = it { self.give_up(cause) } else { it }
            })?;
            self.listed.update(|earlier| earlier | databases);
        }
        Ok(())
    }

    /// Runs scans until their keys exceed the budget. The rehearsal holds `held_bytes` of memory.
    pub(super) async fn scan_all(
        &self,
        scans: Vec<Scan>,
        held_bytes: usize,
        memory: &mut Reservation,
    ) -> Result<Vec<(Scan, Scanned)>, AbortReason> {
        let thread = &self.service.thread;
        let max_bytes = self.budget().max_fetched_bytes;
        let mut results = Vec::new();
        let mut n_bytes = 0;
        for scan in scans {
            let mut scanner = Scanner::new(scan);
            let mut advanced_at = thread.now();
            while let Some(first) = scanner.next_point().filter(|_| n_bytes <= max_bytes) {
                self.check_deadline()?;
                let routes = self.service.routes();
                reserve(memory, held_bytes + n_bytes + routes.peers.len() * MAX_LISTED_BYTES)?;
                let n_known = scanner.found.keys.len();
                let cause = self.scan_once(&mut scanner, first, &routes, Source::Locked).await?;
                n_bytes += scanner.found.keys[n_known..].iter().map(key_bytes).sum::<usize>();
                if !scanner.left.contains(first) {
                    advanced_at = thread.now();
                } else if thread.now() < advanced_at + self.patience() {
                    sleep(RETRY_DELAY).await;
                } else {
                    return Err(self.give_up(cause));
                }
            }
            results.push((scanner.scan, scanner.found));
        }
        Ok(results)
    }

    /// Asks each shard once. Returns why the `first` point is still left, in case it is.
    pub(super) async fn scan_once(
        &self,
        scanner: &mut Scanner,
        first: Point,
        routes: &Routes,
        source: Source,
    ) -> Result<Cause, AbortReason> {
        let lists = scanner.lists(routes);
        let asking =
            lists.iter().map(|(at, list)| self.list(&routes.peers[*at as usize], list, source));
        let mut obstacle = routes.owner(first).err().unwrap_or(Cause::Locked);
        let mut n_examined = 0;
        for (list, result) in lists.values().zip(join_all(asking).await) {
            match result {
                Ok(listed) => {
                    n_examined = listed.n_examined.max(n_examined);
                    scanner.absorb(list, listed);
                }
                Err(Fault::Transient(cause @ Cause::Routing(_), _)) if source == Source::Locked => {
                    obstacle = cause;
                }
                Err(Fault::Transient(cause, _)) => return Err(self.give_up(cause)),
                Err(fault) => return Err(fault.into()),
            }
        }
        scanner.n_wanted = scanner.n_wanted.saturating_sub(n_examined);
        Ok(obstacle)
    }

    async fn list(&self, peer: &Peer, list: &List, source: Source) -> Result<Listed, Fault> {
        let response = if source == Source::Snapshot {
            // Nobody waits for this step, so it has as long as the link allows.
            let frame = Step::List(list.clone()).encode(self.id);
            let result = peer.scans.send(self.id, frame, StepKind::Other).await.result;
            result.map_err(|(Failure::Refused(fault) | Failure::Unknown(fault))| fault)?
        } else {
            peer.check(self.patience(), self.service.thread.now())?;
            let frame = Request::List(list.clone()).encode(self.id, peer.durable.version());
            self.call(&peer.durable, frame).await?
        };
        let Response::Listed(listed) = response else { return Err(Cause::Conflicts.into()) };
        Ok(listed)
    }

    /// The other requests of a batch must not wait for a shard that only the listing needs.
    fn give_up(&self, cause: Cause) -> AbortReason {
        if self.batch.entries.len() == 1 || cause == Cause::Conflicts {
            AbortReason::Retry(cause)
        } else {
            AbortReason::Error(cause.error(self.patience()))
        }
    }
}

/// The progress of one scan.
pub(super) struct Scanner {
    scan: Scan,
    left: RangeSet,
    /// How many more keys each shard should examine.
    n_wanted: usize,
    found: Scanned,
    /// The size of the names of the keys that it has found.
    pub(super) name_bytes: usize,
}

impl Scanner {
    pub(super) fn new(scan: Scan) -> Self {
        let left = RingRange::new(scan.start, Point::MAX).into_iter().collect();
        Self { left, n_wanted: scan.min_keys, scan, found: Scanned::default(), name_bytes: 0 }
    }

    /// The memory for the keys so far, for those of another round, and for their reply.
    pub(super) fn reserved_bytes(&self, routes: &Routes) -> usize {
        let round_bytes = if self.scan.filter.only_counts { 0 } else { MAX_LISTED_BYTES };
        let key_bytes = size_of::<RecordKey>() + size_of::<Point>() + size_of::<Reply>();
        2 * self.name_bytes + self.found.keys.len() * key_bytes + routes.peers.len() * round_bytes
    }

    /// The reply to DBSIZE or KEYS, which lists keys in the same order as SCAN.
    pub(super) fn into_reply(self) -> Reply {
        let Scanned { mut keys, n_keys, .. } = self.found;
        if self.scan.filter.only_counts {
            return Reply::Integer(i64::try_from(n_keys).unwrap_or(i64::MAX));
        }
        keys.sort();
        let name = |key: RecordKey| Reply::Bulk(key.as_bytes().slice_ref(key.key()));
        Reply::Array(keys.into_iter().map(name).collect())
    }

    /// The first point that is left, unless the scan may end.
    pub(super) fn next_point(&self) -> Option<Point> {
        let first = self.left.iter().next()?.start();
        (self.n_wanted > 0 || first == self.scan.start).then_some(first)
    }

    fn lists(&self, routes: &Routes) -> BTreeMap<ShardIndex, List> {
        let mut lists = BTreeMap::new();
        for (range, _) in routes.table.owners.restrict(&self.left).iter() {
            let Some(shard) = routes.index(range.start()) else { continue };
            let List { ranges, .. } = lists.entry(shard).or_insert_with(|| List {
                filter: self.scan.filter.clone(),
                ranges: Vec::new(),
                max_keys: self.n_wanted.max(1),
            });
            ranges.extend((ranges.len() < MAX_RANGES).then_some(range));
        }
        lists
    }

    fn absorb(&mut self, list: &List, Listed { keys, n_examined, next }: Listed) {
        let asked: RangeSet = list.ranges.iter().copied().collect();
        let rest = next.and_then(|next| RingRange::new(next, Point::MAX));
        let covered = asked.subtract(&rest.into_iter().collect());
        self.left = self.left.subtract(&covered);
        self.found.covered = self.found.covered.union(&covered);
        self.name_bytes += keys.iter().map(|key| key.key().len()).sum::<usize>();
        // The copies keep a few keys from holding on to a whole read buffer.
        self.found.keys.extend(keys.iter().map(|it| RecordKey::with_point(it.point(), it.key())));
        self.found.n_keys = self.found.n_keys.saturating_add(n_examined as u64);
    }
}

fn key_bytes(key: &RecordKey) -> usize {
    size_of::<RecordKey>() + key.as_bytes().len()
}
