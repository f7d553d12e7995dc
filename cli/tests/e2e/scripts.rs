//! A cached script survives a restart of the whole cluster, until `SCRIPT FLUSH`. A running one can
//! be stopped.

use std::time::Duration;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::resp::{Client, frame};
use e2e::{scenario, wait};
use resp::redis::script_sha;
use tokio::time::timeout;

const SENT: &str = "return(redis.call('incrby',KEYS[1],ARGV[1]))";
const LOADED: &str = "return(redis.call('get',KEYS[1]))";

#[test]
fn scripts_survive_restarts_until_they_are_flushed() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(1)).await?;
        let mut client = cluster.client().await?;
        // Run the script twice, because one that is used only once is not persisted.
        for sum in ["3", "6"] {
            ensure!(client.words(&format!("EVAL {SENT} 1 k 3")).await? == sum);
        }
        let loaded = client.words(&format!("SCRIPT LOAD {LOADED}")).await?;
        let sent = script_sha(SENT.as_bytes());
        wait_persisted(&cluster, &sent).await?;
        cluster.stop().await?;
        cluster.launch()?;
        cluster.wait_ready().await?;

        let mut client = cluster.client().await?;
        for (command, expected) in [
            (format!("EVALSHA {} 1 k 2", sent.to_uppercase()), "8"),
            ("MULTI".to_owned(), "OK"),
            (format!("EVALSHA {loaded} 1 k"), "QUEUED"),
            ("EXEC".to_owned(), "[8]"),
            (format!("SCRIPT EXISTS {sent} {} {loaded}", "0".repeat(40)), "[1 0 1]"),
            ("FLUSHALL".to_owned(), "OK"),
            (format!("SCRIPT EXISTS {sent}"), "[1]"),
            ("SCRIPT FLUSH".to_owned(), "OK"),
            (format!("SCRIPT EXISTS {sent} {loaded}"), "[0 0]"),
            (format!("EVALSHA {sent} 1 k 2"), "-NOSCRIPT No matching script. Please use EVAL."),
        ] {
            client.require(&command, expected).await?;
        }
        cluster.stop().await
    })
}

#[test]
fn a_flush_covers_the_scripts_that_are_not_yet_persisted() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(1)).await?;
        let mut client = cluster.client().await?;
        let scripts: Vec<String> = (0..200).map(|n| format!("return {n}")).collect();
        let run_twice = |script: &str| vec![frame(&[b"EVAL", script.as_bytes(), b"0"]); 2];
        let mut pipeline: Vec<_> = scripts.iter().flat_map(|script| run_twice(script)).collect();
        pipeline.push(frame(&[b"SCRIPT", b"FLUSH"]));
        // Scripts are persisted in order, so the queue is empty once this one has been.
        let last = "return 'last'";
        pipeline.extend(run_twice(last));
        client.exchange(&pipeline).await?;
        wait_persisted(&cluster, &script_sha(last.as_bytes())).await?;
        for script in &scripts {
            let sha = script_sha(script.as_bytes());
            client.require(&format!("SCRIPT EXISTS {sha}"), "[0]").await?;
        }
        cluster.stop().await
    })
}

#[test]
fn a_new_connection_stops_a_script_that_blocks_the_only_shared_thread() -> anyhow::Result<()> {
    scenario(async {
        let extra_args = ["--max-script-ms", "60000"].map(String::from).into();
        let options = Options { router_threads: 1, extra_args, ..Options::shards(1) };
        for kill in ["CLIENT KILL ID {id}", "SCRIPT KILL", "CLIENT KILL USER default"] {
            let mut cluster = LocalCluster::start(options.clone()).await?;
            // Two workers issue IDs in turn, so their parity tells which has a connection.
            let connect = async || {
                let mut client = cluster.client().await?;
                let id: u64 = client.words("CLIENT ID").await?.parse()?;
                anyhow::Ok((client, id))
            };
            let (mut client, id) = connect().await?;
            client.send(&frame(&[b"EVAL", b"while true do end", b"1", b"key"])).await?;
            let mut admin =
                wait::until("the script blocks its thread", SETTLE_TIMEOUT, async || {
                    let (admin, admin_id) = timeout(Duration::from_secs(2), connect()).await??;
                    ensure!(admin_id % 2 != id % 2, "the script has not started");
                    Ok(admin)
                })
                .await?;
            // A script that has had little CPU time is spared, so a kill may have to be repeated,
            // and then finds no client. It must succeed before the script's own limit.
            wait::until(kill, Duration::from_secs(45), async || {
                let reply = admin.words(&kill.replace("{id}", &id.to_string())).await?;
                ensure!(reply == "OK" || reply.parse::<u32>().is_ok(), "{reply}");
                Ok(())
            })
            .await?;
            if let Ok(reply) = client.read_reply().await {
                ensure!(reply.text().contains("killed"), "{kill}: {}", reply.text());
            }
            admin.require("SET key 1", "OK").await?;
            cluster.stop().await?;
        }
        Ok(())
    })
}

async fn wait_persisted(cluster: &LocalCluster, sha: &str) -> anyhow::Result<()> {
    let shard = cluster.first_shard().await?;
    wait::until("the script is persisted", SETTLE_TIMEOUT, async || {
        Client::connect(&shard).await?.require(&format!("RINGKV.IN 16 EXISTS {sha}"), "1").await
    })
    .await
}
