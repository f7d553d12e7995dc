//! All keys of a colocated database stay on one shard through every change.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use anyhow::{Context as _, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::resp::Client;
use e2e::status::Status;
use e2e::{scenario, wait};
use serde_json::json;

/// Counts a round, and stores it under a key that the script has not declared.
const SCRIPT: &str = "return(redis.call('set','round:'..redis.call('incr','{s}cripts'),1))";
const ROUNDS_BEFORE_CHANGE: u64 = 20;

#[test]
fn scripts_and_transactions_over_any_keys_survive_a_move_and_a_restart() -> anyhow::Result<()> {
    scenario(async {
        let extra_args = vec!["--colocate-db=2".to_owned()];
        let mut cluster = LocalCluster::start(Options { extra_args, ..Options::shards(3) }).await?;
        let first = owner(&cluster.status().await?).context("database 2 has no shard")?;

        let (n_rounds, stopped) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(false)));
        let client = client_in(&cluster, 2).await?;
        let load =
            tokio::task::spawn_local(run_rounds(client, Rc::clone(&n_rounds), Rc::clone(&stopped)));
        wait_for_rounds(&n_rounds).await?;
        cluster.change("/remove-server", json!({ "name": first })).await?;
        let second = owner(&cluster.wait_settled(2).await?);
        ensure!(second.as_ref().is_some_and(|second| *second != first), "{second:?}");
        wait_for_rounds(&n_rounds).await?;
        stopped.set(true);
        load.await??;

        cluster.stop().await?;
        cluster.options = Options::shards(2);
        cluster.launch()?;
        ensure!(owner(&cluster.wait_ready().await?) == second);
        check_contents(&cluster, n_rounds.get()).await?;
        cluster.stop().await
    })
}

#[test]
fn a_database_changes_its_placement_only_once_it_is_empty() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(2)).await?;
        client_in(&cluster, 2).await?.require("MSET a 1 b 2", "OK").await?;
        for (option, is_colocated) in [("--colocate-db=2", true), ("--no-colocate-db=2", false)] {
            cluster.stop().await?;
            cluster.options.extra_args = vec![option.to_owned()];
            cluster.launch()?;
            cluster.wait_ready().await?;
            let is_refused = |status: &Status| {
                status.colocation_refusals.iter().any(|it| it.contains("is not empty"))
            };
            cluster.wait_status("the change is refused", SETTLE_TIMEOUT, is_refused).await?;
            let mut client = client_in(&cluster, 2).await?;
            client.require("INCR b", "3").await?;
            // A job queue works although the change is refused.
            client.require("LPUSH queue:default job", "1").await?;
            client.require("BRPOP queue:low queue:default 0", "[queue:default job]").await?;
            client.require("FLUSHDB", "OK").await?;

            let has_changed = |status: &Status| owner(status).is_some() == is_colocated;
            cluster.wait_status("the placement changes", SETTLE_TIMEOUT, has_changed).await?;
            client.require("MSET a 1 b 2", "OK").await?;
            client.require("MSETNX a 1 c 3", "0").await?;
        }
        cluster.stop().await
    })
}

#[test]
fn scripts_and_transactions_switch_to_and_from_colocated_databases() -> anyhow::Result<()> {
    scenario(async {
        let extra_args = vec!["--colocate-db=1,2".to_owned(), "--pipeline-order=strict".to_owned()];
        let mut cluster = LocalCluster::start(Options { extra_args, ..Options::shards(3) }).await?;
        let script = "redis.call('SELECT',ARGV[1])return(redis.call('INCR',KEYS[1]))";
        for from in 0..3 {
            let mut client = client_in(&cluster, from).await?;
            for to in 0..3 {
                let call = format!("EVAL {script} 1 {{a}}n {to}");
                client.require(&call, &(from + 1).to_string()).await?;
            }
        }
        let mut client = client_in(&cluster, 1).await?;
        for (queued, replies) in [
            (&["DEL {a}n", "SELECT 0", "GET {a}n", "SET b 1"][..], "[1 OK 3 OK]"),
            (&["SELECT 2", "KEYS *", "SELECT 1"], "[OK [{a}n] OK]"),
        ] {
            client.require("MULTI", "OK").await?;
            for line in queued {
                client.require(line, "QUEUED").await?;
            }
            client.require("EXEC", replies).await?;
        }
        client.require("DBSIZE", "0").await?;

        // The script leaves its slot, and the transaction without keys must not overtake it.
        let script = "redis.call('INCR','n')return(redis.call('SELECT',0))";
        client.send(format!("EVAL \"{script}\" 0\r\nMULTI\r\nEXEC\r\n").as_bytes()).await?;
        let reply = client.read_reply().await?;
        ensure!(reply.text() == "OK", "{reply:?}");
        cluster.stop().await
    })
}

fn owner(status: &Status) -> Option<String> {
    status.colocated_databases.iter().find(|it| it.database == 2)?.shard.clone()
}

async fn client_in(cluster: &LocalCluster, database: u8) -> anyhow::Result<Client> {
    let mut client = cluster.client().await?;
    client.require(&format!("SELECT {database}"), "OK").await?;
    Ok(client)
}

async fn wait_for_rounds(n_rounds: &Cell<u64>) -> anyhow::Result<()> {
    let wanted = n_rounds.get() + ROUNDS_BEFORE_CHANGE;
    wait::until("the client makes progress", SETTLE_TIMEOUT, async || {
        ensure!(n_rounds.get() >= wanted, "only {} rounds", n_rounds.get());
        Ok(())
    })
    .await
}

/// Runs a script and a transaction per round, and checks that each is applied exactly once.
async fn run_rounds(
    mut client: Client,
    n_rounds: Rc<Cell<u64>>,
    stopped: Rc<Cell<bool>>,
) -> anyhow::Result<()> {
    while !stopped.get() {
        client.require(&format!("EVAL {SCRIPT} 0"), "OK").await?;
        for line in ["WATCH {s}cripts left", "MULTI", "INCR left", "INCR {r}ight"] {
            client.words(line).await?;
        }
        let reply = client.call(&[b"EXEC"]).await?;
        n_rounds.set(n_rounds.get() + 1);
        let counts: Vec<_> = reply.items().iter().map(|item| item.text()).collect();
        ensure!(counts == vec![n_rounds.get().to_string(); 2], "{reply:?}");
    }
    Ok(())
}

async fn check_contents(cluster: &LocalCluster, n_rounds: u64) -> anyhow::Result<()> {
    let (mut client, mut other) = (client_in(cluster, 2).await?, client_in(cluster, 0).await?);
    for key in ["{s}cripts", "left", "{r}ight"] {
        client.require(&format!("GET {key}"), &n_rounds.to_string()).await?;
    }
    other.require("SET left 0", "OK").await?;
    client.require("MOVE left 0", "0").await?;
    client.require("MOVE {r}ight 0", "1").await?;
    other.require("COPY {r}ight copy DB 2", "1").await?;
    client.require("GET copy", &n_rounds.to_string()).await?;
    client.require("DBSIZE", &(n_rounds + 3).to_string()).await?;
    let rounds: BTreeSet<_> = (1..=n_rounds).map(|n| format!("round:{n}").into_bytes()).collect();
    ensure!(client.scan(&["MATCH", "round:*"]).await? == rounds);
    ensure!(client.call(&[b"KEYS", b"round:*"]).await?.items().len() == rounds.len());
    let mut picked = BTreeSet::new();
    for _ in 0..20 {
        picked.insert(client.words("RANDOMKEY").await?);
    }
    ensure!(picked.len() > 1, "RANDOMKEY always returned {picked:?}");
    client.require("FLUSHDB", "OK").await?;
    client.require("DBSIZE", "0").await?;
    other.require("DBSIZE", "2").await
}
