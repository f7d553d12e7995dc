use crd::api::api_resource;
use k8s_openapi::api::discovery::v1::Endpoint;
use kube::core::ObjectMeta;
use serde_json::{Value, json};
use shard_api::{Host, ReplicaState};

use super::*;

fn watch_state() -> WatchState {
    WatchState::new("apps/demo".parse().expect("a name"))
}

fn document(epoch: u64, cluster: char) -> RingDocument {
    let incarnation = "f".repeat(32);
    let members = [("demo-0", incarnation.as_str())];
    let cluster = cluster.to_string().repeat(32);
    let document = RingDocument::bootstrap(&cluster, ring::Placement::Classic, 4, members);
    RingDocument { epoch, ..document.expect("a ring").bootstrapped() }
}

fn object(epoch: u64, cluster: char) -> DynamicObject {
    let ring: Value = serde_json::from_str(&document(epoch, cluster).to_json()).expect("JSON");
    DynamicObject::new("demo", &api_resource()).data(json!({ "status": { "ring": ring } }))
}

fn slice(name: &str, endpoints: &[(&str, &str)]) -> EndpointSlice {
    let endpoints = endpoints.iter().map(|(name, address)| Endpoint {
        hostname: Some((*name).to_owned()),
        addresses: vec![(*address).to_owned()],
        ..Endpoint::default()
    });
    let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
    EndpointSlice { metadata, endpoints: endpoints.collect(), ..EndpointSlice::default() }
}

/// Asserts that there is a new membership with this generation, epoch and shard addresses.
fn check(watch_state: &mut WatchState, generation: u64, epoch: u64, shards: &[(&str, &str)]) {
    let membership = watch_state.membership().expect("another membership");
    assert_eq!((membership.generation, membership.document.epoch), (generation, epoch));
    let found: Vec<(&str, &str)> =
        membership.shards.iter().map(|(name, at)| (&**name, &*at.resp)).collect();
    assert_eq!(found, shards);
    assert_eq!(watch_state.membership(), None, "each membership is returned once");
}

/// The state of a router that has observed a cluster with one shard.
fn started() -> WatchState {
    let mut watch_state = watch_state();
    watch_state.apply_cluster_event(Event::Init).expect("no error");
    watch_state.apply_cluster_event(Event::InitApply(object(5, 'a'))).expect("a ring");
    watch_state.apply_cluster_event(Event::InitDone).expect("it is there");
    assert_eq!(watch_state.membership(), None, "no endpoints are known yet");
    watch_state.apply_slice_event(&Event::Init);
    watch_state.apply_slice_event(&Event::InitApply(slice("x", &[("demo-0", "10.0.0.1")])));
    assert_eq!(watch_state.membership(), None, "the list is not complete yet");
    watch_state.apply_slice_event(&Event::InitDone);
    check(&mut watch_state, 1, 5, &[("demo-0", "10.0.0.1:6400")]);
    watch_state
}

#[test]
fn each_change_gives_a_new_membership() {
    let mut watch_state = started();
    watch_state.apply_slice_event(&Event::Apply(slice("y", &[("demo-1", "10.0.0.2")])));
    check(&mut watch_state, 2, 5, &[("demo-0", "10.0.0.1:6400"), ("demo-1", "10.0.0.2:6400")]);
    watch_state.apply_cluster_event(Event::Apply(object(6, 'a'))).expect("a ring");
    check(&mut watch_state, 3, 6, &[("demo-0", "10.0.0.1:6400"), ("demo-1", "10.0.0.2:6400")]);
    watch_state.apply_slice_event(&Event::Delete(slice("y", &[])));
    check(&mut watch_state, 4, 6, &[("demo-0", "10.0.0.1:6400")]);
    watch_state.apply_cluster_event(Event::Apply(object(6, 'a'))).expect("a ring");
    assert_eq!(watch_state.membership(), None, "nothing has changed");
}

#[test]
fn a_relist_takes_effect_atomically() {
    let mut watch_state = started();
    watch_state.apply_slice_event(&Event::Init);
    watch_state.apply_slice_event(&Event::InitApply(slice("z", &[("demo-1", "10.0.0.2")])));
    assert_eq!(watch_state.membership(), None);
    watch_state.apply_slice_event(&Event::InitDone);
    // A ring member keeps its last address, because it may come back there.
    check(&mut watch_state, 2, 5, &[("demo-0", "10.0.0.1:6400"), ("demo-1", "10.0.0.2:6400")]);
}

#[test]
fn the_ring_is_kept_when_the_resource_has_no_usable_one() {
    let mut watch_state = started();
    let check_kept = |watch_state: &mut WatchState, event, expected: &str| {
        let error = watch_state.apply_cluster_event(event).expect_err("no newer ring");
        assert!(error.contains(expected), "{error}");
        assert_eq!(watch_state.membership(), None);
        assert_eq!(watch_state.observed().document.as_deref(), Some(&document(5, 'a')));
    };
    let empty = DynamicObject::new("demo", &api_resource()).data(json!({}));
    check_kept(&mut watch_state, Event::Apply(empty), "no ring document yet");
    check_kept(&mut watch_state, Event::Apply(object(9, 'b')), "another cluster");
    check_kept(&mut watch_state, Event::Apply(object(4, 'a')), "epoch 5 to 4");
    check_kept(&mut watch_state, Event::Delete(object(5, 'a')), "there is no KvCluster apps/demo");
    assert!(watch_state.observed().object.is_none());
    watch_state.apply_cluster_event(Event::Init).expect("no error");
    check_kept(&mut watch_state, Event::InitDone, "there is no KvCluster apps/demo");
}

#[test]
fn a_shard_is_routed_to_the_last_leader_of_its_newest_group() {
    let mut watch_state = started();
    assert_eq!(watch_state.hosts(), None, "unreplicated clusters are not polled");
    let mut replicated = object(5, 'a');
    replicated.data["spec"] = json!({ "copies": 3 });
    watch_state.apply_cluster_event(Event::Apply(replicated)).expect("a ring");
    assert_eq!(watch_state.hosts().expect("pods").1["demo-0"].to_string(), "10.0.0.1:6401");
    let leader = |host, incarnation, group_and_term: Option<(u64, u64)>| {
        let (group, term) = group_and_term.unzip();
        let state =
            term.map(|term| ReplicaState { is_leader: true, term, ..ReplicaState::default() });
        let (incarnation, (ports, desired)) =
            (handoff::Incarnation(incarnation), Default::default());
        let copies = [(
            "demo-0".into(),
            HostedReplica { incarnation, group, ports, desired, exited_leader: None, state },
        )];
        let (address, replicas) = (([10, 0, 0, host], 1).into(), copies.into());
        Hosts(
            [(
                String::new(),
                Host { address, is_reachable: true, refusal: None, volume: None, replicas },
            )]
            .into(),
        )
    };
    watch_state.set_hosts(leader(2, u128::MAX, Some((6, 2))));
    check(&mut watch_state, 2, 5, &[("demo-0", "10.0.0.2:0")]);
    let former = [(5, 9), (6, 1)].map(|group_and_term| leader(3, u128::MAX, Some(group_and_term)));
    for stale in former.into_iter().chain([Hosts::default(), leader(3, 1, None)]) {
        watch_state.set_hosts(stale);
        assert_eq!(watch_state.membership(), None);
    }
    let mut follower = leader(3, u128::MAX, Some((6, 3)));
    for replica in follower.0.values_mut().flat_map(|host| host.replicas.values_mut()) {
        replica.state.as_mut().expect("a state").is_leader = false;
    }
    watch_state.set_hosts(follower);
    let informed = watch_state.membership().expect("a follower's term is news");
    assert_eq!((informed.terms["demo-0"], &*informed.shards["demo-0"].resp), (3, "10.0.0.2:0"));
    watch_state.set_hosts(leader(1, u128::MAX, None));
    check(&mut watch_state, 4, 5, &[("demo-0", "10.0.0.1:0")]);
}
