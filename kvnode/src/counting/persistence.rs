//! Shell. Stores the counts of a large shard, so that a restart or a failover does not scan it.
//!
//! A slice's count is stored as JSON, with the ranges that it covers. One more value, the
//! [`Summary`], has what these lack. All are absolute, because a log entry may be replayed. They
//! are only estimates: the writes of the last seconds before a crash are unknown.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ring::{ClusterVersion, RangeSet};
use serde::{Deserialize, Serialize};
use store::{Store, StoreError};

use super::budget::Credit;
use super::contents::Contents;
use super::slices::Slices;
use super::tally::Tally;
use crate::ownership::stored_version;

/// The least time between two commits.
const INTERVAL: Duration = Duration::from_secs(5);
/// A commit has at most this many counts, so that it does not delay those of clients.
const MAX_COMMIT_SLICES: usize = 128;

#[derive(Serialize, Deserialize)]
struct Summary {
    /// The writes that each slice's count lacks, by the slice's number.
    writes: BTreeMap<u16, u64>,
    /// The estimate for the stored slices, including those writes.
    totals: Tally,
    /// What those writes have paid for, and has yet to be scanned.
    credit: Credit,
}

#[derive(Debug, Default)]
pub(super) struct Persistence {
    is_restored: bool,
    /// Whether the store has counts. From then on they are kept up to date, even in a small shard.
    is_active: bool,
    /// Whether there have been writes or counts since the last commit.
    is_outdated: bool,
    since_commit: Duration,
}

impl Persistence {
    /// The first call loads the stored counts. If there are any, it returns their credit.
    pub(super) fn restore(&mut self, store: &Store, slices: &mut Slices) -> Option<Credit> {
        if std::mem::replace(&mut self.is_restored, true) {
            return None;
        }
        // A count that is unreadable or malformed is simply taken again.
        let stored = store.tallies().map_err(|error| error.log_or_exit("cannot read key counts"));
        let stored = stored.unwrap_or_default();
        let summary = stored.iter().find(|(slice, _)| slice.is_none());
        let summary = summary.and_then(|(_, json)| serde_json::from_slice(json).ok());
        let Summary { writes, totals, credit } = summary?;
        for (slice, json) in stored {
            if let Some(slice) = slice
                && let Ok((ranges, contents)) =
                    serde_json::from_slice::<(RangeSet, Contents)>(&json)
                && !ranges.is_empty()
            {
                slices.restore(
                    slice,
                    ranges,
                    contents,
                    writes.get(&slice.number()).copied().unwrap_or(0),
                );
            }
        }
        slices.end_restoring(totals);
        self.is_active = true;
        Some(credit)
    }

    /// Whether a later [`Self::save`] has something to store even if nothing else happens.
    pub(super) const fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Stores what has changed, if that is due. Call it after each round.
    pub(super) fn save(
        &mut self,
        store: &Store,
        slices: &mut Slices,
        credit: Credit,
        elapsed: Duration,
        n_writes: u64,
    ) {
        let is_wanted = self.is_restored && (self.is_active || !slices.size().is_small());
        self.is_outdated = is_wanted && (self.is_outdated || n_writes > 0 || slices.has_changed());
        self.since_commit += elapsed;
        if !self.is_outdated || self.since_commit < INTERVAL {
            return;
        }
        self.since_commit = Duration::ZERO;
        self.is_active = self.is_active || stored_version(store) >= ClusterVersion::BASELINE;
        if self.is_active {
            self.is_outdated = false;
            commit(store, slices, credit)
                .unwrap_or_else(|error| error.log_or_exit("cannot store key counts"));
        }
    }
}

fn commit(store: &Store, slices: &mut Slices, credit: Credit) -> Result<(), StoreError> {
    let changed = slices.take_changed().map(|(slice, count)| (Some(slice), count.and_then(json)));
    for counts in changed.collect::<Vec<_>>().chunks(MAX_COMMIT_SLICES) {
        store.put_tallies(counts.iter().cloned())?;
    }
    // This goes last. After a crash in between, a slice is merely counted once too often.
    let writes = slices.uncounted_writes().map(|(slice, n_writes)| (slice.number(), n_writes));
    let summary =
        Summary { writes: writes.collect(), totals: slices.estimate_of_complete(), credit };
    store.put_tallies([(None, json(summary))])
}

fn json(value: impl Serialize) -> Option<Bytes> {
    serde_json::to_vec(&value).ok().map(Bytes::from)
}
