//! Pure. Slow disks, and leaders that were replaced although they were running.

use std::collections::BTreeMap;

use rebalance::ReplicationStatus;
use shard_api::LeaderChangeCause;

use super::{Facts, Kind, Problem, named};

/// How long a move is listed. It may be the only sign of a fault that affects only leaders.
pub(super) const MAX_MOVE_AGE_MS: u64 = 600_000;
const SLOW_DISK_TOPIC: &str = "a-disk-is-slow";

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let mut problems = Vec::from_iter(slow_disks(facts));
    let disk = "Check the latency and the I/O limits of that host's volume.";
    problems.extend(moves(facts, LeaderChangeCause::SlowDisk, disk, SLOW_DISK_TOPIC));
    let network = "Check the network between the routers and that host.";
    let topic = "routers-cannot-reach-a-leader";
    problems.extend(moves(facts, LeaderChangeCause::Unreachable, network, topic));
    problems
}

fn groups<'a>(facts: &Facts<'a>) -> impl Iterator<Item = (&'a str, &'a ReplicationStatus)> {
    let shards = facts.status.into_iter().flat_map(|status| &status.shards);
    shards.filter_map(|shard| Some((shard.name.as_str(), shard.replication.as_ref()?)))
}

fn slow_disks(facts: &Facts<'_>) -> Option<Problem> {
    let hosts = groups(facts).flat_map(|(_, group)| &group.slow_disks);
    let summary = format!("Disk writes are slow on {}.", named("host", hosts.map(String::as_str))?);
    let remedy = "Commands are slow unless the leader and one follower have fast disks. Check the \
                  latency and the I/O limits of the volumes.";
    Some(Problem::new(Kind::SlowDisk, summary, remedy).with_topic(SLOW_DISK_TOPIC))
}

/// Returns one problem for each host that has recently lost leadership for this cause.
fn moves(facts: &Facts<'_>, cause: LeaderChangeCause, remedy: &str, topic: &str) -> Vec<Problem> {
    let mut by_host: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (shard, group) in groups(facts) {
        if let Some(change) = &group.leader_change
            && change.cause == cause
            && change.at_ms.abs_diff(facts.now_ms) < MAX_MOVE_AGE_MS
            && let Some(host) = &change.from
        {
            by_host.entry(host).or_default().push(shard);
        }
    }
    let problems = by_host.into_iter().filter_map(|(host, shards)| {
        let shards = named("shard", shards.into_iter())?;
        let summary = format!("The leadership of {shards} left host {host} because {cause}.");
        let problem = Problem::new(Kind::LeaderMoved, summary, remedy).with_topic(topic);
        Some(problem.with_command(facts.kubectl(&format!("logs {host}"))))
    });
    problems.collect()
}
