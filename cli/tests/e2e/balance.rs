//! Scaling and balancing even out the shards' sizes and loads, however the keys are tagged.

use std::cell::Cell;
use std::process::Command;
use std::rc::Rc;

use anyhow::{Context as _, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT, binary};
use e2e::disk::Disk;
use e2e::random::Random;
use e2e::resp::Client;
use e2e::wait::until;
use e2e::{load_test, scenario};
use ring::{Point, Ring};
use serde_json::Value;

const VALUE_BYTES: usize = 8 << 10;

/// Runs a subcommand against the cluster, and returns its JSON.
async fn ringkv(cluster: &LocalCluster, arguments: &str) -> anyhow::Result<Value> {
    let mut command = Command::new(binary()?);
    command.args(arguments.split(' ')).args([
        "--json",
        "--url",
        &format!("http://{}", cluster.http),
    ]);
    let output = tokio::task::spawn_blocking(move || command.output()).await??;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

async fn write(client: &mut Client, prefix: &str, n_keys: usize) -> anyhow::Result<()> {
    let value = Random::new(1).bytes(VALUE_BYTES);
    for number in 0..n_keys {
        let key = format!("{prefix}{number}");
        ensure!(client.call(&[b"SET", key.as_bytes(), &value]).await?.text() == "OK");
    }
    Ok(())
}

/// The largest of the shards' figures, divided by their mean.
fn imbalance(shards: &Value, figure: &str) -> f64 {
    let figures = shards.as_array().into_iter().flatten().filter_map(|it| it[figure].as_f64());
    figures.clone().fold(0.0, f64::max) * figures.clone().count() as f64 / figures.sum::<f64>()
}

/// Returns the status once it shows balanced sizes. The router caches them for a second.
async fn balanced_status(cluster: &LocalCluster) -> anyhow::Result<Value> {
    until("the status shows balanced sizes", SETTLE_TIMEOUT, async || {
        let status = ringkv(cluster, "status").await?;
        ensure!(imbalance(&status["servers"], "bytes") <= 1.1, "{status}");
        Ok(status)
    })
    .await
}

/// Hash tags that all lie on the first shard.
pub(crate) async fn crowded_tags(
    cluster: &LocalCluster,
    count: usize,
) -> anyhow::Result<Vec<String>> {
    let ring = Ring::from_document(&cluster.membership().await?.document)?;
    let tags = (0..).map(|number| format!("t{number}"));
    let tags = tags.filter(|tag| ring.owner(Point::of(tag.as_bytes())) == "kv-0");
    Ok(tags.take(count).map(|tag| format!("{{{tag}}}")).collect())
}

#[test]
fn scaling_keeps_the_ring_even_and_a_balance_says_that_it_does_not() -> anyhow::Result<()> {
    const KEYS: usize = 1_000;
    scenario(async {
        let extra_args = vec!["--colocate-db=1,2,3,4".to_owned()];
        let mut cluster = LocalCluster::start(Options { extra_args, ..Options::shards(3) }).await?;
        let mut client = cluster.client().await?;
        for database in 0..5 {
            client.require(&format!("SELECT {database}"), "OK").await?;
            write(&mut client, "key:", KEYS).await?;
        }
        let plan = ringkv(&cluster, "plan 5").await?;
        // One colocated database and an even share of database 0 come to about 1.2.
        ensure!(imbalance(&plan["shards"], "bytes_after") <= 1.3, "{plan}");
        ringkv(&cluster, "scale 5").await?;
        let status = ringkv(&cluster, "status").await?;
        ensure!(imbalance(&status["servers"], "arc_share") <= 1.15, "{status}");
        let balance = ringkv(&cluster, "balance").await?;
        ensure!(balance["warning"].to_string().contains("of all new keys"), "{balance}");
        balanced_status(&cluster).await?;
        ensure!(ringkv(&cluster, "balance").await?["moved"] == false);

        cluster.kill_all().await?;
        cluster.options.shards = 5;
        cluster.launch()?;
        cluster.wait_ready().await?;
        ringkv(&cluster, "scale 2").await?;
        let mut client = cluster.client().await?;
        for database in 0..5 {
            client.require(&format!("SELECT {database}"), "OK").await?;
            client.require("DBSIZE", &KEYS.to_string()).await?;
        }
        cluster.stop().await
    })
}

#[test]
fn concurrent_balances_relieve_a_full_shard_and_name_an_oversized_slot() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(3)).await?;
        let mut client = cluster.client().await?;
        for (rank, tag) in (3..).zip(crowded_tags(&cluster, 30).await?) {
            write(&mut client, &tag, 300 / rank).await?;
        }
        let n_keys = client.words("DBSIZE").await?;
        let epoch = cluster.membership().await?.document.epoch;
        let plan = ringkv(&cluster, "plan --balance").await?;
        ensure!(imbalance(&plan["shards"], "bytes_before") > 2.9, "{plan}");
        ensure!(cluster.membership().await?.document.epoch == epoch);

        tokio::try_join!(ringkv(&cluster, "balance"), ringkv(&cluster, "balance"))?;
        let status = balanced_status(&cluster).await?;
        ensure!(
            status["epoch"] == epoch + 1 && status["last_rebalance"]["keys_moved"] == plan["keys"]
        );
        client.require("DBSIZE", &n_keys).await?;

        write(&mut client, "{huge}", 800).await?;
        let slots = ringkv(&cluster, "balance").await?["oversized_slots"].take();
        let example = slots[0]["example"]["key"].as_str().unwrap_or_default();
        ensure!(slots[0]["excess"] == "size" && example.starts_with("{huge}"), "{slots}");
        cluster.stop().await
    })
}

#[test]
fn a_balance_can_be_cancelled() -> anyhow::Result<()> {
    scenario(async {
        let extra_args = vec!["--max-bytes-per-second=16384".to_owned()];
        let mut cluster = LocalCluster::start(Options { extra_args, ..Options::shards(2) }).await?;
        let mut client = cluster.client().await?;
        for tag in crowded_tags(&cluster, 4).await? {
            write(&mut client, &tag, 200).await?;
        }
        ringkv(&cluster, "balance --no-wait").await?;
        cluster
            .wait_status("data moves", SETTLE_TIMEOUT, |status| status.rebalance.is_some())
            .await?;
        let result = ringkv(&cluster, "balance --cancel").await?;
        ensure!(result["cancelled"] == true && result["moved"] == true, "{result}");
        let plan = ringkv(&cluster, "plan --balance").await?;
        ensure!(imbalance(&plan["shards"], "bytes_before") > 1.4, "{plan}");
        client.require("DBSIZE", "800").await?;
        cluster.stop().await
    })
}

#[test]
fn a_scale_in_that_lacks_space_can_be_withdrawn_after_a_restart() -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let host = directory.path().join("kv-0");
        std::fs::create_dir(&host)?;
        let Some(_disk) = Disk::mount(&host, "200m") else {
            stages::skips::record("mounting a disk requires root");
            return Ok(());
        };
        let mut cluster = LocalCluster::prepare(Options::shards(3))?;
        cluster.data = directory.path().to_owned();
        cluster.launch()?;
        cluster.wait_ready().await?;
        std::fs::write(host.join("filler"), vec![0; 100 << 20])?;
        wait_for(&cluster, "/volumes/0/usage/disk_full", true.into()).await?;
        ringkv(&cluster, "scale 1 --no-wait").await?;
        cluster.stop().await?;
        cluster.options.shards = 1;
        cluster.launch()?;
        wait_for(&cluster, "/state", "blocked".into()).await?;
        ringkv(&cluster, "balance --cancel").await?;

        ringkv(&cluster, "scale 3").await?;
        std::fs::remove_file(host.join("filler"))?;
        ringkv(&cluster, "scale 2").await?;
        let document = cluster.membership().await?.document;
        ensure!(document.lists("kv-1") && !document.lists("kv-2"), "{document:?}");
        cluster.stop().await
    })
}

/// Waits until the status has this value at a JSON pointer.
async fn wait_for(cluster: &LocalCluster, pointer: &str, expected: Value) -> anyhow::Result<()> {
    until(pointer, SETTLE_TIMEOUT, async || {
        let status = ringkv(cluster, "status").await?;
        ensure!(status.pointer(pointer) == Some(&expected), "{status}");
        Ok(())
    })
    .await
}

#[test]
fn a_classic_ring_is_not_balanced() -> anyhow::Result<()> {
    scenario(async {
        let extra_args = vec!["--placement=classic".to_owned()];
        let mut cluster = LocalCluster::start(Options { extra_args, ..Options::shards(2) }).await?;
        write(&mut cluster.client().await?, "{tag}", 500).await?;
        let error = ringkv(&cluster, "balance").await.err().context("it was balanced")?;
        ensure!(error.to_string().contains("classic placement"), "{error}");
        ringkv(&cluster, "scale 3").await?;
        ensure!(!cluster.membership().await?.document.has_chosen_tokens());
        cluster.stop().await
    })
}

/// Increments the counters until `stopped`, the one of rank r at a rate of 1 / r. Returns how often
/// it has incremented each.
async fn increment(
    mut client: Client,
    keys: Vec<String>,
    stopped: Rc<Cell<bool>>,
) -> anyhow::Result<Vec<usize>> {
    let counts: Vec<usize> = (3..).take(keys.len()).map(|rank| 100 / rank).collect();
    let commands =
        keys.iter().zip(&counts).map(|(key, count)| format!("INCR {key}\r\n").repeat(*count));
    let pipeline: String = commands.collect();
    let mut n_rounds = 0;
    while !stopped.get() {
        client.send(pipeline.as_bytes()).await?;
        for _ in 0..counts.iter().sum() {
            client.read_reply().await?.text().parse::<u64>()?;
        }
        n_rounds += 1;
    }
    Ok(counts.iter().map(|count| count * n_rounds).collect())
}

#[test]
fn load_test_the_load_of_strict_pipelines_is_balanced_automatically() -> anyhow::Result<()> {
    load_test(async {
        let extra_args = ["--auto-balance", "--balance-cooldown=10"].map(String::from).into();
        let mut cluster = LocalCluster::start(Options { extra_args, ..Options::shards(3) }).await?;
        let (keys, stopped) = (crowded_tags(&cluster, 30).await?, Rc::new(Cell::new(false)));
        let load = increment(cluster.client().await?, keys, Rc::clone(&stopped));
        let load = tokio::task::spawn_local(load);
        let timeout = std::time::Duration::from_secs(180);
        cluster.wait_status("a balance", timeout, |it| it.last_rebalance.is_some()).await?;
        stopped.set(true);
        load.await??;
        cluster.stop().await
    })
}

#[test]
fn load_test_a_skewed_load_is_balanced_automatically() -> anyhow::Result<()> {
    load_test(async {
        // In a strict pipeline, all increments of a key would cost its shard a single access.
        let options = ["--auto-balance", "--balance-cooldown=10", "--pipeline-order=per-key"];
        let extra_args = options.map(String::from).into();
        let mut cluster = LocalCluster::start(Options { extra_args, ..Options::shards(3) }).await?;
        let keys = crowded_tags(&cluster, 30).await?;
        let stopped = Rc::new(Cell::new(false));
        let load = increment(cluster.client().await?, keys.clone(), Rc::clone(&stopped));
        let load = tokio::task::spawn_local(load);
        let timeout = std::time::Duration::from_secs(180);
        cluster.wait_status("a balance", timeout, |it| it.last_rebalance.is_some()).await?;
        stopped.set(true);
        let counts = load.await??;

        let ring = Ring::from_document(&cluster.membership().await?.document)?;
        let mut commands = [0; 3];
        let mut client = cluster.client().await?;
        for (key, count) in keys.iter().zip(&counts) {
            client.require(&format!("GET {key}"), &count.to_string()).await?;
            commands[ring.owner_index(Point::of(key.trim_matches(['{', '}']).as_bytes()))] += count;
        }
        let mean = counts.iter().sum::<usize>() as f64 / 3.0;
        ensure!(commands.iter().all(|count| *count as f64 <= 1.1 * mean), "{commands:?}");
        cluster.stop().await
    })
}
