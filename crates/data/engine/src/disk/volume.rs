//! Shell. A replica's store directory in the file system. Its contents are replaced and removed
//! crash-safely.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use shell::clock::{Clock as _, SystemClock};
use shell::durable_file::{if_exists, replace, sync_dir};
use shell::rng::{OsRng, Rng as _};

use super::DiskEngine;
use crate::checkpoint::CheckpointStaging;
use crate::format::{self, ENGINE_DIR, StoreMode};
use crate::{
    Change, OnFailure, OpenError, RecoveredLog, ReplicaEngine, StagedCheckpoint, StoreConfig,
    Volume, require_column_families,
};

/// Holds a checkpoint while it is being received.
const INCOMING_DIR: &str = "incoming";
/// Holds a complete checkpoint, which replaces the engine's directory at the next start.
const NEXT_ENGINE_DIR: &str = "engine.next";
/// Marks a store that is being deleted.
const REMOVED_EXTENSION: &str = "gone";
/// On a system without this file, a power loss goes undetected.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// A [`Volume`] that holds a [`DiskEngine`].
#[derive(Debug)]
pub struct DiskVolume {
    dir: PathBuf,
}

impl DiskVolume {
    /// Refers to a store directory, which need not exist.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// Frees the space of a store whose removal may have been interrupted.
    fn finish_removal(&self) -> io::Result<()> {
        if_exists(fs::remove_dir_all(self.dir.with_extension(REMOVED_EXTENSION))).map(drop)
    }

    /// Switches to an installed checkpoint, if there is one, and removes incomplete ones.
    fn finish_installation(&self) -> io::Result<()> {
        if_exists(fs::remove_dir_all(self.dir.join(INCOMING_DIR)))?;
        let next = self.dir.join(NEXT_ENGINE_DIR);
        let engine = self.dir.join(ENGINE_DIR);
        if next.try_exists()? {
            // The checkpoint must be durable before the old files are deleted.
            sync_dir(&self.dir)?;
            if_exists(fs::remove_dir_all(&engine))?;
            fs::rename(next, engine)?;
        }
        // Always sync: a crash may have left the file with a new vote renamed but not yet durable.
        sync_dir(&self.dir)
    }
}

impl Volume for DiskVolume {
    fn path(&self) -> &Path {
        &self.dir
    }

    fn boot_id(&self) -> Vec<u8> {
        fs::read(BOOT_ID).unwrap_or_default()
    }

    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        if_exists(fs::read(self.dir.join(name)))
    }

    fn replace_file(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        replace(&self.dir.join(name), bytes)
    }

    fn remove_file(&self, name: &str) -> io::Result<()> {
        if_exists(fs::remove_file(self.dir.join(name))).map(drop)
    }

    fn has_store(&self) -> bool {
        format::is_finished(&self.dir)
    }

    fn create(&self) -> Result<(), OpenError> {
        self.finish_removal().map_err(|error| OpenError::from_io(&self.dir, error))?;
        format::prepare(&self.dir, StoreMode::Replicated).map(drop)
    }

    fn remove(&self) -> io::Result<()> {
        self.finish_removal()?;
        fs::rename(&self.dir, self.dir.with_extension(REMOVED_EXTENSION))?;
        // Otherwise a power loss could bring the replica back with only some of its files.
        self.dir.parent().map_or(Ok(()), sync_dir)?;
        self.finish_removal()
    }

    fn set_aside(&self) -> io::Result<PathBuf> {
        let aside = self.dir.with_extension(format!("aside-{}", SystemClock::new().unix_ms()));
        fs::rename(&self.dir, &aside).map(|()| aside)
    }

    fn open_unreplicated(
        &self,
        config: StoreConfig,
        on_failure: &OnFailure,
    ) -> Result<Arc<dyn ReplicaEngine>, OpenError> {
        Ok(Arc::new(DiskEngine::open(&self.dir.join(ENGINE_DIR), config, on_failure)?))
    }

    fn open_replica(
        &self,
        config: StoreConfig,
        on_failure: &OnFailure,
        marks: fn(&[Change]) -> bool,
    ) -> Result<(Arc<dyn ReplicaEngine>, RecoveredLog), OpenError> {
        self.finish_installation().map_err(|error| OpenError::from_io(&self.dir, error))?;
        let found = format::prepare(&self.dir, StoreMode::Replicated)?;
        let engine_dir = self.dir.join(ENGINE_DIR);
        require_column_families(&engine_dir, found.column_families)?;
        let (engine, log) = DiskEngine::open_replica(&engine_dir, config, on_failure, marks)?;
        if !found.is_current {
            format::finish_creation(&self.dir, StoreMode::Replicated)?;
        }
        Ok((Arc::new(engine), log))
    }

    fn stage(&self, n_bytes: u64) -> io::Result<Box<dyn StagedCheckpoint>> {
        let dir = self.dir.join(INCOMING_DIR).join(OsRng.next_u64().to_string());
        Ok(Box::new(
            CheckpointStaging::new(dir, self.dir.join(NEXT_ENGINE_DIR))?.allocating(n_bytes)?,
        ))
    }
}
