//! Pure. Counts the keys that a merge has left different from its source, and keeps the largest.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::Size;

/// The number of keys that are listed.
const MAX_LISTED_KEYS: usize = 50;

/// A key of the cluster that differs from its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DifferentKey {
    /// Its database in the cluster.
    pub database: u32,
    /// Its name.
    pub key: Vec<u8>,
    /// Its size in the source.
    pub in_source: Size,
    /// Its size in the cluster, unless a client has deleted it since.
    pub in_cluster: Option<Size>,
}

/// The keys that differ.
#[derive(Clone, Debug, Default)]
pub struct Differences {
    /// Their number.
    pub count: u64,
    /// By their bytes in the source, and then in the order in which they were found.
    largest: BTreeMap<(Reverse<usize>, u64), DifferentKey>,
}

impl Differences {
    pub(super) fn add(&mut self, key: DifferentKey, n_bytes: usize) {
        self.count += 1;
        self.largest.insert((Reverse(n_bytes), self.count), key);
        if self.largest.len() > MAX_LISTED_KEYS {
            self.largest.pop_last();
        }
    }

    /// Those that are largest in the source, largest first.
    pub fn listed(&self) -> impl ExactSizeIterator<Item = &DifferentKey> {
        self.largest.values()
    }

    pub(super) fn listed_mut(&mut self) -> impl Iterator<Item = &mut DifferentKey> {
        self.largest.values_mut()
    }
}
