//! An import from a Redis Cluster that migrates a slot and fails over.

use anyhow::{Context, Result};
use e2e::cluster::free_address;
use e2e::contents::{Contents, Record};
use e2e::redis_server::{Flavor, PASSWORD, RedisServer};
use e2e::resp::Client;
use e2e::scenario;

use super::pause::{pausing, require_paused};
use super::{
    await_reply, await_value, cut_over, import_of, require_contents, require_failure, run, target,
};

/// For each primary, its slots and a hash tag whose slot is among them.
const PRIMARIES: [(&str, &str); 3] = [("0 5460", "b"), ("5461 10922", "c"), ("10923 16383", "a")];
const SLOT_OF_B: u16 = 3_300;

struct Node {
    server: RedisServer,
    client: Client,
    id: String,
}

/// Starts three primaries, and a replica of the third.
async fn start_nodes() -> Result<Vec<Node>> {
    let mut nodes = Vec::<Node>::new();
    for index in 0..=PRIMARIES.len() {
        let bus = free_address()?;
        let (_, bus_port) = bus.rsplit_once(':').context("no port")?;
        let arguments = [
            "--cluster-enabled",
            "yes",
            "--cluster-port",
            bus_port,
            "--repl-diskless-sync-delay",
            "0",
        ];
        let server = RedisServer::start(Flavor::Redis, &arguments).await?.context("no server")?;
        let mut client = server.client().await?;
        run(&mut client, &format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1)).await?;
        if let Some((slots, _)) = PRIMARIES.get(index) {
            run(&mut client, &format!("CLUSTER ADDSLOTSRANGE {slots}")).await?;
        }
        for node in &mut nodes {
            let meet = format!("CLUSTER MEET 127.0.0.1 {} {bus_port}", server.port());
            run(&mut node.client, &meet).await?;
        }
        let id = client.words("CLUSTER MYID").await?;
        nodes.push(Node { server, client, id });
    }
    for node in &mut nodes {
        await_reply(&mut node.client, "CLUSTER INFO", |it| it.contains("state:ok")).await?;
    }
    let replicate = format!("CLUSTER REPLICATE {}", nodes[2].id);
    run(&mut nodes[3].client, &replicate).await?;
    Ok(nodes)
}

async fn migrate(from: &mut Node, to: &Node, key: &str) -> Result<()> {
    let migrate = format!("MIGRATE 127.0.0.1 {} {key} 0 60000 AUTH {PASSWORD}", to.server.port());
    from.client.require(&migrate, "OK").await
}

#[test]
fn a_check_adds_up_the_commands_of_primaries_and_replicas() -> Result<()> {
    scenario(Box::pin(async {
        if !Flavor::Redis.is_installed() {
            return Ok(());
        }
        let mut nodes = start_nodes().await?;
        for node in &mut nodes {
            run(&mut node.client, "LASTSAVE").await?;
        }
        await_reply(&mut nodes[0].client, "CLUSTER NODES", |it| it.contains("slave")).await?;
        let checked = import_of(&nodes[0].server).arg("--check").json().await?;
        assert_eq!(checked["missing_commands"]["lastsave"], nodes.len());
        Ok(())
    }))
}

#[test]
fn a_cluster_is_followed_through_a_slot_migration_and_a_failover() -> Result<()> {
    scenario(Box::pin(async {
        if !Flavor::Redis.is_installed() {
            return Ok(());
        }
        let (mut nodes, cluster) = tokio::try_join!(start_nodes(), target())?;
        for (node, (_, tag)) in nodes.iter_mut().zip(PRIMARIES) {
            run(&mut node.client, &format!("MSET {{{tag}}}1 1 {{{tag}}}2 1")).await?;
        }
        let [first, second, third, replica] = &mut nodes[..] else { unreachable!() };
        let set_slot =
            |what: &str, node: &Node| format!("CLUSTER SETSLOT {SLOT_OF_B} {what} {}", node.id);
        run(&mut second.client, &set_slot("IMPORTING", first)).await?;
        run(&mut first.client, &set_slot("MIGRATING", second)).await?;
        migrate(first, second, "{b}1").await?;
        let import = import_of(&third.server).url(&cluster);
        require_failure(&import, "migrating slots").await?;
        let importer = import.arg("--follow").spawn()?;
        await_value(&cluster, "{b}1", "1").await?;
        run(&mut second.client, "ASKING; INCR {b}1").await?;
        await_value(&cluster, "{b}1", "2").await?;

        migrate(first, second, "{b}2").await?;
        let assign = set_slot("NODE", second);
        run(&mut second.client, &assign).await?;
        run(&mut first.client, &assign).await?;
        run(&mut second.client, "INCR {b}2; DEL {c}2").await?;

        await_reply(&mut replica.client, "INFO replication", |it| it.contains("link_status:up"))
            .await?;
        e2e::process::send(third.server.id(), e2e::process::Signal::KILL)?;
        run(&mut replica.client, "CLUSTER FAILOVER TAKEOVER").await?;
        // The others take long to declare a node failed.
        for node in [first, second, &mut *replica] {
            let forget = format!("CLUSTER FORGET {}", third.id);
            await_reply(&mut node.client, &forget, |reply| reply == "OK").await?;
        }
        await_reply(&mut replica.client, "MSET {a}1 5 {a}2 6", |reply| reply == "OK").await?;

        cut_over(&cluster, importer).await?;
        let expected = [("{a}1", "5"), ("{a}2", "6"), ("{b}1", "2"), ("{b}2", "2"), ("{c}1", "1")];
        let expected = expected.map(|(key, value)| ((0, key.into()), Record::string(value)));
        require_contents(&cluster, &Contents::from(expected)).await
    }))
}

#[test]
fn a_pause_holds_through_a_failover() -> Result<()> {
    scenario(Box::pin(async {
        if !Flavor::Redis.is_installed() {
            return Ok(());
        }
        let (mut nodes, cluster) = tokio::try_join!(start_nodes(), target())?;
        let [_, _, third, replica] = &mut nodes[..] else { unreachable!() };
        run(&mut third.client, "SET {a}1 1").await?;
        await_reply(&mut third.client, "CLUSTER NODES", |it| it.contains("slave")).await?;
        await_reply(&mut replica.client, "DBSIZE", |it| it == "1").await?;
        let _importer = import_of(&third.server).url(&cluster).arg("--follow").spawn()?;
        await_value(&cluster, "{a}1", "1").await?;
        pausing(&cluster, &third.server).json().await?;
        run(&mut replica.client, "CLUSTER FAILOVER TAKEOVER").await?;
        await_reply(&mut replica.client, "CLUSTER INFO", |it| it.contains("state:ok")).await?;
        require_paused(&replica.server).await
    }))
}
