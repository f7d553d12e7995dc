//! Pure. The controller that decides which keys a shard evicts.
//!
//! It keeps a list of [scopes](ScanScope), each under a [`Limit`]: that of the [`shard`], or one of
//! the [`quotas`] of databases. It counts the writes to each scope, asks for the steps of its scan,
//! and ranks the keys that these find. A limit only estimates its size, and so decides how much
//! is evicted.

mod accesses;
mod limit;
mod policy;
mod quotas;
mod ranks;
mod shard;
mod size_bound;
#[cfg(test)]
mod tests;

use std::time::Duration;

use commands::KeyAccess;
use ring::{PAGE_DATABASE, Point};
use shell::rng::SplitMix64;
use store::{Op, RecordHeader, RecordKey, unix_ms_of};

use accesses::{AccessTable, SampledAccesses};
pub(crate) use limit::{RecentRooms, limit_bytes};
pub(crate) use policy::Order;
pub use policy::{DatabasePolicy, InvalidPolicy, Policies};
use quotas::Quotas;
use shard::ShardLimit;
pub(crate) use size_bound::Sizes;

/// What a record takes on disk besides its key and value, as in MEMORY USAGE.
const RECORD_OVERHEAD_BYTES: usize = 48;
/// What an entry of the expiry index takes besides its key.
const INDEX_OVERHEAD_BYTES: usize = 32;

/// The size that a key and its value count for. A TTL stores the key again, in the expiry index.
pub(crate) fn record_bytes(key: &RecordKey, value_bytes: usize, has_ttl: bool) -> u64 {
    let index_bytes = if has_ttl { INDEX_OVERHEAD_BYTES + key.key().len() } else { 0 };
    (RECORD_OVERHEAD_BYTES + key.key().len() + value_bytes + index_bytes) as u64
}

/// The records that a scan covers. Each scan has its own position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScanScope {
    /// Those of the databases that evict.
    Caches,
    /// All other records.
    Others,
    /// Those of one database that has a limit.
    Database(u8),
}

/// The scopes that share a scanner. Databases have their own, so that the shard's pauses do not
/// hold up their writers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    Shard,
    Databases,
}

/// A step of a scan.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) scope: ScanScope,
    /// The last record that the scan has passed, or `None` between two laps.
    pub(crate) after: Option<RecordKey>,
    /// The running total of the shard's writes that the step sees. A database keeps its own.
    pub(crate) written: Sizes,
}

/// A key that its policy allows to evict.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) key: RecordKey,
    pub(crate) header: RecordHeader,
    pub(crate) order: Order,
}

/// A live key that the scan has found, or adjacent pages of one.
#[derive(Debug)]
pub(crate) struct Found {
    /// Where the scan has found it.
    pub(crate) point: Point,
    /// Zero if it is outside the scope of the scan.
    pub(crate) n_bytes: u64,
    pub(crate) candidate: Option<Candidate>,
}

/// Keeps the size of a scope below a limit, by judging the keys that its scan passes.
pub(crate) trait Limit {
    /// Takes what a step has found, and returns the keys to judge now.
    fn keys_to_judge(&mut self, _: &Step, found: Vec<Found>) -> Vec<Found> {
        found
    }

    /// Decides whether to evict a key of this [rank](Evictor::rank).
    fn selects(&mut self, order: Order, rank: f64) -> bool;

    /// Whether every key that a policy covers is evicted, even one that has just been written.
    fn selects_any(&self) -> bool;

    /// Moves the scan past a key.
    fn advance(&mut self, step: &Step, found: &Found, is_evicted: bool);

    /// Ends a step that has passed `n_bytes` of the scope. `now` is from a monotonic clock.
    fn end_step(&mut self, step: Step, n_bytes: u64, now: Duration);
}

/// The key to which a write belongs.
#[derive(Clone, Copy, Debug)]
struct Owner {
    point: Point,
    database: Option<u8>,
    is_evictable: bool,
}

/// The state of a shard's eviction.
#[derive(Debug)]
pub(crate) struct Evictor {
    policies: Policies,
    pub(crate) shard: ShardLimit,
    pub(crate) quotas: Quotas,
    /// Every access to the databases whose policy depends on accesses. `None` if there are none.
    accesses: Option<AccessTable>,
    sampled: SampledAccesses,
    /// The last key written. Most pages follow their key.
    last_key: Owner,
    /// The writes whose database is not known yet, because they are pages that precede their key.
    n_unassigned_bytes: u64,
}

impl Evictor {
    /// Creates an evictor that may use `table_bytes` to remember accesses.
    pub(crate) fn new(policies: Policies, table_bytes: usize) -> Self {
        Self {
            policies,
            shard: ShardLimit::new(policies),
            quotas: Quotas::default(),
            accesses: policies.need_accesses().then(|| AccessTable::new(table_bytes)),
            sampled: SampledAccesses::new(),
            last_key: Owner { point: Point::MIN, database: None, is_evictable: false },
            n_unassigned_bytes: 0,
        }
    }

    #[inline]
    pub(crate) fn has_limits(&self) -> bool {
        self.shard.is_enabled() || !self.quotas.is_empty()
    }

    /// The limit of a scope, unless it has been lifted.
    pub(crate) fn limit(&mut self, scope: ScanScope) -> Option<&mut dyn Limit> {
        Some(match scope {
            ScanScope::Caches | ScanScope::Others => &mut self.shard,
            ScanScope::Database(database) => self.quotas.get_mut(database)?,
        })
    }

    /// The next step in a lane, if any scope needs one. `pending_bytes` of writes are uncommitted.
    pub(crate) fn next_step(
        &mut self,
        lane: Lane,
        pending_bytes: u64,
        now: impl FnOnce() -> Duration,
    ) -> Option<Step> {
        match lane {
            Lane::Shard => self.shard.next_step(pending_bytes),
            Lane::Databases if self.quotas.is_empty() => None,
            Lane::Databases => self.quotas.next_step(now()),
        }
    }

    /// Records that the owned ranges have changed.
    pub(crate) fn measure_again(&mut self, now: Duration) {
        self.shard.measure_again();
        self.quotas.measure_again(now);
    }

    pub(crate) const fn has_access_table(&self) -> bool {
        self.accesses.is_some()
    }

    /// Records that a command has used a key.
    #[inline]
    pub(crate) fn touch(&mut self, key: &RecordKey, now_ms: u64) {
        if let Some(table) = &mut self.accesses
            && let Some(order) = key.database().and_then(|it| self.policies.order(it, true))
            && order.needs_accesses()
        {
            table.record(key.point(), order, 1.0, now_ms);
        } else if self.sampled.is_due() {
            self.sampled.sample(key.point(), now_ms);
        }
    }

    /// Resets the idle time of keys that have been touched, even if the sample has skipped them.
    #[cold]
    pub(crate) fn refresh(&mut self, keys: &[RecordKey], now_ms: u64) {
        for key in keys {
            if self.access(key, now_ms).is_none_or(|access| access.last_ms < now_ms) {
                self.sampled.table.record(key.point(), Order::Frequency, 1.0, now_ms);
            }
        }
    }

    /// What is remembered of the accesses to a key.
    pub(crate) fn access(&self, key: &RecordKey, now_ms: u64) -> Option<KeyAccess> {
        let mut tables = self.accesses.iter().chain([&self.sampled.table]);
        tables.find_map(|table| table.get(key.point(), now_ms))
    }

    /// Call every few seconds.
    pub(crate) fn end_interval(&mut self, now_ms: u64) {
        self.sampled.speed_up();
        self.shard.end_interval(now_ms);
    }

    /// Counts what an operation may add to the data.
    pub(crate) fn record_op(&mut self, op: &Op) {
        let key = op.key();
        let header = op.record().and_then(|record| RecordHeader::decode(record).ok());
        let has_ttl = header.is_some_and(|it| it.expiry_ms.is_some());
        match op {
            Op::Put(_, record) => {
                self.record_write(key, record_bytes(key, record.len(), has_ttl), has_ttl);
            }
            // The key gets its first TTL, and so an index entry, without being written again.
            Op::PutHeader(.., None) | Op::PutHeaderOnly(.., None) => {
                let n_bytes = record_bytes(key, 0, true) - record_bytes(key, 0, false);
                self.record_write(key, n_bytes, true);
            }
            Op::PutHeader(..) | Op::PutHeaderOnly(..) | Op::Remove(_) => {
                self.record_write(key, 0, has_ttl);
            }
        }
    }

    /// Counts a write in each scope that has its key. It may or may not have replaced a record.
    fn record_write(&mut self, key: &RecordKey, n_bytes: u64, has_ttl: bool) {
        self.n_unassigned_bytes += n_bytes;
        let database = key.database();
        if database != Some(PAGE_DATABASE) {
            let expects_ttl = has_ttl || self.shard.expects_ttls();
            let order = database.and_then(|database| self.policies.order(database, expects_ttl));
            self.last_key = Owner { point: key.point(), database, is_evictable: order.is_some() };
        }
        let Owner { point, database, is_evictable } = self.last_key;
        if !point.slot().contains(key.point()) {
            return;
        }
        let n_bytes = std::mem::take(&mut self.n_unassigned_bytes);
        if self.shard.is_enabled() {
            self.shard.written.add(Sizes::of(is_evictable, n_bytes));
        }
        if let Some(limited) = database.and_then(|database| self.quotas.get_mut(database)) {
            limited.record_write(n_bytes);
        }
    }

    /// Keys with a lower rank are evicted first. A key whose accesses are unknown, as after a
    /// restart, counts as used once, when it was last written. That time is only a fallback,
    /// because the versions of a new leader are ahead of its clock.
    pub(crate) fn rank(&self, Candidate { key, header, order }: &Candidate) -> f64 {
        let point = key.point();
        let written_ms = unix_ms_of(header.version) as f64;
        let salt = if *order == Order::Random { self.shard.lap() } else { 0 };
        let tie_breaker = SplitMix64::new((point.0 as u64).wrapping_add(salt)).unit();
        tie_breaker
            + match order {
                Order::Recency | Order::Frequency => {
                    let used_ms = self.accesses.as_ref().and_then(|it| it.rank(point, *order));
                    used_ms.unwrap_or(written_ms)
                }
                Order::Random => 0.0,
                Order::Expiry => header.expiry_ms.unwrap_or(u64::MAX) as f64,
            }
    }
}
