//! Pure. The keys and bytes in a part of the ring, counted or estimated.

use std::iter;

use shard_api::router_protocol::Stored;

/// A vector of figures: the bytes, followed by the keys and the keys with a TTL of each database.
/// Missing trailing figures are zero. Counts are exact, since they stay far below 2^53.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally(Vec<f64>);

impl Tally {
    pub(super) fn add_key(&mut self, database: u8, has_ttl: bool, n_bytes: u64) {
        let index = 1 + 2 * usize::from(database);
        self.add_at(index + 1, f64::from(u8::from(has_ttl)));
        self.add_at(index, 1.0);
        self.add_bytes(n_bytes);
    }

    pub(super) fn add_bytes(&mut self, n_bytes: u64) {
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
        self.0.iter().skip(1).step_by(2).sum()
    }

    /// Combines the corresponding figures of two tallies.
    pub(super) fn zip_with(&self, other: &Self, combine: impl Fn(f64, f64) -> f64) -> Self {
        let pairs = self.figures().zip(other.figures()).take(self.0.len().max(other.0.len()));
        Self(pairs.map(|(own, other)| combine(own, other)).collect())
    }

    /// The largest magnitude of any number of keys.
    pub(super) fn max_keys(&self) -> f64 {
        self.0.iter().skip(1).map(|figure| figure.abs()).fold(0.0, f64::max)
    }

    /// Rounds the figures, and omits empty databases. A negative estimate becomes zero.
    pub(super) fn to_stored(&self) -> Stored {
        let whole = |index: usize| self.0.get(index).map_or(0, |figure| figure.round() as u64);
        let databases = (0..).zip((1..self.0.len()).step_by(2)).filter_map(|(database, index)| {
            let keys = whole(index);
            (keys > 0).then(|| (database, (keys, whole(index + 1).min(keys))))
        });
        Stored { databases: databases.collect(), bytes: whole(0) }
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
