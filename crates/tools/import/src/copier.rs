//! Shell. Copies keys from a server to the cluster. Its callers use the source's database numbers.

use std::collections::BTreeSet;

use bulk::load::LoadError;
use bulk::{Difference, OnConflict, Write};
use bytes::Bytes;
use rdb::Entry;
use shell::rng::{OsRng, Rng as _};

use crate::changes::Rescans;
use crate::claim::{Claim, to_set};
use crate::compare::{self, Depth};
use crate::error::Error;
use crate::read::{self, Fetched, Found};
use crate::source::Source;
use crate::summary::{Summary, Unsupported};
use crate::unsupported::SkipList;

/// The number of parts of a large collection that are written together.
const MAX_PARTS_PER_WRITE: usize = 8;

/// Which of the given keys to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    All,
    /// Those that differ. Those that the source lacks are left alone, unless `may_delete`.
    Different {
        may_delete: bool,
    },
}

pub(crate) struct Copier<'a> {
    pub(crate) source: Source,
    pub(crate) claim: &'a Claim<'a>,
    pub(crate) skip_list: SkipList,
    pub(crate) summary: Summary,
    /// The databases in which a write that was given up on may yet overwrite a later one.
    pub(crate) doubtful: Rescans,
}

impl Copier<'_> {
    /// The databases from which this import, including earlier runs, may have copied keys.
    pub(crate) fn copied_databases(&self) -> BTreeSet<u32> {
        let map = &self.source.settings.databases;
        self.claim.databases().into_iter().filter_map(|target| map.source(target)).collect()
    }

    /// The databases that may have keys on either side.
    pub(crate) fn databases(&self) -> BTreeSet<u32> {
        &self.source.status.databases() | &self.copied_databases()
    }

    /// The cluster's number for a database, if this import has written to it.
    pub(crate) fn written_target(&self, database: u32) -> Option<u32> {
        self.source.settings.target(database).filter(|it| self.claim.databases().contains(it))
    }

    /// Makes keys in the cluster what they are at the source. Returns the bytes copied for each.
    pub(crate) async fn copy(
        &mut self,
        database: u32,
        keys: Vec<Bytes>,
        mode: Mode,
    ) -> Result<Vec<(Bytes, u64)>, Error> {
        let mut sizes = Vec::new();
        // Every write and deletion passes here, so none can reach another application's key.
        let keys = self.source.settings.only.filter(keys)?;
        let mut groups = read::probe(&mut self.source, database, keys).await?;
        while !groups.is_empty() {
            let now_ms = self.claim.cluster.now_ms().await?;
            let mut batch = read::fetch(&mut self.source, database, &mut groups, now_ms).await?;
            let n_bytes = batch.iter().map(|it| it.found.n_bytes() as u64).sum();
            self.claim.load.progress.add(batch.len() as u64, n_bytes);
            if let Mode::Different { may_delete } = mode {
                batch = self.select_repairs(database, batch, may_delete).await?;
            }
            let mut writes = Vec::new();
            for fetched in batch {
                let key = fetched.key.clone();
                sizes.push((key, self.copy_key(database, fetched, &mut writes).await?));
            }
            self.write(database, &writes).await?;
        }
        Ok(sizes)
    }

    /// Returns the keys that differ and may be written, and accounts for them in the summary.
    async fn select_repairs(
        &mut self,
        database: u32,
        batch: Vec<Fetched>,
        may_delete: bool,
    ) -> Result<Vec<Fetched>, Error> {
        let mut repairs = Vec::new();
        let Some(target) = self.source.settings.target(database) else { return Ok(repairs) };
        let cluster = self.claim.cluster;
        let different =
            compare::differences(cluster, &mut self.source, database, batch, Depth::Outline);
        for (fetched, difference) in different.await? {
            let is_extra = matches!(fetched.found, Found::Missing | Found::Unsupported(_));
            if is_extra && may_delete {
                self.summary.deleted += 1;
                repairs.push(fetched);
                continue;
            }
            if difference > Difference::Ttl {
                self.summary
                    .difference
                    .get_or_insert_with(|| difference.describe(target, &fetched.key));
            }
            if !is_extra {
                self.summary.recopied += 1;
                repairs.push(fetched);
            }
        }
        Ok(repairs)
    }

    /// Copies a large collection, or appends the write for any other key. Returns its size.
    async fn copy_key(
        &mut self,
        database: u32,
        fetched: Fetched,
        writes: &mut Vec<Write>,
    ) -> Result<u64, Error> {
        let Fetched { key, mut found, expiry_ms } = fetched;
        let settings = &self.source.settings;
        let target = settings.target(database).filter(|_| key.len() <= settings.limits.key_bytes);
        let mut n_bytes = found.n_bytes() as u64;
        let mut nonce = None;
        let mut parts = Vec::new();
        while let Some(target) = target
            && let Found::Part(mut part, rest) = found
        {
            part.entry.database = target;
            part.entry.expiry_ms = expiry_ms;
            let is_last = part.is_last;
            let nonce = *nonce.get_or_insert_with(|| OsRng.next_u64());
            parts.push(Write::Part { part, nonce, on_conflict: OnConflict::Replace });
            if is_last || parts.len() == MAX_PARTS_PER_WRITE {
                self.write(database, &std::mem::take(&mut parts)).await?;
            }
            if is_last {
                return Ok(n_bytes);
            }
            found = rest.next(&mut self.source).await?;
            let part_bytes = found.n_bytes() as u64;
            n_bytes += part_bytes;
            self.claim.load.progress.add(0, part_bytes);
        }
        if let Found::Unsupported(reason) = &found {
            let item =
                Unsupported { database: Some(database), key: key.clone(), reason: reason.clone() };
            self.skip_list.report(item)?;
        }
        writes.extend(match found {
            Found::Value(value) => {
                target.map(|database| Write::Replace(Entry { database, key, expiry_ms, value }))
            }
            // A key that does not fit is deleted too, because an earlier value may have fitted.
            _ => target
                .and(self.written_target(database))
                .map(|database| Write::Delete { database, key }),
        });
        Ok(n_bytes)
    }

    async fn write(&mut self, database: u32, writes: &[Write]) -> Result<(), Error> {
        let target = self.source.settings.target(database).filter(|_| !writes.is_empty());
        let Some(target) = target else { return Ok(()) };
        let cluster = self.claim.cluster;
        if self.written_target(database).is_none() {
            // Clients may have started to use this database since the import began.
            let only = &self.source.settings.only;
            if !only.is_all() {
                if let Some((database, key)) = cluster.find_key(to_set([target]), only).await? {
                    return Err(bulk::Error::from(LoadError::PatternInUse { database, key }).into());
                }
            } else if compare::count(cluster, target).await? > 0 {
                return Err(Error::DatabaseInUse(target));
            }
            self.claim.add_databases(to_set([target])).await?;
        }
        let unknown_outcomes = cluster.unknown_outcomes();
        let written = self.claim.write(writes).await?;
        self.summary.written += written.written;
        self.summary.expired += written.expired;
        if cluster.unknown_outcomes() != unknown_outcomes {
            self.doubtful.insert(Some(database));
        }
        Ok(())
    }
}
