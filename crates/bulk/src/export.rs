//! Shell. Writes one snapshot of a cluster as one RDB file.

use std::fs::File;
use std::io::Seek as _;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use shard_api::DEFAULT_PAUSE_MS;

use crate::{Cluster, Error, Progress, Snapshot};

/// How often an export starts over because its snapshot is gone.
const MAX_RESTARTS: usize = 3;

/// The size of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exported {
    /// The number of keys.
    pub keys: u64,
    /// The size of the file.
    pub bytes: u64,
}

/// Replaces the contents of `file` with a snapshot of the cluster. The caller must sync the file,
/// and discard it after an error.
pub async fn export(
    cluster: &Cluster,
    file: &File,
    progress: &Progress,
) -> Result<Exported, Error> {
    let mut n_restarts = 0;
    loop {
        progress.set_phase("taking a snapshot", None);
        let snapshot = cluster.snapshot(Duration::from_millis(DEFAULT_PAUSE_MS)).await?;
        let result = write_file(&snapshot, file, progress).await;
        snapshot.close().await;
        match result {
            Err(Error::SnapshotGone(_)) if n_restarts < MAX_RESTARTS => n_restarts += 1,
            result => return result,
        }
    }
}

async fn write_file(
    snapshot: &Snapshot,
    mut file: &File,
    progress: &Progress,
) -> Result<Exported, Error> {
    file.set_len(0).and_then(|()| file.rewind()).map_err(Error::Output)?;
    let mut writer = rdb::Writer::new(file).map_err(Error::Output)?;
    let (mut keys, mut pages) = (0, snapshot.pages("exporting", progress));
    while let Some(page) = pages.try_next().await? {
        writer.write_fragment(&page.fragment).map_err(Error::Output)?;
        keys += page.n_keys;
    }
    writer.finish().map_err(Error::Output)?;
    Ok(Exported { keys, bytes: file.stream_position().map_err(Error::Output)? })
}
