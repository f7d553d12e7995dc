//! Shell. Keeps a cluster's lineage in keys of its marker database.

use std::time::Duration;

use bulk::{Cluster, Progress};
use resp::Command;
use router_protocol::{LINEAGE_PREFIX, MARKER_DATABASE};
use serde::Serialize;
use serde::de::DeserializeOwned;
use shard_api::{AcceptedLoss, ClusterSnapshot, LastBackup};

use super::{Lineage, Owner, Record, Restoration};
use crate::error::Error;
use crate::layout::{BackupId, BackupPath};

/// Returns the lineage for a backup of `snapshot`, and starts one if the cluster owns none. The ID
/// of a first lineage is `random`.
pub(crate) async fn establish(
    cluster: &Cluster,
    snapshot: &ClusterSnapshot,
    random: u64,
    progress: &Progress,
) -> Result<Lineage, Error> {
    let owner = Owner {
        cluster_id: snapshot.cluster_id.clone(),
        name: snapshot.cluster_name.clone(),
        instance: snapshot.instance.clone(),
    };
    let key = record_key();
    let backed_up_ms = get::<LastBackup>(cluster, LastBackup::KEY).await?.map(|it| it.finished_ms);
    let backed_up_ms = backed_up_ms.max(get(cluster, &archiving_key()).await?);
    let found = get::<Record>(cluster, &key).await?;
    let mut record = Record::next(found.clone(), owner, backed_up_ms, random);
    if found.as_ref() != Some(&record) {
        // Of two first backups, both use the record that was written first.
        match set(cluster, &key, &record, found.is_none().then_some("NX")).await {
            Ok(()) => {
                let stored = get::<Record>(cluster, &key).await?;
                record = stored.filter(|it| it.owner == record.owner).unwrap_or(record);
            }
            // A cluster with a full disk must still be backed up.
            Err(Error::Cluster(bulk::Error::Refused(problem))) => progress.warn(format!(
                "the cluster did not store its lineage, so later backups may not replace this \
                 one: {problem}"
            )),
            Err(error) => return Err(error),
        }
    }
    let lineage = record.into_lineage(get(cluster, &restoration_key()).await?);
    Ok(Lineage { repaired: repaired(cluster, snapshot).await?, ..lineage })
}

/// The losses whose keys had been restored at the instant of `snapshot`.
async fn repaired(
    cluster: &Cluster,
    snapshot: &ClusterSnapshot,
) -> Result<Vec<AcceptedLoss>, Error> {
    let Some(losses @ [_, ..]) = snapshot.losses.as_deref() else { return Ok(Vec::new()) };
    let reads = losses.iter().map(|loss| Command::new(&["GET", repair_key(loss).as_str()]));
    let replies = cluster.pipeline(MARKER_DATABASE, &Vec::from_iter(reads)).await?;
    let repaired = losses.iter().zip(replies).filter_map(|(loss, reply)| {
        let at_ms: u64 = serde_json::from_slice(reply.as_bytes()?).ok()?;
        (at_ms <= snapshot.created_at_ms).then(|| loss.clone())
    });
    Ok(repaired.collect())
}

/// Records that the cluster has had the keys of a loss again since this Unix time.
pub(crate) async fn record_repair(
    cluster: &Cluster,
    loss: &AcceptedLoss,
    at_ms: u64,
) -> Result<(), Error> {
    set(cluster, &repair_key(loss), &at_ms, Some("NX")).await
}

/// Records that the cluster now has the keys of `backup`.
pub(crate) async fn record_restore(cluster: &Cluster, backup: BackupId) -> Result<(), Error> {
    let at_ms = cluster.now_ms().await?.max(backup.unix_ms());
    set(cluster, &restoration_key(), &Restoration { backup, at_ms }, None).await
}

/// Makes up for the records that were lost with a shard, once its keys have been restored from
/// `backup`, which has `lineage`. Otherwise, no later backup would count as the latest.
pub(crate) async fn record_shard_restore(
    cluster: &Cluster,
    backup: &BackupPath,
    lineage: &Lineage,
    max_pause: Duration,
) -> Result<(), Error> {
    if id(cluster).await?.is_some_and(|own| own == lineage.id) {
        let Some(restored) = &lineage.restored else { return Ok(()) };
        return set(cluster, &restoration_key(), restored, Some("NX")).await;
    }
    // Another cluster lacks the keys of the other shards.
    let is_same_cluster = identify(cluster, max_pause).await?.cluster_id == backup.cluster_id;
    if is_same_cluster { record_restore(cluster, backup.id).await } else { Ok(()) }
}

/// The identity, the colocation and the losses of a cluster, which may be in use or restoring.
pub(crate) async fn identify(cluster: &Cluster, pause: Duration) -> Result<ClusterSnapshot, Error> {
    let snapshot = cluster.snapshot_for_restore(pause).await?;
    let info = snapshot.info().clone();
    snapshot.close().await;
    Ok(info)
}

/// The ID of the lineage in which the cluster's data was last backed up.
pub(crate) async fn id(cluster: &Cluster) -> Result<Option<String>, Error> {
    Ok(get::<Record>(cluster, &record_key()).await?.map(|record| record.id))
}

/// Records a Unix time up to which the lineage may have restore points of this data.
pub(crate) async fn record_archiving(cluster: &Cluster, until_ms: u64) -> Result<(), Error> {
    match set(cluster, &archiving_key(), &until_ms, None).await {
        // A cluster with a full disk must still be archived.
        Err(Error::Cluster(bulk::Error::Refused(_))) => Ok(()),
        result => result,
    }
}

fn archiving_key() -> String {
    format!("{LINEAGE_PREFIX}archived")
}

fn record_key() -> String {
    format!("{LINEAGE_PREFIX}record")
}

/// Each loss has a key of its own, so that concurrent restores overwrite nothing.
fn repair_key(loss: &AcceptedLoss) -> String {
    format!("{LINEAGE_PREFIX}repaired:{}:{}", loss.shard, loss.incarnation)
}

fn restoration_key() -> String {
    format!("{LINEAGE_PREFIX}restored")
}

/// A value that cannot be parsed is evidence of nothing, and counts as missing.
async fn get<T: DeserializeOwned>(cluster: &Cluster, key: &str) -> Result<Option<T>, Error> {
    let reply = cluster.call(MARKER_DATABASE, Command::new(&["GET", key])).await?;
    Ok(reply.as_bytes().and_then(|json| serde_json::from_slice(json).ok()))
}

async fn set(
    cluster: &Cluster,
    key: &str,
    value: &impl Serialize,
    condition: Option<&str>,
) -> Result<(), Error> {
    let json = serde_json::to_string(value).map_err(|error| Error::Internal(error.to_string()))?;
    let args: Vec<&str> = ["SET", key, &json].into_iter().chain(condition).collect();
    cluster.call(MARKER_DATABASE, Command::new(&args)).await?;
    Ok(())
}
