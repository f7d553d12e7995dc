//! Pure. What a router or a server reports about itself to Redis clients.

use std::collections::BTreeMap;
use std::time::Duration;

/// The shortest period over which the command rate is averaged.
const MIN_RATE_PERIOD: Duration = Duration::from_secs(1);

/// Names and values.
pub type Lines = Vec<(&'static str, String)>;

/// What a server says about itself.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The wall clock, in microseconds since the Unix epoch.
    pub unix_micros: u64,
    /// The number of the process.
    pub process_id: u32,
    /// The port of RESP clients.
    pub port: u16,
    /// For how long it has been running.
    pub uptime_seconds: u64,
    /// Clients at present.
    pub connected_clients: u64,
    /// The most clients at a time.
    pub max_clients: u64,
    /// Clients ever.
    pub total_connections: u64,
    /// Connections that were refused because of `max_clients`.
    pub rejected_connections: u64,
    /// Clients that were disconnected because they did not read their replies.
    pub evicted_clients: u64,
    /// Commands ever.
    pub total_commands: u64,
    /// The longest value.
    pub max_value_bytes: u64,
    /// When writes are brought to disk, in Redis' word for it; `None` where others keep the data.
    pub appendfsync: Option<&'static str>,
    /// It does not serve yet.
    pub is_loading: bool,
    /// The keys of each database by the last count, and how many of them expire some day.
    pub keyspace: BTreeMap<u8, (u64, u64)>,
    /// Bytes of keys and values, by the same count.
    pub stored_bytes: u64,
    /// Keys that read commands have found.
    pub keyspace_hits: u64,
    /// Keys that read commands have not found.
    pub keyspace_misses: u64,
    /// Keys that were removed because their TTL had run out.
    pub expired_keys: u64,
    /// Followers that keep up with their leader; of several shards, the lowest number.
    pub followers: u8,
    /// Followers that are certain to have every acknowledged write; likewise the lowest number.
    pub quorum_followers: u8,
    /// The command rate and the peak size.
    pub sampler: Sampler,
    /// Asks the operating system about the process. Only INFO pays for the call.
    pub process_usage: Option<fn() -> Option<ProcessUsage>>,
    /// What only this kind of server has to say, by sections of INFO.
    pub own: Vec<(&'static str, Lines)>,
}

/// The resources that a process uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessUsage {
    /// Its resident set, in bytes.
    pub resident_bytes: u64,
    /// The memory of the machine, in bytes.
    pub system_bytes: u64,
    /// Processor time in user mode.
    pub user_time: Duration,
    /// Processor time in the kernel.
    pub system_time: Duration,
}

/// Derives figures from periodic samples, so that commands do not pay for them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sampler {
    /// The time and the command count at the start of the current period.
    period_start: Option<(Duration, u64)>,
    pub(super) commands_per_second: u64,
    pub(super) peak_stored_bytes: u64,
}

impl Sampler {
    /// Takes a sample at `now`, a time of any monotonic clock.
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
