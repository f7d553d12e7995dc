//! Pure. Problems with disk space and memory. Their texts have no measured figures, because the
//! operator copies them into the resource's status.

use capacity::ALMOST_FULL;
use rebalance::{ShardStatus, Status};
use shard_api::{MemoryUsage, Usage};

use super::keys::MIN_BUSY_COMMANDS_PER_SECOND;
use super::{Facts, Kind, Problem, named};

/// A disk that is mostly used by other programs is no problem while it has this much room, and
/// room for the cluster's data to double.
const AMPLE_DISK_BYTES: u64 = 2 << 30;
/// The share of a memory limit at which it counts as almost reached.
const MAX_MEMORY_SHARE: f64 = 0.9;
/// Uneven data does no harm on a shard that has less than this, and less than [`MIN_UNEVEN_FILL`].
const MIN_UNEVEN_BYTES: u64 = 1 << 30;
/// A share of the space that a shard has for data.
const MIN_UNEVEN_FILL: f64 = 0.25;
/// The factor by which a shard may exceed the mean in a balanced cluster.
const MAX_EVEN_RATIO: f64 = 1.1;
const TOPIC: &str = "disk-space-and-memory";

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let shards = facts.status.map(|status| status.shards.as_slice()).unwrap_or_default();
    let add_space = facts.either(
        "Free some space on the disk, or enlarge it.",
        "Raise spec.storage.size to grow the volumes.",
    );
    let mut problems = Vec::new();
    let is_refusing = |shard: &&ShardStatus| is_full(shard) && shard.ring_share > 0.0;
    let refusing = shards.iter().filter(is_refusing).map(|shard| shard.name.as_str());
    if let Some(shards) = named("shard", refusing) {
        let summary = format!("The disk is full for {shards}.");
        let remedy =
            format!("Writes that add data fail, but reads and deletions work. {add_space}");
        problems.push(Problem::new(Kind::DiskFull, summary, remedy));
    }
    for (database, max_bytes) in &facts.service.full_databases {
        let summary = format!("Database {database} has reached its limit of {max_bytes} bytes.");
        let setting = facts.either("--max-database-bytes", "spec.limits.databases");
        let remedy = format!("Writes that add data to it fail. Delete keys, or raise {setting}.");
        problems.push(Problem::new(Kind::DatabaseFull, summary, remedy).with_topic(TOPIC));
    }
    let data_bytes =
        shards.iter().filter_map(|shard| Some(shard.count?.bytes)).fold(0, u64::saturating_add);
    let is_low = |usage: Usage| {
        usage.disk_used_share() >= ALMOST_FULL
            && usage.disk_free_bytes < AMPLE_DISK_BYTES.max(data_bytes)
    };
    let usage = facts.status.map(Status::host_usage).unwrap_or_default();
    let is_reported =
        |name: &str| shards.iter().filter(is_refusing).any(|shard| host(shard) == name);
    let low = usage.iter().filter(|(host, usage)| is_low(**usage) && !is_reported(host));
    if let Some(hosts) = named("host", low.map(|(host, _)| *host)) {
        let summary = format!("The disk is almost full on {hosts}.");
        let remedy = format!("Once it is full, writes that add data fail. {add_space}");
        problems.push(Problem::new(Kind::DiskAlmostFull, summary, remedy));
    }
    let tight = usage.iter().filter(|(_, usage)| is_tight(usage.memory));
    let router = is_tight(facts.service.memory).then(|| "this router".to_owned());
    for place in named("host", tight.map(|(host, _)| *host)).into_iter().chain(router) {
        let summary = format!("Memory is close to its limit on {place}.");
        let remedy = "A process is killed when the limit is reached. Raise the memory limit.";
        problems.push(Problem::new(Kind::MemoryAlmostFull, summary, remedy));
    }
    problems.extend(exhausted_eviction(shards).into_iter().chain(imbalance(facts)));
    problems.extend(small_cache(facts, shards));
    problems.into_iter().map(|problem| problem.with_topic(TOPIC)).collect()
}

fn exhausted_eviction(shards: &[ShardStatus]) -> Option<Problem> {
    let exhausted = shards.iter().filter(|shard| {
        shard.eviction.is_some_and(|eviction| eviction.permanent_bytes >= eviction.limit_bytes)
    });
    let shards = named("shard", exhausted.map(|shard| shard.name.as_str()))?;
    let summary = format!("Keys that cannot be evicted exceed the eviction limit of {shards}.");
    let remedy = "The cache is at its minimum, and eviction cannot keep the disk from filling. \
        Add disk space or shards, or raise an explicit limit.";
    Some(Problem::new(Kind::EvictionExhausted, summary, remedy))
}

/// The figures are powers of two, so that the text rarely changes.
fn small_cache(facts: &Facts<'_>, shards: &[ShardStatus]) -> Option<Problem> {
    let needs = shards.iter().filter_map(|shard| {
        let storage = shard.usage?.storage?;
        Some((shard.name.as_str(), storage.needed_cache_bytes?, storage.needed_memory_bytes?))
    });
    let cache_mib = needs.clone().map(|(_, cache, _)| cache.div_ceil(1 << 20)).max()?;
    let cache_mib = cache_mib.checked_next_power_of_two()?;
    let memory_mib = needs.clone().map(|(.., memory)| memory >> 20).max()?;
    let shards = named("shard", needs.map(|(name, ..)| name))?;
    let summary = format!("The indexes of {shards} do not fit into the cache.");
    let advice = match facts.kubernetes {
        Some(_) => format!(
            "Raise the memory limit of the storage pods to {memory_mib}Mi, and any cache size that \
             you have set to {cache_mib}Mi"
        ),
        None => format!(
            "Start it with --cache-bytes {cache_mib}m, and allow each host {memory_mib} MiB"
        ),
    };
    let remedy = format!(
        "Reads from disk take longer, above all for missing keys. {advice}, or add shards."
    );
    Some(Problem::new(Kind::CacheTooSmall, summary, remedy))
}

/// The coordinator advises a balance however small the cluster is.
fn imbalance(facts: &Facts<'_>) -> Option<Problem> {
    let shards = &facts.status.filter(|status| status.balance.is_advised)?.shards;
    let size = |shard: &ShardStatus| shard.count.unwrap_or_default().bytes as f64;
    let load = |shard: &ShardStatus| shard.commands_per_second.unwrap_or(0) as f64;
    let fill = |shard: &ShardStatus| {
        let room = |usage: Usage| (size(shard) + usage.disk_free_bytes as f64).max(1.0);
        shard.usage.map_or(0.0, |usage| size(shard) / room(usage))
    };
    let by_data = outlier(shards, size, MIN_UNEVEN_BYTES as f64)
        .or_else(|| outlier(shards, fill, MIN_UNEVEN_FILL));
    let (shard, what) = match by_data {
        Some(shard) => (shard, "data"),
        None => (outlier(shards, load, MIN_BUSY_COMMANDS_PER_SECOND as f64)?, "load"),
    };
    let summary = format!("Shard {shard} has much more than its share of the {what}.");
    let remedy = "It will reach its limits before the others. Balance the shards.";
    let command = match &facts.kubernetes {
        Some(cluster) => facts.kubectl(&format!("ringkv plan --balance {}", cluster.name)),
        None => Some(format!("ringkv plan --balance --url {}", facts.url)),
    };
    Some(Problem::new(Kind::Imbalance, summary, remedy).with_command(command))
}

/// The shard with the highest figure, if that is at least `minimum` and well above the mean.
fn outlier(
    shards: &[ShardStatus],
    figure: impl Fn(&ShardStatus) -> f64,
    minimum: f64,
) -> Option<&str> {
    let owners = shards.iter().filter(|shard| shard.ring_share > 0.0);
    let figures: Vec<_> = owners.map(|shard| (shard.name.as_str(), figure(shard))).collect();
    let mean = figures.iter().map(|(_, value)| value).sum::<f64>() / figures.len() as f64;
    let (name, highest) = figures.into_iter().max_by(|one, other| one.1.total_cmp(&other.1))?;
    (highest >= minimum && highest > MAX_EVEN_RATIO * mean).then_some(name)
}

fn is_full(shard: &ShardStatus) -> bool {
    shard.usage.is_some_and(|usage| usage.disk_full)
}

fn is_tight(memory: Option<MemoryUsage>) -> bool {
    let share = memory.and_then(|memory| Some(memory.bytes as f64 / memory.limit_bytes? as f64));
    share.is_some_and(|share| share >= MAX_MEMORY_SHARE)
}

/// The host that a shard's usage describes.
fn host(shard: &ShardStatus) -> &str {
    shard.replication.as_ref().and_then(|group| group.leader.as_ref()).unwrap_or(&shard.name)
}
