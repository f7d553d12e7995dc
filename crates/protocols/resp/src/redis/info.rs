//! Pure. The reply to INFO.

mod neutral;

use std::fmt::Write as _;

use crate::{Command, is_keyword};

use super::server_info::{CommandLatency, CommandStats, ServerInfo};
use super::{DATABASES, REDIS_VERSION, Reply, modules};

/// Section, name and value.
type Line = (&'static str, &'static str, String);

/// The sections of INFO, in output order.
const SECTIONS: [&str; 13] = [
    "Server",
    "Clients",
    "Memory",
    "Persistence",
    "Stats",
    "Replication",
    "CPU",
    "Modules",
    "Commandstats",
    "Errorstats",
    "Latencystats",
    "Cluster",
    "Keyspace",
];

/// The sections that list [`ServerInfo::command_stats`]. They are not among the default ones.
const COMMAND_SECTIONS: [&str; 2] = ["Commandstats", "Latencystats"];

/// Whether this INFO lists the statistics of commands, which are costly to gather.
pub fn lists_command_stats(command: &Command) -> bool {
    COMMAND_SECTIONS.iter().any(|section| requests(command, section))
}

fn requests(command: &Command, section: &str) -> bool {
    let asks_for = |name: &str| command.args().skip(1).any(|word| is_keyword(word, name));
    let asks_for_default = command.len() == 1 || asks_for("default");
    (asks_for_default && !COMMAND_SECTIONS.contains(&section))
        || ["all", "everything", section].into_iter().any(asks_for)
}

pub(super) fn info(command: &Command, server_info: &ServerInfo) -> Reply {
    let is_requested = |section: &str| {
        (section != "Modules" || server_info.has_documents) && requests(command, section)
    };
    let mut common = measured_lines(server_info);
    if is_requested("Memory") || is_requested("CPU") {
        common.extend(process_lines(server_info));
    }
    let mut text = String::new();
    for section in SECTIONS.iter().filter(|section| is_requested(section)) {
        let gap = if text.is_empty() { "" } else { "\r\n" };
        let _ = write!(text, "{gap}# {section}\r\n");
        let lines = common.iter().filter(|(of, ..)| of == section);
        let lines = lines.map(|(_, name, value)| (name, value));
        let own =
            server_info.extra_fields.iter().filter(|(of, _)| of.eq_ignore_ascii_case(section));
        let own = own.flat_map(|(_, lines)| lines).map(|(name, value)| (name, value));
        let measured = Vec::from_iter(lines.chain(own).map(|(name, it)| (*name, it.as_str())));
        for (name, value) in &measured {
            let _ = write!(text, "{name}:{value}\r\n");
        }
        let is_measured = |name: &str| measured.iter().any(|(it, _)| *it == name);
        for (name, value) in neutral::fields(section).filter(|(name, _)| !is_measured(name)) {
            let _ = write!(text, "{name}:{value}\r\n");
        }
        let commands = server_info.command_stats.iter();
        match *section {
            "Modules" => text.push_str(&modules::info_line()),
            "Commandstats" => text.extend(commands.map(commandstats_line)),
            "Latencystats" => text.extend(commands.filter_map(latencystats_line)),
            _ => {}
        }
    }
    Reply::Verbatim(text)
}

fn commandstats_line(stats: &CommandStats) -> String {
    let CommandStats { name, calls, rejected_calls, failed_calls, latency } = stats;
    let micros = latency.as_ref().map_or(0, |latency| latency.sum_micros);
    let per_call = micros as f64 / (*calls).max(1) as f64;
    format!(
        "cmdstat_{name}:calls={calls},usec={micros},usec_per_call={per_call:.2},\
         rejected_calls={rejected_calls},failed_calls={failed_calls}\r\n"
    )
}

fn latencystats_line(stats: &CommandStats) -> Option<String> {
    let percentiles = CommandLatency::PERCENTILES.iter().zip(stats.latency.as_ref()?.percentiles);
    let fields: Vec<_> = percentiles.map(|(rank, micros)| format!("p{rank}={micros:.3}")).collect();
    Some(format!("latency_percentiles_usec_{}:{}\r\n", stats.name, fields.join(",")))
}

fn measured_lines(server_info: &ServerInfo) -> Vec<Line> {
    let peak_bytes = server_info.sampler.peak_stored_bytes.max(server_info.stored_bytes);
    let [channels, patterns, shard_channels] = server_info.topics;
    let (max_bytes, policy) = server_info.eviction();
    let peak_percent = 100.0 * server_info.stored_bytes.max(1) as f64 / peak_bytes.max(1) as f64;
    let unix_seconds = server_info.unix_micros / 1_000_000;
    let mut lines = vec![
        ("Server", "redis_version", REDIS_VERSION.to_owned()),
        ("Server", "redis_mode", "standalone".to_owned()),
        ("Server", "ringkv_version", env!("CARGO_PKG_VERSION").to_owned()),
        ("Server", "os", if cfg!(target_os = "macos") { "Darwin" } else { "Linux" }.to_owned()),
        ("Server", "arch_bits", usize::BITS.to_string()),
        ("Server", "process_id", server_info.process_id.to_string()),
        ("Server", "tcp_port", server_info.port.to_string()),
        ("Server", "server_time_usec", server_info.unix_micros.to_string()),
        ("Server", "uptime_in_seconds", server_info.uptime_seconds.to_string()),
        ("Server", "uptime_in_days", (server_info.uptime_seconds / 86_400).to_string()),
        ("Server", "lru_clock", (unix_seconds % (1 << 24)).to_string()),
        ("Server", "listener0", format!("name=tcp,port={}", server_info.port)),
        ("Clients", "connected_clients", server_info.connected_clients.to_string()),
        ("Clients", "maxclients", server_info.max_clients.to_string()),
        ("Clients", "blocked_clients", server_info.blocked_clients.to_string()),
        ("Memory", "used_memory", server_info.stored_bytes.to_string()),
        ("Memory", "used_memory_human", human_size(server_info.stored_bytes)),
        ("Memory", "used_memory_peak", peak_bytes.to_string()),
        ("Memory", "used_memory_peak_human", human_size(peak_bytes)),
        ("Memory", "used_memory_peak_perc", format!("{peak_percent:.2}%")),
        ("Memory", "used_memory_dataset", server_info.stored_bytes.to_string()),
        ("Memory", "maxmemory", max_bytes.to_string()),
        ("Memory", "maxmemory_human", human_size(max_bytes)),
        ("Memory", "maxmemory_policy", policy.to_owned()),
        ("Persistence", "loading", u8::from(server_info.is_loading).to_string()),
        // Writes are saved as they happen.
        ("Persistence", "rdb_last_save_time", unix_seconds.to_string()),
        ("Stats", "total_connections_received", server_info.total_connections.to_string()),
        ("Stats", "total_commands_processed", server_info.total_commands.to_string()),
        ("Stats", "instantaneous_ops_per_sec", server_info.sampler.commands_per_second.to_string()),
        ("Stats", "rejected_connections", server_info.rejected_connections.to_string()),
        ("Stats", "evicted_clients", server_info.evicted_clients.to_string()),
        ("Stats", "expired_keys", server_info.expired_keys.to_string()),
        ("Stats", "evicted_keys", server_info.evicted_keys.to_string()),
        ("Stats", "keyspace_hits", server_info.keyspace_hits.to_string()),
        ("Stats", "keyspace_misses", server_info.keyspace_misses.to_string()),
        ("Stats", "pubsub_channels", channels.to_string()),
        ("Stats", "pubsub_patterns", patterns.to_string()),
        ("Stats", "pubsubshard_channels", shard_channels.to_string()),
        ("Replication", "role", "master".to_owned()),
        // As in ROLE. Clients take a replica for one that may lack acknowledged writes.
        ("Replication", "connected_slaves", "0".to_owned()),
        ("Replication", "ringkv_followers_in_sync", server_info.followers.to_string()),
        ("Cluster", "cluster_enabled", u8::from(server_info.is_cluster).to_string()),
    ];
    for (database, (keys, expiring)) in &server_info.keyspace {
        let name = DATABASE_NAMES.get(usize::from(*database)).copied().unwrap_or("db");
        lines.push(("Keyspace", name, format!("keys={keys},expires={expiring},avg_ttl=0")));
    }
    lines
}

fn process_lines(server_info: &ServerInfo) -> Vec<Line> {
    let Some(usage) = server_info.process_usage.and_then(|read| read()) else { return Vec::new() };
    vec![
        ("Memory", "used_memory_rss", usage.resident_bytes.to_string()),
        ("Memory", "used_memory_rss_human", human_size(usage.resident_bytes)),
        ("Memory", "total_system_memory", usage.system_bytes.to_string()),
        ("Memory", "total_system_memory_human", human_size(usage.system_bytes)),
        ("CPU", "used_cpu_sys", format!("{:.6}", usage.system_time.as_secs_f64())),
        ("CPU", "used_cpu_user", format!("{:.6}", usage.user_time.as_secs_f64())),
    ]
}

const DATABASE_NAMES: [&str; DATABASES as usize] = [
    "db0", "db1", "db2", "db3", "db4", "db5", "db6", "db7", "db8", "db9", "db10", "db11", "db12",
    "db13", "db14", "db15",
];

/// Formats a size in Redis' human-readable form, such as `1.50K`.
fn human_size(bytes: u64) -> String {
    let units = [(40, 'T'), (30, 'G'), (20, 'M'), (10, 'K')];
    match units.into_iter().find(|(bits, _)| bytes >> bits > 0) {
        Some((bits, unit)) => format!("{:.2}{unit}", bytes as f64 / (1_u64 << bits) as f64),
        None => format!("{bytes}B"),
    }
}
