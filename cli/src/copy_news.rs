//! Pure. The copies of servers in words: how they stand, and what has changed.

use std::collections::BTreeMap;

use rebalance::{Copies, Status};
use shard_api::Standing;

/// Filling is told in steps of so many percent.
const PERCENT_STEP: u8 = 10;

/// As `2/3 copies: kv-0 leads, kv-1, kv-2 filling 40 %`.
pub(crate) fn text(copies: &Copies) -> String {
    let hosts = copies.hosts.iter().map(|(host, standing)| match standing {
        _ if copies.leader.as_ref() == Some(host) => format!("{host} leads"),
        Standing::Complete => host.clone(),
        Standing::Filling { percent } => {
            format!("{host} filling {} %", percent - percent % PERCENT_STEP)
        }
        Standing::Behind if copies.leader.is_none() => format!("{host} has data"),
        Standing::Empty => format!("{host} empty"),
        Standing::Behind => format!("{host} behind"),
        Standing::Different => format!("{host} different"),
        Standing::Away => format!("{host} away"),
    });
    format!(
        "{}/{} copies: {}",
        copies.complete,
        copies.wanted,
        hosts.collect::<Vec<_>>().join(", ")
    )
}

/// What was told last of each server.
#[derive(Debug, Default)]
pub(crate) struct CopyNews(BTreeMap<String, Option<Copies>>);

impl CopyNews {
    /// Tells new leaders, how filling goes on, and when all is well again. What lasts of other
    /// trouble is among the reasons of a status.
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
                news.push(format!("{}: {}", server.name, now.as_deref().unwrap_or("one copy")));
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
    fn a_change_is_told_once_and_a_short_lag_not_at_all() {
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
        assert_eq!(tell("b", Standing::Away), "a: 2/3 copies: a, b leads, c away");
        assert!(tell("b", Standing::Filling { percent: 41 }).ends_with("c filling 40 %"));
        assert_eq!(tell("b", Standing::Filling { percent: 49 }), "");
        assert_eq!(tell("b", Standing::Complete), "a: 3/3 copies: a, b leads, c");
    }
}
