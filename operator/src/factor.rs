//! Pure. Decides when a change of the replication factor takes effect.

use capacity::{ALMOST_FULL, Account, Layout, Sites, Volumes};
use crd::{
    ConditionType, KvClusterStatus, OperationKind, ReplicaRemoval, condition_reasons as reason,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use ring::RingDocument;

use crate::validate::{MIN_REPLICATED_PODS, REPLICATED, ValidCluster};

/// Why the cluster keeps its replication factor for now, although the spec asks for the other.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FactorDelay {
    /// Lowering it deletes replicas, so that is announced first.
    Notice(ReplicaRemoval),
    /// The scale-in that would lower it may not fit even then, for this reason. The replicas would
    /// be deleted in vain.
    NoRoom(String),
    /// It is raised after the scale-out to three or more shards. A new replicated shard joins only
    /// once it has replicas, so a lack of room for those would block the scale-out.
    ScaleOut,
}

impl FactorDelay {
    /// Returns the delay that applies to the factor that `cluster` asks for, if any. `has_groups`
    /// is whether the pods report replicated shards. `volumes` is `None` unless they cover every
    /// shard.
    pub(crate) fn of(
        cluster: &ValidCluster,
        document: Option<&RingDocument>,
        has_groups: bool,
        volumes: Option<Volumes>,
        stored: &KvClusterStatus,
        now: &Time,
    ) -> Option<Self> {
        if cluster.replication_factor > 1 {
            let is_unreplicated = !stored.is_replicated() && !has_groups;
            return (is_unreplicated && is_scaling_out(document?, stored))
                .then_some(Self::ScaleOut);
        }
        // A new KvCluster may have found replicas on the volumes of an earlier one.
        let is_replicated = if is_new(stored) { has_groups } else { stored.is_replicated() };
        if !is_replicated {
            return None;
        }
        if cluster.spec.replicas < MIN_REPLICATED_PODS {
            let is_checked = document?.members.len() >= REPLICATED && !cluster.is_scale_in_forced;
            return is_checked.then(|| lack_of_room(cluster, volumes))?.map(Self::NoRoom);
        }
        let notice_seconds = cluster.spec.replace_after_seconds;
        match stored.replica_removal.clone().filter(|it| it.notice_seconds == notice_seconds) {
            Some(announced) => (*now < announced.time).then_some(Self::Notice(announced)),
            None => {
                let time = Time(now.0.checked_add(cluster.replace_after()).unwrap_or(now.0));
                Some(Self::Notice(ReplicaRemoval { time, notice_seconds }))
            }
        }
    }

    /// The replication factor that applies meanwhile.
    pub(crate) const fn factor(&self) -> usize {
        match self {
            Self::Notice(_) | Self::NoRoom(_) => REPLICATED,
            Self::ScaleOut => 1,
        }
    }
}

/// Why the desired pods may be unable to hold even one replica of all data.
fn lack_of_room(cluster: &ValidCluster, volumes: Option<Volumes>) -> Option<String> {
    let Some(account) = volumes.map(Account::new) else {
        return Some("every shard has reported its size".to_owned());
    };
    let shards = cluster.shards();
    let layout = Layout::new(&shards, &Sites::default(), 1, account.max_replicas());
    let mean = account.mean_size(shards.len());
    let fill =
        account.forecast(&layout, shards.into_iter().map(|it| (it, mean)).collect()).max_fill();
    // The exact figure would change the status with every write.
    (fill > ALMOST_FULL).then(|| {
        format!(
            "the data fits: even without replicas, it would leave a volume over {:.0}% full. \
             Expand the volumes, delete data or scale back",
            100.0 * ALMOST_FULL
        )
    })
}

/// Whether the status is that of a cluster that has never had a ring.
pub(crate) fn is_new(status: &KvClusterStatus) -> bool {
    status.condition(ConditionType::Available).is_none_or(|it| it.reason == reason::BOOTSTRAPPING)
}

/// Whether the data is still on fewer than three shards.
fn is_scaling_out(document: &RingDocument, stored: &KvClusterStatus) -> bool {
    // The ring lists new members before the status shows their rebalance.
    let is_scaling = stored.operation.as_ref().is_some_and(|it| it.kind == OperationKind::Scale);
    document.members.len() < REPLICATED
        || is_scaling && stored.ready_replicas < MIN_REPLICATED_PODS
        || stored.rebalance.as_ref().is_some_and(|it| it.from < MIN_REPLICATED_PODS)
}

#[cfg(test)]
mod tests;
