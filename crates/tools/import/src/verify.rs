//! Shell. Compares a server with the cluster, without writing: before an import resumes, and before
//! it finishes.
//!
//! Key counts prove little, because Redis counts expired keys until it removes them. So they only
//! decide how far to search, and the two sides differ only if the search finds a key that does.

use bulk::{Cluster, Progress};
use bytes::Bytes;

use crate::compare::{self, Depth};
use crate::difference::Difference;
use crate::error::Error;
use crate::read::{self, Fetched, Found};
use crate::scans::Scan;
use crate::source::Source;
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

    /// Compares the keys of a scan until one differs, but for no more than `max_batches`.
    async fn search(&mut self, scan: Scan, max_batches: usize) -> Result<Option<String>, Error> {
        let database = scan.database;
        let Some(target) = self.source.settings.target(database) else { return Ok(None) };
        let mut next = Some(scan.cursor);
        let mut groups = read::Groups::new();
        for _ in 0..if self.depth == Depth::Elements { usize::MAX } else { max_batches } {
            if groups.is_empty() {
                let Some(cursor) = next else { break };
                let keys;
                (keys, next) = match &scan.server {
                    Some(address) => self.source.scan(address, database, cursor).await?,
                    None => compare::scan(self.cluster, target, &cursor).await?,
                };
                groups = read::probe(self.source, database, keys).await?;
            }
            let now_ms = self.cluster.now_ms().await?;
            let batch = read::fetch(self.source, database, &mut groups, now_ms).await?;
            self.progress.add(batch.len() as u64, 0);
            if let Some((key, difference)) = self.first_unexplained(database, batch).await? {
                return Ok(Some(difference.describe(target, &key)));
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
                && matches!(found.read_to_end(self.source).await?, Found::Unsupported(_));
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
