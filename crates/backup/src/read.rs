//! Shell. Reads and checks the chunks of a backup.

use std::cell::RefCell;
use std::sync::Arc;

use bulk::{DatabaseMap, Digest, Progress, Snapshot};
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use rdb::{Item, Part};

use crate::budget::{self, Budget, MAX_CHUNKS_IN_FLIGHT};
use crate::catalog::{self, Selector};
use crate::census::Census;
use crate::chunk;
use crate::crypto::{Cipher, Key};
use crate::error::Error;
use crate::layout::{BackupId, BackupPath, MANIFEST};
use crate::manifest::{Manifest, Summary};
use crate::storage::Storage;

/// Reads a backup completely, and checks its checksums, its encryption and every record.
///
/// # Errors
/// There is no such backup, it is damaged, the key does not match, or the storage failed.
pub async fn verify(
    storage: &Storage,
    selector: Selector,
    key: Option<&Key>,
    progress: &Progress,
) -> Result<(BackupId, Summary), Error> {
    let path = catalog::select(storage, selector, progress).await?;
    let backup = Backup::open(storage, &path, key).await?;
    catalog::check_files(storage, &backup.manifest).await?;
    if backup.manifest.during_import {
        progress.warn(Snapshot::IMPORT_WARNING);
    }
    backup.check_contents(progress).await?;
    Ok((path.id, backup.manifest.summary()))
}

/// A backup whose manifest is trusted, because it was authenticated or has just been built.
pub(crate) struct Backup<'a> {
    pub(crate) storage: &'a Storage,
    pub(crate) manifest: Manifest,
    pub(crate) cipher: Option<Arc<Cipher>>,
}

impl<'a> Backup<'a> {
    pub(crate) async fn open(
        storage: &'a Storage,
        path: &BackupPath,
        key: Option<&Key>,
    ) -> Result<Self, Error> {
        let (manifest, file) = catalog::read_manifest(storage, path).await?;
        let cipher = manifest.authenticate(&file, key);
        let cipher = cipher.map_err(|defect| storage.unusable(&path.file(MANIFEST), defect))?;
        Ok(Self { storage, manifest, cipher: cipher.map(Arc::new) })
    }

    pub(crate) async fn check_contents(&self, progress: &Progress) -> Result<Census, Error> {
        self.for_each_chunk("verifying", progress, None, async |_, _| Ok(())).await
    }

    /// Reads several chunks at a time, checks each completely, and then passes its RDB file to
    /// `consume`. Given an empty digest, it also passes that of the keys that the map selects, in
    /// their target databases. Chunks that share a key are consumed one after the other.
    pub(crate) async fn for_each_chunk(
        &self,
        phase: &'static str,
        progress: &Progress,
        empty_digest: Option<&(Digest, DatabaseMap)>,
        consume: impl AsyncFn(Bytes, Option<Digest>) -> Result<(), Error>,
    ) -> Result<Census, Error> {
        let total = self.manifest.chunks().map(|(_, chunk)| chunk.rdb_bytes).sum();
        progress.set_phase(phase, Some(total));
        let (budget, consume) = (&Budget::new(), &consume);
        let totals = &RefCell::new(Census::default());
        let taken_ms = self.manifest.path.id.unix_ms();
        let sequences = stream::iter(self.manifest.sequences().map(Ok));
        let read_all =
            sequences.try_for_each_concurrent(MAX_CHUNKS_IN_FLIGHT, |chunks| async move {
                for (name, chunk) in chunks {
                    let mut reservation = budget.reserve(chunk.bytes + chunk.rdb_bytes).await?;
                    let path = self.manifest.path.file(&name);
                    let file = self.storage.get(&path, chunk.bytes).await?;
                    let (cipher, mut digest) = (self.cipher.clone(), empty_digest.cloned());
                    let decoded = shell::blocking::run(move || {
                        let mut counts = Census::default();
                        let add = |item: Item| {
                            counts.count(&item, taken_ms);
                            let Some((digest, databases)) = &mut digest else { return };
                            match renumber(item, databases) {
                                Some(Item::Entry(entry)) => digest.add(&entry),
                                Some(Item::Part(part)) => digest.add_part(&part),
                                _ => {}
                            }
                        };
                        chunk::decode(&name, &chunk, file, cipher.as_deref(), add)
                            .map(|rdb| (rdb, counts, digest.map(|(digest, _)| digest)))
                    });
                    let (rdb, counts, digest) =
                        decoded.await?.map_err(|defect| self.storage.unusable(&path, defect))?;
                    totals.borrow_mut().merge(counts);
                    budget::shrink(&mut reservation, rdb.len());
                    consume(rdb, digest).await?;
                    progress.advance(chunk.rdb_bytes);
                    progress.add(chunk.keys, chunk.rdb_bytes);
                }
                Ok(())
            });
        read_all.await.map(|()| totals.take())
    }
}

/// Moves a key to its target database. Returns `None` if its database is not selected.
pub(crate) fn renumber(mut item: Item, databases: &DatabaseMap) -> Option<Item> {
    if let Item::Entry(entry) | Item::Part(Part { entry, .. }) = &mut item {
        entry.database = databases.target(entry.database)?;
    }
    Some(item)
}
