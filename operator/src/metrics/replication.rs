//! Shell. The per-cluster replication metrics.

use crd::api::ClusterName;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use shard_api::SyncState;

use crate::status::min_in_sync_replicas;
use crate::view::ClusterView;

const GAUGES: [(&str, &str); 7] = [
    ("copies_wanted", "Desired number of replicas per shard"),
    ("copies_complete", "Lowest number of in-sync replicas of any shard"),
    ("copies_filling", "Replicas that are receiving a snapshot"),
    ("copies_filled_percent", "Progress of the slowest snapshot transfer; 100 if there is none"),
    ("copies_different", "Replicas whose records differ from their leader's"),
    ("pods_sharing_a_machine", "Pods that share a node with another replica of the same shard"),
    ("pods_sharing_a_zone", "Pods that share a zone with another replica, given three zones"),
];

/// Avoids the label names `namespace` and `cluster`, which Prometheus often sets itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct Labels {
    kvcluster: String,
}

/// The replication gauges and the leader change counter of each replicated cluster.
#[derive(Debug, Default)]
pub(crate) struct ReplicationMetrics {
    pub(super) gauges: [Family<Labels, Gauge>; GAUGES.len()],
    pub(super) leader_changes: Family<Labels, Counter>,
}

impl ReplicationMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        for ((name, help), gauge) in GAUGES.into_iter().zip(&self.gauges) {
            registry.register(name, help, gauge.clone());
        }
        let help = "Observed changes of shard leaders";
        registry.register("leader_changes", help, self.leader_changes.clone());
    }

    /// Updates a cluster's gauges, or removes them if the cluster is unreplicated.
    pub(crate) fn set(&self, cluster: &ClusterName, view: &ClusterView<'_>) {
        if !view.observed.replication.is_enabled {
            return self.forget(cluster);
        }
        let groups = view.observed.replication.groups.values();
        let states = groups.flat_map(|it| it.status.hosts.values());
        let percentages = states.clone().filter_map(|it| match it {
            SyncState::CatchingUp { percent } => Some(usize::from(*percent)),
            _ => None,
        });
        let values = [
            view.cluster.replication_factor,
            min_in_sync_replicas(*view),
            percentages.clone().count(),
            percentages.min().unwrap_or(100),
            states.filter(|it| **it == SyncState::Diverged).count(),
            view.observed.colocated_pods().into_values().filter(|shares_node| *shares_node).count(),
            view.observed.n_pods_sharing_a_zone(view.cluster.replication_factor),
        ];
        for (gauge, value) in self.gauges.iter().zip(values) {
            gauge.get_or_create(&labels(cluster)).set(i64::try_from(value).unwrap_or(i64::MAX));
        }
        self.leader_changes.get_or_create(&labels(cluster)).inc_by(0);
    }

    pub(crate) fn count_leader_changes(&self, cluster: &ClusterName, n_changes: usize) {
        if let Some(counter) = self.leader_changes.get(&labels(cluster)) {
            counter.inc_by(n_changes as u64);
        }
    }

    pub(crate) fn forget(&self, cluster: &ClusterName) {
        for gauge in &self.gauges {
            gauge.remove(&labels(cluster));
        }
        self.leader_changes.remove(&labels(cluster));
    }

    /// Removes all gauges. Those of a former leader would keep alerts firing.
    pub(crate) fn clear(&self) {
        self.gauges.iter().for_each(Family::clear);
    }
}

pub(super) fn labels(cluster: &ClusterName) -> Labels {
    Labels { kvcluster: cluster.to_string() }
}
