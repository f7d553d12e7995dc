//! Tests of shard discovery through the Kubernetes API server.

use std::net::SocketAddr;

use crd::names::STORAGE_RESP_PORT;
use rebalance::{ClusterState, Status};
use router::{Config, Router, Source};
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::api_server::ApiServer;
use crate::fake::FakeShard;
use crate::world::{World, any_port, background, key_in, membership, part, start_shards, until};

struct Kubernetes {
    api: ApiServer,
    world: World,
    /// The address that the second shard can move to.
    elsewhere: SocketAddr,
}

impl Kubernetes {
    /// Starts two shards at 127.77.`net`.x. They need separate IPs because the port is fixed.
    fn start(net: u8) -> Self {
        let [first, second, elsewhere] =
            [1, 2, 9].map(|host| SocketAddr::from(([127, 77, net, host], STORAGE_RESP_PORT)));
        let (background, api) = (background(), ApiServer::default());
        let shards = start_shards(&background, &[first, second]);
        let api_server = Some(format!("http://{}", api.start(&background)).parse().expect("a URL"));
        let cluster = "apps/kv".parse().expect("a name");
        let mut config =
            Config::new(any_port(), any_port(), Source::Kubernetes { cluster, api_server });
        config.threads = 1;
        let router = Router::start(config).expect("the router starts");
        let memberships = watch::Sender::new(membership(&shards));
        Self { api, world: World { shards, router, memberships }, elsewhere }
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

    fn announce(&self, shards: &[FakeShard]) {
        let endpoint =
            |it: &FakeShard| json!({ "hostname": it.name, "addresses": [it.address.ip()] });
        let endpoints: Vec<Value> = shards.iter().map(endpoint).collect();
        let slice = json!({ "addressType": "IPv4", "endpoints": endpoints });
        self.api.put("endpointslices", "kv-nodes-x", slice);
    }

    /// Restarts the second shard at another address.
    fn move_second_shard(&self) -> FakeShard {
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
fn status_comes_from_the_operator_and_changes_require_kubectl() {
    let kubernetes = Kubernetes::start(4);
    let world = &kubernetes.world;
    let before = world.get("/status").body;
    assert!(before.contains("has not seen KvCluster apps/kv yet"), "{before}");
    kubernetes.publish_cluster();
    let status: Status = serde_json::from_value(world.get("/status").json()).expect("a status");
    assert_eq!(status.state, ClusterState::Converged);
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
        ("GET", "/plan?servers=5", "`ringkv ring`"),
    ] {
        let response = world.http(method, path, &[], b"");
        assert_eq!(response.status, 409, "{path}");
        assert!(response.body.contains(expected), "{path}: {}", response.body);
    }
}
