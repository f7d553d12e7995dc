//! Shell. The sources of the ring document and the shard addresses.

use shard_api::{RingMembership, ShardClient};

#[cfg(feature = "kubernetes")]
use crate::kubernetes::KubernetesSource;

/// Where the router gets the cluster's membership.
pub(crate) enum MembershipSource {
    /// The coordinator at this address.
    Coordinator(Box<ShardClient>, String),
    /// A KvCluster and the endpoints of its storage pods.
    #[cfg(feature = "kubernetes")]
    Kubernetes(Box<KubernetesSource>),
}

impl MembershipSource {
    /// Whether the source backs off internally, so that the caller may retry immediately.
    pub(crate) fn backs_off(&self) -> bool {
        match self {
            Self::Coordinator(..) => false,
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(source) => source.backs_off(),
        }
    }

    /// Waits for an update. Returns `None` if the membership is unchanged, or an error message if
    /// the source is unavailable.
    pub(crate) async fn next(
        &mut self,
        known: Option<&RingMembership>,
    ) -> Result<Option<RingMembership>, String> {
        match self {
            Self::Coordinator(client, address) => {
                let generation = known.map(|known| known.generation);
                let membership = client.membership(address, generation).await;
                let membership = membership.map_err(|error| error.to_string())?;
                Ok((known != Some(&membership)).then_some(membership))
            }
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(source) => source.next().await,
        }
    }
}
