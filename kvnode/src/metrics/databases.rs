//! Shell. The metrics of each database. Unused databases other than 0 have no series.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;
use resp::redis::DATABASES;

/// One shard's part of a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DatabaseFigures {
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    pub(crate) commands: u64,
    pub(crate) evicted_keys: u64,
    pub(crate) eviction_policy: Option<String>,
    pub(crate) is_colocated: bool,
}

/// A metric's name, description and value.
type Definition = (&'static str, &'static str, fn(&DatabaseFigures) -> u64);

const GAUGES: [Definition; 3] = [
    ("database_keys", "The database's live keys in this shard.", |it| it.keys),
    ("database_bytes", "Bytes of the database's keys and values in this shard.", |it| it.bytes),
    ("database_colocated", "1 if the database is colocated.", |it| it.is_colocated.into()),
];
const COUNTERS: [Definition; 2] = [
    ("database_commands", "Commands on the database's keys.", |it| it.commands),
    ("database_evicted_keys", "Keys removed by the database's policy.", |it| it.evicted_keys),
];

/// The latest figures, indexed by database.
#[derive(Clone, Debug, Default)]
pub(crate) struct DatabaseMetrics(Arc<Mutex<[DatabaseFigures; DATABASES as usize]>>);

impl DatabaseMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_collector(Box::new(metrics.clone()));
        metrics
    }

    /// Replaces the figures of all databases, starting with database 0.
    pub(crate) fn set(&self, figures: impl IntoIterator<Item = DatabaseFigures>) {
        self.0.lock().iter_mut().zip(figures).for_each(|(old, new)| *old = new);
    }
}

impl Collector for DatabaseMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let all = self.0.lock().clone().into_iter().enumerate();
        let used = all.filter(|(database, it)| *database == 0 || *it != DatabaseFigures::default());
        let used: Vec<_> = used.map(|(database, it)| (database.to_string(), it)).collect();
        for (name, help, value) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (database, figures) in &used {
                let labels = [("database", database.as_str())];
                family.encode_family(&labels)?.encode_gauge(&value(figures).cast_signed())?;
            }
        }
        for (name, help, value) in COUNTERS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (database, figures) in &used {
                let labels = [("database", database.as_str())];
                ConstCounter::new(value(figures)).encode(family.encode_family(&labels)?)?;
            }
        }
        let help = "Always 1. The label has the database's eviction policy.";
        let mut family =
            encoder.encode_descriptor("database_eviction_policy", help, None, MetricType::Gauge)?;
        for (database, figures) in &used {
            let policy = figures.eviction_policy.as_deref().unwrap_or("noeviction");
            let labels = [("database", database.as_str()), ("policy", policy)];
            family.encode_family(&labels)?.encode_gauge(&1_i64)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_database_and_those_in_use_have_series() {
        let mut registry = Registry::with_prefix("ringkv");
        let cache = DatabaseFigures {
            keys: 3,
            bytes: 40,
            commands: 500,
            evicted_keys: 6,
            eviction_policy: Some("allkeys-lru".to_owned()),
            is_colocated: true,
        };
        let unused = DatabaseFigures::default;
        DatabaseMetrics::register(&mut registry).set([unused(), unused(), cache]);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for series in [
            r#"eviction_policy{database="0",policy="noeviction"} 1"#,
            r#"eviction_policy{database="2",policy="allkeys-lru"} 1"#,
            r#"keys{database="2"} 3"#,
            r#"bytes{database="2"} 40"#,
            r#"commands_total{database="2"} 500"#,
            r#"evicted_keys_total{database="2"} 6"#,
            r#"colocated{database="2"} 1"#,
        ] {
            assert!(text.contains(&format!("\nringkv_database_{series}\n")), "{series} in {text}");
        }
        assert!(!text.contains(r#"database="1""#), "{text}");
    }
}
