//! Shell. Finds out whether a new lineage has started because a shard was lost, and with it the
//! record of the old one.

use std::collections::BTreeSet;

use bulk::Cluster;
use shard_api::LogPageQuery;

use super::chain::Cut;
use crate::archive::catalog::{newest, paths, peek};
use crate::archive::point::LostLogs;
use crate::error::Error;
use crate::storage::Storage;

/// Enough for any error. The contents of a page do not matter.
const MAX_PROBE_BYTES: usize = 64 << 10;

/// The shards whose logs do not reach to `cut` from the cluster's newest point, if that has another
/// lineage. There are none unless some shard's log does, which proves that the data is the same.
pub(super) async fn lost_logs(
    storage: &Storage,
    cluster: &Cluster,
    cut: &Cut,
) -> Result<LostLogs, Error> {
    let own = cut.source.archive();
    let mut heads = Vec::new();
    for path in paths(storage).await? {
        if path.cluster_id == own.cluster_id {
            let name = newest(storage, &path, cut.id.unix_ms()).await?;
            heads.extend(name.map(|name| (path, name)));
        }
    }
    let head = heads.into_iter().max_by_key(|(_, name)| name.id);
    let Some((path, name)) = head.filter(|(path, _)| *path != own) else {
        return Ok(LostLogs::default());
    };
    let (point, _) = peek(storage, &path, name).await?;
    let query = LogPageQuery { after: point.marker, until: cut.marker, next: None };
    let mut shards = BTreeSet::new();
    let mut is_continued = false;
    for shard in point.shards.into_iter().filter(|it| cut.shards.contains_key(&it.name)) {
        match cluster.log_page(&shard.name, query, MAX_PROBE_BYTES).await {
            Ok(None) => _ = shards.insert(shard.name),
            Ok(Some(_)) | Err(bulk::Error::ResponseTooLarge(_)) => is_continued = true,
            Err(error) => return Err(error.into()),
        }
    }
    if shards.is_empty() || !is_continued {
        return Ok(LostLogs::default());
    }
    Ok(LostLogs { shards, predecessor: Some((path.lineage, name.id)) })
}
