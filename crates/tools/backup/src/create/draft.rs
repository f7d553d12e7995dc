//! Shell. Copies the pages of a snapshot into chunks.
//!
//! Readers take turns among the shards, and each collects the pages of one chunk. A reader then
//! waits for the memory budget, so slow storage slows the readers down. Memory use is thus one
//! chunk for each reader plus the budget.
//!
//! A page can be as large as a value, and its size is not known in advance. A reader therefore
//! abandons a page that does not fit, and reads it again once it has the room of several readers.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bulk::{Page, Position, Progress};
use futures_util::future::{try_join, try_join_all};
use futures_util::{StreamExt, TryStreamExt, stream};
use ring::Point;
use shard_api::{ClusterSnapshot, MAX_PAGE_BYTES};
use shell::rng::{OsRng, Rng};
use tokio::sync::{Semaphore, mpsc};

use crate::budget::{self, Budget, MAX_CHUNKS_IN_FLIGHT, Reservation};
use crate::chunk::{self, Pages};
use crate::crypto::{Cipher, Hex256, Key, NONCE_BYTES};
use crate::error::Error;
use crate::layout::{BackupId, BackupPath, chunk_name};
use crate::lineage::Lineage;
use crate::loss;
use crate::manifest::{
    BASIC_FORMAT, Chunk, Encryption, FORMAT, MAX_CHUNKS, Manifest, Shard, USERS, format_of,
};
use crate::read::Backup;
use crate::storage::Storage;

/// A chunk ends with the page that brings it to this size, before compression.
const MIN_CHUNK_BYTES: usize = 8 << 20;
/// The memory of one reader: a chunk that ends with an ordinary page.
const READER_BYTES: usize = MIN_CHUNK_BYTES + (2 << 20);
/// How many chunks of any size may be read at once.
const MAX_LARGE_CHUNKS: usize = 3;
/// After a large page, a shard has room for another in this many chunks. Few pages are then read
/// twice, and few chunks are short.
const LARGE_RUN_CHUNKS: usize = 16;
/// Limits the pages that pass through a router at once.
const MAX_READERS: usize = 24;
/// The memory limit to assume if the process has none. It is the default of a Job.
const DEFAULT_MEMORY_BYTES: u64 = 512 << 20;
/// Progress is measured by position on the ring, over which each shard's ranges are spread evenly.
const UNITS_PER_SHARD: u64 = 1 << 32;

/// A backup that has an ID, but no chunks yet.
pub(crate) struct Draft<'a>(Backup<'a>);

/// The place of a chunk within a backup.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    shard: &'a str,
    shard_index: usize,
    number: usize,
    from: Position,
    /// The shard's chunks before this number may exceed [`READER_BYTES`].
    large_until: usize,
}

impl Cursor<'_> {
    /// The place of the shard's next chunk, if it has one.
    fn after(self, pages: &Pages) -> Option<Self> {
        let number = self.number + usize::from(!pages.fragments.is_empty());
        // A short chunk has ended before a page that did not fit.
        let is_ordinary = (MIN_CHUNK_BYTES..=READER_BYTES).contains(&pages.bytes());
        let large_until = if is_ordinary { self.large_until } else { number + LARGE_RUN_CHUNKS };
        Some(Self { number, from: pages.next?, large_until, ..self })
    }
}

impl<'a> Draft<'a> {
    pub(crate) fn new(
        storage: &'a Storage,
        snapshot: &ClusterSnapshot,
        lineage: Lineage,
        during_import: bool,
        key: Option<&Key>,
    ) -> Result<Self, Error> {
        let invalid = |reason: &str| Error::InvalidSnapshot(reason.to_owned());
        let id = BackupId::new(snapshot.created_at_ms, u32::from_le_bytes(random()));
        let id = id.ok_or_else(|| invalid("its time is out of range"))?;
        let salt = Hex256(random());
        let shards = snapshot.shards.iter().map(|shard| Shard {
            name: shard.name.clone(),
            ranges: shard.ranges.clone(),
            chunks: Vec::new(),
        });
        let manifest = Manifest {
            format: BASIC_FORMAT,
            path: BackupPath { id, cluster_id: snapshot.cluster_id.clone() },
            cluster_name: snapshot.cluster_name.clone(),
            lineage: Some(lineage),
            colocated_databases: snapshot.colocated_databases.unwrap_or_default(),
            during_import,
            database_keys: Vec::new(),
            cohorts: None,
            settings: None,
            losses: loss::listed(snapshot),
            users: None,
            encryption: key.map(|key| Encryption { key_fingerprint: key.fingerprint(), salt }),
            shards: shards.collect(),
        };
        manifest.check_shards().map_err(invalid)?;
        let cipher = key.map(|key| Arc::new(Cipher::derive(key, salt)));
        Ok(Self(Backup { storage, manifest, cipher }))
    }

    pub(crate) const fn with_id(mut self, id: BackupId) -> Self {
        self.0.manifest.path.id = id;
        self
    }

    /// Adds the encoded record of the stored users.
    pub(crate) fn set_users(&mut self, record: &[u8]) -> Result<(), Error> {
        let mut bytes = record.to_vec();
        if let Some(cipher) = &self.0.cipher {
            bytes.splice(..0, random::<NONCE_BYTES>());
            cipher.encrypt(USERS, &mut bytes)?;
        }
        self.0.manifest.users = Some(data_encoding::BASE64.encode(&bytes));
        Ok(())
    }

    /// A copy of a draft without chunks, which can store some shards while others do the rest.
    pub(crate) fn fork(&self) -> Self {
        let Backup { storage, ref manifest, ref cipher } = self.0;
        Self(Backup { storage, manifest: manifest.clone(), cipher: cipher.clone() })
    }

    /// Adds the chunks that a [`Self::fork`] has stored.
    pub(crate) fn join(&mut self, fork: Self) {
        let manifest = &mut self.0.manifest;
        manifest.format = manifest.format.max(fork.0.manifest.format);
        manifest.users = fork.0.manifest.users.or(manifest.users.take());
        for (shard, stored) in manifest.shards.iter_mut().zip(fork.0.manifest.shards) {
            shard.chunks.extend(stored.chunks);
        }
    }

    pub(crate) fn into_backup(self) -> Backup<'a> {
        self.0
    }

    pub(crate) const fn path(&self) -> &BackupPath {
        &self.0.manifest.path
    }

    /// Stores all chunks, but not the manifest. `read_page` reads a shard from a position, up to a
    /// number of bytes. `memory_bytes` is the memory limit of the process.
    pub(crate) async fn copy(
        mut self,
        read_page: impl AsyncFn(&str, Position, usize) -> Result<Page, bulk::Error>,
        memory_bytes: Option<u64>,
        progress: &Progress,
    ) -> Result<Backup<'a>, Error> {
        let all = 0..self.0.manifest.shards.len();
        self.copy_shards(all, read_page, memory_bytes, progress).await?;
        Ok(self.0)
    }

    /// Like [`Self::copy`], for the shards with these indexes.
    pub(crate) async fn copy_shards<E: Into<Error>>(
        &mut self,
        indexes: Range<usize>,
        read_page: impl AsyncFn(&str, Position, usize) -> Result<Page, E>,
        memory_bytes: Option<u64>,
        progress: &Progress,
    ) -> Result<(), Error> {
        let format = Cell::new(self.0.manifest.format);
        let read_page = async |shard: &str, from, max_bytes| {
            let page = read_page(shard, from, max_bytes).await.map_err(Into::<Error>::into)?;
            if format.get() < FORMAT {
                format.set(format.get().max(format_of(&page)));
            }
            Ok(page)
        };
        let n_readers = reader_count(memory_bytes, indexes.len());
        let mut stored = self.store_all(indexes, &read_page, n_readers, progress).await?;
        self.0.manifest.format = format.get();
        stored.sort_unstable_by_key(|(place, _)| *place);
        for ((shard_index, _), chunk) in stored {
            self.0.manifest.shards[shard_index].chunks.push(chunk);
        }
        Ok(())
    }

    /// Returns the chunks in any order, each with the index of its shard and its number.
    async fn store_all(
        &self,
        indexes: Range<usize>,
        read_page: &impl AsyncFn(&str, Position, usize) -> Result<Page, Error>,
        n_readers: usize,
        progress: &Progress,
    ) -> Result<Vec<((usize, usize), Chunk)>, Error> {
        let shards =
            self.0.manifest.shards.iter().enumerate().take(indexes.end).skip(indexes.start);
        progress.set_phase("backing up", Some(UNITS_PER_SHARD * shards.len() as u64));
        let starts = shards.map(|(shard_index, shard)| Cursor {
            shard: &shard.name,
            shard_index,
            number: 0,
            from: Point::MIN.into(),
            large_until: 0,
        });
        let (cursors, budget) = (&RefCell::new(starts.collect::<VecDeque<_>>()), &Budget::new());
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let next_cursor = || cursors.borrow_mut().pop_front();
        let room = &Semaphore::new(n_readers);
        let large_share = (n_readers / MAX_LARGE_CHUNKS) as u32;

        let readers = std::iter::repeat_n(sender, n_readers).map(|sender| async move {
            while let Some(cursor) = next_cursor() {
                let share = if cursor.number < cursor.large_until { large_share } else { 1 };
                let permit = room.acquire_many(share).await;
                let _permit = permit.map_err(|error| Error::Internal(error.to_string()))?;
                let pages = read_pages(read_page, cursor, share == large_share, progress).await?;
                cursors.borrow_mut().extend(cursor.after(&pages));
                if pages.fragments.is_empty() {
                    continue;
                }
                // Incompressible data is in memory twice while it is compressed.
                let reservation = budget.reserve(2 * pages.bytes() as u64).await?;
                // The receiver is only dropped together with the readers.
                let _ = sender.send((cursor, pages, reservation));
            }
            Ok(())
        });
        let stored = stream::poll_fn(|context| receiver.poll_recv(context))
            .map(|(cursor, pages, reservation)| self.store(cursor, pages, reservation))
            .buffer_unordered(MAX_CHUNKS_IN_FLIGHT)
            .try_fold(Vec::new(), async |mut chunks, chunk| {
                chunks.push(chunk);
                let is_within_limit = chunks.len() <= MAX_CHUNKS;
                is_within_limit.then_some(chunks).ok_or(Error::TooLarge("the number of chunks"))
            });
        Ok(try_join(try_join_all(readers), stored).await?.1)
    }

    async fn store(
        &self,
        cursor: Cursor<'_>,
        pages: Pages,
        mut reservation: Reservation<'_>,
    ) -> Result<((usize, usize), Chunk), Error> {
        let (name, cipher) = (chunk_name(cursor.shard, cursor.number), self.0.cipher.clone());
        let path = self.path().file(&name);
        let encode = move || chunk::encode(&name, pages, cipher.as_deref(), random());
        let (file, chunk) = shell::blocking::run(encode).await??;
        budget::shrink(&mut reservation, file.len());
        self.0.storage.put(&path, file).await?;
        Ok(((cursor.shard_index, cursor.number), chunk))
    }
}

/// Gives the readers a quarter of the memory. The result is a multiple of [`MAX_LARGE_CHUNKS`].
fn reader_count(memory_bytes: Option<u64>, n_shards: usize) -> usize {
    let n_fitting = memory_bytes.unwrap_or(DEFAULT_MEMORY_BYTES) / 4 / READER_BYTES as u64;
    let n_useful = n_shards.next_multiple_of(MAX_LARGE_CHUNKS).min(MAX_READERS);
    (n_useful.min(n_fitting as usize) / MAX_LARGE_CHUNKS).max(1) * MAX_LARGE_CHUNKS
}

/// Reads the pages of one chunk. Unless it `may_be_large`, it stays within [`READER_BYTES`].
async fn read_pages(
    read_page: &impl AsyncFn(&str, Position, usize) -> Result<Page, Error>,
    cursor: Cursor<'_>,
    may_be_large: bool,
    progress: &Progress,
) -> Result<Pages, Error> {
    let units = |at: Option<Position>| at.map_or(UNITS_PER_SHARD, |at| (at.point.0 >> 96) as u64);
    let mut pages = Pages { fragments: Vec::new(), keys: 0, next: Some(cursor.from) };
    let mut bytes = 0;
    while let Some(from) = pages.next.filter(|_| bytes < MIN_CHUNK_BYTES) {
        let max_bytes = if may_be_large { MAX_PAGE_BYTES } else { READER_BYTES - bytes };
        let page = match read_page(cursor.shard, from, max_bytes).await {
            Err(Error::Cluster(bulk::Error::ResponseTooLarge(_))) if !may_be_large => break,
            page => page?,
        };
        progress.advance(units(page.next).saturating_sub(units(pages.next)));
        progress.add(page.n_keys, page.fragment.len() as u64);
        (pages.next, bytes) = (page.next, bytes + page.fragment.len());
        pages.keys = pages.keys.saturating_add(page.n_keys);
        pages.fragments.push(page.fragment);
    }
    Ok(pages)
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    std::array::from_fn(|_| OsRng.next_u64() as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_readers_follow_the_shards_as_far_as_the_memory_allows() {
        assert_eq!(
            [1, 3, 4, 12, 48].map(|n_shards| reader_count(None, n_shards)),
            [3, 3, 6, 12, 12]
        );
        let with_mib = |mib: u64| reader_count(Some(mib << 20), 48);
        assert_eq!([64, 256, 1_024, 8_192].map(with_mib), [3, 6, MAX_READERS, MAX_READERS]);
    }
}
