//! Pure. Decides when a change of the replication factor takes effect.

use crd::{
    ConditionType, KvClusterStatus, OperationKind, ReplicaRemoval, condition_reasons as reason,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use ring::RingDocument;

use crate::validate::ValidCluster;

/// The replication factor of a replicated cluster, and so its lowest number of pods.
const REPLICATED: i32 = 3;

/// Why the cluster keeps its replication factor for now, although the spec asks for the other.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FactorDelay {
    /// Lowering it deletes replicas, so that is announced first.
    Notice(ReplicaRemoval),
    /// It is raised after the scale-out to three or more shards. A new replicated shard joins only
    /// once it has replicas, so a lack of room for those would block the scale-out.
    ScaleOut,
}

impl FactorDelay {
    /// Returns the delay that applies to the factor that `cluster` asks for, if any. `has_groups`
    /// is whether the pods report replicated shards.
    pub(crate) fn of(
        cluster: &ValidCluster,
        document: Option<&RingDocument>,
        has_groups: bool,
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
        if !is_replicated || cluster.spec.replicas < REPLICATED {
            return None;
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
            Self::Notice(_) => 3,
            Self::ScaleOut => 1,
        }
    }
}

/// Whether the status is that of a cluster that has never had a ring.
pub(crate) fn is_new(status: &KvClusterStatus) -> bool {
    status.condition(ConditionType::Available).is_none_or(|it| it.reason == reason::BOOTSTRAPPING)
}

/// Whether the data is still on fewer than three shards.
fn is_scaling_out(document: &RingDocument, stored: &KvClusterStatus) -> bool {
    // The ring lists new members before the status shows their rebalance.
    let is_scaling = stored.operation.as_ref().is_some_and(|it| it.kind == OperationKind::Scale);
    i32::try_from(document.members.len()).is_ok_and(|n_members| n_members < REPLICATED)
        || is_scaling && stored.ready_replicas < REPLICATED
        || stored.rebalance.as_ref().is_some_and(|it| it.from < REPLICATED)
}

#[cfg(test)]
mod tests;
