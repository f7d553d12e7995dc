//! Shell. Persists the peers' addresses, so that a restarted replica finds them without the
//! operator. The desired voters are not persisted, because a stale list must not change the group.

use std::path::{Path, PathBuf};

use shard_api::Membership;
use shell::durable_file::replace;
use tokio::sync::watch;

const FILE: &str = "addresses.json";

/// Returns the stored addresses, or none if the file cannot be read.
pub(super) fn load(dir: &Path) -> Membership {
    let json = std::fs::read(dir.join(FILE)).unwrap_or_default();
    Membership {
        addresses: serde_json::from_slice(&json).unwrap_or_default(),
        ..Membership::default()
    }
}

pub(super) async fn persist_changes(dir: PathBuf, mut membership: watch::Receiver<Membership>) {
    while membership.changed().await.is_ok() {
        let (dir, addresses) = (dir.clone(), membership.borrow_and_update().addresses.clone());
        let written = shell::blocking::run(move || {
            if load(&dir).addresses == addresses {
                return Ok(());
            }
            replace(&dir.join(FILE), &serde_json::to_vec(&addresses)?)
        });
        if let Ok(Err(error)) = written.await {
            tracing::warn!(%error, "cannot persist the addresses of the peers");
        }
    }
}
