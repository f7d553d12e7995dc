//! Shell. Compares a server with the cluster, without writing: before an import resumes, and before
//! it finishes.
//!
//! Key counts prove little, because Redis counts expired keys until it removes them. So they only
//! decide how far to search, and the two sides differ only if the search finds a key that does.

use std::collections::BTreeSet;

use bulk::{Cluster, Difference, Progress};
use bytes::Bytes;

use crate::compare::{self, Depth};
use crate::error::Error;
use crate::read::{self, Fetched, Found};
use crate::scans::Scan;
use crate::source::{BATCH_KEYS, Source};
use crate::streams::Streams;

/// The batches of up to 1,000 keys or a few MiB that are compared even if the counts are equal.
const MIN_BATCHES: usize = 2;
/// The most batches that are compared if expired or skipped keys can account for unequal counts.
/// That is the normal state of a cache, and its writers are waiting.
const MAX_SAMPLE_BATCHES: usize = 32;

/// How many batches to compare on the side that has `own` keys. Up to `n_doubtful` keys may be
/// counted on one side only.
const fn search_limit(own: u64, other: u64, n_doubtful: u64) -> usize {
    match own.saturating_sub(other) {
        0 => MIN_BATCHES,
        surplus if surplus <= n_doubtful => MAX_SAMPLE_BATCHES,
        _ => usize::MAX,
    }
}

/// The keys of one database that `--only` selects.
#[derive(Debug, Default)]
pub(crate) struct Selected {
    pub(crate) at_source: u64,
    pub(crate) in_cluster: u64,
    pub(crate) difference: Option<String>,
}

pub(crate) struct Verifier<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) source: &'a mut Source,
    pub(crate) streams: &'a Streams,
    pub(crate) progress: &'a Progress,
    /// With [`Depth::Elements`], every key is compared too, and a TTL must be the same.
    pub(crate) depth: Depth,
}

impl Verifier<'_> {
    /// Describes a key in the cluster that an import of the source's `database` would replace or
    /// delete, although no stream has reported a change to it. A client may have written it.
    pub(crate) async fn find_foreign_key(
        &mut self,
        database: u32,
    ) -> Result<Option<String>, Error> {
        self.search(Scan::new(None, database), usize::MAX).await
    }

    /// Describes a key of the source's `database` that differs in the cluster, which has `n_copied`
    /// keys in that database.
    pub(crate) async fn find_difference(
        &mut self,
        database: u32,
        n_copied: u64,
        n_skipped: u64,
    ) -> Result<Option<String>, Error> {
        let status = self.source.status.clone();
        let n_keys = status.sum(|info| info.keys.get(&database).copied());
        let n_expiring = status.sum(|info| info.expiring_keys.get(&database).copied());
        let limit = search_limit(n_keys, n_copied, n_expiring.saturating_add(n_skipped));
        for server in status.servers {
            if let Some(found) =
                self.search(Scan::new(Some(server.address), database), limit).await?
            {
                return Ok(Some(found));
            }
        }
        if n_copied == 0 {
            return Ok(None);
        }
        self.search(Scan::new(None, database), search_limit(n_copied, n_keys, n_expiring)).await
    }

    /// Like [`Self::find_difference`] for the keys that `--only` selects, which only a scan can
    /// count. The same scan yields the keys that are always compared, because the writers wait.
    pub(crate) async fn compare_selected(
        &mut self,
        database: u32,
        is_written: bool,
        n_skipped: u64,
    ) -> Result<Selected, Error> {
        let status = self.source.status.clone();
        let servers = status.servers.iter().map(|it| Scan::new(Some(it.address.clone()), database));
        let scans = Vec::from_iter(servers.chain(is_written.then(|| Scan::new(None, database))));
        let (mut found, mut sample) = (Selected::default(), BTreeSet::new());
        for scan in &scans {
            let mut next = Some(scan.cursor.clone());
            let mut n_batches = 0;
            while next.is_some() {
                let keys = self.next_keys(scan, &mut next).await?;
                let count = if scan.server.is_some() {
                    &mut found.at_source
                } else {
                    &mut found.in_cluster
                };
                *count += keys.len() as u64;
                sample.extend(keys.into_iter().filter(|_| n_batches < MIN_BATCHES));
                n_batches += 1;
            }
        }
        let mut groups = read::probe(self.source, database, sample.into_iter().collect()).await?;
        while found.difference.is_none() && !groups.is_empty() {
            found.difference = self.compare_batch(database, &mut groups).await?;
        }
        let n_expiring = status.sum(|info| info.expiring_keys.get(&database).copied());
        let Selected { at_source, in_cluster, .. } = found;
        for scan in scans {
            let limit = match scan.server {
                Some(_) => {
                    search_limit(at_source, in_cluster, n_expiring.saturating_add(n_skipped))
                }
                None => search_limit(in_cluster, at_source, n_expiring),
            };
            if found.difference.is_none() && (limit > MIN_BATCHES || self.depth == Depth::Elements)
            {
                found.difference = self.search(scan, limit).await?;
            }
        }
        Ok(found)
    }

    /// Reads the next page of a scan. With `--only`, reads as many as fill a batch.
    async fn next_keys(
        &mut self,
        scan: &Scan,
        next: &mut Option<Bytes>,
    ) -> Result<Vec<Bytes>, Error> {
        let mut all = Vec::new();
        while let Some(cursor) = next.take() {
            let settings = &self.source.settings;
            let keys;
            (keys, *next) = match (&scan.server, settings.target(scan.database)) {
                (Some(address), _) => self.source.scan(address, scan.database, cursor).await?,
                (None, Some(target)) => self.cluster.scan(target, cursor, &settings.only).await?,
                (None, None) => break,
            };
            all.extend(keys);
            if self.source.settings.only.is_all() || all.len() >= BATCH_KEYS {
                break;
            }
        }
        Ok(all)
    }

    /// Takes at least one group, and describes a key of it that differs.
    async fn compare_batch(
        &mut self,
        database: u32,
        groups: &mut read::Groups,
    ) -> Result<Option<String>, Error> {
        let now_ms = self.cluster.now_ms().await?;
        let batch = read::fetch(self.source, database, groups, now_ms).await?;
        self.progress.add(batch.len() as u64, 0);
        let found = self.first_unexplained(database, batch).await?;
        let found = found.zip(self.source.settings.target(database));
        Ok(found.map(|((key, difference), target)| difference.describe(target, &key)))
    }

    /// Compares the keys of a scan until one differs, but for no more than `max_batches`.
    async fn search(&mut self, scan: Scan, max_batches: usize) -> Result<Option<String>, Error> {
        let database = scan.database;
        let mut next = self.source.settings.target(database).map(|_| scan.cursor.clone());
        let mut groups = read::Groups::new();
        for _ in 0..if self.depth == Depth::Elements { usize::MAX } else { max_batches } {
            if groups.is_empty() {
                if next.is_none() {
                    break;
                }
                let keys = self.next_keys(&scan, &mut next).await?;
                groups = read::probe(self.source, database, keys).await?;
            }
            if let Some(found) = self.compare_batch(database, &mut groups).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Finds a key that differs, although it fits and is not waiting to be copied.
    async fn first_unexplained(
        &mut self,
        database: u32,
        batch: Vec<Fetched>,
    ) -> Result<Option<(Bytes, Difference)>, Error> {
        let mut different =
            compare::differences(self.cluster, self.source, database, batch, self.depth).await?;
        let tolerated = match self.depth {
            Depth::Outline => Difference::Ttl,
            Depth::Elements => Difference::Expiry,
        };
        different.retain(|(_, difference)| *difference > tolerated);
        if !different.is_empty() {
            self.streams.catch_up(self.source).await?;
        }
        different.retain(|(it, _)| !self.streams.changes.lock().contains(database, &it.key));
        for (Fetched { key, found, .. }, difference) in different {
            let is_skipped = difference == Difference::Missing
                && matches!(found.read_to_end(self.source).await?.0, Found::Unsupported(_));
            if !is_skipped {
                return Ok(Some((key, difference)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_surplus_that_expiry_cannot_explain_is_searched_for_until_it_is_found() {
        let limits = [9, 10, 13, 14].map(|own| search_limit(own, 10, 3));
        assert_eq!(limits, [MIN_BATCHES, MIN_BATCHES, MAX_SAMPLE_BATCHES, usize::MAX]);
    }
}
