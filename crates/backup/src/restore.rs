//! Shell. Restores a whole backup into an empty cluster, or selected keys into a live one.

mod target;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bulk::{Cluster, Digest, MarkerState, Progress, Write, Written};
use bytes::Bytes;
use rdb::{Entry, Item, Reader};
use resp::redis::Glob;
use shell::rng::{OsRng, Rng as _};

use self::target::{Step, Target, marker};
use crate::budget::Budget;
use crate::catalog::{self, Selector};
use crate::chunk;
use crate::crypto::Key;
use crate::error::Error;
use crate::layout::{BackupId, BackupPath};
use crate::read::Backup;
use crate::storage::Storage;

/// Parsed records are much larger than encoded ones, so a chunk is parsed in parts.
const MAX_BATCH_WRITES: usize = 4_096;
const MAX_BATCH_BYTES: u64 = 1 << 20;
/// A request is larger than its records, and its buffer is copied as it grows.
const MEMORY_PER_BATCH_BYTE: u64 = 4;
/// How far the clock of a shard, which expires keys, may be ahead of the router's.
const MAX_CLOCK_SKEW_MS: u64 = 30_000;
/// How often the final comparison starts over because its snapshot was lost.
const MAX_COMPARISON_RESTARTS: u32 = 3;
/// The cluster has no clients yet, so the barrier may take as long as the API allows.
const MAX_PAUSE: Duration = Duration::from_millis(shard_api::MAX_PAUSE_MS);

/// What to restore. With `only` or `overwrite`, the cluster may be in use, and is not checked.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// Which backup to restore.
    pub selector: Selector,
    /// The key of an encrypted backup.
    pub key: Option<Key>,
    /// Glob patterns. If there are any, only keys that match one are restored, and no scripts.
    pub only: Vec<Vec<u8>>,
    /// Whether the backup's keys replace existing ones.
    pub overwrite: bool,
}

/// The result of a restore.
#[derive(Clone, Copy, Debug)]
pub struct Restored {
    /// The backup that was restored.
    pub id: BackupId,
    /// The number of keys in the backup, or of those that match the patterns.
    pub keys: u64,
    /// What became of the keys that this run sent.
    pub written: Written,
    /// Whether another run had finished this restore.
    pub already_finished: bool,
}

/// Restores a backup. After any failure, including a crash, the restore can be repeated.
///
/// # Errors
/// The backup is unusable, the cluster's state does not allow the restore, or either one failed.
pub async fn restore(
    cluster: &Cluster,
    storage: &Storage,
    options: &RestoreOptions,
    progress: &Progress,
) -> Result<Restored, Error> {
    let run = Run {
        cluster,
        storage,
        options,
        progress,
        requests: Budget::new(),
        written: Cell::default(),
        nonce: OsRng.next_u64(),
    };
    if options.overwrite || !options.only.is_empty() { run.merge().await } else { run.fill().await }
}

struct Run<'a> {
    cluster: &'a Cluster,
    storage: &'a Storage,
    options: &'a RestoreOptions,
    progress: &'a Progress,
    /// The memory for requests, which are copies of parts of the chunks.
    requests: Budget,
    written: Cell<Written>,
    /// Separates the parts of this run from those that other runs have staged.
    nonce: u64,
}

impl Run<'_> {
    /// Writes keys into a cluster that may be in use.
    async fn merge(&self) -> Result<Restored, Error> {
        let path = catalog::select(self.storage, self.options.selector, self.progress).await?;
        let backup = Backup::open(self.storage, &path, self.options.key.as_ref()).await?;
        catalog::check_files(self.storage, &backup.manifest).await?;
        let write = async |rdb, _| self.write_chunk(rdb, None).await;
        backup.for_each_chunk("restoring", self.progress, None, write).await?;
        let written = self.written.get();
        let keys = written.written + written.skipped_existing + written.expired;
        if keys == backup.manifest.summary().keys {
            // This also completes a restore that clients have disturbed. Its comparison can never
            // succeed, so the cluster could otherwise not be backed up again without FLUSHALL.
            let [running, finished] =
                [MarkerState::Running, MarkerState::Finished].map(|state| marker(path.id, state));
            self.cluster.set_marker(Some(&running), &finished).await?;
        }
        Ok(Restored { id: path.id, keys, written, already_finished: false })
    }

    /// Makes an empty or partly restored cluster equal to the backup.
    async fn fill(&self) -> Result<Restored, Error> {
        let is_empty = self.cluster.is_empty().await?;
        let target = Target { is_empty, marker: self.cluster.marker().await? };
        let path = self.select(&target).await?;
        let backup = Backup::open(self.storage, &path, self.options.key.as_ref()).await?;
        let already_finished = match target.step(path.id).map_err(Error::Target)? {
            Step::AlreadyFinished => true,
            Step::Write => match self.write_and_compare(&backup, &target).await {
                Ok(()) => false,
                // A concurrent run of the same restore has finished first.
                Err(Error::Target(_) | Error::Mismatch { .. })
                    if self.has_marker(path.id, MarkerState::Finished).await? =>
                {
                    true
                }
                Err(error) => return Err(error),
            },
        };
        let keys = backup.manifest.summary().keys;
        Ok(Restored { id: path.id, keys, written: self.written.get(), already_finished })
    }

    async fn select(&self, target: &Target) -> Result<BackupPath, Error> {
        if let (Selector::Latest, Some(id)) = (self.options.selector, target.pinned())
            && let Some(path) = catalog::find(self.storage, id).await?
        {
            return Ok(path);
        }
        catalog::select(self.storage, self.options.selector, self.progress).await
    }

    async fn write_and_compare(&self, backup: &Backup<'_>, target: &Target) -> Result<(), Error> {
        let id = backup.manifest.path.id;
        catalog::check_files(self.storage, &backup.manifest).await?;
        let running = marker(id, MarkerState::Running);
        require_claim(self.cluster.set_marker(target.marker.as_ref(), &running).await?)?;

        let start_ms = self.cluster.now_ms().await?;
        let empty = Digest::new(start_ms);
        let expected = RefCell::new(empty.clone());
        let write = async |rdb, digest: Option<Digest>| {
            digest.iter().for_each(|digest| expected.borrow_mut().merge(digest));
            self.write_chunk(rdb, Some(id)).await
        };
        backup.for_each_chunk("restoring", self.progress, Some(&empty), write).await?;

        let found = self.digest_cluster(start_ms).await?;
        let end_ms = self.cluster.now_ms().await?.saturating_add(MAX_CLOCK_SKEW_MS);
        let (expected, found) = (expected.into_inner().checksum(end_ms), found.checksum(end_ms));
        if found != expected {
            return Err(Error::Mismatch {
                id: id.to_string(),
                expected: expected.keys,
                found: found.keys,
            });
        }
        let finished = marker(id, MarkerState::Finished);
        require_claim(self.cluster.set_marker(Some(&running), &finished).await?)
    }

    async fn has_marker(&self, id: BackupId, state: MarkerState) -> Result<bool, Error> {
        Ok(self.cluster.marker().await? == Some(marker(id, state)))
    }

    async fn digest_cluster(&self, start_ms: u64) -> Result<Digest, Error> {
        let mut restarts = 0;
        loop {
            let snapshot = self.cluster.snapshot_for_restore(MAX_PAUSE).await?;
            let digest = snapshot.digest(start_ms, self.progress).await;
            snapshot.close().await;
            match digest {
                Err(bulk::Error::SnapshotGone(_)) if restarts < MAX_COMPARISON_RESTARTS => {
                    restarts += 1;
                }
                digest => return Ok(digest?),
            }
        }
    }

    /// Writes the selected contents of an RDB file that has been checked. With a `claim`, stops
    /// once the marker no longer shows a running restore of that backup.
    async fn write_chunk(&self, rdb: Bytes, claim: Option<BackupId>) -> Result<(), Error> {
        let mut reader = Reader::from_bytes(rdb, chunk::LIMITS);
        let patterns: Vec<Glob> = self.options.only.iter().map(|text| Glob::new(text)).collect();
        let now_ms = self.cluster.now_ms().await?;
        // Replacing a key with an expired entry would delete it, and a restore never deletes.
        let replaces = |entry: &Entry| {
            self.options.overwrite && entry.expiry_ms.is_none_or(|expiry_ms| expiry_ms > now_ms)
        };
        let (mut batch, mut batch_start) = (Vec::new(), 0);
        while let Some(item) = reader.next() {
            batch.extend(match item.map_err(|error| Error::Internal(error.to_string()))? {
                Item::Entry(entry) if !is_selected(&patterns, &entry.key)? => None,
                Item::Entry(entry) if replaces(&entry) => Some(Write::Replace(entry)),
                Item::Entry(entry) => Some(Write::Insert(entry)),
                Item::Part(part) if !is_selected(&patterns, &part.entry.key)? => None,
                Item::Part(part) => {
                    Some(Write::Part { replaces: replaces(&part.entry), nonce: self.nonce, part })
                }
                Item::Script(source) => patterns.is_empty().then_some(Write::Script(source)),
                Item::Skipped(skipped) => return Err(Error::Internal(skipped.to_string())),
            });
            let position = Reader::position(&reader);
            if batch.len() == MAX_BATCH_WRITES || position - batch_start >= MAX_BATCH_BYTES {
                self.write(&batch, position - batch_start, claim).await?;
                batch.clear();
                batch_start = position;
            }
        }
        self.write(&batch, Reader::position(&reader) - batch_start, claim).await
    }

    async fn write(
        &self,
        batch: &[Write],
        bytes: u64,
        claim: Option<BackupId>,
    ) -> Result<(), Error> {
        let _reservation = self.requests.reserve(MEMORY_PER_BATCH_BYTE * bytes).await?;
        if let Some(id) = claim {
            // Once another run has finished, this one would bring back keys that clients delete.
            require_claim(self.has_marker(id, MarkerState::Running).await?)?;
        }
        let mut written = self.cluster.write(batch).await?;
        written += self.written.get();
        self.written.set(written);
        Ok(())
    }
}

fn require_claim(is_held: bool) -> Result<(), Error> {
    const LOST: &str = "another restore, an import or FLUSHALL has changed the cluster; to start \
                        over, stop it, delete all keys with FLUSHALL, and run this command again";
    is_held.then_some(()).ok_or_else(|| Error::Target(LOST.to_owned()))
}

fn is_selected(patterns: &[Glob], key: &[u8]) -> Result<bool, Error> {
    const TOO_SLOW: &str = "--only: the pattern takes too long to match; use a simpler one";
    for pattern in patterns {
        // A glob's step limit applies to all its matches together, so each key gets a fresh one.
        if Glob::clone(pattern).matches(key).map_err(|_| Error::Usage(TOO_SLOW.to_owned()))? {
            return Ok(true);
        }
    }
    Ok(patterns.is_empty())
}
