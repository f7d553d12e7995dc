//! Pure. The keys and bytes in a part of the ring, counted or estimated.

use std::iter;

use serde::{Deserialize, Serialize};
use shard_api::view::Stored;

/// The offsets of a database's figures: its keys, those with a TTL, and its bytes.
const KEYS: usize = 0;
const EXPIRING: usize = 1;
const BYTES: usize = 2;
const FIGURES_PER_DATABASE: usize = 3;

/// A vector of figures: the total bytes, followed by the figures of each database.
/// Missing trailing figures are zero. Counts are exact, since they stay far below 2^53.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Tally(Vec<f64>);

impl Tally {
    pub(super) fn add_key(&mut self, database: u8, has_ttl: bool, n_bytes: u64) {
        self.add_bytes(Some(database), n_bytes);
        self.add_at(index_of(database, EXPIRING), f64::from(u8::from(has_ttl)));
        self.add_at(index_of(database, KEYS), 1.0);
    }

    pub(super) fn add_bytes(&mut self, database: Option<u8>, n_bytes: u64) {
        if let Some(database) = database {
            self.add_at(index_of(database, BYTES), n_bytes as f64);
        }
        self.add_at(0, n_bytes as f64);
    }

    pub(super) fn add_scaled(&mut self, other: &Self, factor: f64) {
        for (index, figure) in other.0.iter().enumerate() {
            self.add_at(index, figure * factor);
        }
    }

    pub(super) fn scale(&mut self, factor: f64) {
        self.0.iter_mut().for_each(|figure| *figure *= factor);
    }

    /// The bytes. A negative estimate becomes zero.
    pub(super) fn n_bytes(&self) -> f64 {
        self.0.first().map_or(0.0, |bytes| bytes.max(0.0))
    }

    /// The keys of all databases.
    pub(super) fn n_keys(&self) -> f64 {
        self.of_each_database(KEYS).sum()
    }

    /// Combines the corresponding figures of two tallies.
    pub(super) fn zip_with(&self, other: &Self, combine: impl Fn(f64, f64) -> f64) -> Self {
        let pairs = self.figures().zip(other.figures()).take(self.0.len().max(other.0.len()));
        Self(pairs.map(|(own, other)| combine(own, other)).collect())
    }

    /// The largest magnitude of any number of keys.
    pub(super) fn max_keys(&self) -> f64 {
        let counts = self.of_each_database(KEYS).chain(self.of_each_database(EXPIRING));
        counts.map(f64::abs).fold(0.0, f64::max)
    }

    /// Rounds the figures, and omits empty databases. A negative estimate becomes zero.
    pub(super) fn to_stored(&self) -> Stored {
        let whole = |offset| self.of_each_database(offset).map(|figure| figure.round() as u64);
        let counts = whole(KEYS).zip(whole(EXPIRING));
        let counts = counts.map(|(keys, expiring)| (keys, expiring.min(keys)));
        Stored {
            is_uncounted: false,
            databases: (0..).zip(counts).filter(|(_, (keys, _))| *keys > 0).collect(),
            bytes: self.n_bytes().round() as u64,
            database_bytes: (0..).zip(whole(BYTES)).filter(|(_, bytes)| *bytes > 0).collect(),
        }
    }

    fn of_each_database(&self, offset: usize) -> impl Iterator<Item = f64> {
        self.0.iter().copied().skip(index_of(0, offset)).step_by(FIGURES_PER_DATABASE)
    }

    fn figures(&self) -> impl Iterator<Item = f64> {
        self.0.iter().copied().chain(iter::repeat(0.0))
    }

    fn add_at(&mut self, index: usize, amount: f64) {
        if self.0.len() <= index {
            self.0.resize(index + 1, 0.0);
        }
        self.0[index] += amount;
    }
}

fn index_of(database: u8, offset: usize) -> usize {
    1 + FIGURES_PER_DATABASE * usize::from(database) + offset
}
