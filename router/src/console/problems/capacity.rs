//! Pure. Problems with disk space and memory. Their texts have no measured figures, because the
//! operator copies them into the resource's status.

use rebalance::ShardStatus;
use shard_api::{MemoryUsage, Usage};

use super::{Facts, Kind, Problem, named};

/// The share of a disk at which it counts as almost full, as in the alert RingkvDiskAlmostFull.
const MAX_DISK_SHARE: f64 = 0.85;
/// A disk that is mostly used by other programs is no problem while it has this much room, and
/// room for the cluster's data to double.
const AMPLE_DISK_BYTES: u64 = 2 << 30;
/// The share of a memory limit at which it counts as almost reached.
const MAX_MEMORY_SHARE: f64 = 0.9;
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
    let data_bytes = shards.iter().map(|shard| shard.bytes).fold(0, u64::saturating_add);
    let is_low = |usage: Usage| {
        usage.disk_used_share() >= MAX_DISK_SHARE
            && usage.disk_free_bytes < AMPLE_DISK_BYTES.max(data_bytes)
    };
    let low = shards.iter().filter(|shard| !is_refusing(shard) && shard.usage.is_some_and(is_low));
    if let Some(hosts) = named("host", low.map(host)) {
        let summary = format!("The disk is almost full on {hosts}.");
        let remedy = format!("Once it is full, writes that add data fail. {add_space}");
        problems.push(Problem::new(Kind::DiskAlmostFull, summary, remedy));
    }
    let tight = shards.iter().filter(|shard| is_tight(shard.usage.and_then(|it| it.memory)));
    let router = is_tight(facts.service.memory).then(|| "this router".to_owned());
    for place in named("host", tight.map(host)).into_iter().chain(router) {
        let summary = format!("Memory is close to its limit on {place}.");
        let remedy = "A process is killed when the limit is reached. Raise the memory limit.";
        problems.push(Problem::new(Kind::MemoryAlmostFull, summary, remedy));
    }
    problems.into_iter().map(|problem| problem.with_topic(TOPIC)).collect()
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
