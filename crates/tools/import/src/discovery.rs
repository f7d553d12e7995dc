//! Shell. Warns if the source's clients will get another answer when they probe for a cluster.

use bulk::{Cluster, MAKE_STANDALONE, Progress};

use crate::error::Error;

/// Checks the cluster's databases that get keys from a standalone server.
pub(crate) async fn check(
    cluster: &Cluster,
    targets: impl Iterator<Item = u32>,
    progress: &Progress,
) -> Result<(), Error> {
    let targets = targets.filter_map(|target| u8::try_from(target).ok()).collect();
    let databases = cluster.answering_cluster(targets).await?;
    if !databases.is_empty() {
        progress.warn(format!(
            "unlike the source, the cluster answers CLUSTER in database {databases}; if an \
             application names its keys by that answer, as JuiceFS does, {MAKE_STANDALONE}"
        ));
    }
    Ok(())
}

/// Checks a cluster that gets the keys of a Redis Cluster.
pub(crate) async fn check_for_cluster(cluster: &Cluster, progress: &Progress) -> Result<(), Error> {
    let all = (0..resp::redis::DATABASES).collect();
    let answering = cluster.answering_cluster(all).await?;
    let databases = all - answering;
    if !databases.is_empty() {
        progress.warn(format!(
            "the cluster refuses CLUSTER in database {databases}; if an application's URL names \
             one of these, but it has kept its keys in database 0, as JuiceFS does, remove that \
             database with CONFIG SET standalone-databases"
        ));
    }
    Ok(())
}
