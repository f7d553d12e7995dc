//! Shell. The router's metrics and their Prometheus exposition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use hdrhistogram::Histogram;
use net::http::Security;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram as Buckets;
use prometheus_client::registry::{Registry, Unit};
use resp::redis::{LatencyMonitor, SlowLog};
use router_protocol::RangeRefusal;
use serde::{Deserialize, Serialize};
use shard_api::ProcessMetrics;
use shard_api::health::Kind;

use self::calls::CallCounters;
use self::errors::ErrorCounters;
use self::info::Baseline;
use self::latency::{ByCommand, CommandLatencies, Distribution};
use self::transactions::{TransactionActivity, TransactionCounters};
use self::users::UserTotals;
use crate::audit::{Audit, Reason};
use crate::console::history::History;
use crate::console::statistics::Statistics;
use crate::routing::table::Table;

mod calls;
mod errors;
pub(crate) mod info;
mod latency;
pub(crate) mod transactions;
pub(crate) mod users;

/// Longer write pauses are recorded as this value.
const MAX_PAUSE_MICROS: u64 = 600_000_000;
/// Bucket boundaries of the exported write pause histogram, in seconds.
const PAUSE_BUCKETS: [f64; 12] =
    [0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0, 10.0];

/// A counter with a single writer thread, which therefore needs no atomic read-modify-write.
#[derive(Debug, Default)]
pub(crate) struct LocalCounter(AtomicU64);

impl LocalCounter {
    pub(crate) fn add(&self, count: usize) {
        self.add_u64(count as u64);
    }

    /// Uses the counter as a gauge.
    pub(crate) fn set(&self, value: usize) {
        self.0.store(value as u64, Relaxed);
    }

    fn add_u64(&self, amount: u64) {
        self.0.store(self.get() + amount, Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// The counters of one data thread.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) commands: LocalCounter,
    pub(crate) users: UserTotals,
    pub(crate) errors: ErrorCounters,
    /// Writes that may or may not have been applied.
    pub(crate) outcomes_unknown: LocalCounter,
    /// Writes whose replies came from receipts.
    pub(crate) replies_recovered: LocalCounter,
    /// Clients disconnected because the outcome of their blocking command is unknown.
    pub(crate) blocked_clients_disconnected: LocalCounter,
    pub(crate) clients_accepted: LocalCounter,
    pub(crate) clients_refused: LocalCounter,
    /// Clients that have come from another thread.
    pub(crate) clients_moved: LocalCounter,
    /// Clients disconnected for not reading their replies.
    pub(crate) clients_disconnected: LocalCounter,
    /// Subscribers disconnected because they may have missed a message.
    pub(crate) subscribers_disconnected: LocalCounter,
    pub(crate) messages_delivered: LocalCounter,
    /// Messages that told a tracking client to drop its whole cache.
    pub(crate) caches_flushed: LocalCounter,
    pub(crate) tracking_clients: LocalCounter,
    /// The number of pairs of a key and a client that caches it.
    pub(crate) tracked_keys: LocalCounter,
    pub(crate) tracked_prefixes: LocalCounter,
    /// The number of topics that have subscribers, indexed by their kind.
    pub(crate) topics: [LocalCounter; 3],
    /// Bytes read from RESP clients.
    pub(crate) input_bytes: LocalCounter,
    /// Bytes written to RESP clients.
    pub(crate) output_bytes: LocalCounter,
    /// The latency of the commands that went to shards.
    pub(crate) latencies: CommandLatencies,
    pub(crate) calls: CallCounters,
    pub(crate) transactions: TransactionCounters,
    frozen: LocalCounter,
    moved: LocalCounter,
    loading: LocalCounter,
}

impl Counters {
    pub(crate) fn refusals(&self, refusal: &RangeRefusal) -> &LocalCounter {
        match refusal {
            RangeRefusal::Frozen(_)
            | RangeRefusal::Escaped(_)
            | RangeRefusal::Locked(_)
            | RangeRefusal::MissingScript(_) => &self.frozen,
            RangeRefusal::Moved { .. } => &self.moved,
            RangeRefusal::Loading(_) => &self.loading,
        }
    }
}

type CounterSelector = fn(&Counters) -> &LocalCounter;

const COUNTERS: [(&str, &str, CounterSelector); 12] = [
    ("commands", "Commands received from clients", |of| &of.commands),
    ("unavailable_replies", "Error replies that a fault of the cluster caused", |of| {
        &of.errors.unavailable
    }),
    ("outcomes_unknown", "Writes whose outcome is unknown", |of| &of.outcomes_unknown),
    ("replies_recovered", "Replies to writes that were recovered after a lost connection", |of| {
        &of.replies_recovered
    }),
    ("blocked_clients_disconnected", "Clients disconnected for a lost blocking command", |of| {
        &of.blocked_clients_disconnected
    }),
    ("clients_accepted", "RESP clients accepted", |of| &of.clients_accepted),
    ("clients_refused", "RESP clients refused at the limit", |of| &of.clients_refused),
    ("clients_moved", "Moves of RESP clients between threads", |of| &of.clients_moved),
    ("clients_disconnected", "RESP clients disconnected for not reading their replies", |of| {
        &of.clients_disconnected
    }),
    ("subscribers_disconnected", "Subscribers disconnected after a possible gap", |of| {
        &of.subscribers_disconnected
    }),
    ("delivered_messages", "Pub/sub messages passed to subscribers", |of| &of.messages_delivered),
    ("caches_flushed", "Messages that told a tracking client to drop its cache", |of| {
        &of.caches_flushed
    }),
];
const REFUSAL_COUNTERS: [(&str, CounterSelector); 3] =
    [("frozen", |of| &of.frozen), ("moved", |of| &of.moved), ("loading", |of| &of.loading)];

/// Statistics on how long writes waited for a handoff of their range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WritePause {
    /// How many writes had to wait.
    pub count: u64,
    /// The median wait, in milliseconds.
    pub p50_ms: f64,
    /// The 99th percentile, in milliseconds.
    pub p99_ms: f64,
    /// The longest wait, in milliseconds.
    pub max_ms: f64,
}

/// The gauges that are read from the router's state for each scrape.
#[derive(Clone, Copy)]
pub(crate) struct ClientGauges {
    /// The number of clients in a blocking command.
    pub(crate) blocked: u64,
    pub(crate) memory_bytes: usize,
    pub(crate) active_workers: usize,
}

/// Metrics shared by all threads of the router.
#[derive(Debug)]
pub(crate) struct Metrics {
    /// Indexed by data thread.
    pub(crate) threads: Vec<Arc<Counters>>,
    /// Number of connected RESP clients.
    pub(crate) clients: AtomicU64,
    /// Number of those that are served in plaintext.
    pub(crate) plaintext_clients: AtomicU64,
    /// Locked only to record a write that had to wait, or to read the histogram.
    pauses: Mutex<Histogram<u64>>,
    pause_buckets: Buckets,
    /// The latest slow commands. Locked only to add one, or to read them.
    pub(crate) slow_log: Mutex<SlowLog>,
    pub(crate) latency_monitor: Mutex<LatencyMonitor>,
    baseline: Mutex<Baseline>,
    /// What the shards report about themselves. The control thread replaces it.
    statistics: Mutex<Arc<Statistics>>,
    /// Used only by the control thread.
    pub(crate) history: Mutex<History>,
    /// The transactions of the latest sample. Used only by the control thread.
    pub(crate) transactions: Mutex<TransactionActivity>,
    /// The kind of each problem that the latest health check found.
    pub(crate) problems: Mutex<Vec<Kind>>,
    pub(crate) audit: Arc<Audit>,
}

impl Metrics {
    pub(crate) fn new(threads: usize) -> anyhow::Result<Self> {
        Ok(Self {
            threads: (0..threads).map(|_| Arc::default()).collect(),
            clients: AtomicU64::new(0),
            plaintext_clients: AtomicU64::new(0),
            pauses: Mutex::new(Histogram::new_with_bounds(1, MAX_PAUSE_MICROS, 3)?),
            pause_buckets: Buckets::new(PAUSE_BUCKETS),
            slow_log: Mutex::default(),
            latency_monitor: Mutex::default(),
            baseline: Mutex::default(),
            statistics: Mutex::default(),
            history: Mutex::default(),
            transactions: Mutex::default(),
            problems: Mutex::default(),
            audit: Arc::default(),
        })
    }

    /// Sums one counter over all threads.
    pub(crate) fn sum(&self, of: impl Fn(&Counters) -> &LocalCounter) -> u64 {
        self.threads.iter().map(|counters| of(counters).get()).sum()
    }

    /// The number of error replies with each code, by the name of its field in INFO.
    pub(crate) fn errors(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let fields = errors::FIELDS.into_iter().enumerate();
        fields.map(|(index, field)| (field, self.sum(|of| &of.errors.by_code[index])))
    }

    pub(crate) fn total_errors(&self) -> u64 {
        self.errors().map(|(_, count)| count).sum()
    }

    /// The counters of transactions across shards, by the name of their field in INFO.
    pub(crate) fn transaction_counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counters = transactions::COUNTERS.into_iter();
        counters.map(|(field, _, select)| (field, self.sum(|of| select(&of.transactions))))
    }

    /// The latest statistics of the shards.
    pub(crate) fn statistics(&self) -> Arc<Statistics> {
        Arc::clone(&self.statistics.lock())
    }

    pub(crate) fn set_statistics(&self, statistics: Statistics) {
        *self.statistics.lock() = Arc::new(statistics);
    }

    /// The latency of all commands since the router started.
    pub(crate) fn latency(&self) -> Distribution {
        Distribution::of_all(self.threads.iter().map(|thread| &thread.latencies))
    }

    /// Records how long a write waited for a handoff.
    pub(crate) fn record_write_pause(&self, pause: Duration) {
        self.pause_buckets.observe(pause.as_secs_f64());
        let micros = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
        self.pauses.lock().saturating_record(micros);
    }

    pub(crate) fn write_pauses(&self) -> WritePause {
        let pauses = self.pauses.lock();
        let ms = |micros: u64| micros as f64 / 1_000.0;
        WritePause {
            count: pauses.len(),
            p50_ms: ms(pauses.value_at_quantile(0.5)),
            p99_ms: ms(pauses.value_at_quantile(0.99)),
            max_ms: ms(pauses.max()),
        }
    }

    /// Every series exists from the start, so that Prometheus sees its first increase.
    fn register_health(&self, registry: &mut Registry) {
        let by_code = Family::<[(&str, &str); 1], Counter>::default();
        for (field, count) in self.errors() {
            by_code.get_or_create(&[("code", errors::code_of(field))]).inc_by(count);
        }
        registry.register("error_replies", "Error replies sent to clients", by_code);
        let failed_logins: Counter = Counter::default();
        let by_reason = Family::<[(&str, &str); 1], Counter>::default();
        for (reason, count) in Reason::ALL.into_iter().zip(self.audit.refusals.lock().totals) {
            match reason {
                Reason::Auth => failed_logins.inc_by(count),
                _ => by_reason.get_or_create(&[("reason", reason.as_str())]).inc_by(count),
            };
        }
        let help = "Logins with a wrong user or password, over RESP or HTTP";
        registry.register("failed_logins", help, failed_logins);
        let help = "Commands and HTTP requests that the user's rights forbid";
        registry.register("denied_requests", help, by_reason);
        let help = "Entries of the audit log that were lost because the log was too slow";
        registry.register("audit_entries_dropped", help, self.audit.dropped.clone());
        let problems = Family::<[(&str, String); 2], Gauge>::default();
        let current = self.problems.lock();
        for kind in Kind::ALL {
            let severity = kind.severity().name().to_owned();
            let labels = [("kind", format!("{kind:?}")), ("severity", severity)];
            problems.get_or_create(&labels).set(current.contains(&kind).into());
        }
        registry.register("problems", "1 while the router lists a problem of this kind", problems);
        let blocked = Family::<[(&str, String); 1], Gauge>::default();
        for (name, shard) in &*self.statistics() {
            let is_blocked = shard.activity.workload.blocked_by.is_some();
            blocked.get_or_create(&[("server", name.clone())]).set(is_blocked.into());
        }
        registry.register("shard_blocked", "1 while long requests block the shard", blocked);
    }

    fn register_users(&self, registry: &mut Registry, names: &BTreeMap<u32, String>) {
        let commands = Family::<[(&str, String); 1], Counter>::default();
        let seconds = Family::<[(&str, String); 1], Counter<f64, AtomicU64>>::default();
        for (id, name) in names {
            // The encoder does not escape labels.
            let labels = [("user", name.replace('\\', "\\\\").replace('"', "\\\""))];
            for thread in &self.threads {
                let totals = thread.users.0.lock().get(id).copied().unwrap_or_default();
                commands.get_or_create(&labels).inc_by(totals.commands);
                seconds.get_or_create(&labels).inc_by(totals.execution_time.as_secs_f64());
            }
        }
        let help = "Commands of each user that go to shards, with --metrics-user-names";
        registry.register("user_commands", help, commands);
        let help = "Execution time of each user's commands, with --metrics-user-names";
        registry.register_with_unit("user_execution", help, Unit::Seconds, seconds);
    }

    fn register_transactions(&self, registry: &mut Registry) {
        let help = "Always 1, because every cluster allows transactions across shards";
        registry.register("transactions_enabled", help, ConstGauge::new(1_i64));
        for (field, help, select) in transactions::COUNTERS {
            let count = ConstCounter::new(self.sum(|of| select(&of.transactions)));
            registry.register(field.trim_start_matches("ringkv_"), help, count);
        }
        let duration = Duration::from_micros(self.sum(|of| &of.transactions.micros));
        registry.register_with_unit(
            "transaction_time",
            "Total duration of the completed transactions, including their retries",
            Unit::Seconds,
            ConstCounter::new(duration.as_secs_f64()),
        );
    }

    /// Encodes all metrics in the Prometheus text format. The ring gauges come from `table`.
    pub(crate) fn encode(
        &self,
        table: &Table,
        clients: ClientGauges,
        security: &Security,
        has_users_reload_failed: bool,
        exported_users: &BTreeMap<u32, String>,
    ) -> Result<String, std::fmt::Error> {
        let mut root = Registry::with_prefix("ringkv");
        security.register_metrics(&mut root);
        root.register_collector(Box::new(ProcessMetrics));
        let registry = root.sub_registry_with_prefix("router");
        self.register_health(registry);
        self.register_users(registry, exported_users);
        self.register_transactions(registry);
        for (name, help, of) in COUNTERS {
            registry.register(name, help, ConstCounter::new(self.sum(of)));
        }
        let refusals = Family::<[(&str, &str); 1], Counter>::default();
        for (reason, of) in REFUSAL_COUNTERS {
            refusals.get_or_create(&[("reason", reason)]).inc_by(self.sum(of));
        }
        registry.register("refusals", "Requests refused by shards and retried", refusals);
        let gauge = |value: u64| ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        let offers_tls = security.clients.as_ref().is_some_and(|tls| tls.mode().accepts_tls());
        let plaintext = if offers_tls { self.plaintext_clients.load(Relaxed) } else { 0 };
        for (name, help, value) in [
            ("clients", "Connected RESP clients", self.clients.load(Relaxed)),
            ("plaintext_clients", "RESP clients that use plaintext although TLS is on", plaintext),
            ("blocked_clients", "Clients in a blocking command", clients.blocked),
            (
                "active_workers",
                "Threads that share the busy clients",
                clients.active_workers as u64,
            ),
            ("ring_epoch", "Epoch of the ring document", table.ring_epoch),
            ("servers", "Shards in the routing table", table.shards.len() as u64),
            ("table_complete", "Whether every range has an owner", table.is_complete().into()),
            (
                "users_reload_failed",
                "1 while the users file is unreadable or has invalid lines",
                has_users_reload_failed.into(),
            ),
        ] {
            registry.register(name, help, gauge(value));
        }
        registry.register_with_unit(
            "clients_memory",
            "Memory held by pending commands and unread replies of clients with a large backlog",
            Unit::Bytes,
            gauge(clients.memory_bytes as u64),
        );
        registry.register_with_unit(
            "write_pause",
            "Time that writes waited for a handoff of their range",
            Unit::Seconds,
            self.pause_buckets.clone(),
        );
        registry.register_with_unit(
            "command_duration",
            "Time from reading a command to its reply, for commands that go to shards",
            Unit::Seconds,
            ByCommand::read(&self.threads.iter().map(|thread| &thread.latencies)),
        );
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &root)?;
        Ok(text)
    }
}
