//! Pure. How the copies of a cluster stand, and which pods it can do without.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use placement::GroupFacts;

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
