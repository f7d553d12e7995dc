//! Shell. The threads that read a shard's records from disk into its caches.

use std::sync::Arc;

use store::{ReadMode, RecordKey, Store};
use tokio::sync::Semaphore;

/// Maximum number of threads that read for a shard at once.
pub(super) const MAX_READERS: u32 = 64;

/// Limits the reads of a shard.
pub(super) struct Readers {
    store: Store,
    permits: Arc<Semaphore>,
}

impl Readers {
    pub(super) fn new(store: Store) -> Self {
        Self { store, permits: Arc::new(Semaphore::new(MAX_READERS as usize)) }
    }

    /// Waits until no reader holds the store open.
    pub(super) async fn wait_until_idle(&self) {
        let _all = self.permits.acquire_many(MAX_READERS).await;
    }

    /// Has the kernel read the records in the background, unless all readers are busy. This takes
    /// one thread for all of them, but nobody learns when they have arrived.
    pub(super) fn hint(&self, mut keys: Vec<RecordKey>) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else { return };
        let store = self.store.clone();
        tokio::task::spawn_blocking(move || {
            let is_cold = |key: &RecordKey| store.read(key, ReadMode::Hint).is_err();
            keys.retain(is_cold);
            // A record that has arrived by then may refer to a blob.
            if let Some(last) = keys.pop() {
                let _ = store.read(&last, ReadMode::Prefetch);
                keys.retain(is_cold);
            }
            drop((store, permit));
        });
    }

    /// Waits until a record is in memory. If it cannot be read, its command will report that.
    pub(super) async fn read(&self, key: RecordKey) {
        let Ok(permit) = Arc::clone(&self.permits).acquire_owned().await else { return };
        let store = self.store.clone();
        // The permit comes back here, so that the next read finds the thread idle and reuses it.
        let _permit = shell::blocking::run(move || {
            let _ = store.read(&key, ReadMode::Prefetch);
            permit
        })
        .await;
    }
}
