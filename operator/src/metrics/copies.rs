//! Shell. What the operator counts of each cluster that has several copies.

use crd::api::ClusterName;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use shard_api::Standing;

use crate::view::View;

const GAUGES: [(&str, &str); 5] = [
    ("copies_wanted", "Copies that each server shall have"),
    ("copies_complete", "The fewest complete copies that any server has"),
    ("copies_filling", "Copies that are getting their leader's files"),
    ("copies_filled_percent", "How far the last of these is; 100 without any"),
    ("pods_sharing_a_machine", "Pods with copies of one server on one machine"),
];

/// Not `namespace` and `cluster`, which Prometheus often sets itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct Labels {
    kvcluster: String,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct CopyMetrics {
    pub(super) gauges: [Family<Labels, Gauge>; GAUGES.len()],
    pub(super) leader_changes: Family<Labels, Counter>,
}

impl CopyMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        for ((name, help), gauge) in GAUGES.into_iter().zip(&self.gauges) {
            registry.register(name, help, gauge.clone());
        }
        let help = "Servers that were seen to have another leader";
        registry.register("leader_changes", help, self.leader_changes.clone());
    }

    /// Takes how a cluster stands.
    pub(crate) fn set(&self, cluster: &ClusterName, view: &View<'_>) {
        if !view.facts.copies.are_in_use {
            return self.forget(cluster);
        }
        let groups = view.facts.copies.groups.values();
        let filling = groups.flat_map(|it| it.copies.hosts.values()).filter_map(|it| match it {
            Standing::Filling { percent } => Some(usize::from(*percent)),
            _ => None,
        });
        let values = [
            view.cluster.copies,
            view.fewest_copies(),
            filling.clone().count(),
            filling.min().unwrap_or(100),
            view.facts.crowded().into_values().filter(|shares_machine| *shares_machine).count(),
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
}

pub(super) fn labels(cluster: &ClusterName) -> Labels {
    Labels { kvcluster: cluster.to_string() }
}
