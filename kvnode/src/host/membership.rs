//! Pure. Derives each replica's membership, and the pod's readiness, from the hosts' reports.

use shard_api::{
    DesiredMembership, ExitedLeader, HostState, HostedReplica, Hosts, Membership, ReplicaState,
    SyncState,
};

/// Builds the membership to send to the replica `own`. Unreachable hosts stay in it, because their
/// replicas may still be running.
pub(super) fn membership(shard: &str, own: &HostedReplica, hosts: &Hosts) -> Membership {
    let group = hosts.replicas_of(shard).filter(|(.., replica)| replica.group == own.group);
    let group: Vec<_> = group.filter(|(.., replica)| replica.ports.raft != 0).collect();
    let exited_leaders = group.iter().filter_map(|(.., replica)| replica.exited_leader).collect();
    let addresses = group
        .into_iter()
        .map(|(name, host, replica)| (name.clone(), host.address_of(replica.ports.raft)));
    let leaders = hosts.leaders(|_, _| true).into_iter();
    let peers = leaders
        .map(|(shard, (host, replica))| (shard.clone(), host.address_of(replica.ports.peer)));
    let DesiredMembership { version, voters, max_bytes_per_second } = own.desired.clone();
    let (addresses, peers) = (addresses.collect(), peers.collect());
    let holders = hosts.replicas_of(shard).map(|(name, ..)| name).chain(&voters);
    let volumes =
        holders.filter_map(|name| Some((name.clone(), hosts.reachable(name)?.volume.clone()?)));
    Membership {
        volumes: volumes.collect(),
        version,
        addresses,
        desired_voters: voters,
        peers,
        exited_leaders,
        max_bytes_per_second,
        ..Membership::default()
    }
}

/// Returns the notice to publish after a child process has exited, given the last state that was
/// reported on its port. That may be the state of an earlier host's child, which is still running.
pub(super) fn exit_notice(last: &ReplicaState, process_id: Option<u32>) -> Option<ExitedLeader> {
    let notice = ExitedLeader { replica_id: last.replica_id, term: last.term };
    (last.is_leader && last.process_id == process_id).then_some(notice)
}

/// Returns the shards that still need this host's replica to catch up. The pod is ready only when
/// the list is empty, so the PodDisruptionBudget blocks unsafe evictions even while the operator is
/// down.
pub(super) fn waiting_shards<'a>(own: &'a HostState, hosts: &Hosts) -> Vec<&'a str> {
    let leaders = hosts.leaders(|shard, replica| {
        own.replicas.get(shard).is_some_and(|it| it.group == replica.group)
    });
    let is_covered = |shard: &String| {
        let Some(state) = leaders.get(shard).and_then(|(_, it)| it.state.as_ref()) else {
            return false;
        };
        let id = |host: &String| {
            let replicas =
                if *host == own.name { &own.replicas } else { &hosts.0.get(host)?.replicas };
            Some(replicas.get(shard)?.state.as_ref()?.replica_id)
        };
        let in_sync = state.followers.iter().filter(|(host, sync_state)| {
            **sync_state == SyncState::InSync
                && id(host).is_some_and(|it| state.voters.contains(&it))
        });
        // The leader and two in-sync followers make a full group, even without this replica.
        in_sync.clone().count() >= 2 || in_sync.clone().any(|(host, _)| *host == own.name)
    };
    let missing =
        own.replicas.iter().filter(|(shard, replica)| !replica.is_leader() && !is_covered(shard));
    missing.map(|(shard, _)| shard.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use handoff::{ClusterId, Incarnation};
    use shard_api::{Host, ReplicaPorts};

    use super::*;

    /// A host with a replica of `kv`. If `in_sync` is given, the replica is the leader, and each
    /// character names an in-sync follower.
    fn host(group: u64, in_sync: Option<&str>, is_reachable: bool) -> Host {
        let followers = in_sync.unwrap_or("").chars().map(|it| (it.into(), SyncState::InSync));
        let (is_leader, followers) = (in_sync.is_some(), followers.collect());
        let replica = HostedReplica {
            incarnation: Incarnation(1),
            group: Some(group),
            ports: ReplicaPorts { resp: 1, http: 2, peer: 3, raft: 4 },
            desired: DesiredMembership::default(),
            exited_leader: None,
            state: Some(ReplicaState {
                is_leader,
                followers,
                voters: vec![0],
                ..ReplicaState::default()
            }),
        };
        Host {
            address: ([10, 0, 0, 1], 0).into(),
            is_reachable,
            refusal: None,
            volume: None,
            replicas: [("kv".into(), replica)].into(),
        }
    }

    #[test]
    fn a_pod_is_ready_when_no_shard_waits_for_it() {
        let replicas = host(1, None, true).replicas;
        let own = HostState {
            generation: 0,
            cluster: ClusterId(1),
            name: "b".into(),
            replicas,
            volume: None,
        };
        for (other, is_ready) in [
            (host(1, Some("b"), true), true),
            (host(1, Some("c"), true), false),
            (host(1, Some("cd"), true), true),
            (host(1, Some("bc"), false), false),
            (host(2, Some("bc"), true), false),
        ] {
            let followers = ["c", "d"].map(|name| (name.into(), host(1, None, true)));
            let mut hosts = Hosts([("a".into(), other)].into_iter().chain(followers).collect());
            assert_eq!(waiting_shards(&own, &hosts).is_empty(), is_ready, "{hosts:?}");
            let leader = hosts.0.get_mut("a").unwrap().replicas.get_mut("kv").unwrap();
            leader.state.as_mut().unwrap().voters = vec![7];
            assert_eq!(waiting_shards(&own, &hosts), ["kv"], "only voters count");
        }
    }

    #[test]
    fn only_the_exit_of_the_leaders_own_process_is_announced_and_only_to_its_group() {
        let follower =
            ReplicaState { replica_id: 5, term: 3, process_id: Some(7), ..ReplicaState::default() };
        assert_eq!(exit_notice(&follower, Some(7)), None);
        let leader = ReplicaState { is_leader: true, ..follower };
        assert_eq!(exit_notice(&leader, Some(8)), None);

        let mut exited = host(1, None, true);
        exited.replicas.get_mut("kv").unwrap().exited_leader = exit_notice(&leader, Some(7));
        let hosts = Hosts([("a".into(), exited)].into());
        let notices = |group| {
            membership("kv", &host(group, None, true).replicas["kv"], &hosts).exited_leaders
        };
        assert_eq!(notices(1), [ExitedLeader { replica_id: 5, term: 3 }]);
        assert_eq!(notices(2), []);
    }

    #[test]
    fn the_membership_lists_the_replicas_own_group_and_all_leaders() {
        let all = [host(2, Some(""), true), host(2, None, false), host(1, None, true)];
        let hosts = Hosts(["a", "b", "c"].map(String::from).into_iter().zip(all).collect());
        let result = membership("kv", &hosts.0["a"].replicas["kv"], &hosts);
        assert_eq!(result.addresses, ["a", "b"].map(|it| (it.into(), "10.0.0.1:4".into())).into());
        assert_eq!(result.peers, [("kv".into(), "10.0.0.1:3".into())].into());
    }
}
