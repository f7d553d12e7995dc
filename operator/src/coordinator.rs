//! Shell. Runs the coordinator of one cluster's ring while this operator is the leader.

mod ring_store;

use std::collections::BTreeMap;
use std::time::Duration;

use handoff::ClusterId;
use kube::Client;
use kube::runtime::reflector::ObjectRef;
use net::Tls;
use rebalance::{AutoBalance, ClusterState, Coordinator, CoordinatorConfig, RingStoreError};
use ring::ClusterVersion;
use shard_api::{Secret, ShardAddresses};
use tokio::sync::{mpsc, watch};

use self::ring_store::ResourceRingStore;
use crate::kubernetes::watches::Cluster;
use crate::validate::ValidCluster;

/// Interval between polls of the shards while no rebalance is in progress.
const POLL_IDLE: Duration = Duration::from_secs(2);
/// Minimum interval between reconciles triggered by progress, since each may write the status.
const MIN_TRIGGER_INTERVAL: Duration = Duration::from_secs(1);

type Settings = (ClusterId, crd::Rebalance, bool, Option<ClusterVersion>, Secret);

fn settings(cluster: &ValidCluster, token: Secret) -> Settings {
    (
        cluster.id,
        cluster.spec.rebalance,
        cluster.spec.restore.is_some(),
        cluster.pinned_version,
        token,
    )
}

fn auto_balance(spec: crd::AutoBalance) -> AutoBalance {
    AutoBalance {
        threshold: f64::from(spec.threshold_percent) / 100.0,
        cooldown: Duration::from_secs(spec.cooldown_seconds.unsigned_abs().into()),
    }
}

/// A running coordinator, which stops when this value is dropped.
pub(crate) struct RunningCoordinator {
    pub(crate) coordinator: Coordinator,
    /// The settings it was started with. Changing them requires a restart.
    settings: Settings,
    /// Whether it would create a restoring ring. That matters only until a ring exists.
    starts_closed: bool,
    directory: watch::Sender<BTreeMap<String, ShardAddresses>>,
}

impl RunningCoordinator {
    /// Starts the coordinator. Changes of its status trigger a reconcile of the cluster.
    pub(crate) async fn start(
        client: Client,
        cluster: &ValidCluster,
        token: Secret,
        tls: Tls,
        addresses: BTreeMap<String, ShardAddresses>,
        triggers: mpsc::Sender<ObjectRef<Cluster>>,
    ) -> Result<Self, RingStoreError> {
        let spec = &cluster.spec;
        let rate = spec.rebalance.max_bytes_per_second;
        let config = CoordinatorConfig {
            name_prefix: cluster.name.clone(),
            placement: match spec.placement {
                crd::Placement::Classic => ring::Placement::Classic,
                crd::Placement::Balanced => ring::Placement::Balanced,
            },
            virtual_nodes: u16::try_from(spec.virtual_nodes).unwrap_or(1),
            parallel_handoffs: usize::try_from(spec.rebalance.parallel_handoffs).unwrap_or(1),
            max_bytes_per_second: rate.and_then(|rate| u64::try_from(rate).ok()),
            auto_balance: spec.rebalance.auto.map(auto_balance),
            restoring: cluster.starts_closed(),
            colocated: cluster.colocated(),
            initial_version: cluster.pinned_version.unwrap_or(ClusterVersion::NEWEST),
            poll_idle: POLL_IDLE,
            token: Some(token.clone().into()),
            tls,
            ..CoordinatorConfig::new(cluster.id, cluster.shards())
        };
        let store = ResourceRingStore::new(client, cluster);
        let directory = watch::Sender::new(addresses);
        let coordinator = Coordinator::start(config, store, directory.subscribe()).await?;
        let object = ObjectRef::new(&cluster.name).within(&cluster.namespace);
        tokio::spawn(trigger_on_change(
            coordinator.watch_status(),
            MIN_TRIGGER_INTERVAL,
            object,
            triggers,
        ));
        let (settings, starts_closed) = (settings(cluster, token), cluster.starts_closed());
        Ok(Self { coordinator, settings, starts_closed, directory })
    }

    /// Whether the coordinator can keep running with this spec and token.
    pub(crate) fn is_usable(&self, cluster: &ValidCluster, token: &Secret) -> bool {
        self.settings == settings(cluster, token.clone())
            && (self.starts_closed == cluster.starts_closed() || cluster.stored_version.is_some())
            && self.coordinator.status().state != ClusterState::Superseded
    }

    #[cfg(test)]
    pub(crate) fn addresses(&self) -> BTreeMap<String, ShardAddresses> {
        self.directory.borrow().clone()
    }

    pub(crate) fn set_addresses(&self, addresses: BTreeMap<String, ShardAddresses>) {
        self.directory.send_if_modified(|known| {
            let changed = *known != addresses;
            *known = addresses;
            changed
        });
    }
}

/// Triggers a rate-limited reconcile whenever `status` changes, until either channel closes.
pub(crate) async fn trigger_on_change<T>(
    mut status: watch::Receiver<T>,
    every: Duration,
    cluster: ObjectRef<Cluster>,
    triggers: mpsc::Sender<ObjectRef<Cluster>>,
) {
    while status.changed().await.is_ok() && triggers.send(cluster.clone()).await.is_ok() {
        tokio::time::sleep(every).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spec_has_the_defaults_of_the_coordinator() {
        let AutoBalance { threshold, cooldown } = auto_balance(crd::AutoBalance::default());
        assert_eq!(threshold, AutoBalance::DEFAULT.threshold);
        assert_eq!(cooldown, AutoBalance::DEFAULT.cooldown);
    }
}
