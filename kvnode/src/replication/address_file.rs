//! Shell. Persists the peers' addresses, so that a restarted replica finds them without the
//! operator. The desired voters are not persisted, because a stale list must not change the group.

use std::sync::Arc;

use engine::Volume;
use shard_api::Membership;
use tokio::sync::watch;

const FILE: &str = "addresses.json";

/// Returns the stored addresses, or none if the file cannot be read.
pub(super) fn load(volume: &dyn Volume) -> Membership {
    let json = volume.read_file(FILE).ok().flatten().unwrap_or_default();
    Membership {
        addresses: serde_json::from_slice(&json).unwrap_or_default(),
        ..Membership::default()
    }
}

pub(super) async fn persist_changes(
    volume: Arc<dyn Volume>,
    mut membership: watch::Receiver<Membership>,
) {
    while membership.changed().await.is_ok() {
        let volume = Arc::clone(&volume);
        let addresses = membership.borrow_and_update().addresses.clone();
        let written = shell::blocking::run(move || {
            if load(&*volume).addresses == addresses {
                return Ok(());
            }
            volume.replace_file(FILE, &serde_json::to_vec(&addresses)?)
        });
        if let Ok(Err(error)) = written.await {
            tracing::warn!(%error, "cannot persist the addresses of the peers");
        }
    }
}
