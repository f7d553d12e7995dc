//! Hosts and shards are identified by number. The ring document lists shard N with incarnation N.

use capacity::Volume;
use rebalance::{ClusterState, ShardRole, ShardStatus, Status};
use ring::Placement;
use shard_api::{
    DesiredMembership, Host, HostCommand, HostOperation, Refusal, ReplicaPorts, ReplicaState,
};

use super::*;
use crate::view::View;

struct World {
    desired: Desired,
    infrastructure: Infrastructure,
    document: Option<RingDocument>,
    ring: Status,
    hosts: Hosts,
    groups: Groups,
    accepted: Vec<Shard>,
}

fn shard(number: i32) -> String {
    format!("demo-{number}")
}

/// Three reachable, empty hosts in a cluster with replication factor 3.
fn empty() -> World {
    let shards: Vec<String> = (0..3).map(shard).collect();
    let incarnations = [0, 1, 2].map(|number| Incarnation(number).to_string());
    let members = shards.iter().zip(&incarnations).map(|(name, id)| (&**name, &**id));
    let document = RingDocument::bootstrap(&"a".repeat(32), Placement::Classic, 10, members);
    let at = |port| format!("10.0.0.1:{port}");
    let address = ShardAddresses { resp: at(6400), http: at(6401), peer: at(6402) };
    let infrastructure = Infrastructure {
        hosts: shards.iter().cloned().collect(),
        addresses: shards.iter().map(|host| (host.clone(), address.clone())).collect(),
        volumes: shards.iter().cloned().collect(),
        ..Infrastructure::default()
    };
    let replace_after = Duration::from_secs(600);
    let host = |octet| Host {
        address: ([10, 0, 0, octet], 1).into(),
        is_reachable: true,
        refusal: None,
        volume: None,
        replicas: [].into(),
    };
    let hosts = Hosts((0..3).map(|number| (shard(number.into()), host(number))).collect());
    World {
        desired: Desired { shards, replication_factor: 3, replace_after, ..Desired::default() },
        infrastructure,
        document: Some(document.unwrap().bootstrapped()),
        ring: Status { state: ClusterState::Converged, ..Status::default() },
        hosts,
        groups: Groups::default(),
        accepted: Vec::new(),
    }
}

/// Each host has a replica of every shard, in group 5, and leads its own shard.
fn replicated() -> World {
    let mut world = empty();
    for (host, shard_number) in (0..9).map(|number| (number / 3, number % 3)) {
        world.add_replica(host, shard_number, shard_number.unsigned_abs().into(), Some(5));
        world.state(host, shard_number).is_leader = host == shard_number;
    }
    world
}

impl World {
    fn host(&mut self, host: i32) -> &mut Host {
        self.hosts.0.get_mut(&shard(host)).unwrap()
    }

    fn state(&mut self, host: i32, shard_number: i32) -> &mut ReplicaState {
        self.host(host).replicas.get_mut(&shard(shard_number)).unwrap().state.as_mut().unwrap()
    }

    fn add_replica(&mut self, host: i32, shard_number: i32, incarnation: u128, group: Option<u64>) {
        let state = group.map(|_| ReplicaState {
            replica_id: host.unsigned_abs().into(),
            has_data: true,
            voters: vec![0, 1, 2],
            followers: (0..3).map(|number| (shard(number), SyncState::InSync)).collect(),
            ..ReplicaState::default()
        });
        let (incarnation, ports) = (Incarnation(incarnation), ReplicaPorts::default());
        let replica = HostedReplica {
            incarnation,
            group,
            ports,
            desired: DesiredMembership::default(),
            exited_leader: None,
            state,
        };
        self.host(host).replicas.insert(shard(shard_number), replica);
    }

    /// Restarts the host with an empty volume, on which it creates a new unreplicated shard.
    fn lose_volume(&mut self, host: i32) {
        self.host(host).replicas.clear();
        self.add_replica(host, host, 99, None);
    }

    /// The commands for one shard, except membership updates, formatted as `HOST OPERATION`.
    fn commands(&mut self, shard_number: i32) -> Vec<String> {
        let (desired, infrastructure, ring) = (&self.desired, &self.infrastructure, &self.ring);
        let document = self.document.as_ref();
        let view = View { desired, infrastructure, document, ring, is_ring_current: true };
        self.groups.observe(self.hosts.clone(), [], document, Duration::ZERO);
        let commands = self.groups.commands(&view, &self.accepted, || 1);
        let text = |HostCommand { host, operation, .. }| match operation {
            HostOperation::Configure(_) => None,
            HostOperation::Join(_, group) => Some(format!("{} Join({group})", &host[5..])),
            operation => Some(format!("{} {operation:?}", &host[5..])),
        };
        commands.into_iter().filter(|it| it.shard == shard(shard_number)).filter_map(text).collect()
    }

    fn address(&self, shard_number: i32) -> Option<String> {
        let mut all = self.groups.addresses(&self.desired, &self.infrastructure);
        all.remove(&shard(shard_number)).map(|at| at.resp)
    }

    fn observed(&self) -> BTreeMap<String, ObservedGroup> {
        self.groups.observed(&self.desired)
    }
}

const NONE: [&str; 0] = [];

#[test]
fn a_shard_is_replicated_only_once_all_routers_can_find_its_leader() {
    let mut world = empty();
    (0..3).for_each(|it| world.add_replica(it, it, it.unsigned_abs().into(), None));
    world.infrastructure.has_mixed_releases = true;
    assert_eq!(world.commands(0), NONE);
    assert_eq!(world.address(0).unwrap(), "10.0.0.1:6400");
    world.infrastructure.has_mixed_releases = false;
    assert_eq!(world.commands(0), ["0 Bootstrap(1)"]);
    world.add_replica(0, 0, 0, Some(1));
    world.add_replica(2, 2, 2, Some(1));
    assert_eq!(world.commands(0), ["2 Join(1)"], "host 1 still runs an unreplicated shard");
}

#[test]
fn a_shard_on_an_empty_volume_never_replaces_its_replica_group() {
    for has_document in [true, false] {
        let mut world = replicated();
        world.document = world.document.filter(|_| has_document);
        world.lose_volume(0);
        let all = world.hosts.clone();
        world.hosts.0.retain(|name, _| name == "demo-0");
        assert_eq!((world.commands(0), world.address(0)), (vec![], None), "two hosts are down");
        world.hosts = all;
        assert_eq!(world.commands(0), ["0 Discard"]);
        world.host(0).replicas.clear();
        world.state(2, 0).is_leader = true;
        assert_eq!(world.commands(0), ["0 Join(5)"]);
        assert_eq!(world.address(0).unwrap(), "10.0.0.2:0");
    }
}

#[test]
fn the_ring_is_recovered_without_a_dead_host_once_every_shard_has_a_leader() {
    let mut world = replicated();
    world.document = None;
    world.host(0).is_reachable = false;
    assert_eq!(world.commands(0), NONE);
    assert_eq!(world.address(1), None, "shard 0 has no leader yet");
    world.state(2, 0).is_leader = true;
    assert_eq!(world.commands(0), NONE);
    assert_eq!(world.address(0).unwrap(), "10.0.0.2:0");

    world.infrastructure.volumes.insert(shard(3));
    assert!(world.address(1).is_some(), "the volume of a removed shard is not needed");
    world.desired.shards.push(shard(3));
    assert_eq!(world.address(1), None, "that volume may hold a shard without other replicas");
    world.infrastructure.volumes.remove("demo-3");
    assert!(world.address(1).is_some(), "a new shard is not needed either");
}

#[test]
fn a_restored_cluster_prefers_a_lone_replica_only_after_the_loss_is_accepted() {
    let mut world = empty();
    world.document = None;
    world.add_replica(0, 0, 7, None);
    world.add_replica(2, 0, 0, Some(5));
    assert_eq!(world.commands(0), ["1 Join(5)"]);
    world.add_replica(1, 0, 0, Some(5));
    world.state(1, 0).has_data = false;
    assert_eq!(world.commands(0), NONE);

    let (_, incarnation) = world.observed()["demo-0"].loss.clone().unwrap();
    world.accepted.push(Shard { name: shard(0), incarnation });
    assert_eq!(world.commands(0), ["2 Bootstrap(6)"]);
    world.add_replica(2, 0, 0, Some(6));
    world.state(2, 0).is_leader = true;
    assert_eq!(world.commands(0), ["0 Discard"]);
}

#[test]
fn the_survivor_is_bootstrapped_only_if_this_exact_loss_is_accepted() {
    let mut world = replicated();
    (world.host(0).is_reachable, world.host(1).is_reachable) = (false, false);
    assert_eq!(world.commands(0), NONE);
    let (survivor, incarnation) = world.observed()["demo-0"].loss.clone().unwrap();
    assert_eq!(survivor, "demo-2");
    world.accepted.push(Shard { name: shard(0), incarnation });
    assert_eq!(world.commands(0), ["2 Bootstrap(6)"]);
    world.state(2, 0).term += 1;
    assert_eq!(world.commands(0), NONE, "the group has had a quorum since");

    world.add_replica(2, 0, 0, Some(6));
    world.host(0).is_reachable = true;
    assert_eq!(world.commands(0), NONE, "the new group does not serve yet");
    world.state(2, 0).is_leader = true;
    assert_eq!(world.commands(0), ["0 Discard"]);
}

#[test]
fn a_loss_is_neither_offered_nor_accepted_while_a_host_refuses_to_report() {
    let mut world = replicated();
    (world.host(0).is_reachable, world.host(1).is_reachable) = (false, false);
    assert_eq!(world.commands(0), NONE);
    let (_, incarnation) = world.observed()["demo-0"].loss.clone().unwrap();
    world.accepted.push(Shard { name: shard(0), incarnation });
    for refusal in [Refusal::Token, Refusal::Tls] {
        world.host(1).refusal = Some(refusal);
        assert_eq!(world.commands(0), NONE);
        let group = &world.observed()["demo-0"];
        assert!(group.loss.is_none() && group.status.survivor.is_none(), "{group:?}");
        // A new planner has never seen the replicas of that host.
        world.host(1).replicas.clear();
        world.groups = Groups::default();
    }
    world.host(1).refusal = None;
    assert_eq!(world.commands(0), ["2 Bootstrap(6)"]);
}

#[test]
fn a_shard_that_lost_all_replicas_is_recreated_until_its_data_returns() {
    let mut world = replicated();
    world.state(0, 0).is_leader = false;
    (0..3).for_each(|host| world.state(host, 0).has_data = false);
    world.host(2).is_reachable = false;
    assert_eq!(world.commands(0), NONE);
    world.host(2).is_reachable = true;
    assert_eq!(world.commands(0), ["0 Discard", "1 Discard", "2 Discard"]);
    world.state(1, 0).has_data = true;
    assert_eq!(world.commands(0), NONE, "a disk was mounted just in time");
    (0..3).for_each(|host| drop(world.host(host).replicas.remove("demo-0")));
    assert_eq!(world.commands(0), NONE);
    assert_eq!(world.commands(0), ["0 Bootstrap(1)"]);

    world.add_replica(0, 0, 99, Some(9));
    world.state(0, 0).is_leader = true;
    world.add_replica(1, 0, 0, Some(5));
    assert_eq!(world.commands(0), ["2 Join(5)"], "a volume with the listed incarnation is back");
}

#[test]
fn the_replicas_of_a_retired_shard_are_discarded() {
    let mut world = replicated();
    let (name, role) = (shard(3), ShardRole::Leaving);
    world.ring.shards.push(ShardStatus { name, role, ..ShardStatus::default() });
    (0..3).for_each(|host| world.add_replica(host, 3, 3, Some(5)));
    world.state(0, 3).is_leader = true;
    assert_eq!(world.commands(3), NONE);
    world.ring.shards[0].role = ShardRole::Retired;
    assert_eq!(world.commands(3), ["0 Discard", "1 Discard", "2 Discard"]);
}

#[test]
fn only_a_group_that_may_hold_data_counts_as_replication() {
    let mut world = replicated();
    world.commands(0);
    assert!(world.groups.has_replicated_shards());
    let mut world = empty();
    world.add_replica(1, 0, 99, Some(5));
    world.commands(0);
    assert!(!world.groups.has_replicated_shards(), "an unlisted incarnation must not count");
}

#[test]
fn no_group_shrinks_to_a_volume_that_is_being_deleted() {
    let mut world = replicated();
    world.commands(0);
    world.desired.replication_factor = 1;
    world.infrastructure.terminating_volumes.insert(shard(0));
    world.commands(0);
    let desired_hosts = |shard: &str| world.observed()[shard].desired_hosts.len();
    assert_eq!([desired_hosts("demo-0"), desired_hosts("demo-1")], [3, 1]);
}

#[test]
fn restoring_an_unreplicated_backup_does_not_delete_a_quorum() {
    let mut world = replicated();
    world.add_replica(0, 0, 0, None);
    assert_eq!(world.commands(0), NONE, "the others have no leader yet");
    world.state(2, 0).voters = vec![0];
    world.host(2).is_reachable = false;
    assert_eq!(world.commands(0), NONE, "an unreachable host may have the second voter");
    world.host(2).is_reachable = true;
    assert_eq!(
        world.commands(0),
        ["0 Bootstrap(6)", "1 Discard", "2 Discard"],
        "one voter is no quorum"
    );
}

#[test]
fn a_replica_that_restarts_on_a_running_pod_is_still_present() {
    let mut world = replicated();
    world.host(0).replicas.get_mut("demo-0").unwrap().state = None;
    world.commands(0);
    assert_eq!(world.observed()["demo-0"].n_present, 3);
    (world.host(1).is_reachable, world.state(2, 0).has_data) = (false, false);
    world.commands(0);
    assert_eq!(world.observed()["demo-0"].n_present, 1);
}

#[test]
fn a_replica_is_rebuilt_only_once_its_volume_has_room() {
    let mut world = replicated();
    let stores = [(shard(0), 100)].into();
    world.host(0).volume = Some(capacity::Volume { stores, ..capacity::Volume::with_room(1_000) });
    world.host(2).replicas.remove("demo-0");
    world.host(2).volume = Some(capacity::Volume::with_room(99));
    assert_eq!(world.commands(0), NONE);
    let shortage = world.observed()["demo-0"].shortage.clone().unwrap();
    assert!(shortage.contains("disk space or memory on demo-2"), "{shortage}");
    world.host(2).volume = Some(capacity::Volume::with_room(100));
    assert_eq!(world.commands(0), ["2 Join(5)"]);
}

#[test]
fn a_volume_that_is_not_measured_yet_is_no_larger_than_the_others() {
    for (room, expected) in [(99, vec![]), (100, vec!["2 Join(5)"])] {
        let mut world = replicated();
        let stores = [(shard(0), 100)].into();
        world.host(0).volume =
            Some(capacity::Volume { stores, ..capacity::Volume::with_room(room) });
        world.host(2).replicas.remove("demo-0");
        assert_eq!(world.commands(0), expected);
    }
}

#[test]
fn a_replica_that_waits_for_space_is_not_reported_as_unreachable() {
    let mut world = empty();
    for host in 0..3 {
        world.add_replica(host, host, host.unsigned_abs().into(), Some(5));
        world.state(host, host).is_leader = true;
        let stores = [(shard(host), 60)].into();
        world.host(host).volume = Some(Volume { stores, ..Volume::with_room(100) });
    }
    assert_eq!(world.commands(0), NONE);
    let group = &world.observed()[&shard(0)];
    assert!(group.shortage.is_some() && group.status.hosts.keys().eq([&shard(0)]), "{group:?}");
}
