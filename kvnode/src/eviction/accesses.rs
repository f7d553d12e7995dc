//! Pure. Remembers when and how often keys were used, in a fixed amount of memory.

use commands::KeyAccess;
use ring::Point;

use super::policy::Order;
use crate::stride::RandomStride;

/// The time after which an access counts half.
const HALF_LIFE_MS: f64 = 600_000.0;
/// The number of entries among which a key is looked up. They fill a cache line.
const WAYS: usize = 4;
/// The size of the table of sampled accesses.
const SAMPLED_TABLE_BYTES: usize = 64 << 10;
/// The sampling rate is halved after this many samples.
const SAMPLES_PER_RATE: u32 = 1_024;

#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    last_ms: u64,
    fingerprint: u32,
    /// The decayed number of accesses as of `last_ms`, or 0 if the entry is unused.
    count: f32,
}

impl Entry {
    fn count_at(self, now_ms: u64) -> f64 {
        let n_half_lives = now_ms.saturating_sub(self.last_ms) as f64 / HALF_LIFE_MS;
        f64::from(self.count) * (-n_half_lives).exp2()
    }

    /// The time of the last access, or for [`Order::Frequency`] the time at which the count will
    /// have decayed to 1. Unlike the count, that does not change while the key is unused.
    fn rank(self, order: Order) -> f64 {
        let n_half_lives = if order == Order::Frequency { self.count.log2() } else { 0.0 };
        self.last_ms as f64 + f64::from(n_half_lives) * HALF_LIFE_MS
    }
}

/// A set-associative table of the fingerprints of keys. A new key replaces the one in its set that
/// would be evicted first.
#[derive(Debug)]
pub(super) struct AccessTable(Vec<[Entry; WAYS]>);

impl AccessTable {
    pub(super) fn new(n_bytes: usize) -> Self {
        Self(vec![[Entry::default(); WAYS]; (n_bytes / size_of::<[Entry; WAYS]>()).max(1)])
    }

    /// Records `weight` accesses to the key at `point`.
    pub(super) fn record(&mut self, point: Point, order: Order, weight: f64, now_ms: u64) {
        let (index, fingerprint) = self.locate(point);
        let set = &mut self.0[index];
        let new = Entry { last_ms: now_ms, fingerprint, count: weight as f32 };
        if let Some(entry) = set.iter_mut().find(|entry| entry.fingerprint == fingerprint) {
            *entry = Entry { count: (entry.count_at(now_ms) + weight) as f32, ..new };
        } else if let Some(entry) =
            set.iter_mut().min_by(|a, b| a.rank(order).total_cmp(&b.rank(order)))
        {
            *entry = new;
        }
    }

    /// The key's position in `order`, as a time in Unix milliseconds, unless it has been forgotten.
    pub(super) fn rank(&self, point: Point, order: Order) -> Option<f64> {
        self.find(point).map(|entry| entry.rank(order))
    }

    pub(super) fn get(&self, point: Point, now_ms: u64) -> Option<KeyAccess> {
        self.find(point).map(|it| KeyAccess { last_ms: it.last_ms, count: it.count_at(now_ms) })
    }

    fn find(&self, point: Point) -> Option<Entry> {
        let (index, fingerprint) = self.locate(point);
        self.0[index].into_iter().find(|it| it.fingerprint == fingerprint && it.count > 0.0)
    }

    /// Uses the low bits of the point, because keys with the same hash tag share the high ones.
    fn locate(&self, point: Point) -> (usize, u32) {
        (((point.0 >> u32::BITS) as u64 % self.0.len() as u64) as usize, point.0 as u32)
    }
}

/// A sample of the accesses to the keys whose policy does not need them all. It is enough to find
/// the hot keys, and costs most commands only a countdown.
#[derive(Debug)]
pub(super) struct SampledAccesses {
    pub(super) table: AccessTable,
    stride: RandomStride,
    /// The samples since the stride has changed.
    n_samples: u32,
}

impl SampledAccesses {
    pub(super) fn new() -> Self {
        let table = AccessTable::new(SAMPLED_TABLE_BYTES);
        Self { table, stride: RandomStride::new(), n_samples: 0 }
    }

    /// Counts an access, and returns whether the caller must [sample](Self::sample) it.
    #[inline]
    pub(super) const fn is_due(&mut self) -> bool {
        self.stride.advance(1).is_some()
    }

    #[cold]
    pub(super) fn sample(&mut self, point: Point, now_ms: u64) {
        self.table.record(point, Order::Frequency, self.stride.mean as f64, now_ms);
        self.n_samples += 1;
        if self.n_samples == SAMPLES_PER_RATE {
            self.stride.mean *= 2;
            self.n_samples = 0;
        }
        self.stride.restart();
    }

    /// Doubles the sampling rate. Call it periodically, so that the rate follows a falling load.
    pub(super) fn speed_up(&mut self) {
        self.stride.halve();
        self.n_samples = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(number: u32) -> Point {
        Point::of(&number.to_be_bytes())
    }

    #[test]
    fn a_full_table_forgets_the_key_that_its_order_values_least() {
        for (order, forgotten) in [(Order::Recency, 0), (Order::Frequency, 1)] {
            let mut table = AccessTable::new(0);
            table.record(point(0), order, 8.0, 1);
            (1..=WAYS as u32).for_each(|it| table.record(point(it), order, 1.0, (1 + it).into()));
            let missing = (0..=WAYS as u32).filter(|it| table.rank(point(*it), order).is_none());
            assert!(missing.eq([forgotten]), "{order:?}");
        }
    }

    #[test]
    fn an_access_counts_half_after_a_half_life() {
        let mut table = AccessTable::new(0);
        table.record(point(0), Order::Frequency, 8.0, 0);
        table.record(point(0), Order::Frequency, 1.0, HALF_LIFE_MS as u64);
        assert_eq!(table.get(point(0), 2 * HALF_LIFE_MS as u64).map(|it| it.count), Some(2.5));
    }

    #[test]
    fn few_samples_estimate_the_accesses_to_a_hot_key() {
        let mut sampled = SampledAccesses::new();
        let mut n_samples = 0;
        for access in 0..1_000_000 {
            if sampled.is_due() {
                sampled.sample(point(if access % 4 == 0 { 0 } else { access }), 1);
                n_samples += 1;
            }
        }
        let count = sampled.table.get(point(0), 1).unwrap().count;
        assert!(n_samples < 12_000 && (225e3..275e3).contains(&count), "{n_samples}, {count}");
    }
}
