//! Tests of shard discovery through the Kubernetes API server, and of the admin routes there.

use std::net::SocketAddr;

use crd::names::STORAGE_RESP_PORT;
use handoff::{HandoffId, Incarnation, Shard};
use rebalance::{ClusterState, HandoffState, Preview, Status};
use router::Source;
use serde_json::{Value, json};
use shard_api::{HandoffStatus, Phase, Role, SAMPLED_RECORDS};
use testkit::until;

use crate::admin_api::{AdminApi, KEYS};
use crate::api_server::ApiServer;
use crate::proxy::Proxy;
use crate::servers::background;
use crate::world::{World, key_in, membership, part};

struct Kubernetes {
    api: ApiServer,
    world: World,
    admins: Vec<AdminApi>,
    /// The address that the second shard can move to.
    elsewhere: SocketAddr,
}

impl Kubernetes {
    /// Starts two shards at 127.77.`net`.x. They need separate IPs because the port is fixed.
    fn start(net: u8) -> Self {
        let [first, second, elsewhere] =
            [1, 2, 9].map(|host| SocketAddr::from(([127, 77, net, host], STORAGE_RESP_PORT)));
        let (background, api) = (background(), ApiServer::default());
        let api_server = Some(format!("http://{}", api.start(&background)).parse().expect("a URL"));
        let cluster = "apps/kv".parse().expect("a name");
        let source = Source::Kubernetes { cluster, api_server };
        let world = World::with_source(&background, &[first, second], source);
        let document = membership(&world.shards).document;
        let admins =
            world.shards.iter().map(|it| AdminApi::start(&background, it, &document)).collect();
        Self { api, world, admins, elsewhere }
    }

    /// Waits until the response to `GET /status` with this query has the given state.
    fn status_in(&self, state: ClusterState, query: &str) -> Status {
        let mut status = Status::default();
        until(&format!("the state is {state:?}"), || {
            let response = self.world.get(&format!("/status{query}"));
            status = serde_json::from_value(response.json()).expect("a status");
            status.state == state
        });
        status
    }

    /// Publishes the ring and the endpoints, and waits until the router is ready.
    fn publish_cluster(&self) {
        self.announce(&self.world.shards);
        let ring: Value = serde_json::from_str(&membership(&self.world.shards).document.to_json())
            .expect("a ring is JSON");
        let condition = |kind: &str, status: &str, reason: &str| {
            json!({
                "type": kind, "status": status, "reason": reason, "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            })
        };
        let conditions = [
            condition("Available", "True", "AllArcsServed"),
            condition("Progressing", "False", "AsSpecified"),
        ];
        let status = json!({ "ring": ring, "conditions": conditions });
        self.api.put("kvclusters", "kv", json!({ "spec": { "replicas": 2 }, "status": status }));
        until("the router is ready", || self.world.get("/readyz").status == 200);
    }

    fn announce(&self, shards: &[Proxy]) {
        let endpoint =
            |it: &Proxy| json!({ "hostname": it.shard.id.name, "addresses": [it.address.ip()] });
        let endpoints: Vec<Value> = shards.iter().map(endpoint).collect();
        let slice = json!({ "addressType": "IPv4", "endpoints": endpoints });
        self.api.put("endpointslices", "kv-nodes-x", slice);
    }

    /// Restarts the second shard at another address.
    fn move_second_shard(&self) -> Proxy {
        let moved = self.world.shards[1].restart_at(self.elsewhere);
        self.announce(&[self.world.shards[0].clone(), moved.clone()]);
        moved
    }
}

#[test]
fn discovery_uses_watches_and_never_polls() {
    let kubernetes = Kubernetes::start(1);
    let world = &kubernetes.world;
    let ready = world.get("/readyz");
    assert!(ready.body.contains("not known yet"), "{}", ready.body);
    kubernetes.publish_cluster();
    let mut client = world.client();
    for index in [0, 1] {
        let set = format!("SET {} 1", key_in(part(index, 2)));
        assert_eq!(client.call(&set), "OK");
        assert_eq!(world.shards[index].executed(), [set]);
    }
    until("both watches are open", || kubernetes.api.script().requests.len() >= 4);
    let mut requests = kubernetes.api.script().requests.clone();
    requests.sort_unstable();
    let expected = [
        "list endpointslices kubernetes.io/service-name=kv-nodes",
        "list kvclusters metadata.name=kv",
        "watch endpointslices kubernetes.io/service-name=kv-nodes",
        "watch kvclusters metadata.name=kv",
    ];
    assert_eq!(requests, expected);
}

#[test]
fn a_moved_shard_is_followed_and_a_missing_endpoint_is_remembered() {
    let kubernetes = Kubernetes::start(2);
    let world = &kubernetes.world;
    kubernetes.publish_cluster();
    let (first, second) = (key_in(part(0, 2)), key_in(part(1, 2)));
    let mut client = world.client();
    assert_eq!(client.call(&format!("SET {second} 1")), "OK");

    kubernetes.announce(&world.shards[..1]);
    assert_eq!(client.call(&format!("SET {first} 1")), "OK");
    assert_eq!(client.call(&format!("GET {second}")), "1", "the old address is still used");
    assert_eq!(world.get("/readyz").status, 200);

    let moved = kubernetes.move_second_shard();
    until("the new address is used", || {
        assert_eq!(client.call(&format!("GET {second}")), "1");
        !moved.executed().is_empty()
    });
}

#[test]
fn the_last_table_is_kept_while_the_api_server_is_down() {
    let kubernetes = Kubernetes::start(3);
    let world = &kubernetes.world;
    kubernetes.publish_cluster();
    kubernetes.api.set_down(true);
    until("both watches are lost", || kubernetes.api.script().refusals >= 2);
    let key = key_in(part(1, 2));
    let mut client = world.client();
    assert_eq!(client.call(&format!("SET {key} 1")), "OK");
    assert_eq!(world.get("/readyz").status, 200);
    let moved = kubernetes.move_second_shard();
    kubernetes.api.set_down(false);
    until("the router connects to the new address", || moved.state().handshakes > 0);
    assert_eq!(client.call(&format!("GET {key}")), "1");
}

#[test]
fn status_comes_from_the_shards_and_changes_require_kubectl() {
    let kubernetes = Kubernetes::start(4);
    let world = &kubernetes.world;
    let before = world.get("/status").body;
    assert!(before.contains("has not seen KvCluster apps/kv yet"), "{before}");
    kubernetes.publish_cluster();
    kubernetes.status_in(ClusterState::Converged, "?count=false");
    assert!(kubernetes.admins.iter().all(|admin| admin.script().counts.is_empty()));
    let status = kubernetes.status_in(ClusterState::Converged, "");
    let count = rebalance::KeyCount { keys: KEYS, bytes: 10 * KEYS };
    assert_eq!(status.total(), rebalance::Total::Complete(count));
    let shards: Vec<_> = status.shards.iter().map(|one| (&*one.name, one.ready)).collect();
    assert_eq!(shards, [("kv-0", true), ("kv-1", true)]);
    assert_eq!(status.shards[1].address, Some(world.shards[1].address.to_string()));
    let share: f64 = status.shards.iter().map(|shard| shard.ring_share).sum();
    assert!((share - 1.0).abs() < 1e-9, "{share}");
    for (method, path, expected) in [
        ("POST", "/scale", "kubectl scale kvcluster/kv -n apps"),
        ("POST", "/add-server", "--replicas=3"),
        ("POST", "/remove-server", "--replicas=1"),
        ("POST", "/accept-data-loss", "kubectl annotate"),
    ] {
        let response = world.http(method, path, &[], b"");
        assert_eq!(response.status, 409, "{path}");
        assert!(response.body.contains(expected), "{path}: {}", response.body);
    }
}

#[test]
fn a_plan_counts_or_samples_the_moves_and_names_the_command() {
    let kubernetes = Kubernetes::start(21);
    let world = &kubernetes.world;
    assert_eq!(world.get("/plan?shards=1").status, 503);
    kubernetes.publish_cluster();
    let leaver = kubernetes.status_in(ClusterState::Converged, "").shards.remove(1);
    for (query, is_sampled) in [("", false), ("&estimate=true", true)] {
        let plan = world.get(&format!("/plan?shards=1{query}")).json();
        let plan: Preview = serde_json::from_value(plan).expect("a preview");
        assert_eq!((plan.from, plan.to, plan.keys), (2, 1, leaver.count.expect("a count").keys));
        assert_eq!((plan.leaving, plan.refused), (vec![leaver.name.clone()], vec![]));
        assert_eq!(
            plan.command.as_deref(),
            Some("kubectl scale kvcluster/kv -n apps --replicas=1")
        );
        let limit = kubernetes.admins[1].script().counts.pop().flatten();
        assert_eq!(limit == Some(SAMPLED_RECORDS), is_sampled);
    }
    assert_eq!(world.get("/plan?shards=4").json()["joining"], json!(["kv-2", "kv-3"]));
    for (path, expected) in [
        ("/plan", "/plan?shards=5"),
        ("/plan?shards=-1", "/plan?shards=5"),
        ("/plan?shards=3&estimate=maybe", "estimate=true"),
        ("/plan?shards=0", "1 to 256 shards, not 0"),
        ("/plan?shards=257", "1 to 256 shards, not 257"),
        ("/status?count=7", "count=false"),
    ] {
        let response = world.get(path);
        assert!(response.status == 400 && response.body.contains(expected), "{}", response.body);
    }
}

#[test]
fn handoffs_are_followed_without_the_operator() {
    let kubernetes = Kubernetes::start(22);
    kubernetes.publish_cluster();
    kubernetes.status_in(ClusterState::Converged, "");
    let source = kubernetes.admins[0].script().state.clone();
    let mut handoff = HandoffStatus {
        id: HandoffId(1),
        role: Role::Target,
        peer: source.shard,
        ranges: source.owned.ranges(),
        epoch: 3,
        phase: Phase::Receiving,
        finished: false,
        keys_moved: 40,
        keys_total: 0,
        bytes_moved: 400,
        bytes_total: 0,
        error: None,
    };
    kubernetes.admins[1].script().state.handoffs = vec![handoff.clone()];
    let rebalance = kubernetes.status_in(ClusterState::Moving, "").rebalance.expect("a rebalance");
    let pair = &rebalance.pairs[0];
    assert_eq!((&*pair.source, &*pair.target, pair.keys_moved), ("kv-0", "kv-1", 40));
    assert_eq!(rebalance.handoffs[0].state, HandoffState::Copying);

    (handoff.phase, handoff.finished) = (Phase::Refused, true);
    kubernetes.admins[1].script().state.handoffs = vec![handoff];
    let last = kubernetes.status_in(ClusterState::Converged, "").last_rebalance;
    assert_eq!(last.expect("a rebalance").handoffs[0].state, HandoffState::Cancelled);
}

#[test]
fn a_hung_shard_and_a_lost_volume_are_noticed_without_the_operator() {
    let kubernetes = Kubernetes::start(23);
    kubernetes.admins[1].script().hangs = true;
    kubernetes.publish_cluster();
    let status = kubernetes.status_in(ClusterState::Blocked, "");
    let shards: Vec<_> =
        status.shards.iter().map(|it| (it.ready, it.count.is_some_and(|it| it.keys > 0))).collect();
    assert_eq!(shards, [(true, true), (false, false)]);
    assert!(status.reasons[0].starts_with("kv-1 is unreachable"), "{:?}", status.reasons);

    let lost = {
        let script = &mut *kubernetes.admins[1].script();
        let empty = Shard { name: "kv-1".into(), incarnation: Incarnation(99) };
        (script.hangs, script.state.owned) = (false, ring::RangeMap::default());
        std::mem::replace(&mut script.state.shard, empty)
    };
    assert_eq!(kubernetes.status_in(ClusterState::Lost, "").lost[0].shard, lost);
}
