//! Shell. Reads and changes the settings of a cluster that a backup records.

use bulk::Cluster;
use resp::redis::NOTIFY_KEYSPACE_EVENTS;
use resp::{Command, Value};
use ring::DatabaseSet;
use shard_api::STANDALONE_DATABASES;

use crate::error::Error;
use crate::manifest::Settings;

pub(crate) async fn read(cluster: &Cluster) -> Result<Settings, Error> {
    let list = DatabaseSet::parse(get(cluster, STANDALONE_DATABASES).await?.as_bytes());
    let invalid = || Error::Internal(format!("the cluster's {STANDALONE_DATABASES} is invalid"));
    Ok(Settings {
        standalone_databases: list.ok_or_else(invalid)?,
        notify_keyspace_events: get(cluster, NOTIFY_KEYSPACE_EVENTS).await?,
        json_documents: cluster.has_documents().await?,
    })
}

/// Like [`read`], with the databases that refuse CLUSTER in effect, which `--discovery` overrides.
pub(crate) async fn effective(cluster: &Cluster) -> Result<Settings, Error> {
    let settings = read(cluster).await?;
    let all = (0..DatabaseSet::CAPACITY).collect();
    Ok(Settings { standalone_databases: all - cluster.answering_cluster(all).await?, ..settings })
}

/// A setting that the cluster's release does not know is empty.
async fn get(cluster: &Cluster, name: &str) -> Result<String, Error> {
    let reply = cluster.call(0, Command::new(&["CONFIG", "GET", name])).await?;
    let value = reply.as_slice().and_then(|pair| pair.get(1)?.as_bytes());
    Ok(value.map(|value| String::from_utf8_lossy(value).into_owned()).unwrap_or_default())
}

/// Returns whether the cluster has accepted the value. An older one may not have the setting.
pub(crate) async fn set(cluster: &Cluster, name: &str, value: &str) -> Result<bool, Error> {
    let replies = cluster.pipeline(0, &[Command::new(&["CONFIG", "SET", name, value])]).await?;
    Ok(matches!(replies[..], [Value::Simple(_)]))
}
