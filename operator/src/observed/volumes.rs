//! Pure. The PersistentVolume of a storage pod, and the decision whether to replace it.

use std::fmt;

use crd::condition_reasons::{SHARED_MACHINE, SHARED_ZONE};
use k8s_openapi::api::core::v1::NodeSelector;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The observed state of a PersistentVolume.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObservedVolume {
    /// The nodes that can use it; all if `None`.
    pub(crate) affinity: Option<NodeSelector>,
    /// Why its driver cannot attach it to the node of its pod.
    pub(crate) attach_error: Option<String>,
}

impl ObservedVolume {
    /// Whether it is tied to a node rather than to a zone, which may get new nodes. Drivers use
    /// their own labels for this, such as `topolvm.io/node`; an unknown label counts as a zone.
    pub(crate) fn is_node_bound(&self) -> bool {
        let names_node = |key: &str| {
            let name = key.rsplit('/').next().unwrap_or(key);
            name.contains("node") || name.contains("host") || name == "metadata.name"
        };
        self.affinity.iter().flat_map(|it| &it.node_selector_terms).any(|term| {
            let mut keys = term.match_expressions.iter().chain(&term.match_fields).flatten();
            keys.any(|it| names_node(&it.key))
        })
    }
}

/// The evidence for replacing a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReplacementCause {
    /// Its PersistentVolume has been deleted.
    VolumeLost,
    /// No Node matches its affinity any more.
    NodeGone,
    /// It is bound to this Node, or in use on it, and the Node has stopped reporting.
    NodeUnreachable(String),
    /// Its driver cannot attach it, and reports this error.
    AttachFailed(String),
    /// It ties its pod to a node that has another storage pod, while these nodes are free.
    SharedNode(Vec<String>),
    /// It ties its pod to a zone that has too many pods, while these zones have room.
    SharedZone(Vec<String>),
    /// The spec now asks for this storage class.
    ClassChanged(String),
    /// Its PVC waits for a volume of a storage class that the spec no longer asks for.
    NeverBound,
}

impl ReplacementCause {
    /// The reason reported in `status.volumeReplacements`.
    pub(crate) const fn reason(&self) -> &'static str {
        match self {
            Self::VolumeLost => "VolumeLost",
            Self::NodeGone => "NodeGone",
            Self::NodeUnreachable(_) => "NodeUnreachable",
            Self::AttachFailed(_) => "AttachFailed",
            Self::SharedNode(_) => SHARED_MACHINE,
            Self::SharedZone(_) => SHARED_ZONE,
            Self::ClassChanged(_) => "ClassChanged",
            Self::NeverBound => "NeverBound",
        }
    }

    /// Whether the volume itself is healthy, and only in the wrong place or of the wrong class.
    pub(crate) const fn is_healthy(&self) -> bool {
        matches!(self, Self::SharedNode(_) | Self::SharedZone(_) | Self::ClassChanged(_))
    }
}

impl fmt::Display for ReplacementCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::VolumeLost => write!(f, "its PersistentVolume no longer exists"),
            Self::NodeGone => write!(f, "no remaining node can use its volume"),
            Self::NodeUnreachable(node) => write!(f, "its node {node} is unreachable"),
            Self::AttachFailed(error) => write!(f, "its volume cannot be attached ({error})"),
            Self::SharedNode(_) => write!(f, "its volume ties the pod to a node that it shares"),
            Self::SharedZone(_) => write!(f, "its volume ties the pod to a crowded zone"),
            Self::ClassChanged(class) => write!(f, "the storage class has changed to {class}"),
            Self::NeverBound => write!(f, "it waits for a volume of an earlier storage class"),
        }
    }
}

/// The decision about a PVC that has a [`ReplacementCause`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum VolumeDecision {
    /// The PVC is kept, and no timer runs.
    Keep(ReplacementCause, KeepReason),
    /// The PVC will be deleted at this time or later, unless the cause is resolved.
    Schedule(ReplacementCause, Time),
    /// The announced time has come, so the PVC is deleted now.
    Delete(ReplacementCause, Time),
}

/// Why a PVC is kept although there is a cause to replace it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeepReason {
    /// `whenReplaced` is `Retain`.
    Policy,
    /// There is no ring document yet, so it is unknown which shards need the volume.
    NoRing,
    /// Some shard has no quorum.
    NoQuorum,
    /// The pod could only run on the same node as another replica, or not at all.
    NoDestination,
    /// Its zone is down, and the pod could only crowd another.
    ZoneDown,
    /// Its zone may be failing or returning, and Kubernetes has yet to mark all of the nodes.
    ZoneUnsettled,
}

impl VolumeDecision {
    /// Describes the decision for a condition or an event.
    pub(crate) fn describe(&self, pvc: &str) -> String {
        match self {
            Self::Schedule(cause, time) | Self::Delete(cause, time) => format!(
                "PVC {pvc} will be deleted at {} and rebuilt from the other replicas, because \
                 {cause}",
                time.0
            ),
            Self::Keep(cause, keep_reason) => {
                let why = match keep_reason {
                    KeepReason::Policy => {
                        "spec.pvcRetentionPolicy.whenReplaced is Retain. Delete the PVC to \
                         replace the volume"
                    }
                    KeepReason::NoRing => "the ring has not been recovered from the volumes yet",
                    KeepReason::NoQuorum => "a shard has lost quorum. Restore its pods first",
                    KeepReason::ZoneDown => {
                        "no storage pod runs in its zone, and no spare zone can take it. Wait \
                         for the zone. If it is gone for good, add a node in a new one, or delete \
                         the PVC"
                    }
                    KeepReason::ZoneUnsettled => "its whole zone may be failing or returning",
                    KeepReason::NoDestination => {
                        "no node without another replica can run its pod. Add a node, or repair \
                         the current one"
                    }
                };
                format!("PVC {pvc} is kept although {cause}: {why}")
            }
        }
    }
}
