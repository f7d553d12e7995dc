//! Shell. Async wrappers for blocking store operations.

use std::time::Duration;

use store::{BatchNo, Store, StoreError};
use tokio::time::timeout;

/// Delay before requesting another sync if the batch is still not durable.
const SYNC_RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// Runs `work` on a blocking thread. A fatal storage error exits the process.
///
/// # Errors
/// Fails on corrupt records, a full disk or runtime shutdown.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> anyhow::Result<T> {
    Ok(shell::blocking::run(work).await?.map_err(StoreError::or_fatal)?)
}

/// Waits until `batch` is durable. The sync request is repeated, because the data thread may not
/// have sealed the batch yet and a sync covers only sealed batches.
pub(crate) async fn durable(store: &Store, batch: BatchNo) {
    let mut durable = store.durable_watch();
    while store.durable() < batch {
        store.request_sync();
        let reached = durable.wait_for(|durable| *durable >= batch);
        if let Ok(Err(_)) = timeout(SYNC_RETRY_INTERVAL, reached).await {
            return;
        }
    }
}
