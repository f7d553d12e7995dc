//! Shell. A replica's disk in memory, with crashes, power loss and slow fsyncs.
//!
//! An fsync blocks its caller in simulated time, and takes effect only when it ends. A crash can
//! therefore separate any two writes that have an fsync between them.

mod checkpoint;
mod engine;
mod lsm;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shell::blocking;
use shell::rng::SplitMix64;

use self::checkpoint::SimulatedStaging;
use self::engine::SimulatedEngine;
use self::lsm::{Image, Lsm};
use crate::{
    Change, Engine, MemoryEngine, OnFailure, OpenError, RecoveredLog, ReplicaEngine,
    StagedCheckpoint, StoreConfig, Volume,
};

const DEFAULT_FREE_BYTES: u64 = 1 << 40;
/// How soon an fsync in progress notices that the latency has been lowered.
const LATENCY_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A [`Volume`] whose behaviour is determined by a seed. Clones refer to the same volume.
#[derive(Clone, Debug)]
pub struct SimulatedVolume(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    random: SplitMix64,
    n_boots: u64,
    sync_latency: Duration,
    free_bytes: u64,
    n_installed_checkpoints: u64,
    has_store: bool,
    directory: Directory,
    /// The directory as of its last fsync.
    synced_directory: Directory,
    lsm: Lsm,
}

#[derive(Clone, Debug, Default)]
struct Directory {
    files: BTreeMap<String, Vec<u8>>,
    /// Replaces the engine's contents when it is next opened.
    checkpoint: Option<Image>,
}

impl SimulatedVolume {
    /// Creates an empty volume with plenty of space, whose fsyncs take no time.
    pub fn new(seed: u64) -> Self {
        let random = SplitMix64::new(seed);
        let state = State { random, free_bytes: DEFAULT_FREE_BYTES, ..State::default() };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Simulates the end of the process. The memtables are lost, and a flush may be left half done.
    /// Unsynced writes remain in the page cache, where a later power loss can still destroy them.
    pub fn crash(&self) {
        let state = &mut *self.0.lock();
        state.lsm.crash(&mut state.random);
    }

    /// Like [`SimulatedVolume::crash`], but also loses a random part of the unsynced writes, and
    /// changes the boot ID.
    pub fn lose_power(&self) {
        self.crash();
        let state = &mut *self.0.lock();
        state.n_boots += 1;
        state.lsm.lose_unsynced_tail(&mut state.random);
        if state.random.below(2) == 0 {
            state.directory = state.synced_directory.clone();
        } else {
            state.synced_directory = state.directory.clone();
        }
    }

    /// Loses all contents. No process may be using the volume.
    pub fn wipe(&self) {
        let mut state = self.0.lock();
        state.has_store = false;
        state.directory = Directory::default();
        state.synced_directory = Directory::default();
        state.lsm = Lsm::default();
    }

    /// Sets the duration of each fsync, including those in progress.
    pub fn set_sync_latency(&self, latency: Duration) {
        self.0.lock().sync_latency = latency;
    }

    /// Sets the free space that the engine reports. Its writes succeed regardless, as they do on a
    /// real volume for as long as the reserve lasts.
    pub fn set_free_bytes(&self, n_bytes: u64) {
        self.0.lock().free_bytes = n_bytes;
    }

    /// Returns the index of the last applied entry. A restart lowers it to the last flushed one.
    pub fn applied_index(&self) -> u64 {
        self.0.lock().lsm.applied.position.index
    }

    /// Returns a copy of the state at [`SimulatedVolume::applied_index`], in constant time. Returns
    /// `None` from a crash until the lost entries have been applied again, because the tables may
    /// already hold some of their changes.
    pub fn applied_state(&self) -> Option<Arc<dyn Engine>> {
        let state = self.0.lock();
        if state.lsm.is_replaying() {
            return None;
        }
        Some(Arc::new(MemoryEngine::with_tables(state.lsm.applied.tables.clone())))
    }

    /// Returns how many checkpoints have replaced the engine's contents.
    pub fn n_installed_checkpoints(&self) -> u64 {
        self.0.lock().n_installed_checkpoints
    }

    /// Takes no time for a caller that cannot be suspended, such as the simulation's driver.
    fn wait_for_fsync(&self) {
        let mut waited = Duration::ZERO;
        while blocking::is_allowed() {
            let left = self.0.lock().sync_latency.saturating_sub(waited);
            if left.is_zero() {
                break;
            }
            let pause = left.min(LATENCY_CHECK_INTERVAL);
            blocking::sleep(pause);
            waited += pause;
        }
    }

    fn sync_directory(&self) {
        self.wait_for_fsync();
        let mut state = self.0.lock();
        state.synced_directory = state.directory.clone();
    }

    fn open(&self, config: StoreConfig) -> Arc<dyn ReplicaEngine> {
        // A process that re-executes itself closes nothing.
        self.crash();
        self.sync_directory();
        let mut state = self.0.lock();
        if let Some(image) = state.directory.checkpoint.take() {
            state.synced_directory.checkpoint = None;
            state.lsm = Lsm::from_checkpoint(image);
            state.n_installed_checkpoints += 1;
        }
        state.has_store = true;
        state.lsm.open(config.memtable_bytes);
        Arc::new(SimulatedEngine::new(self.clone()))
    }
}

impl Volume for SimulatedVolume {
    fn path(&self) -> &Path {
        Path::new("/nonexistent/simulated-volume")
    }

    fn boot_id(&self) -> Vec<u8> {
        self.0.lock().n_boots.to_be_bytes().to_vec()
    }

    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().directory.files.get(name).cloned())
    }

    fn replace_file(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.wait_for_fsync();
        self.0.lock().directory.files.insert(name.to_owned(), bytes.to_vec());
        self.sync_directory();
        Ok(())
    }

    fn remove_file(&self, name: &str) -> io::Result<()> {
        self.0.lock().directory.files.remove(name);
        Ok(())
    }

    fn has_store(&self) -> bool {
        self.0.lock().has_store
    }

    fn create(&self) -> Result<(), OpenError> {
        self.sync_directory();
        Ok(())
    }

    fn remove(&self) -> io::Result<()> {
        self.wait_for_fsync();
        self.wipe();
        Ok(())
    }

    /// Only an administrator would use the data again, so a simulation need not keep it.
    fn set_aside(&self) -> io::Result<PathBuf> {
        self.wipe();
        Ok(self.path().with_extension("aside"))
    }

    fn open_unreplicated(
        &self,
        config: StoreConfig,
        _: &OnFailure,
    ) -> Result<Arc<dyn ReplicaEngine>, OpenError> {
        let engine = self.open(config);
        self.0.lock().lsm.replay();
        engine.retain_wals_from(u64::MAX);
        Ok(engine)
    }

    fn open_replica(
        &self,
        config: StoreConfig,
        _: &OnFailure,
        marks: fn(&[Change]) -> bool,
    ) -> Result<(Arc<dyn ReplicaEngine>, RecoveredLog), OpenError> {
        let engine = self.open(config);
        engine.retain_wals_from(0);
        Ok((engine, self.0.lock().lsm.recovered_log(marks)))
    }

    fn stage(&self, _: u64) -> io::Result<Box<dyn StagedCheckpoint>> {
        Ok(Box::new(SimulatedStaging::new(self.clone())))
    }
}
