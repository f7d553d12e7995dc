//! Pure. The desired and the observed state of one cluster at one moment.

use rebalance::{ServerStatus, Status};
use ring::{Phase, RingDocument};

use crate::facts::Facts;
use crate::validate::ValidCluster;

/// The input to all decisions: `plan.rs` derives the next steps from it, and `status.rs` the
/// status.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) cluster: &'a ValidCluster,
    pub(crate) facts: &'a Facts,
    /// The committed ring document; `None` until the first one exists.
    pub(crate) document: Option<&'a RingDocument>,
    /// The coordinator's status.
    pub(crate) ring: &'a Status,
}

impl<'a> View<'a> {
    /// The same view, with observed state that a later step has extended.
    pub(crate) fn with(self, facts: &'a Facts) -> Self {
        Self { facts, ..self }
    }

    /// Whether the spec asks for this shard.
    pub(crate) fn is_wanted(&self, server: &str) -> bool {
        self.cluster.wants(server)
    }

    /// Whether the ring has finished bootstrapping.
    pub(crate) fn is_bootstrapped(&self) -> bool {
        self.document.is_some_and(|document| document.phase == Phase::Bootstrapped)
    }

    /// Whether the ring document lists the shard, which may therefore own data.
    pub(crate) fn is_listed(&self, server: &str) -> bool {
        self.document.is_some_and(|document| document.lists(server))
    }

    /// The coordinator's status of the shard.
    pub(crate) fn server(&self, name: &str) -> Option<&ServerStatus> {
        self.ring.servers.iter().find(|one| one.name == name)
    }
}
