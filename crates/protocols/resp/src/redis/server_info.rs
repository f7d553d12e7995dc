//! Pure. The state that a router or shard reports to Redis clients through INFO and CONFIG.

use std::collections::BTreeMap;
use std::time::Duration;

/// The shortest period over which the command rate is averaged.
const MIN_RATE_PERIOD: Duration = Duration::from_secs(1);

/// Field names and their values.
pub type InfoFields = Vec<(&'static str, String)>;

/// The current statistics and settings of a router or shard.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct ServerInfo {
    /// The wall clock, in microseconds since the Unix epoch.
    pub unix_micros: u64,
    /// The threshold of the slow log, in microseconds. Only a router has one.
    pub slow_threshold_micros: Option<i64>,
    /// The process ID.
    pub process_id: u32,
    /// The port on which RESP clients connect.
    pub port: u16,
    /// The time since the process started.
    pub uptime_seconds: u64,
    /// The number of connected clients.
    pub connected_clients: u64,
    /// The number of clients that wait in a blocking command.
    pub blocked_clients: u64,
    /// The number of topics that have subscribers, indexed by [`super::TopicKind`].
    pub topics: [u64; 3],
    /// The maximum number of concurrent clients.
    pub max_clients: u64,
    /// Connections accepted since startup.
    pub total_connections: u64,
    /// Connections that were refused because of `max_clients`.
    pub rejected_connections: u64,
    /// Clients that were disconnected because they did not read their replies.
    pub evicted_clients: u64,
    /// Commands processed since startup.
    pub total_commands: u64,
    /// The maximum size of a value.
    pub max_value_bytes: u64,
    /// The fsync policy, using Redis' name for it. `None` if this process stores no data.
    pub appendfsync: Option<&'static str>,
    /// Whether the process is still starting and does not serve yet.
    pub is_loading: bool,
    /// Whether the process presents itself as a Redis Cluster to every client.
    pub is_cluster: bool,
    /// For each database, the number of keys and of keys with a TTL, as of the last count.
    pub keyspace: BTreeMap<u8, (u64, u64)>,
    /// The total size of keys and values, as of the last count.
    pub stored_bytes: u64,
    /// Key lookups by read commands that found the key.
    pub keyspace_hits: u64,
    /// Key lookups by read commands that did not find the key.
    pub keyspace_misses: u64,
    /// Keys that were removed because their TTL had run out.
    pub expired_keys: u64,
    /// Keys that were removed to stay below `max_stored_bytes`.
    pub evicted_keys: u64,
    /// The size of the data that eviction keeps the shards below, or 0.
    pub max_stored_bytes: u64,
    /// The names of the policies of the databases that evict.
    pub eviction_policies: BTreeMap<u8, String>,
    /// The database that the client has selected.
    pub database: u8,
    /// The number of in-sync followers, as the minimum across shards.
    pub followers: u8,
    /// How many followers are guaranteed to have a write once it is acknowledged, as the minimum
    /// across shards.
    pub quorum_followers: u8,
    /// The commands that have been used. Only routers count them, and only INFO needs them.
    pub command_stats: Vec<CommandStats>,
    /// Whether every shard acknowledges a write only after its fsync.
    pub syncs_writes: bool,
    /// The setting `notify-keyspace-events`. Only routers report it.
    pub notified_classes: super::EventClasses,
    /// Whether the setting `json-documents` is on. Only routers report it.
    pub has_documents: bool,
    /// Tracks the command rate and the peak data size.
    pub sampler: Sampler,
    /// Reads resource usage from the operating system. A function, so that only INFO pays for it.
    pub process_usage: Option<fn() -> Option<ProcessUsage>>,
    /// Additional INFO fields specific to routers or shards, grouped by section.
    pub extra_fields: Vec<(&'static str, InfoFields)>,
}

/// The statistics of one command.
#[derive(Clone, Debug)]
pub struct CommandStats {
    /// The command's name, in lower case.
    pub name: &'static str,
    /// How often it has run, including the failed calls.
    pub calls: u64,
    /// How often it was refused before it could run.
    pub rejected_calls: u64,
    /// How often it has run and returned an error.
    pub failed_calls: u64,
    /// `None` if no call was timed.
    pub latency: Option<CommandLatency>,
}

/// The latency of a command's timed calls. All times are in microseconds.
#[derive(Clone, Debug)]
pub struct CommandLatency {
    /// The number of timed calls.
    pub count: u64,
    /// Their total time.
    pub sum_micros: u64,
    /// The estimate for each of [`Self::PERCENTILES`].
    pub percentiles: [f64; 3],
    /// Ascending bounds, each with the number of calls that took at most that long.
    pub buckets: Vec<(u64, u64)>,
}

impl CommandLatency {
    /// The percentiles that INFO reports, which are Redis' defaults.
    pub const PERCENTILES: [f64; 3] = [50.0, 99.0, 99.9];
}

impl ServerInfo {
    /// The `maxmemory` and the `maxmemory-policy` of the selected database.
    pub(super) fn eviction(&self) -> (u64, &str) {
        let policy = self.eviction_policies.get(&self.database);
        policy.map_or((0, "noeviction"), |policy| (self.max_stored_bytes, policy.as_str()))
    }
}

/// The resources that a process uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessUsage {
    /// The resident set size, in bytes.
    pub resident_bytes: u64,
    /// The total system memory, in bytes.
    pub system_bytes: u64,
    /// CPU time spent in user mode.
    pub user_time: Duration,
    /// CPU time spent in the kernel.
    pub system_time: Duration,
}

/// Derives statistics from periodic samples, which keeps that work off the command path.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sampler {
    /// The time and the command count at the start of the current period.
    period_start: Option<(Duration, u64)>,
    pub(super) commands_per_second: u64,
    pub(super) peak_stored_bytes: u64,
}

impl Sampler {
    /// Takes a sample at `now`, which must come from a monotonic clock.
    pub fn record(&mut self, now: Duration, total_commands: u64, stored_bytes: u64) {
        self.peak_stored_bytes = self.peak_stored_bytes.max(stored_bytes);
        let (start, before) = *self.period_start.get_or_insert((now, total_commands));
        let period = now.saturating_sub(start);
        if period >= MIN_RATE_PERIOD {
            let rate = total_commands.saturating_sub(before) as f64 / period.as_secs_f64();
            self.commands_per_second = rate.round() as u64;
            self.period_start = Some((now, total_commands));
        }
    }
}
