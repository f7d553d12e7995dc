//! Shell. The shortest manifest gives a safe cluster, and the defaults that make it so surprise no
//! client of an earlier release.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use e2e::history::unix_ms;
use e2e::outage::Victim;
use e2e::resp::Client;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::image_roll::wait_image;
use super::replication::{install_release, keep_behavior};
use super::small;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, has_reason};
use crate::harness::forward::Forward;
use crate::harness::load::{self, Load};
use crate::harness::namespace::{exclusive_scenario, scenario};
use crate::harness::{operator, pod, secrets, wait};

const LOAD: load::Settings = load::Settings { keys: 2_000, value_bytes: 100, rate: 100 };
/// The Redis and HTTP ports of the replica of the first shard. Those of the others follow.
const FIRST_REPLICA_PORTS: (u16, u16) = (7_000, 7_300);

#[test]
fn a_minimal_manifest_is_closed_replicated_and_scalable() -> anyhow::Result<()> {
    scenario("minimal", |namespace| {
        let cluster = Cluster::apply_verbatim(namespace, "demo", &json!({ "replicas": 3 }))?;
        wait_size(&cluster, 3, "3/3")?;
        for router in cluster.pods("router")?.keys() {
            require_closed(&cluster, router, (6_379, 5_000), "/keys")?;
        }
        for (name, shard) in cluster.pods("node")?.keys().zip([0, 1, 2]) {
            let (resp, http) = FIRST_REPLICA_PORTS;
            require_closed(&cluster, name, (resp + shard, http + shard), "/admin/v1/state")?;
        }

        let mut load = Load::start_with_password(&cluster, LOAD)?;
        let (lost, since_ms) = (cluster.pod("demo-1")?, unix_ms());
        cluster.kubectl.run(&["delete", "pvc", "data-demo-1", "--wait=false"])?;
        pod::kill(cluster.settings, &cluster.kubectl, &lost)?;
        cluster.wait_replaced(&lost)?;
        wait_size(&cluster, 3, "3/3")?;
        load.record_outage(Victim::Everything, since_ms);
        for (n_shards, copies) in [(5, "3/3"), (2, "1/1"), (3, "3/3")] {
            cluster.scale(n_shards)?;
            wait_size(&cluster, n_shards, copies)?;
        }
        cluster.wait_warning("ReplicationFactorLowered")?;
        load.finish().map(drop)
    })
}

#[test]
fn an_anonymous_cluster_opens_only_its_routers_and_no_namespace() -> anyhow::Result<()> {
    scenario("anonymous", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &small(1))?;
        cluster.require_replies(&[("SET a 1", "OK")])?;
        require_closed(&cluster, "demo-0", (6_400, 6_401), "/admin/v1/state")?;
        wait_open_ports(&cluster, &json!({ "demo-nodes": [6403] }))?;
        namespace.kubectl.apply(&denial())?;
        wait_open_ports(&cluster, &json!({ "demo-nodes": [], "demo-router": [] }))?;
        namespace.kubectl.run(&["delete", "networkpolicy", "deny"])?;
        wait_open_ports(&cluster, &json!({ "demo-nodes": [6403] }))?;

        cluster.patch_spec(&json!({ "allowAnonymous": false }))?;
        cluster.wait_settled(1)?;
        cluster.wait_routers()?;
        require_login(&cluster)
    })
}

#[test]
fn an_upgrade_locks_nobody_out_and_a_rollback_opens_nothing() -> anyhow::Result<()> {
    exclusive_scenario("defaults-upgrade", |namespace| {
        let (settings, kubectl) = (namespace.settings, &namespace.kubectl);
        let Some((previous, chart)) = &settings.previous_release else {
            stages::skips::record("RINGKV_PREVIOUS_IMAGE and its chart are not set");
            return Ok(());
        };
        let _restore = install_release(settings, previous, chart)?;
        kubectl.apply(&denial())?;
        secrets::apply(kubectl, "users", [("users", "shop write:1 one\nfeed read:2 two\n")])?;
        let router = json!({ "replicas": 1 });
        let spec = json!({ "replicas": 3, "storage": { "size": "1Gi" }, "router": router });
        let open = Cluster::start(namespace, "open", &spec)?;
        let spec = json!({ "replicas": 1, "auth": { "usersSecret": "users" }, "router": router });
        let confined = Cluster::start(namespace, "confined", &spec)?;
        open.require_replies(&[("SET a 1", "OK")])?;
        let require_unchanged = || {
            open.require_replies(&[("GET a", "1")])?;
            wait_size(&open, 3, "1/1")?;
            require_login(&confined)?;
            require_shared_channels(&confined)
        };
        let pods = pod_uids(&open)?;

        operator::upgrade(settings, "charts/ringkv", &settings.image)?;
        for cluster in [&open, &confined] {
            let is_held = |it: &Value| has_reason(it, "UpgradeHeld", "DefaultsChanged");
            cluster.wait("the upgrade is held", SETTLE_TIMEOUT, is_held)?;
        }
        require_unchanged()?;
        wait_open_ports(&open, &json!({ "open-nodes": [6403], "open-router": [6379, 5000] }))?;
        ensure!(pod_uids(&open)? == pods, "a pod of a held cluster was replaced");

        let arrive = |image: &str| {
            for cluster in [&open, &confined] {
                wait_image(cluster, image)?;
                cluster.wait_condition("Ready", "True", SETTLE_TIMEOUT)?;
                cluster.wait_routers()?;
            }
            require_unchanged()
        };
        keep_behavior(&open)?;
        keep_behavior(&confined)?;
        arrive(&settings.image)?;
        let new = Cluster::apply_verbatim(namespace, "new", &json!({ "replicas": 1 }))?;
        new.wait_settled(1)?;

        operator::roll_back(settings)?;
        arrive(previous)?;
        new.wait_condition("Degraded", "True", SETTLE_TIMEOUT)?;
        require_login(&new)
    })
}

fn denial() -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": { "name": "deny" },
        "spec": { "podSelector": {}, "policyTypes": ["Ingress"] },
    })
}

fn wait_size(cluster: &Cluster, n_shards: usize, copies: &str) -> anyhow::Result<()> {
    cluster.wait_settled(n_shards)?;
    let has_copies = |it: &Value| it["status"]["copies"] == copies;
    cluster.wait(&format!("{copies} replicas"), SETTLE_TIMEOUT, has_copies).map(drop)
}

fn pod_uids(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let pods = cluster.pods("node")?.into_values().chain(cluster.pods("router")?.into_values());
    Ok(pods.map(|it| pod::uid(&it).to_owned()).collect())
}

/// Waits until the cluster's policies, by name, admit anyone to exactly these ports.
fn wait_open_ports(cluster: &Cluster, expected: &Value) -> anyhow::Result<()> {
    wait::until("the network policies follow", SETTLE_TIMEOUT, || {
        let policies = cluster.kubectl.list(&["networkpolicies", &cluster.selector()])?;
        let found = policies.iter().map(|policy| {
            let rules = policy["spec"]["ingress"].as_array().into_iter().flatten();
            let ports =
                rules.filter(|it| it["from"].is_null()).flat_map(|it| it["ports"].as_array());
            (pod::name(policy), ports.flatten().map(|it| &it["port"]).collect::<Vec<_>>())
        });
        let found = json!(found.collect::<BTreeMap<_, _>>());
        ensure!(found == *expected, "{found}");
        Ok(())
    })
}

fn require_login(cluster: &Cluster) -> anyhow::Result<()> {
    let password = secrets::text(&cluster.kubectl, &format!("{}-auth", cluster.name), "password")?;
    // A router with the previous template may still be draining.
    wait::until("a login is required", SETTLE_TIMEOUT, || {
        let replies = cluster.redis(&["GET a", &format!("AUTH {password}")])?;
        ensure!(replies[0].starts_with("-NOAUTH") && replies[1] == "OK", "{replies:?}");
        Ok(())
    })
}

fn require_shared_channels(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.with_client(async |subscriber| {
        subscriber.require("AUTH feed two", "OK").await?;
        subscriber.words("SUBSCRIBE news").await?;
        let publish =
            || cluster.require_replies(&[("AUTH shop one", "OK"), ("PUBLISH news x", "1")]);
        std::thread::scope(|scope| scope.spawn(publish).join()).ok().context("it panicked")?
    })
}

/// Checks that a pod's Redis and HTTP ports refuse a client without credentials.
fn require_closed(
    cluster: &Cluster,
    pod: &str,
    (resp, http): (u16, u16),
    path: &str,
) -> anyhow::Result<()> {
    let target = format!("pod/{pod}");
    let (resp, http) = (Forward::to(cluster, &target, resp)?, Forward::to(cluster, &target, http)?);
    e2e::scenario(async {
        let mut client = Client::connect(&format!("127.0.0.1:{}", resp.port)).await?;
        for command in ["GET a", "SET a 2", "FLUSHALL"] {
            let reply = client.words(command).await?;
            ensure!(reply.starts_with("-NOAUTH"), "{pod} answers {command} with {reply}");
        }
        let mut stream =
            BufReader::new(TcpStream::connect(format!("127.0.0.1:{}", http.port)).await?);
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes())
            .await?;
        let mut status = String::new();
        stream.read_line(&mut status).await?;
        ensure!(status.contains(" 401 "), "{pod} answers {path} with {status}");
        Ok(())
    })
}
