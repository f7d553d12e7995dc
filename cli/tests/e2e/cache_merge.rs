//! A cluster whose cache is full can shrink.

use std::time::Duration;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options};
use e2e::disk::Disk;
use e2e::random::Random;
use e2e::resp::Client;
use e2e::scenario;
use e2e::wait::until;
use serde_json::{Value, json};

/// Such a volume has room for 56 MiB, and evicts at half of that.
const VOLUME_BYTES: usize = 256 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_cluster_shrinks_by_evicting_but_only_if_its_other_keys_fit() -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let mut disks = Vec::new();
        for host in (0..3).map(|number| directory.path().join(format!("kv-{number}"))) {
            std::fs::create_dir(&host)?;
            let Some(disk) = Disk::mount(&host, &VOLUME_BYTES.to_string()) else {
                stages::skips::record("mounting a disk requires root");
                return Ok(());
            };
            disks.push(disk);
        }
        let extra_args = vec!["--eviction=1=allkeys-lru".to_owned()];
        let mut cluster = LocalCluster::prepare(Options { extra_args, ..Options::shards(3) })?;
        cluster.data = directory.path().to_owned();
        cluster.launch()?;
        cluster.wait_ready().await?;
        let mut client = cluster.client().await?;
        let value = Random::new(1).bytes(64 << 10);
        let fill = async |client: &mut Client, database: u8, n_keys: u32| {
            client.require(&format!("SELECT {database}"), "OK").await?;
            for key in (0..n_keys).map(|number| number.to_string()) {
                let reply = client.call(&[b"SET", key.as_bytes(), &value]).await?.text();
                ensure!(reply == "OK", "{reply}");
            }
            Ok(())
        };
        fill(&mut client, 2, 1_100).await?;
        until("the plan is refused", TIMEOUT, async || {
            let plan: Value = e2e::http::get(&cluster.http, "/plan?shards=1").await?;
            ensure!(plan["refused"].to_string().contains("would receive"), "{plan}");
            Ok(())
        })
        .await?;
        client.require("FLUSHDB", "OK").await?;

        fill(&mut client, 0, 50).await?;
        fill(&mut client, 1, 3_000).await?;
        cluster.change("/scale", json!({ "shards": 1 })).await?;
        cluster.wait_settled(1).await?;
        ensure!(client.words("DBSIZE").await?.parse::<u32>()? > 200, "the cache is too empty");
        fill(&mut client, 1, 100).await?;
        client.require("SELECT 0", "OK").await?;
        client.require("DBSIZE", "50").await?;
        cluster.stop().await
    })
}
