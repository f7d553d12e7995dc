//! A cached script survives a restart of the whole cluster, until `SCRIPT FLUSH`.

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::resp::Client;
use e2e::{scenario, wait};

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
        let name = format!("EVAL return(redis.sha1hex(ARGV[1])) 0 {SENT}");
        let sent = client.words(&name).await?;
        let loaded = client.words(&format!("SCRIPT LOAD {LOADED}")).await?;
        let shard = cluster.first_shard().await?;
        wait::until("the script is persisted", SETTLE_TIMEOUT, async || {
            let mut shard = Client::connect(&shard).await?;
            let found = shard.words(&format!("RINGKV.IN 16 EXISTS {sent}")).await?;
            ensure!(found == "1", "{found}");
            Ok(())
        })
        .await?;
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
