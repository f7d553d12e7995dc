//! Pure. How the copies of a cluster stand, and which pods it can do without.

use std::collections::{BTreeMap, BTreeSet};

use handoff::Incarnation;
use rebalance::Copies;
use shard_api::Standing;

use super::VolumeDecision;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct CopyFacts {
    /// Whether any server has several copies, or is to have them.
    pub(crate) are_in_use: bool,
    /// By server.
    pub(crate) groups: BTreeMap<String, GroupFacts>,
    /// The pods that answer, and how many copies each one has.
    pub(crate) answering: BTreeMap<String, usize>,
    /// Pods that were restarted for a free machine or zone, with that. They did not go there.
    pub(crate) moved: BTreeSet<(String, String)>,
    /// What becomes of the volumes that are unreachable or in the wrong place, by pod.
    pub(crate) volumes: BTreeMap<String, VolumeDecision>,
    /// What pods cannot do with their volumes, with the remedy.
    pub(crate) refusals: Vec<String>,
}

/// The copies of one server.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct GroupFacts {
    pub(crate) copies: Copies,
    /// Whether its server is new, and has neither keys nor a second copy yet.
    pub(crate) is_new: bool,
    /// The pods that are to have them.
    pub(crate) wanted: Vec<String>,
    /// By its leader: four for a moment while that is replaced, and none while they change.
    pub(crate) n_voters: usize,
    /// The replicas on pods that answer, without those that are known to be empty. A replica
    /// itself is silent for a moment whenever it gains or loses the leadership.
    pub(crate) n_present: usize,
    pub(crate) last_leader: Option<String>,
    /// What is wrong with copies, by pod.
    pub(crate) troubles: BTreeMap<String, String>,
    /// Where one copy is left: its pod, and the name by which the loss of the others is accepted.
    pub(crate) loss: Option<(String, Incarnation)>,
}

impl CopyFacts {
    /// Whether each group that is not new has as many complete copies as are asked for.
    pub(crate) fn are_complete(&self) -> bool {
        let mut groups = self.groups.values().filter(|group| !group.is_new);
        groups.all(|group| group.copies.complete >= group.copies.wanted.max(group.n_voters))
    }

    /// Whether, besides, nothing is left to do.
    pub(crate) fn are_settled(&self) -> bool {
        self.groups.values().all(|group| group.copies.settled)
    }

    /// The groups that have a copy in this pod, or are to have one.
    pub(crate) fn of_pod<'a>(&'a self, pod: &'a str) -> impl Iterator<Item = &'a GroupFacts> {
        self.groups.values().filter(move |group| group.copies.hosts.contains_key(pod))
    }
}

impl GroupFacts {
    /// Whether its copy in this pod votes and keeps up.
    pub(crate) fn counts_on(&self, pod: &str) -> bool {
        self.copies.hosts.get(pod) == Some(&Standing::Complete)
    }

    /// Whether it goes on without these pods.
    pub(crate) fn outlives(&self, pods: &[&str]) -> bool {
        let left = self.copies.hosts.keys().filter(|host| !pods.contains(&host.as_str()));
        self.n_voters > 0 && left.filter(|host| self.counts_on(host)).count() > self.n_voters / 2
    }
}
