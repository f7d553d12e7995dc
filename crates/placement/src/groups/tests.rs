//! Hosts and shards are identified by number. The ring document lists shard N with incarnation N.

use rebalance::{ClusterState, ServerRole, ServerStatus, Status};
use ring::Placement;
use shard_api::{CopyPorts, CopyState, CopyWish, Host, HostOrder, HostTask};

use super::*;
use crate::view::View;

struct World {
    desired: Desired,
    infrastructure: Infrastructure,
    document: Option<RingDocument>,
    ring: Status,
    hosts: Hosts,
    groups: Groups,
    accepted: Vec<Server>,
}

fn server(number: i32) -> String {
    format!("demo-{number}")
}

/// Three reachable, empty hosts in a cluster with replication factor 3.
fn empty() -> World {
    let shards: Vec<String> = (0..3).map(server).collect();
    let incarnations = [0, 1, 2].map(|number| Incarnation(number).to_string());
    let members = shards.iter().zip(&incarnations).map(|(name, id)| (&**name, &**id));
    let document = RingDocument::bootstrap(&"a".repeat(32), Placement::Classic, 10, members);
    let at = |port| format!("10.0.0.1:{port}");
    let address = ServerAddresses { resp: at(6400), http: at(6401), peer: at(6402) };
    let infrastructure = Infrastructure {
        hosts: shards.iter().cloned().collect(),
        addresses: shards.iter().map(|host| (host.clone(), address.clone())).collect(),
        volumes: shards.iter().cloned().collect(),
        ..Infrastructure::default()
    };
    let replace_after = Duration::from_secs(600);
    let host =
        |last| Host { address: ([10, 0, 0, last], 1).into(), answers: true, copies: [].into() };
    let hosts = Hosts((0..3).map(|number| (server(number.into()), host(number))).collect());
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
fn complete() -> World {
    let mut world = empty();
    for (host, of) in (0..9).map(|number| (number / 3, number % 3)) {
        world.hold(host, of, of.unsigned_abs().into(), Some(5));
        world.state(host, of).leads = host == of;
    }
    world
}

impl World {
    fn host(&mut self, host: i32) -> &mut Host {
        self.hosts.0.get_mut(&server(host)).unwrap()
    }

    fn state(&mut self, host: i32, of: i32) -> &mut CopyState {
        self.host(host).copies.get_mut(&server(of)).unwrap().state.as_mut().unwrap()
    }

    fn hold(&mut self, host: i32, of: i32, incarnation: u128, group: Option<u64>) {
        let state = group.map(|_| CopyState {
            copy: host.unsigned_abs().into(),
            has_data: true,
            voters: vec![0, 1, 2],
            followers: (0..3).map(|number| (server(number), Standing::Complete)).collect(),
            ..CopyState::default()
        });
        let (incarnation, ports) = (Incarnation(incarnation), CopyPorts::default());
        let copy = HostedCopy { incarnation, group, ports, wish: CopyWish::default(), state };
        self.host(host).copies.insert(server(of), copy);
    }

    /// Restarts the host with an empty volume, on which it creates a new unreplicated shard.
    fn lose_volume(&mut self, host: i32) {
        self.host(host).copies.clear();
        self.hold(host, host, 99, None);
    }

    /// The commands for one shard, except membership updates, formatted as `HOST OPERATION`.
    fn orders(&mut self, of: i32) -> Vec<String> {
        let (desired, infrastructure, ring) = (&self.desired, &self.infrastructure, &self.ring);
        let document = self.document.as_ref();
        let view = View { desired, infrastructure, document, ring, is_ring_current: true };
        self.groups.learn(self.hosts.clone(), [], document, Duration::ZERO);
        let orders = self.groups.orders(&view, &self.accepted, || 1);
        let text = |HostOrder { host, task, .. }| match task {
            HostTask::Wish(_) => None,
            HostTask::Join(_, group) => Some(format!("{} Join({group})", &host[5..])),
            task => Some(format!("{} {task:?}", &host[5..])),
        };
        orders.into_iter().filter(|it| it.server == server(of)).filter_map(text).collect()
    }

    fn address(&self, of: i32) -> Option<String> {
        let mut all = self.groups.addresses(&self.desired, &self.infrastructure);
        all.remove(&server(of)).map(|at| at.resp)
    }

    fn facts(&self) -> BTreeMap<String, GroupFacts> {
        self.groups.facts(&self.desired)
    }
}

const NONE: [&str; 0] = [];

#[test]
fn a_shard_is_replicated_only_once_all_routers_can_find_its_leader() {
    let mut world = empty();
    (0..3).for_each(|it| world.hold(it, it, it.unsigned_abs().into(), None));
    world.infrastructure.has_mixed_releases = true;
    assert_eq!(world.orders(0), NONE);
    assert_eq!(world.address(0).unwrap(), "10.0.0.1:6400");
    world.infrastructure.has_mixed_releases = false;
    assert_eq!(world.orders(0), ["0 Found(1)"]);
    world.hold(0, 0, 0, Some(1));
    world.hold(2, 2, 2, Some(1));
    assert_eq!(world.orders(0), ["2 Join(1)"], "host 1 still runs an unreplicated shard");
}

#[test]
fn an_empty_volume_never_wins() {
    for has_document in [true, false] {
        let mut world = complete();
        world.document = world.document.filter(|_| has_document);
        world.lose_volume(0);
        let all = world.hosts.clone();
        world.hosts.0.retain(|name, _| name == "demo-0");
        assert_eq!((world.orders(0), world.address(0)), (vec![], None), "two hosts are down");
        world.hosts = all;
        assert_eq!(world.orders(0), ["0 Discard"]);
        world.host(0).copies.clear();
        world.state(2, 0).leads = true;
        assert_eq!(world.orders(0), ["0 Join(5)"]);
        assert_eq!(world.address(0).unwrap(), "10.0.0.2:0");
    }
}

#[test]
fn a_restored_cluster_prefers_a_lone_replica_only_after_the_loss_is_accepted() {
    let mut world = empty();
    world.document = None;
    world.hold(0, 0, 7, None);
    world.hold(2, 0, 0, Some(5));
    assert_eq!(world.orders(0), ["1 Join(5)"]);
    world.hold(1, 0, 0, Some(5));
    world.state(1, 0).has_data = false;
    assert_eq!(world.orders(0), NONE);

    let (_, incarnation) = world.facts()["demo-0"].loss.clone().unwrap();
    world.accepted.push(Server { name: server(0), incarnation });
    assert_eq!(world.orders(0), ["2 Found(6)"]);
    world.hold(2, 0, 0, Some(6));
    world.state(2, 0).leads = true;
    assert_eq!(world.orders(0), ["0 Discard"]);
}

#[test]
fn the_survivor_is_bootstrapped_only_if_this_exact_loss_is_accepted() {
    let mut world = complete();
    (world.host(0).answers, world.host(1).answers) = (false, false);
    assert_eq!(world.orders(0), NONE);
    let (last, incarnation) = world.facts()["demo-0"].loss.clone().unwrap();
    assert_eq!(last, "demo-2");
    world.accepted.push(Server { name: server(0), incarnation });
    assert_eq!(world.orders(0), ["2 Found(6)"]);
    world.state(2, 0).term += 1;
    assert_eq!(world.orders(0), NONE, "the group has had a quorum since");

    world.hold(2, 0, 0, Some(6));
    world.host(0).answers = true;
    assert_eq!(world.orders(0), NONE, "the new group does not serve yet");
    world.state(2, 0).leads = true;
    assert_eq!(world.orders(0), ["0 Discard"]);
}

#[test]
fn a_shard_that_lost_all_replicas_is_recreated_until_its_data_returns() {
    let mut world = complete();
    world.state(0, 0).leads = false;
    (0..3).for_each(|host| world.state(host, 0).has_data = false);
    world.host(2).answers = false;
    assert_eq!(world.orders(0), NONE);
    world.host(2).answers = true;
    assert_eq!(world.orders(0), ["0 Discard", "1 Discard", "2 Discard"]);
    world.state(1, 0).has_data = true;
    assert_eq!(world.orders(0), NONE, "a disk was mounted just in time");
    (0..3).for_each(|host| drop(world.host(host).copies.remove("demo-0")));
    assert_eq!(world.orders(0), NONE);
    assert_eq!(world.orders(0), ["0 Found(1)"]);

    world.hold(0, 0, 99, Some(9));
    world.state(0, 0).leads = true;
    world.hold(1, 0, 0, Some(5));
    assert_eq!(world.orders(0), ["2 Join(5)"], "a volume with the listed incarnation is back");
}

#[test]
fn the_replicas_of_a_retired_shard_are_discarded() {
    let mut world = complete();
    let (name, role) = (server(3), ServerRole::Leaving);
    world.ring.servers.push(ServerStatus { name, role, ..ServerStatus::default() });
    (0..3).for_each(|host| world.hold(host, 3, 3, Some(5)));
    world.state(0, 3).leads = true;
    assert_eq!(world.orders(3), NONE);
    world.ring.servers[0].role = ServerRole::Retired;
    assert_eq!(world.orders(3), ["0 Discard", "1 Discard", "2 Discard"]);
}

#[test]
fn only_a_group_that_may_hold_data_counts_as_replication() {
    let mut world = complete();
    world.orders(0);
    assert!(world.groups.are_replicated());
    let mut world = empty();
    world.hold(1, 0, 99, Some(5));
    world.orders(0);
    assert!(!world.groups.are_replicated(), "it is a remnant on a retained volume");
}

#[test]
fn no_group_shrinks_to_a_volume_that_is_being_deleted() {
    let mut world = complete();
    world.orders(0);
    world.desired.replication_factor = 1;
    world.infrastructure.terminating_volumes.insert(server(0));
    world.orders(0);
    let wanted = |server: &str| world.facts()[server].wanted.len();
    assert_eq!([wanted("demo-0"), wanted("demo-1")], [3, 1]);
}

#[test]
fn restoring_an_unreplicated_backup_does_not_delete_a_quorum() {
    let mut world = complete();
    world.hold(0, 0, 0, None);
    assert_eq!(world.orders(0), NONE, "the others have no leader yet");
    world.state(2, 0).voters = vec![0];
    world.host(2).answers = false;
    assert_eq!(world.orders(0), NONE, "an unreachable host may have the second voter");
    world.host(2).answers = true;
    assert_eq!(world.orders(0), ["0 Found(6)", "1 Discard", "2 Discard"], "it is dissolved");
}

#[test]
fn a_replica_that_restarts_on_a_running_pod_is_still_present() {
    let mut world = complete();
    world.host(0).copies.get_mut("demo-0").unwrap().state = None;
    world.orders(0);
    assert_eq!(world.facts()["demo-0"].n_present, 3);
    (world.host(1).answers, world.state(2, 0).has_data) = (false, false);
    world.orders(0);
    assert_eq!(world.facts()["demo-0"].n_present, 1);
}
