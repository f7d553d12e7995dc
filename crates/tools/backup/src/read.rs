//! Shell. Reads and checks the chunks of a backup.

use std::cell::RefCell;
use std::sync::Arc;

use bulk::{Progress, Snapshot};
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use rdb::Item;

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
        let taken_ms = self.manifest.path.id.unix_ms();
        let count = move |census: &mut Census, item: Item| census.count(&item, taken_ms);
        let total = RefCell::new(Census::default());
        let merge = async |_, census| {
            total.borrow_mut().merge(census);
            Ok(())
        };
        self.for_each_chunk("verifying", progress, count, Census::default(), merge).await?;
        Ok(total.into_inner())
    }

    /// Reads several chunks at a time. Each is checked completely on another thread, where `add`
    /// folds its items into a copy of `empty`. `consume` then gets the RDB file and that result.
    /// Chunks that share a key are consumed one after the other.
    pub(crate) async fn for_each_chunk<T: Clone + Send + 'static>(
        &self,
        phase: &'static str,
        progress: &Progress,
        add: impl Fn(&mut T, Item) + Clone + Send + 'static,
        empty: T,
        consume: impl AsyncFn(Bytes, T) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let total = self.manifest.chunks().map(|(_, chunk)| chunk.rdb_bytes).sum();
        progress.set_phase(phase, Some(total));
        let (budget, consume) = (&Budget::new(), &consume);
        let add = &add;
        let empty = &empty;
        let sequences = stream::iter(self.manifest.sequences().map(Ok));
        let read_all =
            sequences.try_for_each_concurrent(MAX_CHUNKS_IN_FLIGHT, |chunks| async move {
                for (name, chunk) in chunks {
                    let mut reservation = budget.reserve(chunk.bytes + chunk.rdb_bytes).await?;
                    let path = self.manifest.path.file(&name);
                    let file = self.storage.get(&path, chunk.bytes).await?;
                    let cipher = self.cipher.clone();
                    let add = add.clone();
                    let mut folded = empty.clone();
                    let decoded = shell::blocking::run(move || {
                        let add = |item| add(&mut folded, item);
                        chunk::decode(&name, &chunk, file, cipher.as_deref(), add)
                            .map(|rdb| (rdb, folded))
                    });
                    let (rdb, folded) =
                        decoded.await?.map_err(|defect| self.storage.unusable(&path, defect))?;
                    budget::shrink(&mut reservation, rdb.len());
                    consume(rdb, folded).await?;
                    progress.advance(chunk.rdb_bytes);
                    progress.add(chunk.keys, chunk.rdb_bytes);
                }
                Ok(())
            });
        read_all.await
    }
}
