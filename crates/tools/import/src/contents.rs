//! Shell. Compares a file with the cluster, by a digest of each database.

use std::collections::BTreeMap;
use std::time::Duration;

use bulk::{Cluster, Digest, KeyPatterns, Progress, Snapshot};
use futures_util::TryStreamExt as _;
use rdb::{Entry, Item, Part};

use crate::error::Error;

/// How far the clock of a shard, which expires keys, may be ahead of the router's.
const MAX_CLOCK_SKEW_MS: u64 = 30_000;
/// How often a comparison starts over because its snapshot was lost.
const MAX_RESTARTS: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_millis(shard_api::MAX_PAUSE_MS);
/// With `--only`, other applications wait while a snapshot starts.
const MAX_PAUSE_IN_USE: Duration = Duration::from_millis(shard_api::DEFAULT_PAUSE_MS);

/// By the cluster's database numbers.
type Digests = BTreeMap<u32, Digest>;

/// The keys of a file that an import writes.
#[derive(Debug)]
pub(crate) struct Contents {
    start_ms: u64,
    digests: Digests,
    /// The parts of the current collection. They count only if all of it turns out to fit.
    staged: Digest,
}

/// What the cluster has in the databases of a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Comparison {
    pub(crate) n_keys: u64,
    /// A database that differs from the file.
    pub(crate) different: Option<u32>,
}

impl Contents {
    /// `start_ms` is the cluster's time, in Unix milliseconds.
    pub(crate) fn new(start_ms: u64) -> Self {
        Self { start_ms, digests: Digests::new(), staged: Digest::new(start_ms) }
    }

    pub(crate) fn add(&mut self, entry: &Entry) {
        self.digest(entry.database).add(entry);
    }

    pub(crate) fn add_part(&mut self, part: &Part) {
        if part.offset == 0 {
            self.staged = Digest::new(self.start_ms);
        }
        self.staged.add_part(part);
        if part.is_last {
            let whole = self.staged.clone();
            self.digest(part.entry.database).merge(&whole);
        }
    }

    pub(crate) fn databases(&self) -> impl Iterator<Item = u32> {
        self.digests.keys().copied()
    }

    /// Compares the keys, values and expiry times with the selected keys of a snapshot.
    pub(crate) async fn compare(
        &self,
        cluster: &Cluster,
        only: &KeyPatterns,
        progress: &Progress,
    ) -> Result<Comparison, Error> {
        let max_pause = if only.is_all() { MAX_PAUSE } else { MAX_PAUSE_IN_USE };
        let mut n_restarts = 0;
        let found = loop {
            let snapshot = cluster.snapshot_for_restore(max_pause).await?;
            let found = Self::read(&snapshot, self.start_ms, only, progress).await;
            snapshot.close().await;
            match found {
                Err(Error::Target(bulk::Error::SnapshotGone(_))) if n_restarts < MAX_RESTARTS => {
                    n_restarts += 1;
                }
                found => break found?,
            }
        };
        Ok(self.compare_with(found, cluster.now_ms().await?.saturating_add(MAX_CLOCK_SKEW_MS)))
    }

    async fn read(
        snapshot: &Snapshot,
        start_ms: u64,
        only: &KeyPatterns,
        progress: &Progress,
    ) -> Result<Self, Error> {
        let mut contents = Self::new(start_ms);
        let mut pages = snapshot.pages("comparing", progress);
        while let Some(page) = pages.try_next().await? {
            for item in page.items() {
                match item? {
                    Item::Entry(entry) | Item::Part(Part { entry, .. })
                        if !only.matches(&entry.key)? => {}
                    Item::Entry(entry) => contents.add(&entry),
                    // The collections of a snapshot are complete, but their parts are interleaved.
                    Item::Part(part) => contents.digest(part.entry.database).add_part(&part),
                    Item::Script(_) | Item::Library(_) | Item::Skipped(_) => {}
                }
            }
        }
        Ok(contents)
    }

    /// Keys that expire by the Unix time `end_ms` are counted, but not compared.
    fn compare_with(&self, mut cluster: Self, end_ms: u64) -> Comparison {
        let mut comparison = Comparison::default();
        for (database, digest) in &self.digests {
            comparison.n_keys += cluster.digest(*database).checksum(self.start_ms).keys;
            let expected = digest.checksum(end_ms);
            let found = cluster.digest(*database).checksum(end_ms);
            if found.hash != expected.hash {
                comparison.different = Some(*database);
            }
        }
        comparison
    }

    fn digest(&mut self, database: u32) -> &mut Digest {
        self.digests.entry(database).or_insert_with(|| Digest::new(self.start_ms))
    }
}

#[cfg(test)]
mod tests {
    use rdb::Value;

    use super::*;

    fn list(database: u32, key: char) -> Entry {
        let value = Value::List(vec!["v".into()]);
        Entry { database, key: key.to_string().into(), expiry_ms: None, value }
    }

    #[test]
    fn only_complete_keys_and_the_databases_of_the_file_are_compared() {
        let mut file = Contents::new(0);
        file.add_part(&Part { entry: list(3, 'z'), offset: 0, is_last: false });
        for key in "abc".chars() {
            file.add_part(&Part { entry: list(3, key), offset: 0, is_last: true });
        }
        for (keys, different) in [("abc", None), ("abx", Some(3)), ("ab", Some(3))] {
            let mut cluster = Contents::new(0);
            cluster.add(&list(0, 'a'));
            keys.chars().for_each(|key| cluster.add(&list(3, key)));
            let expected = Comparison { n_keys: keys.len() as u64, different };
            assert_eq!(file.compare_with(cluster, 0), expected);
        }
    }
}
