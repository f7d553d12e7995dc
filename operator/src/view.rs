//! Pure. One cluster at one moment: what is asked for, and what there is.

use rebalance::{ServerStatus, Status};
use ring::{Phase, RingDocument};

use crate::facts::Facts;
use crate::validate::ValidCluster;

/// All that is decided from: `plan.rs` says what to do next, `status.rs` how the cluster stands.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) cluster: &'a ValidCluster,
    pub(crate) facts: &'a Facts,
    /// The committed ring document; `None` before the first.
    pub(crate) document: Option<&'a RingDocument>,
    /// What the coordinator says of the ring.
    pub(crate) ring: &'a Status,
}

impl<'a> View<'a> {
    /// The same cluster and ring, with facts that a later step has derived.
    pub(crate) fn with(self, facts: &'a Facts) -> Self {
        Self { facts, ..self }
    }

    /// Whether the server is one of those that are asked for.
    pub(crate) fn is_wanted(&self, server: &str) -> bool {
        self.cluster.wants(server)
    }

    /// Whether the first ring is complete.
    pub(crate) fn is_bootstrapped(&self) -> bool {
        self.document.is_some_and(|document| document.phase == Phase::Bootstrapped)
    }

    /// Whether the ring document lists the server, so that it may own something.
    pub(crate) fn is_listed(&self, server: &str) -> bool {
        self.document.is_some_and(|document| document.lists(server))
    }

    /// What the coordinator says of the server.
    pub(crate) fn server(&self, name: &str) -> Option<&ServerStatus> {
        self.ring.servers.iter().find(|one| one.name == name)
    }
}
