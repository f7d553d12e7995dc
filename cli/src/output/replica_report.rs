//! Pure. Formats the state of a shard's replicas, and decides which changes to report.

use std::collections::BTreeMap;

use rebalance::{ReplicationStatus, Status};
use shard_api::SyncState;

/// Snapshot transfer progress is rounded down to a multiple of this percentage.
const PERCENT_STEP: u8 = 10;

/// Formats a replica group, as in `2/3 replicas: kv-0 leader, kv-1, kv-2 catching up 40%`.
pub(crate) fn text(replication: &ReplicationStatus) -> String {
    let hosts = replication.hosts.iter().map(|(host, state)| match state {
        _ if replication.leader.as_ref() == Some(host) => format!("{host} leader"),
        SyncState::InSync => host.clone(),
        SyncState::CatchingUp { percent } => {
            format!("{host} catching up {}%", percent - percent % PERCENT_STEP)
        }
        SyncState::Lagging if replication.leader.is_none() => format!("{host} has data"),
        SyncState::Empty => format!("{host} empty"),
        SyncState::Lagging => format!("{host} lagging"),
        SyncState::Diverged => format!("{host} diverged"),
        _ if replication.joining.contains(host) => format!("{host} being added"),
        SyncState::Unreachable => format!("{host} unreachable"),
    });
    format!(
        "{}/{} replicas: {}",
        replication.in_sync,
        replication.desired,
        hosts.collect::<Vec<_>>().join(", ")
    )
}

/// The last reported replication state of each shard.
#[derive(Debug, Default)]
pub(crate) struct ReplicaReporter(BTreeMap<String, Option<ReplicationStatus>>);

impl ReplicaReporter {
    /// Returns a line for each shard that has a new leader, has made snapshot progress, or is back
    /// in sync. Other lasting problems are reported through the reasons in the status.
    pub(crate) fn observe(&mut self, status: &Status) -> Vec<String> {
        self.0.retain(|name, _| status.shards.iter().any(|shard| shard.name == *name));
        let mut lines = Vec::new();
        for shard in status.shards.iter().filter(|shard| shard.ready) {
            let reported =
                self.0.entry(shard.name.clone()).or_insert_with(|| shard.replication.clone());
            let should_report = shard.replication.as_ref().is_none_or(|now| {
                let is_catching_up =
                    now.hosts.values().any(|it| matches!(it, SyncState::CatchingUp { .. }));
                let has_new_leader =
                    reported.as_ref().is_some_and(|reported| reported.leader != now.leader);
                now.leader.is_some() && (now.settled || is_catching_up || has_new_leader)
            });
            let now = shard.replication.as_ref().map(text);
            if should_report && now != reported.as_ref().map(text) {
                lines.push(format!("{}: {}", shard.name, now.as_deref().unwrap_or("unreplicated")));
                reported.clone_from(&shard.replication);
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use rebalance::ShardStatus;

    use super::*;

    #[test]
    fn a_change_is_reported_once_and_brief_lag_is_ignored() {
        let mut lines = ReplicaReporter::default();
        let mut observe = |leader: &str, third| {
            let (settled, leader) = (third == SyncState::InSync, Some(leader.to_owned()));
            let hosts = [("a", SyncState::InSync), ("b", SyncState::InSync), ("c", third)];
            let hosts = hosts.map(|(host, state)| (host.to_owned(), state)).into();
            let in_sync = 2 + usize::from(settled);
            let replication = Some(ReplicationStatus {
                desired: 3,
                in_sync,
                leader,
                hosts,
                settled,
                ..ReplicationStatus::default()
            });
            let shard =
                ShardStatus { name: "a".into(), ready: true, replication, ..Default::default() };
            lines.observe(&Status { shards: vec![shard], ..Status::default() }).concat()
        };
        for third in [SyncState::InSync, SyncState::Lagging, SyncState::InSync] {
            assert_eq!(observe("a", third), "");
        }
        assert_eq!(
            observe("b", SyncState::Unreachable),
            "a: 2/3 replicas: a, b leader, c unreachable"
        );
        assert!(observe("b", SyncState::CatchingUp { percent: 41 }).ends_with("c catching up 40%"));
        assert_eq!(observe("b", SyncState::CatchingUp { percent: 49 }), "");
        assert_eq!(observe("b", SyncState::InSync), "a: 3/3 replicas: a, b leader, c");
    }
}
