//! Shell. The per-cluster backup metrics. Times are timestamps instead of ages, so that an alert on
//! them also fires if the cluster is no longer reconciled.

use crd::api::ClusterName;
use crd::{Backup, ConditionType, KvClusterStatus, condition_reasons as reason};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::replication::{Labels, labels};
use crate::jobs::archive;
use crate::jobs::backup::due_at;

const GAUGES: [(&str, &str); 6] = [
    ("backup_last_success_timestamp_seconds", "When the last backup succeeded; 0 if none has"),
    ("backup_due_timestamp_seconds", "When the cluster is overdue unless another backup succeeds"),
    ("backup_last_size_bytes", "Size of the last successful backup in the storage"),
    ("backup_failing", "Whether the last backup failed, or backups cannot run as specified"),
    ("archive_restorable_timestamp_seconds", "The time of the newest restore point; 0 if none"),
    ("archive_due_timestamp_seconds", "When the continuous backup is behind without a new point"),
];

/// The gauges of each cluster that has `spec.backup`.
#[derive(Debug, Default)]
pub(crate) struct BackupMetrics {
    pub(super) gauges: [Family<Labels, Gauge>; GAUGES.len()],
}

impl BackupMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        for ((name, help), gauge) in GAUGES.into_iter().zip(&self.gauges) {
            registry.register(name, help, gauge.clone());
        }
    }

    /// Updates a cluster's gauges, or removes them if it has no `spec.backup`.
    pub(crate) fn set(
        &self,
        cluster: &ClusterName,
        spec: Option<&Backup>,
        status: &KvClusterStatus,
    ) {
        let Some((spec, record)) = spec.zip(status.backup.as_ref()) else {
            return self.forget(cluster);
        };
        let (last, condition) =
            (record.last_success.as_ref(), status.condition(ConditionType::BackedUp));
        let failing = [reason::BACKUP_FAILED, reason::BACKUP_BLOCKED];
        let continuous = record.archive.as_ref();
        let values = [
            Some(last.map_or(0, |it| it.time.0.as_second())),
            due_at(spec, record),
            Some(last.and_then(|it| it.bytes).unwrap_or(0)),
            Some(condition.is_some_and(|it| failing.contains(&&*it.reason)).into()),
            continuous.map(|it| it.restorable_time.as_ref().map_or(0, |time| time.0.as_second())),
            continuous.map(archive::due_at),
        ];
        for (gauge, value) in self.gauges.iter().zip(values) {
            if let Some(value) = value {
                gauge.get_or_create(&labels(cluster)).set(value);
            } else {
                gauge.remove(&labels(cluster));
            }
        }
    }

    pub(crate) fn forget(&self, cluster: &ClusterName) {
        for gauge in &self.gauges {
            gauge.remove(&labels(cluster));
        }
    }

    /// Removes all gauges. Those of a former leader would soon look overdue.
    pub(crate) fn clear(&self) {
        self.gauges.iter().for_each(Family::clear);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::metrics::Metrics;

    #[test]
    fn no_restore_point_is_due_once_archiving_is_off() {
        let metrics = Metrics::new();
        let cluster = "shop/demo".parse().unwrap();
        let spec = json!({ "location": "/", "schedule": "@daily" });
        let spec = serde_json::from_value(spec).unwrap();
        let time = "1970-01-01T00:00:20Z";
        let line = "archive_due_timestamp_seconds{kvcluster=\"shop/demo\"} 200\n";
        for archive in [json!({ "enabledTime": time }), json!(null)] {
            let status = json!({ "backup": { "enabledTime": time, "archive": archive } });
            metrics.backup.set(&cluster, Some(&spec), &serde_json::from_value(status).unwrap());
            assert_eq!(metrics.text().unwrap().contains(line), archive.is_object());
        }
    }

    #[test]
    fn a_cluster_has_a_due_time_before_its_first_backup() {
        let (metrics, cluster) = (Metrics::new(), "shop/demo".parse().unwrap());
        let spec = json!({ "location": "/", "schedule": "@daily", "maxAgeSeconds": 100 });
        let status = json!({ "backup": { "enabledTime": "1970-01-01T00:00:20Z" } });
        let (spec, status) =
            (serde_json::from_value(spec).unwrap(), serde_json::from_value(status).unwrap());
        metrics.backup.set(&cluster, Some(&spec), &status);
        for (name, value) in [("due", 120), ("last_success", 0)] {
            let line = format!("_{name}_timestamp_seconds{{kvcluster=\"shop/demo\"}} {value}\n");
            assert!(metrics.text().unwrap().contains(&line), "{line}");
        }
        metrics.backup.set(&cluster, None, &status);
        assert!(!metrics.text().unwrap().contains("shop/demo"));
    }
}
