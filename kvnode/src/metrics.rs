//! Shell. The data thread's metrics, for /metrics and INFO.

mod databases;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry, Unit};
use resp::commands::Kind;
use runner::Supervisor;
use shard_api::EvictionUsage;
use shard_api::view::Lookups;

pub(crate) use databases::DatabaseFigures;
use databases::DatabaseMetrics;

const DATA_HELP: &str = "Bytes of live keys and values in the ranges that the shard owns";
const BACKLOG_HELP: &str = "Time since the expiry of the oldest key that waits for its removal";

/// A metric family with a single label.
pub(crate) type Labelled<M> = Family<[(&'static str, &'static str); 1], M>;

/// Command, connection and storage metrics. Cheap to update from any thread.
#[derive(Debug)]
pub(crate) struct Metrics {
    reads: Counter,
    writes: Counter,
    others: Counter,
    pub(crate) errors: Counter,
    pub(crate) held: Counter,
    pub(crate) cold_commands: Counter,
    pub(crate) refused: Counter,
    pub(crate) connections: Gauge,
    pub(crate) total_connections: Counter,
    pub(crate) refused_connections: Counter,
    pub(crate) disconnected: Counter,
    pub(crate) published: Counter,
    pub(crate) batches: Counter,
    pub(crate) commit_seconds: Histogram,
    pub(crate) hottest_key_share: Gauge<f64, AtomicU64>,
    pub(crate) expiry_backlog_seconds: Gauge<f64, AtomicU64>,
    pub(crate) transactions: TransactionGauges,
    pub(crate) databases: DatabaseMetrics,
    /// Watches the long requests of the data thread, for the admin API.
    pub(crate) supervisor: Arc<Supervisor>,
    hits: Counter,
    misses: Counter,
    expired: Counter,
    evicted: Counter,
    limit: Gauge,
    /// For the shard's state.
    eviction: Mutex<Option<EvictionUsage>>,
    pub(crate) has_eviction_policy: AtomicBool,
    keys: Gauge,
    bytes: Gauge,
}

/// What a shard keeps for transactions across shards.
#[derive(Debug)]
pub(crate) struct TransactionGauges {
    tickets: Gauge,
    intents: Gauge,
    decisions: Gauge,
    votes: Gauge,
    markers: Gauge,
    damaged_records: Gauge,
}

impl TransactionGauges {
    fn register(registry: &mut Registry) -> Self {
        Self {
            tickets: register(
                registry,
                "transaction_tickets",
                "Transactions across shards that hold or await locks",
            ),
            intents: register(
                registry,
                "transaction_intents",
                "Prepared writes to a slot that await the outcome of their transaction",
            ),
            decisions: register(
                registry,
                "transaction_decisions",
                "Committed transactions that other shards may not have applied yet",
            ),
            votes: register(
                registry,
                "transaction_votes",
                "Executed parts of units that await their outcome",
            ),
            markers: register(
                registry,
                "transaction_markers",
                "Applied parts of units that other shards may not have applied yet",
            ),
            damaged_records: register(
                registry,
                "transaction_damaged_records",
                "Intents and decisions that cannot be read",
            ),
        }
    }

    pub(crate) fn set(&self, usage: transactions::Usage) {
        let value = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.tickets.set(value(usage.tickets));
        self.intents.set(value(usage.intents));
        self.decisions.set(value(usage.decisions));
        self.votes.set(value(usage.votes));
        self.markers.set(value(usage.markers));
        self.damaged_records.set(value(usage.damaged_records));
    }
}

impl Metrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let registry = registry.sub_registry_with_prefix("ringkv");
        let commands: Labelled<Counter> =
            register(registry, "commands", "Commands received from clients");
        let of_kind = |kind| commands.get_or_create(&[("kind", kind)]).clone();
        Self {
            reads: of_kind("read"),
            writes: of_kind("write"),
            others: of_kind("other"),
            errors: register(registry, "command_errors", "Error replies"),
            held: register(
                registry,
                "commands_held",
                "Commands that had to wait for a handoff, a snapshot or the disk",
            ),
            cold_commands: register(
                registry,
                "cold_commands",
                "Commands that had to wait for a read from disk",
            ),
            refused: register(
                registry,
                "commands_refused",
                "Commands rejected with FROZEN, MOVED or LOADING",
            ),
            connections: register(registry, "connections", "Open client connections"),
            total_connections: register(
                registry,
                "connections_accepted",
                "Client connections accepted",
            ),
            refused_connections: register(
                registry,
                "connections_refused",
                "Client connections refused because of the connection limit",
            ),
            disconnected: register(
                registry,
                "connections_disconnected",
                "Client connections closed because of unread replies",
            ),
            published: register(registry, "published_messages", "Pub/sub messages published"),
            batches: register(registry, "batches", "Batches of writes sealed"),
            commit_seconds: register_with_unit(
                registry,
                "commit",
                "Time from sealing a batch until its writes can be acknowledged",
                Unit::Seconds,
                Histogram::new(exponential_buckets(0.000_05, 2.0, 18)),
            ),
            hottest_key_share: register(
                registry,
                "hottest_key_share",
                "Fraction of recent commands that named the hottest key; 0 if no key is hot",
            ),
            expiry_backlog_seconds: register(registry, "expiry_backlog_seconds", BACKLOG_HELP),
            transactions: TransactionGauges::register(registry),
            databases: DatabaseMetrics::register(registry),
            supervisor: Arc::default(),
            hits: register(registry, "keyspace_hits", "Keys that read commands found"),
            misses: register(registry, "keyspace_misses", "Keys that read commands did not find"),
            expired: register(registry, "expired_keys", "Keys removed because their TTL elapsed"),
            evicted: register(registry, "evicted_keys", "Keys removed by an eviction policy"),
            limit: register_bytes(registry, "eviction_limit", "Size at which keys are evicted"),
            eviction: Mutex::default(),
            has_eviction_policy: AtomicBool::default(),
            keys: register(registry, "keys", "Live keys in the ranges that the shard owns"),
            bytes: register_bytes(registry, "data", DATA_HELP),
        }
    }

    pub(crate) fn count_command(&self, kind: Option<Kind>) {
        match kind {
            Some(Kind::Read) => self.reads.inc(),
            Some(Kind::Write) => self.writes.inc(),
            _ => self.others.inc(),
        };
    }

    /// Records the latest count of stored keys and bytes.
    pub(crate) fn set_stored(&self, keys: u64, bytes: u64) {
        self.keys.set(i64::try_from(keys).unwrap_or(i64::MAX));
        self.bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    pub(crate) fn eviction(&self) -> Option<EvictionUsage> {
        *self.eviction.lock()
    }

    pub(crate) fn set_eviction(&self, usage: Option<EvictionUsage>) {
        *self.eviction.lock() = usage;
    }

    pub(crate) fn set_eviction_limit(&self, n_bytes: u64) {
        self.limit.set(i64::try_from(n_bytes).unwrap_or(i64::MAX));
    }

    /// Advances the lookup counters to these totals, which the data thread counts without atomics.
    pub(crate) fn set_lookups(&self, Lookups { hits, misses, expired, evicted }: Lookups) {
        let totals = [
            (&self.hits, hits),
            (&self.misses, misses),
            (&self.expired, expired),
            (&self.evicted, evicted),
        ];
        for (counter, total) in totals {
            counter.inc_by(total.saturating_sub(counter.get()));
        }
    }

    pub(crate) fn total_commands(&self) -> u64 {
        self.total_non_writes() + self.writes.get()
    }

    pub(crate) fn total_non_writes(&self) -> u64 {
        self.reads.get() + self.others.get()
    }
}

pub(crate) fn register<M: Metric + Clone + Default>(
    registry: &mut Registry,
    name: &str,
    help: &str,
) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

fn register_bytes(registry: &mut Registry, name: &str, help: &str) -> Gauge {
    register_with_unit(registry, name, help, Unit::Bytes, Gauge::default())
}

/// Registers a metric, with the unit appended to its name.
pub(crate) fn register_with_unit<M: Metric + Clone>(
    registry: &mut Registry,
    name: &str,
    help: &str,
    unit: Unit,
    metric: M,
) -> M {
    registry.register_with_unit(name, help, unit, metric.clone());
    metric
}
