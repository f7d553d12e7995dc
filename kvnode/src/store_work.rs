//! Shell. Work of the store on a thread that may block.

use std::time::Duration;

use store::{BatchNo, Store, StoreError};
use tokio::time::timeout;

/// After so long a sync that did not cover a batch is asked for again.
const SYNC_AGAIN: Duration = Duration::from_millis(2);

/// Runs the work. A failure of the store that it must not go on after ends the process.
///
/// # Errors
/// Damaged records, a full disk, or the end of the runtime.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> anyhow::Result<T> {
    Ok(shell::blocking::run(work).await?.map_err(StoreError::or_fatal)?)
}

/// Returns when this batch of writes is on disk. The data thread may not have sealed it yet, and
/// what is not sealed cannot be synced: so that is asked for again.
pub(crate) async fn durable(store: &Store, batch: BatchNo) {
    let mut durable = store.durable_watch();
    while store.durable() < batch {
        store.request_sync();
        let reached = durable.wait_for(|durable| *durable >= batch);
        if let Ok(Err(_)) = timeout(SYNC_AGAIN, reached).await {
            return;
        }
    }
}
