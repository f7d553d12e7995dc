//! Shell. Finds the volume of a store directory: in the file system or, in a simulation, in memory.

#[cfg(feature = "simulation")]
pub(crate) use in_memory::{at, open_store};
#[cfg(feature = "simulation")]
pub use in_memory::{reset, simulated, simulated_under};
#[cfg(not(feature = "simulation"))]
pub(crate) use on_disk::{at, open_store};

#[cfg(not(feature = "simulation"))]
mod on_disk {
    use std::path::Path;
    use std::sync::Arc;

    use engine::{DiskVolume, Volume};
    use store::{OpenError, Store, StoreConfig};

    pub(crate) fn at(dir: &Path) -> Arc<dyn Volume> {
        Arc::new(DiskVolume::new(dir))
    }

    /// Opens or creates an unreplicated store.
    pub(crate) fn open_store(dir: &Path, config: StoreConfig) -> Result<Store, OpenError> {
        Store::open(dir, config)
    }
}

#[cfg(feature = "simulation")]
mod in_memory {
    use std::cell::RefCell;
    use std::collections::BTreeMap;
    use std::path::{Path, PathBuf};
    use std::sync::Arc;

    use engine::{SimulatedVolume, Volume, exit_on_failure};
    use store::{OpenError, Store, StoreConfig};

    thread_local! {
        static VOLUMES: RefCell<BTreeMap<PathBuf, SimulatedVolume>> = RefCell::default();
    }

    /// Returns the volume of a store directory, which is empty at first.
    pub fn simulated(dir: &Path) -> SimulatedVolume {
        let new = || SimulatedVolume::new(shell::simulation::next_u64());
        VOLUMES.with_borrow_mut(|volumes| volumes.entry(dir.into()).or_insert_with(new).clone())
    }

    /// Returns the volumes of all store directories under `root` that have been used so far.
    pub fn simulated_under(root: &Path) -> Vec<SimulatedVolume> {
        VOLUMES.with_borrow(|volumes| {
            let found = volumes.iter().filter(|(dir, _)| dir.starts_with(root));
            found.map(|(_, volume)| volume.clone()).collect()
        })
    }

    /// Forgets the volumes of the previous simulation on this thread.
    pub fn reset() {
        VOLUMES.take();
    }

    pub(crate) fn at(dir: &Path) -> Arc<dyn Volume> {
        Arc::new(simulated(dir))
    }

    /// A host only initializes such a store and never serves it, so it needs no committers.
    pub(crate) fn open_store(dir: &Path, config: StoreConfig) -> Result<Store, OpenError> {
        let engine = simulated(dir).open_unreplicated(config, &exit_on_failure(dir))?;
        Ok(Store::without_thread(engine, config))
    }
}
