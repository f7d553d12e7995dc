//! Shell. Where the router learns which servers there are.

use shard_api::{Membership, NodeClient};

#[cfg(feature = "kubernetes")]
use crate::kubernetes::KubernetesSource;

/// A source of memberships.
pub(crate) enum MembershipSource {
    /// The coordinator at this address.
    Coordinator(NodeClient, String),
    /// A KvCluster and the endpoints of its servers.
    #[cfg(feature = "kubernetes")]
    Kubernetes(Box<KubernetesSource>),
}

impl MembershipSource {
    /// Whether it may be asked again at once after an error.
    pub(crate) fn backs_off(&self) -> bool {
        match self {
            Self::Coordinator(..) => false,
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(source) => source.backs_off(),
        }
    }

    /// Waits for a membership that differs from the known one, for some bounded time. `None`: still
    /// the same. An error says why there is none.
    pub(crate) async fn next(
        &mut self,
        known: Option<&Membership>,
    ) -> Result<Option<Membership>, String> {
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
