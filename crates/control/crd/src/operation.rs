//! Pure. The parts of the status that record what the operator is doing, or is about to do.

use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The work that the cluster is going through.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    /// The kind of work, such as `Scale`, `UpdatePods`, `Drain` or `ReplaceVolume`.
    #[schemars(with = "String")]
    pub kind: OperationKind,
    /// The storage pod that is being replaced in an orderly way. No other is restarted meanwhile.
    // It is written even if it is null, because a merge patch keeps a field that it omits.
    pub pod: Option<String>,
    /// When the work, or the replacement of that pod, began.
    pub start_time: Time,
    /// Text for people: what the work is waiting for.
    pub waiting_for: String,
}

/// The kinds of [`Operation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationKind {
    /// The ring and the first replicas are being created.
    Bootstrap,
    /// Shards are joining or leaving.
    Scale,
    /// Data is moving between the existing shards.
    Balance,
    /// The colocated databases are changing.
    Colocate,
    /// Storage pods are being replaced with those of the current spec.
    UpdatePods,
    /// Kubernetes is applying the StatefulSet or the routers' Deployment.
    UpdateWorkloads,
    /// A storage pod was evicted from a cordoned node.
    Drain,
    /// A storage pod was deleted, or is starting.
    RestartPod,
    /// The operator is moving a storage pod to another node.
    MovePod,
    /// A storage pod is getting a new volume.
    ReplaceVolume,
    /// The volumes are being replaced with those of another storage class.
    ChangeStorageClass,
    /// The volumes are being expanded.
    GrowVolumes,
    /// Each shard is getting two more replicas.
    RaiseReplicationFactor,
    /// Two replicas of each shard are being deleted, or that has been announced.
    LowerReplicationFactor,
    /// Replicas are being rebuilt or moved.
    CopyReplicas,
    /// Replicas that are in sync are agreeing on their voters.
    ChangeMembership,
    /// The shards are recording a new cluster version.
    Finalize,
    /// A kind that a later release has written.
    #[serde(other)]
    Unknown,
}

/// Advance notice that two of the three replicas of each shard will be deleted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaRemoval {
    /// The earliest time of the deletion.
    pub time: Time,
    /// The value of `replaceAfterSeconds`. Changing it restarts the notice.
    pub notice_seconds: i32,
}

impl fmt::Display for ReplicaRemoval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "two of the three replicas of each shard will be deleted at {}; to prevent this, set \
             spec.copies to 3",
            self.time.0
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_of_a_later_release_does_not_make_the_resource_unreadable() {
        let kind: OperationKind = serde_json::from_str(r#""Defragment""#).unwrap();
        assert_eq!(kind, OperationKind::Unknown);
    }
}
