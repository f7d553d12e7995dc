//! Pure. Workflows are the changes to a cluster during which faults are injected.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use e2e::fault::Fault;

/// `replaceAfterSeconds` of the cluster under test, set to the allowed minimum.
pub(crate) const REPLACE_AFTER: Duration = Duration::from_secs(10);

/// A change that takes a cluster from one state to another.
#[derive(Debug)]
pub(crate) struct Workflow {
    pub(crate) name: &'static str,
    pub(crate) from: ClusterState,
    pub(crate) to: ClusterState,
    pub(crate) change: Change,
}

impl Workflow {
    /// Whether the cluster is replicated before or after the change.
    pub(crate) const fn is_replicated(&self) -> bool {
        matches!(
            (self.from, self.to),
            (ClusterState::Replicated(_), _) | (_, ClusterState::Replicated(_))
        )
    }
}

/// The state of a cluster between two changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterState {
    /// The cluster has never existed.
    Absent,
    /// The cluster is serving, with this many unreplicated shards.
    Unreplicated(u32),
    /// The cluster is serving, with this many shards of three replicas each.
    Replicated(u32),
    /// The cluster was deleted, and its volumes were retained.
    Deleted,
}

impl ClusterState {
    /// The number of shards and the replication factor, if the cluster exists.
    pub(crate) const fn size(self) -> Option<(u32, u32)> {
        match self {
            Self::Unreplicated(shards) => Some((shards, 1)),
            Self::Replicated(shards) => Some((shards, 3)),
            Self::Absent | Self::Deleted => None,
        }
    }

    /// The next state on the way to `goal`. Steps other than scaling go through a cluster of three
    /// shards.
    pub(crate) const fn towards(self, goal: Self) -> Self {
        match (self, goal) {
            (Self::Unreplicated(_), Self::Unreplicated(_))
            | (Self::Replicated(_), Self::Replicated(_)) => goal,
            (Self::Absent | Self::Unreplicated(3), Self::Replicated(_)) => Self::Replicated(3),
            (Self::Unreplicated(3), _) => Self::Deleted,
            (Self::Absent | Self::Deleted | Self::Unreplicated(_) | Self::Replicated(3), _) => {
                Self::Unreplicated(3)
            }
            (Self::Replicated(_), _) => Self::Replicated(3),
        }
    }
}

/// What a user does, or what happens to the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    Create,
    /// Scales to each shard count in turn, without waiting for the previous change to finish.
    Scale(&'static [u32]),
    /// Sets the shard count and replication factor of the workflow's final state.
    Resize,
    Image,
    Storage,
    Delete,
    /// The PVC of a running storage pod is deleted.
    DeletePvc,
    /// The node that holds a storage pod and its volume fails permanently.
    LoseNode,
}

/// The smallest cluster with three replicas.
const REPLICATED: ClusterState = ClusterState::Replicated(3);

/// All workflows. Each starts with no cluster, or from the final state of an earlier one.
pub(crate) static WORKFLOWS: [Workflow; 17] = [
    workflow("create", ClusterState::Absent, ClusterState::Unreplicated(3), Change::Create),
    workflow(
        "3-to-5",
        ClusterState::Unreplicated(3),
        ClusterState::Unreplicated(5),
        Change::Scale(&[5]),
    ),
    workflow(
        "5-to-3",
        ClusterState::Unreplicated(5),
        ClusterState::Unreplicated(3),
        Change::Scale(&[3]),
    ),
    workflow(
        "5-to-1",
        ClusterState::Unreplicated(5),
        ClusterState::Unreplicated(1),
        Change::Scale(&[1]),
    ),
    workflow(
        "3-to-5-to-2",
        ClusterState::Unreplicated(3),
        ClusterState::Unreplicated(2),
        Change::Scale(&[5, 2]),
    ),
    workflow(
        "image-roll",
        ClusterState::Unreplicated(3),
        ClusterState::Unreplicated(3),
        Change::Image,
    ),
    workflow(
        "storage-grows",
        ClusterState::Unreplicated(3),
        ClusterState::Unreplicated(3),
        Change::Storage,
    ),
    workflow("delete", ClusterState::Unreplicated(3), ClusterState::Deleted, Change::Delete),
    // Uses the same name and the retained volumes.
    workflow("recreate", ClusterState::Deleted, ClusterState::Unreplicated(3), Change::Create),
    workflow("replicated-create", ClusterState::Absent, REPLICATED, Change::Create),
    workflow("copies-1-to-3", ClusterState::Unreplicated(3), REPLICATED, Change::Resize),
    workflow("copies-3-to-1", REPLICATED, ClusterState::Unreplicated(3), Change::Resize),
    workflow("replicated-3-to-4", REPLICATED, ClusterState::Replicated(4), Change::Resize),
    workflow("replicated-4-to-3", ClusterState::Replicated(4), REPLICATED, Change::Resize),
    workflow("replicated-image-roll", REPLICATED, REPLICATED, Change::Image),
    workflow("claim-deleted", REPLICATED, REPLICATED, Change::DeletePvc),
    workflow("node-lost", REPLICATED, REPLICATED, Change::LoseNode),
];

const fn workflow(
    name: &'static str,
    from: ClusterState,
    to: ClusterState,
    change: Change,
) -> Workflow {
    Workflow { name, from, to, change }
}

/// A workflow, and the fault to inject into it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Case {
    pub(crate) workflow: &'static Workflow,
    pub(crate) fault: Option<Fault>,
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = self.fault.map_or("none".to_owned(), |fault| fault.to_string());
        write!(f, "{}/{fault}", self.workflow.name)
    }
}

impl FromStr for Case {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, fault) = text.split_once('/').unwrap_or((text, "none"));
        let workflow = WORKFLOWS.iter().find(|one| one.name == name).ok_or_else(|| {
            let names: Vec<&str> = WORKFLOWS.iter().map(|one| one.name).collect();
            format!("unknown workflow {name:?}; expected one of {}", names.join(", "))
        })?;
        let fault = if fault == "none" { None } else { Some(fault.parse()?) };
        Ok(Self { workflow, fault })
    }
}
