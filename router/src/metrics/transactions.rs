//! Pure. Counts the transactions across shards, and finds the keys that they contend for.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use shard_api::{KeyName, MAX_KEY_NAME_BYTES, MAX_LISTED_KEYS};

use super::LocalCounter;
use crate::console::statistics::ContendedKey;

/// The keys of one in this many conflicts are sampled.
const SAMPLING_PERIOD: u64 = 8;
/// The multiples of this number spread evenly, so the samples do not follow a workload's rhythm.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
const MAX_KEYS_PER_CONFLICT: usize = 8;
/// The number of keys that one thread tracks.
const MAX_CANDIDATES: usize = 64;
/// Enough of a key for its [`KeyName`].
const MAX_PREFIX_BYTES: usize = MAX_KEY_NAME_BYTES + size_of::<char>();
/// A key with fewer samples in one interval may have met a conflict by chance.
const MIN_SAMPLES: u64 = 2;

type Selector = fn(&TransactionCounters) -> &LocalCounter;

/// The field of INFO and the help text of each counter. Its metric has the name after `ringkv_`.
pub(super) const COUNTERS: [(&str, &str, Selector); 16] = [
    (
        "ringkv_transactions",
        "Completed transactions across shards, each a batch of requests",
        |of| &of.batches,
    ),
    ("ringkv_transaction_requests", "Requests in completed transactions", |of| &of.requests),
    ("ringkv_transaction_retries", "Attempts at a transaction that were repeated", |of| {
        &of.retries
    }),
    ("ringkv_transaction_conflicts", "Times that a transaction yielded to another", |of| {
        &of.conflicts
    }),
    ("ringkv_transaction_forwards", "Requests for contended keys that another worker ran", |of| {
        &of.forwards
    }),
    ("ringkv_transaction_failures", "Requests whose transaction did not complete", |of| {
        &of.failures
    }),
    ("ringkv_transaction_recoveries", "Abandoned transactions that were resolved", |of| {
        &of.recoveries
    }),
    ("ringkv_transaction_splits", "Requests that were split, being too large to be atomic", |of| {
        &of.splits
    }),
    (
        "ringkv_transaction_clock_skews",
        "Attempts whose shards' clocks were over 100 ms apart",
        |of| &of.skews,
    ),
    ("ringkv_units", "Transactions that the shards executed and committed in one round", |of| {
        &of.units
    }),
    ("ringkv_unit_fallbacks", "Units whose requests needed locks and copies after all", |of| {
        &of.unit_fallbacks
    }),
    ("ringkv_voted_transactions", "Transactions with locks that committed by votes", |of| {
        &of.voted
    }),
    ("ringkv_settled_runs", "Forwarded runs whose outcome came from the shards' receipts", |of| {
        &of.settlements
    }),
    ("ringkv_marked_reads", "Reads across shards that needed no transaction", |of| &of.reads),
    ("ringkv_marked_read_repeats", "Second rounds of reads without a transaction", |of| {
        &of.read_repeats
    }),
    ("ringkv_marked_read_fallbacks", "Reads that needed a transaction after all", |of| {
        &of.read_fallbacks
    }),
];

/// The transactions of one data thread. [`COUNTERS`] describes the counters.
#[derive(Debug, Default)]
pub(crate) struct TransactionCounters {
    batches: LocalCounter,
    requests: LocalCounter,
    /// The total duration of the batches, in microseconds.
    pub(super) micros: LocalCounter,
    pub(crate) retries: LocalCounter,
    conflicts: LocalCounter,
    pub(crate) forwards: LocalCounter,
    pub(crate) failures: LocalCounter,
    pub(crate) recoveries: LocalCounter,
    pub(crate) splits: LocalCounter,
    pub(crate) skews: LocalCounter,
    pub(crate) units: LocalCounter,
    pub(crate) unit_fallbacks: LocalCounter,
    pub(crate) voted: LocalCounter,
    pub(crate) settlements: LocalCounter,
    pub(crate) reads: LocalCounter,
    pub(crate) read_repeats: LocalCounter,
    pub(crate) read_fallbacks: LocalCounter,
    /// Locked only to add a sample, and once in each interval to take them.
    contended: Mutex<FrequentKeys>,
}

impl TransactionCounters {
    /// Records a completed transaction. `duration` includes all its attempts.
    pub(crate) fn record_batch(&self, n_requests: usize, duration: Duration) {
        self.batches.add(1);
        self.requests.add(n_requests);
        self.micros.add_u64(duration.as_micros() as u64);
    }

    /// Records that a transaction waited for another, or lost its locks to it. `keys` yields the
    /// database and name of each key that may be the cause, and is seldom consumed.
    pub(crate) fn record_conflict<'a>(&self, keys: impl IntoIterator<Item = (u8, &'a [u8])>) {
        self.conflicts.add(1);
        if self.conflicts.get().wrapping_mul(GOLDEN_RATIO) > u64::MAX / SAMPLING_PERIOD {
            return;
        }
        let mut contended = self.contended.lock();
        for (database, key) in keys.into_iter().take(MAX_KEYS_PER_CONFLICT) {
            contended.add(database, key.get(..MAX_PREFIX_BYTES).unwrap_or(key));
        }
    }
}

/// A Misra-Gries summary: the number of samples, by database and key. A count is never too high,
/// and too low by at most the total divided by [`MAX_CANDIDATES`].
#[derive(Debug, Default)]
struct FrequentKeys(BTreeMap<(u8, Vec<u8>), u64>);

impl FrequentKeys {
    fn add(&mut self, database: u8, key: &[u8]) {
        *self.0.entry((database, key.to_vec())).or_default() += 1;
        if self.0.len() > MAX_CANDIDATES {
            self.0.retain(|_, n_samples| {
                *n_samples -= 1;
                *n_samples > 0
            });
        }
    }
}

/// One router's transactions across shards during the last few seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TransactionActivity {
    /// The rate of commands, scripts and `EXEC`s that ran in transactions.
    pub requests_per_second: f64,
    /// The rate of attempts that were repeated.
    pub retries_per_second: f64,
    /// The mean number of requests that shared a transaction; `None` if none completed.
    pub mean_batch_size: Option<f64>,
    /// The mean duration of a transaction, in milliseconds; `None` if none completed.
    pub mean_ms: Option<f64>,
    /// The keys with the most conflicts, highest rate first.
    pub contended_keys: Vec<ContendedKey>,
}

/// Derives the activity in each interval from the totals at the end of the previous one.
#[derive(Default)]
pub(crate) struct TransactionSampler {
    batches: u64,
    requests: u64,
    micros: u64,
    retries: u64,
}

impl TransactionSampler {
    /// Ends an interval of the given length.
    pub(crate) fn sample<'a>(
        &mut self,
        threads: impl IntoIterator<Item = &'a TransactionCounters>,
        interval: Duration,
    ) -> TransactionActivity {
        let earlier = take(self);
        let mut samples = BTreeMap::<_, u64>::new();
        for thread in threads {
            self.batches += thread.batches.get();
            self.requests += thread.requests.get();
            self.micros += thread.micros.get();
            self.retries += thread.retries.get();
            let contended = take(&mut *thread.contended.lock());
            for (key, n_samples) in contended.0 {
                *samples.entry(key).or_default() += n_samples;
            }
        }
        let n_batches = self.batches - earlier.batches;
        let mean = |total: u64| (n_batches > 0).then(|| total as f64 / n_batches as f64);
        let rate = |count: u64| count as f64 / interval.as_secs_f64();
        let mut keys: Vec<_> = samples.into_iter().filter(|(_, n)| *n >= MIN_SAMPLES).collect();
        keys.sort_by_key(|(_, n_samples)| Reverse(*n_samples));
        keys.truncate(MAX_LISTED_KEYS);
        let keys = keys.into_iter().map(|((database, key), n_samples)| ContendedKey {
            name: KeyName::new(database, &key),
            conflicts_per_second: rate(n_samples * SAMPLING_PERIOD),
        });
        TransactionActivity {
            requests_per_second: rate(self.requests - earlier.requests),
            retries_per_second: rate(self.retries - earlier.retries),
            mean_batch_size: mean(self.requests - earlier.requests),
            mean_ms: mean(self.micros - earlier.micros).map(|micros| micros / 1_000.0),
            contended_keys: keys.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(2);

    #[test]
    fn a_sample_covers_all_threads_and_only_its_interval() {
        let threads: [TransactionCounters; 2] = Default::default();
        threads[0].record_batch(1, Duration::from_millis(1));
        threads[1].record_batch(9, Duration::from_millis(5));
        threads[1].retries.add(4);
        let expected = TransactionActivity {
            requests_per_second: 5.0,
            retries_per_second: 2.0,
            mean_batch_size: Some(5.0),
            mean_ms: Some(3.0),
            contended_keys: Vec::new(),
        };
        let mut sampler = TransactionSampler::default();
        assert_eq!(sampler.sample(&threads, INTERVAL), expected);
        assert_eq!(sampler.sample(&threads, INTERVAL), TransactionActivity::default());
    }

    #[test]
    fn keys_that_take_turns_stand_out_among_many_others() {
        let counters = TransactionCounters::default();
        for number in 0..8_000_u32 {
            let queue = ["even", "odd"][number as usize % 2];
            counters.record_conflict([(3, queue.as_bytes()), (3, &number.to_be_bytes()[..])]);
            assert!(counters.contended.lock().0.len() <= MAX_CANDIDATES);
        }
        let mut sampler = TransactionSampler::default();
        let keys = sampler.sample([&counters], INTERVAL).contended_keys;
        assert_eq!(keys.len(), 2);
        assert!(keys.iter().any(|key| key.name == KeyName::new(3, b"odd")));
        assert!(keys.iter().all(|key| (1_800.0..2_100.0).contains(&key.conflicts_per_second)));
        assert_eq!(sampler.sample([&counters], INTERVAL).contended_keys, []);
    }

    #[test]
    fn a_conflict_contributes_only_the_prefixes_of_a_few_keys() {
        let counters = TransactionCounters::default();
        let long = [b'k'; 10 * MAX_PREFIX_BYTES];
        for _ in 0..100 {
            counters.record_conflict((0..16).map(|database| (database, &long[..])));
        }
        assert!(counters.contended.lock().0.keys().all(|(_, key)| key.len() == MAX_PREFIX_BYTES));
        let keys = TransactionSampler::default().sample([&counters], INTERVAL).contended_keys;
        assert_eq!(keys.len(), MAX_KEYS_PER_CONFLICT);
        assert_eq!(keys[0].name, KeyName::new(0, &long));
    }
}
