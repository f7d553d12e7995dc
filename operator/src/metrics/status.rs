//! Shell. The per-cluster metrics that mirror the status: availability and scaling.

use crd::api::ClusterName;
use crd::{ConditionType, KvClusterStatus};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::replication::{Labels, labels};

const GAUGES: [(&str, &str); 8] = [
    ("available", "Whether the condition Available is true"),
    ("degraded", "Whether the condition Degraded is true"),
    ("upgrade_held", "Whether the condition UpgradeHeld is true"),
    ("shards_wanted", "Desired number of shards"),
    ("shards_ready", "Shards that are serving their ranges"),
    ("scaling", "Whether data is moving, or the ring does not have the desired shards"),
    ("rebalance_moved_bytes", "Bytes that the current rebalance has moved; 0 if there is none"),
    ("rebalance_planned_bytes", "Estimated size of the current rebalance; 0 if there is none"),
];

/// The gauges of each cluster that is not paused.
#[derive(Debug, Default)]
pub(crate) struct StatusMetrics {
    pub(super) gauges: [Family<Labels, Gauge>; GAUGES.len()],
}

impl StatusMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        for ((name, help), gauge) in GAUGES.into_iter().zip(&self.gauges) {
            registry.register(name, help, gauge.clone());
        }
    }

    /// Updates the gauges of a cluster whose spec asks for `n_desired` shards.
    pub(crate) fn set(&self, cluster: &ClusterName, n_desired: i32, status: &KvClusterStatus) {
        let is_true = |kind| status.condition(kind).is_some_and(|it| it.status == "True");
        let n_members = status.servers.iter().filter(|it| it.role == "Member").count();
        let rebalance = status.rebalance.as_ref();
        let values = [
            is_true(ConditionType::Available).into(),
            is_true(ConditionType::Degraded).into(),
            is_true(ConditionType::UpgradeHeld).into(),
            n_desired.into(),
            status.ready_replicas.into(),
            (rebalance.is_some() || i32::try_from(n_members) != Ok(n_desired)).into(),
            rebalance.map_or(0, |it| it.bytes_moved),
            rebalance.map_or(0, |it| it.bytes_total),
        ];
        for (gauge, value) in self.gauges.iter().zip(values) {
            gauge.get_or_create(&labels(cluster)).set(value);
        }
    }

    pub(crate) fn forget(&self, cluster: &ClusterName) {
        for gauge in &self.gauges {
            gauge.remove(&labels(cluster));
        }
    }

    /// Removes all gauges. Those of a former leader would keep alerts firing.
    pub(crate) fn clear(&self) {
        self.gauges.iter().for_each(Family::clear);
    }
}

#[cfg(test)]
mod tests {
    use crd::{KvClusterStatus, RebalanceStatus, ShardSummary};

    use crate::metrics::Metrics;

    #[test]
    fn a_cluster_is_scaling_until_its_members_match_and_no_data_moves() {
        let (metrics, cluster) = (Metrics::new(), "shop/demo".parse().unwrap());
        let moving = RebalanceStatus { bytes_moved: 7, ..RebalanceStatus::default() };
        for (roles, rebalance, scaling, moved) in [
            (&["Member", "Member", "Retired"][..], None, 0, 0),
            (&["Member", "Joining"], None, 1, 0),
            (&["Member", "Member", "Leaving"], Some(moving), 1, 7),
        ] {
            let shard = |role: &&str| ShardSummary { role: (*role).into(), ..Default::default() };
            let servers = roles.iter().map(shard).collect();
            let status = KvClusterStatus { servers, rebalance, ..KvClusterStatus::default() };
            metrics.status.set(&cluster, 2, &status);
            for (name, value) in [("scaling", scaling), ("moved_bytes", moved), ("available", 0)] {
                let line = format!("_{name}{{kvcluster=\"shop/demo\"}} {value}\n");
                assert!(metrics.text().unwrap().contains(&line), "{roles:?}: {line}");
            }
        }
        metrics.status.forget(&cluster);
        assert!(!metrics.text().unwrap().contains("shop/demo"));
    }
}
