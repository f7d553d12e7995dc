//! Pure. Derives each replica's membership, and the pod's readiness, from the hosts' reports.

use shard_api::{CopyWish, HostState, HostedCopy, Hosts, Roster, Standing};

/// Builds the membership to send to the replica `own`. Unreachable hosts stay in it, because their
/// replicas may still be running.
pub(super) fn roster(server: &str, own: &HostedCopy, hosts: &Hosts) -> Roster {
    let group = hosts.copies_of(server).filter(|(.., copy)| copy.group == own.group);
    let group = group.filter(|(.., copy)| copy.ports.copy != 0);
    let addresses = group.map(|(name, host, copy)| (name.clone(), host.at(copy.ports.copy)));
    let leaders = hosts.leaders(|_, _| true).into_iter();
    let peers = leaders.map(|(server, (host, copy))| (server.clone(), host.at(copy.ports.peer)));
    let CopyWish { version, wanted, max_bytes_per_second } = own.wish.clone();
    let (addresses, peers) = (addresses.collect(), peers.collect());
    Roster { version, addresses, wanted, peers, max_bytes_per_second }
}

/// The shards that are waiting for their replica on this host to be in sync. The pod is ready when
/// there are none, so that the PodDisruptionBudget is accurate even without the operator.
pub(super) fn waiting<'a>(own: &'a HostState, hosts: &Hosts) -> Vec<&'a str> {
    let leaders =
        hosts.leaders(|of, copy| own.copies.get(of).is_some_and(|it| it.group == copy.group));
    let is_served = |server: &String| {
        let Some(said) = leaders.get(server).and_then(|(_, it)| it.state.as_ref()) else {
            return false;
        };
        let id = |host: &String| {
            let copies = if *host == own.name { &own.copies } else { &hosts.0.get(host)?.copies };
            Some(copies.get(server)?.state.as_ref()?.copy)
        };
        let complete = said.followers.iter().filter(|(host, standing)| {
            **standing == Standing::Complete && id(host).is_some_and(|it| said.voters.contains(&it))
        });
        // The leader and two in-sync followers make a full group, even without this replica.
        complete.clone().count() >= 2 || complete.clone().any(|(host, _)| *host == own.name)
    };
    let missing = own.copies.iter().filter(|(server, copy)| !copy.acts() && !is_served(server));
    missing.map(|(server, _)| server.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use handoff::{ClusterId, Incarnation};
    use shard_api::{CopyPorts, CopyState, Host};

    use super::*;

    /// A host with a replica of `kv`. It is the leader if its in-sync followers are given.
    fn host(group: u64, complete: Option<&str>, answers: bool) -> Host {
        let followers = complete.unwrap_or("").chars().map(|it| (it.into(), Standing::Complete));
        let (leads, followers) = (complete.is_some(), followers.collect());
        let copy = HostedCopy {
            incarnation: Incarnation(1),
            group: Some(group),
            ports: CopyPorts { resp: 1, http: 2, peer: 3, copy: 4 },
            wish: CopyWish::default(),
            state: Some(CopyState { leads, followers, voters: vec![0], ..CopyState::default() }),
        };
        Host { address: ([10, 0, 0, 1], 0).into(), answers, copies: [("kv".into(), copy)].into() }
    }

    #[test]
    fn a_pod_is_ready_when_no_shard_waits_for_it() {
        let copies = host(1, None, true).copies;
        let own = HostState { generation: 0, cluster: ClusterId(1), name: "b".into(), copies };
        for (other, is_ready) in [
            (host(1, Some("b"), true), true),
            (host(1, Some("c"), true), false),
            (host(1, Some("cd"), true), true),
            (host(1, Some("bc"), false), false),
            (host(2, Some("bc"), true), false),
        ] {
            let followers = ["c", "d"].map(|name| (name.into(), host(1, None, true)));
            let mut hosts = Hosts([("a".into(), other)].into_iter().chain(followers).collect());
            assert_eq!(waiting(&own, &hosts).is_empty(), is_ready, "{hosts:?}");
            let leader = hosts.0.get_mut("a").unwrap().copies.get_mut("kv").unwrap();
            leader.state.as_mut().unwrap().voters = vec![7];
            assert_eq!(waiting(&own, &hosts), ["kv"], "only voters count");
        }
    }

    #[test]
    fn the_membership_lists_the_replicas_own_group_and_all_leaders() {
        let all = [host(2, Some(""), true), host(2, None, false), host(1, None, true)];
        let hosts = Hosts(["a", "b", "c"].map(String::from).into_iter().zip(all).collect());
        let told = roster("kv", &hosts.0["a"].copies["kv"], &hosts);
        assert_eq!(told.addresses, ["a", "b"].map(|it| (it.into(), "10.0.0.1:4".into())).into());
        assert_eq!(told.peers, [("kv".into(), "10.0.0.1:3".into())].into());
    }
}
