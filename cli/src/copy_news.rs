//! Pure. Formats the state of a shard's replicas, and decides which changes to report.

use std::collections::BTreeMap;

use rebalance::{Copies, Status};
use shard_api::Standing;

/// Snapshot transfer progress is rounded down to a multiple of this percentage.
const PERCENT_STEP: u8 = 10;

/// Formats a replica group, as in `2/3 replicas: kv-0 leader, kv-1, kv-2 catching up 40%`.
pub(crate) fn text(copies: &Copies) -> String {
    let hosts = copies.hosts.iter().map(|(host, standing)| match standing {
        _ if copies.leader.as_ref() == Some(host) => format!("{host} leader"),
        Standing::Complete => host.clone(),
        Standing::Filling { percent } => {
            format!("{host} catching up {}%", percent - percent % PERCENT_STEP)
        }
        Standing::Behind if copies.leader.is_none() => format!("{host} has data"),
        Standing::Empty => format!("{host} empty"),
        Standing::Behind => format!("{host} lagging"),
        Standing::Different => format!("{host} diverged"),
        Standing::Away => format!("{host} unreachable"),
    });
    format!(
        "{}/{} replicas: {}",
        copies.complete,
        copies.wanted,
        hosts.collect::<Vec<_>>().join(", ")
    )
}

/// The last reported replication state of each shard.
#[derive(Debug, Default)]
pub(crate) struct CopyNews(BTreeMap<String, Option<Copies>>);

impl CopyNews {
    /// Returns a line for each shard that has a new leader, has made snapshot progress, or is back
    /// in sync. Other lasting problems are reported through the reasons in the status.
    pub(crate) fn observe(&mut self, status: &Status) -> Vec<String> {
        self.0.retain(|name, _| status.servers.iter().any(|server| server.name == *name));
        let mut news = Vec::new();
        for server in status.servers.iter().filter(|server| server.ready) {
            let told = self.0.entry(server.name.clone()).or_insert_with(|| server.copies.clone());
            let is_worth = server.copies.as_ref().is_none_or(|now| {
                let fills = now.hosts.values().any(|it| matches!(it, Standing::Filling { .. }));
                let has_new_leader = told.as_ref().is_some_and(|told| told.leader != now.leader);
                now.leader.is_some() && (now.settled || fills || has_new_leader)
            });
            let now = server.copies.as_ref().map(text);
            if is_worth && now != told.as_ref().map(text) {
                news.push(format!("{}: {}", server.name, now.as_deref().unwrap_or("unreplicated")));
                told.clone_from(&server.copies);
            }
        }
        news
    }
}

#[cfg(test)]
mod tests {
    use rebalance::ServerStatus;

    use super::*;

    #[test]
    fn a_change_is_reported_once_and_brief_lag_is_ignored() {
        let mut news = CopyNews::default();
        let mut tell = |leader: &str, third| {
            let (settled, leader) = (third == Standing::Complete, Some(leader.to_owned()));
            let hosts = [("a", Standing::Complete), ("b", Standing::Complete), ("c", third)];
            let hosts = hosts.map(|(host, standing)| (host.to_owned(), standing)).into();
            let complete = 2 + usize::from(settled);
            let copies = Some(Copies { wanted: 3, complete, leader, hosts, settled, last: None });
            let server =
                ServerStatus { name: "a".into(), ready: true, copies, ..Default::default() };
            news.observe(&Status { servers: vec![server], ..Status::default() }).concat()
        };
        for third in [Standing::Complete, Standing::Behind, Standing::Complete] {
            assert_eq!(tell("a", third), "");
        }
        assert_eq!(tell("b", Standing::Away), "a: 2/3 replicas: a, b leader, c unreachable");
        assert!(tell("b", Standing::Filling { percent: 41 }).ends_with("c catching up 40%"));
        assert_eq!(tell("b", Standing::Filling { percent: 49 }), "");
        assert_eq!(tell("b", Standing::Complete), "a: 3/3 replicas: a, b leader, c");
    }
}
