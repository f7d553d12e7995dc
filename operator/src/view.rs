//! Pure. The desired and the observed state of one cluster at one moment.

use rebalance::{ShardRole, ShardStatus, Status};
use ring::{Phase, RingDocument};

use crate::observed::ObservedState;
use crate::validate::ValidCluster;

/// The input to all decisions. The status is built by [`Reporter`](crate::status::Reporter).
#[derive(Clone, Copy)]
pub(crate) struct ClusterView<'a> {
    pub(crate) cluster: &'a ValidCluster,
    pub(crate) observed: &'a ObservedState,
    /// The committed ring document; `None` until the first one exists.
    pub(crate) document: Option<&'a RingDocument>,
    /// The coordinator's status.
    pub(crate) ring: &'a Status,
}

impl<'a> ClusterView<'a> {
    /// The same view, with observed state that a later step has extended.
    pub(crate) fn with(self, observed: &'a ObservedState) -> Self {
        Self { observed, ..self }
    }

    /// Whether the spec asks for this shard.
    pub(crate) fn is_desired(&self, shard: &str) -> bool {
        self.cluster.is_desired(shard)
    }

    /// Whether the ring has finished bootstrapping.
    pub(crate) fn is_bootstrapped(&self) -> bool {
        self.document.is_some_and(|document| document.phase == Phase::Bootstrapped)
    }

    /// Whether the ring document lists the shard, which may therefore own data.
    pub(crate) fn is_listed(&self, shard: &str) -> bool {
        self.document.is_some_and(|document| document.lists(shard))
    }

    /// The shards that may own data, but are not serving.
    pub(crate) fn unavailable_shards(&self) -> impl Iterator<Item = &ShardStatus> {
        self.ring.shards.iter().filter(|one| {
            matches!(one.role, ShardRole::Member | ShardRole::Leaving)
                && !one.ready
                && self.is_listed(&one.name)
        })
    }

    /// The coordinator's status of the shard.
    pub(crate) fn shard(&self, name: &str) -> Option<&ShardStatus> {
        self.ring.shards.iter().find(|one| one.name == name)
    }
}
