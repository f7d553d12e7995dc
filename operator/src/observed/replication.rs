//! Pure. The observed state of a cluster's replicas, which determines which pods can be disrupted.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use placement::ObservedGroup;
use shard_api::Refusal;

use super::VolumeDecision;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObservedReplication {
    /// Whether any shard is replicated, or should be.
    pub(crate) is_enabled: bool,
    /// The replica groups, by shard.
    pub(crate) groups: BTreeMap<String, ObservedGroup>,
    /// The reachable pods, each with its number of replicas.
    pub(crate) reachable: BTreeMap<String, usize>,
    /// The pods that are running, but refuse to report to the operator.
    pub(crate) refusals: BTreeMap<String, Refusal>,
    /// The pods on which replicas have been reporting errors for longer than a restart takes.
    pub(crate) failing_pods: BTreeSet<String>,
    /// The other pods on which a replica has recently made progress in catching up.
    pub(crate) advancing_pods: BTreeSet<String>,
    /// The moves that were already attempted, as pairs of a pod and a node or zone.
    pub(crate) tried_moves: BTreeSet<(String, String)>,
    /// The decision for each volume that is unreachable or misplaced, by pod.
    pub(crate) volume_decisions: BTreeMap<String, VolumeDecision>,
    /// Storage errors with which pods have rejected commands, including their remedies.
    pub(crate) rejections: Vec<String>,
    /// Why the number of shards wastes room in these zones, if it does.
    pub(crate) advice: Option<String>,
    /// The fault tolerance that a scale-in will cost, until it starts.
    pub(crate) scale_in_risks: Vec<String>,
}

impl ObservedReplication {
    /// Whether every group, except new ones, has all its desired replicas and voters in sync.
    pub(crate) fn is_in_sync(&self) -> bool {
        let mut groups = self.groups.values().filter(|group| !group.is_new);
        groups.all(|group| group.status.in_sync >= group.status.desired.max(group.n_voters))
    }

    /// Whether every group is in sync on its desired hosts, with no change pending.
    pub(crate) fn is_settled(&self) -> bool {
        self.groups.values().all(|group| group.status.settled)
    }

    /// Describes a replica that is waiting for room, if any is.
    pub(crate) fn shortage(&self) -> Option<&String> {
        self.groups.values().find_map(|group| group.shortage.as_ref())
    }

    /// The groups that have a replica on this pod, or are adding one.
    pub(crate) fn groups_on<'a>(&'a self, pod: &'a str) -> impl Iterator<Item = &'a ObservedGroup> {
        self.groups.values().filter(move |group| group.status.hosts.contains_key(pod))
    }
}
