//! Shell. Reads the settings of a cluster that a backup records.

use bulk::Cluster;
use ring::DatabaseSet;

use crate::error::Error;
use crate::manifest::Settings;

pub(crate) async fn read(cluster: &Cluster) -> Result<Settings, Error> {
    Ok(cluster.settings().await?.into())
}

/// Like [`read`], with the databases that refuse CLUSTER in effect, which `--discovery` overrides.
pub(crate) async fn effective(cluster: &Cluster) -> Result<Settings, Error> {
    let settings = read(cluster).await?;
    let all = DatabaseSet::ALL;
    Ok(Settings { standalone_databases: all - cluster.answering_cluster(all).await?, ..settings })
}
