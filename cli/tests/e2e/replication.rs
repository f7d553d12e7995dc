//! Replicated shards: unreachable hosts, failing disks, and changes of the replication factor.
//! `ringkv-torture` covers kills, pauses and partitions in bulk.

mod gray_failures;
mod healing;
mod power_loss;

use std::fs;
use std::io;
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use e2e::clients::{Clients, Plan, finish, start_filled, write_all};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT, binary};
use e2e::disk::{Disk, PoweredDisk};
use e2e::history::History;
use e2e::network::Party;
use e2e::process::{Signal, freeze, replica_name, send};
use e2e::status::{ReplicationStatus, Status};
use e2e::{http, inventory, scenario, wait};
use serde_json::json;
use stages::processes::output_of;

const PLAN: Plan = Plan::registers(2_000, 100);

#[test]
fn load_test_no_errors_when_replication_changes_or_leaders_stop() -> anyhow::Result<()> {
    e2e::load_test(async {
        let unreplicated = Options { durability: "always", ..Options::shards(3) }.longest_lease();
        let (mut cluster, mut history) = start_filled(unreplicated, PLAN).await?;
        let clients = Clients::start(PLAN, &cluster.resp, &history);
        cluster.change("/replication-factor", json!({ "replication_factor": 3 })).await?;
        for shard in ["kv-0", "kv-1"] {
            cluster.wait_settled(3).await?;
            send(process(&cluster, shard, shard)?, Signal::TERM)?;
            wait_for_other_leader(&cluster, shard, shard).await?;
        }
        cluster.change("/replication-factor", json!({ "replication_factor": 1 })).await?;
        let status = cluster.wait_settled(3).await?;
        ensure!(status.shards.iter().all(|shard| shard.replication.is_none()), "{status:?}");
        clients.stop(&mut history).await?;
        history.require_no_errors()?;
        ensure!(!cluster.data.join("kv-0/copies").exists(), "stale replicas remain");
        finish(&mut cluster, &mut history).await
    })
}

/// The fixture is the data directory of `ringkv local` at commit dfd6aa0 after `SET key-N N` for N
/// up to 300, `DEL key-300` and `EXPIREAT key-1 4102444800`.
#[test]
fn a_legacy_cluster_goes_to_three_replicas_and_back_to_one() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = crate::formats::open("first-release", 3).await?;
        for copies in ["1", "3", "1"] {
            let output = ringkv(&cluster, &["replication-factor", copies], 0)?;
            if copies == "3" {
                ensure!(output.contains("kv-2: 3/3 replicas"), "{output}");
                // Ensures that later reads are served by the new replicas.
                lose_disk(&cluster, "kv-0", &["kv-0"])?;
                wait_for_other_leader(&cluster, "kv-0", "kv-0").await?;
            }
            require_fixture_keys(&cluster).await?;
        }
        cluster.stop().await
    })
}

/// The fixture is the data directory of `ringkv local --copies 3` at commit 6987668 after the same
/// commands as in the previous test. Its logs and `RESERVE` files were removed.
#[test]
fn replica_groups_of_the_cluster_file_move_to_their_hosts() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = crate::formats::open("replicated-format-1", 3).await?;
        let file = cluster.data.join("cluster.json");
        ensure!(fs::read_to_string(&file)?.contains(r#""format": 3"#));
        require_fixture_keys(&cluster).await?;
        for log in fs::read_dir(cluster.data.join("logs"))? {
            let log = fs::read_to_string(log?.path())?;
            ensure!(!log.contains("install the leader's snapshot"), "a replica was lost: {log}");
        }
        ringkv(&cluster, &["replication-factor", "1"], 0)?;
        require_fixture_keys(&cluster).await?;
        wait::until("earlier releases can open it again", SETTLE_TIMEOUT, async || {
            ensure!(fs::read_to_string(&file)?.contains(r#""format": 1"#));
            Ok(())
        })
        .await?;
        cluster.stop().await
    })
}

#[test]
fn hosts_recover_from_a_kill_a_wiped_volume_and_a_taken_port() -> anyhow::Result<()> {
    scenario(async {
        let (mut cluster, mut history) = start_filled(with_default_lease(3), PLAN).await?;
        let (volume, shards) = (cluster.data.join("kv-1"), ["kv-0", "kv-1", "kv-2"]);
        let replicas = shards.map(|shard| process(&cluster, shard, "kv-1"));
        let replicas = replicas.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        replicas.iter().try_for_each(|id| freeze(*id))?;
        // A running host could recreate its files during the deletion.
        let host = cluster.process_of(&Party::Host("kv-1".into()))?;
        freeze(host)?;
        fs::remove_dir_all(&volume)?;
        send(host, Signal::CONT)?;
        replicas.iter().try_for_each(|id| send(*id, Signal::KILL))?;
        wait_for_other_leader(&cluster, "kv-1", "kv-1").await?;
        cluster.wait_settled(3).await?;
        ensure!(volume.join("host.json").exists());

        send(cluster.process_of(&Party::Host("kv-0".into()))?, Signal::KILL)?;
        wait_for_output(&cluster, "kv-0 was killed by signal 9").await?;
        let status = cluster.wait_settled(3).await?;
        cluster.stop().await?;

        fs::remove_dir_all(cluster.data.join("kv-2"))?;
        let _taken = TcpListener::bind(status.shards[0].address.as_deref().unwrap_or_default())?;
        cluster.launch()?;
        cluster.wait_ready().await?;
        finish(&mut cluster, &mut history).await
    })
}

#[test]
fn a_host_is_deleted_once_its_replicas_have_moved_and_its_name_is_reused() -> anyhow::Result<()> {
    scenario(async {
        let (mut cluster, mut history) = start_filled(with_default_lease(4), PLAN).await?;
        ringkv(&cluster, &["scale", "3"], 0)?;
        ensure!(!cluster.data.join("kv-3").exists());
        ringkv(&cluster, &["scale", "4"], 0)?;
        ensure!(cluster.wait_settled(4).await?.names().contains(&"kv-3".to_owned()));
        finish(&mut cluster, &mut history).await
    })
}

#[test]
fn a_shard_without_replicas_restarts_empty_once_the_loss_is_accepted() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(with_default_lease(3)).await?;
        lose_disk(&cluster, "kv-0", &["kv-0", "kv-1", "kv-2"])?;
        cluster
            .wait_status("data loss is reported", SETTLE_TIMEOUT, |it| it.lost.len() == 1)
            .await?;
        ringkv(&cluster, &["accept-loss", "kv-0", "--yes"], 0)?;
        let is_recovered = |status: &Status| status.lost.is_empty() && status.is_settled(3);
        cluster.wait_status("the shard serves again", SETTLE_TIMEOUT, is_recovered).await?;
        cluster.stop().await
    })
}

#[test]
fn an_unreachable_host_is_replaced() -> anyhow::Result<()> {
    scenario(async {
        let mut options = replicated(4);
        options.extra_args.push("--replace-after=5".to_owned());
        let (mut cluster, mut history) = start_filled(options, PLAN).await?;
        let clients = Clients::start(PLAN, &cluster.resp, &history);
        let shards = ["kv-0", "kv-1", "kv-3"];
        shards.iter().try_for_each(|shard| freeze(process(&cluster, shard, "kv-1")?))?;
        for shard in shards {
            let is_replaced = |status: &ReplicationStatus| {
                // On a slow machine, the watchdog restarts a replica before it has been replaced.
                for shard in shards {
                    let _ = process(&cluster, shard, "kv-1").and_then(freeze);
                }
                status.settled && !status.hosts.contains_key("kv-1")
            };
            wait_for(&cluster, shard, is_replaced).await?;
        }
        wait::until("the replicas on kv-1 are deleted", SETTLE_TIMEOUT, async || {
            let stores = ["store", "copies/kv-0", "copies/kv-3"];
            let left = stores.into_iter().find(|it| cluster.data.join("kv-1").join(it).exists());
            left.map_or(Ok(()), Err)
        })
        .await?;
        let leader = &cluster.membership().await?.shards["kv-1"].http;
        let metrics = http::request(leader, "GET", "/metrics", "", &[]).await?.text();
        ensure!(metrics.contains("ringkv_copy_leads 1\n"), "{metrics}");
        for name in ["leader_changes_total", "fill_bytes_total"] {
            let line =
                metrics.lines().find_map(|it| it.strip_prefix(&format!("ringkv_copy_{name} ")));
            ensure!(line.is_some_and(|count| count != "0"), "{name}: {metrics}");
        }
        clients.stop(&mut history).await?;
        finish(&mut cluster, &mut history).await
    })
}

#[test]
fn a_hung_or_failed_disk_causes_a_failover() -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let make = |name| PoweredDisk::make(directory.path(), name);
        let (Ok(hanging), Ok(failing)) = (make("hanging")?, make("failing")?) else {
            stages::skips::record("mounting a disk requires root");
            return Ok(());
        };
        let (mut cluster, mut history) = start_on(&[hanging.path(), failing.path()]).await?;
        let clients = Clients::start(PLAN, &cluster.resp, &history);
        let frozen = hanging.freeze()?;
        wait_for_other_leader(&cluster, "kv-0", "kv-0").await?;
        wait_for_progress(&clients).await?;
        drop(frozen);
        cluster.wait_settled(3).await?;
        failing.cut_power()?;
        wait_for_other_leader(&cluster, "kv-1", "kv-1").await?;
        wait_for_progress(&clients).await?;
        clients.stop(&mut history).await?;
        finish(&mut cluster, &mut history).await
    })
}

#[test]
fn a_full_disk_on_one_host_fails_no_write() -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let Some(disk) = Disk::mount(directory.path(), "1G") else {
            stages::skips::record("mounting a disk requires root");
            return Ok(());
        };
        let (mut cluster, mut history) = start_on(&[directory.path()]).await?;
        // Large values quickly exhaust the space that the WALs have preallocated.
        let clients = Clients::start(Plan { value_bytes: 4_000, ..PLAN }, &cluster.resp, &history);
        disk.leave(20 << 20)?;
        wait_for_other_leader(&cluster, "kv-0", "kv-0").await?;
        wait_for_reason(&cluster, "the replica of kv-0 on kv-0 is unhealthy: its disk is full")
            .await?;
        // Each replica on the host releases its reserve. Consume that space too.
        let filler = fs::File::create(directory.path().join("filler"))?;
        wait::until("no replica on kv-0 can write", SETTLE_TIMEOUT, async || {
            io::copy(&mut io::repeat(0), &mut &filler).expect_err("the disk must fill up");
            let status = cluster.status().await?;
            ensure!(status.shards.iter().flat_map(|it| &it.replication).all(|it| it.in_sync == 2));
            Ok(())
        })
        .await?;
        wait_for_progress(&clients).await?;
        disk.resize("1G")?;
        cluster.wait_settled(3).await?;
        clients.stop(&mut history).await?;
        history.require_no_errors()?;
        finish(&mut cluster, &mut history).await
    })
}

/// The lagging replica keeps its vote, and keeps its data until the whole snapshot has arrived.
#[test]
fn a_replica_that_lags_beyond_the_log_gets_a_snapshot() -> anyhow::Result<()> {
    scenario(async {
        let (mut cluster, mut history) = start_filled(replicated(3), PLAN).await?;
        let shards = ["kv-0", "kv-1", "kv-2"];
        let lagging = shards.iter().zip(["kv-1", "kv-2", "kv-0"]);
        // On a slow machine, the watchdog replaces a frozen process, so they are looked up anew.
        let signal = |signal| {
            for (shard, host) in lagging.clone() {
                let _ = process(&cluster, shard, host).and_then(|id| send(id, signal));
            }
        };
        let mut client = cluster.client().await?;
        let value = vec![7; 1 << 20];
        for _ in 0..50 {
            signal(Signal::STOP);
            for _ in 0..5 {
                client.call(&[b"SET", b"large", &value]).await?;
            }
        }
        client.require("DEL large", "1").await?;
        signal(Signal::CONT);
        wait::until("a replica gets a second snapshot", SETTLE_TIMEOUT, async || {
            let logs = fs::read_dir(cluster.data.join("logs"))?.flatten();
            let mut logs = logs.filter_map(|log| fs::read_to_string(log.path()).ok());
            ensure!(logs.any(|log| log.matches("install the leader's snapshot").count() > 1));
            Ok(())
        })
        .await?;
        cluster.wait_settled(3).await?;
        ensure!(!cluster.output().contains("wiping this replica"), "{}", cluster.output());
        finish(&mut cluster, &mut history).await
    })
}

/// After two of three disks are lost at once, the shard waits for a user to accept the loss.
#[test]
fn the_last_replica_continues_once_the_loss_is_accepted() -> anyhow::Result<()> {
    scenario(async {
        let (mut cluster, mut history) = start_filled(Options::shards(3), PLAN).await?;
        ringkv(&cluster, &["replication-factor", "3"], 0)?;
        ringkv(&cluster, &["accept-loss", "kv-0", "--yes"], 1)?;
        lose_disk(&cluster, "kv-0", &["kv-0", "kv-1"])?;
        wait_for_reason(&cluster, "ringkv accept-loss kv-0").await?;
        let cost = ringkv(&cluster, &["accept-loss", "kv-0"], 64)?;
        ensure!(cost.contains("is on kv-2") && cost.contains("are lost"), "{cost}");
        ringkv(&cluster, &["accept-loss", "kv-0", "--yes"], 0)?;
        cluster.wait_settled(3).await?;
        finish(&mut cluster, &mut history).await
    })
}

#[test]
fn a_replica_of_another_cluster_is_rejected_and_the_others_continue() -> anyhow::Result<()> {
    scenario(async {
        let (mut cluster, mut history) = start_filled(replicated(3), PLAN).await?;
        cluster.stop().await?;
        let mut other = LocalCluster::start(replicated(3)).await?;
        other.stop().await?;
        let (own, foreign) = (cluster.data.join("kv-0/store"), other.data.join("kv-0/store"));
        fs::remove_dir_all(&own)?;
        fs::rename(&foreign, &own)?;
        cluster.launch()?;
        wait_for_other_leader(&cluster, "kv-0", "kv-0").await?;
        wait_for_output(&cluster, "holds a replica of another cluster").await?;
        fs::rename(&own, &foreign)?;
        cluster.wait_settled(3).await?;
        finish(&mut cluster, &mut history).await
    })
}

#[test]
fn starting_without_the_volumes_discards_no_data() -> anyhow::Result<()> {
    scenario(async {
        let (mut cluster, mut history) = start_filled(replicated(3), PLAN).await?;
        cluster.stop().await?;
        let hosts = ["kv-0", "kv-1", "kv-2"].map(|host| cluster.data.join(host));
        hosts.iter().try_for_each(|host| fs::rename(host, host.with_extension("away")))?;
        cluster.launch()?;
        cluster.wait_status("all data is missing", SETTLE_TIMEOUT, |it| it.lost.len() == 3).await?;
        ensure!(ringkv(&cluster, &["accept-loss", "kv-0"], 64)?.contains("mounted"));
        cluster.stop().await?;
        for host in hosts {
            fs::remove_dir_all(&host)?;
            fs::rename(host.with_extension("away"), host)?;
        }
        cluster.launch()?;
        cluster.wait_ready().await?;
        finish(&mut cluster, &mut history).await
    })
}

#[test]
fn three_replicas_require_three_shards() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::prepare(replicated(2))?;
        cluster.launch()?;
        ensure!(cluster.wait_exit().await?.code() == Some(64) && !cluster.data.exists());
        ensure!(cluster.output().contains("use --shards 3"), "{}", cluster.output());
        Ok(())
    })
}

fn replicated(shards: u16) -> Options {
    Options::replicated(shards).longest_lease()
}

/// For a test that tolerates an occasional election. Only an optimized leader can keep this lease.
fn with_default_lease(shards: u16) -> Options {
    if e2e::cluster::is_optimized() { Options::replicated(shards) } else { replicated(shards) }
}

async fn require_fixture_keys(cluster: &LocalCluster) -> anyhow::Result<()> {
    let mut client = cluster.client().await?;
    for number in 1..300 {
        client.require(&format!("GET key-{number}"), &number.to_string()).await?;
    }
    client.require("EXPIRETIME key-1", "4102444800").await?;
    ensure!(inventory::scan(&cluster.resp).await?.len() == 299);
    Ok(())
}

/// Starts and fills a cluster of three hosts. The first hosts store their data on `disks`.
async fn start_on(disks: &[&Path]) -> anyhow::Result<(LocalCluster, History)> {
    let mut cluster = LocalCluster::prepare(Options { durability: "always", ..replicated(3) })?;
    fs::create_dir(&cluster.data)?;
    for (number, disk) in disks.iter().enumerate() {
        symlink(disk, cluster.data.join(format!("kv-{number}")))?;
    }
    cluster.launch()?;
    cluster.wait_ready().await?;
    let mut history = History::new(0);
    write_all(PLAN, &mut cluster.client().await?, &mut history).await?;
    Ok((cluster, history))
}

fn process(cluster: &LocalCluster, shard: &str, host: &str) -> anyhow::Result<u32> {
    cluster.process_of(&Party::Shard(replica_name(shard, host)))
}

/// Kills a shard's replicas on `hosts` simultaneously and deletes their data.
fn lose_disk(cluster: &LocalCluster, shard: &str, hosts: &[&str]) -> anyhow::Result<()> {
    for host in hosts {
        freeze(process(cluster, shard, host)?)?;
        let within = if *host == shard { "store".to_owned() } else { format!("copies/{shard}") };
        fs::remove_dir_all(cluster.data.join(host).join(within))?;
    }
    hosts.iter().try_for_each(|host| send(process(cluster, shard, host)?, Signal::KILL))
}

/// Runs a subcommand, checks its exit code, and returns its stdout followed by its stderr.
fn ringkv(cluster: &LocalCluster, words: &[&str], code: i32) -> anyhow::Result<String> {
    let (limit, url) =
        (SETTLE_TIMEOUT.as_secs().to_string(), format!("--url=http://{}", cluster.http));
    let output = Command::new("timeout").arg(limit).arg(binary()?).args(words).arg(url).output()?;
    ensure!(output.status.code() == Some(code), "{words:?}: {output:?}");
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

async fn wait_for(
    cluster: &LocalCluster,
    shard: &str,
    condition: impl Fn(&ReplicationStatus) -> bool,
) -> anyhow::Result<()> {
    let condition = |status: &Status| {
        status
            .shards
            .iter()
            .any(|it| it.name == shard && it.replication.as_ref().is_some_and(&condition))
    };
    cluster
        .wait_status(&format!("the replicas of {shard}"), SETTLE_TIMEOUT, condition)
        .await
        .map(drop)
}

async fn wait_for_other_leader(
    cluster: &LocalCluster,
    shard: &str,
    host: &str,
) -> anyhow::Result<()> {
    wait_for(cluster, shard, |it| it.leader.as_ref().is_some_and(|leader| leader != host)).await
}

async fn wait_for_reason(cluster: &LocalCluster, text: &str) -> anyhow::Result<()> {
    let is_reported = |status: &Status| status.reasons.iter().any(|reason| reason.contains(text));
    cluster.wait_status(text, SETTLE_TIMEOUT, is_reported).await.map(drop)
}

async fn wait_for_output(cluster: &LocalCluster, text: &str) -> anyhow::Result<()> {
    wait::until(text, SETTLE_TIMEOUT, async || {
        let output = cluster.output();
        output.contains(text).then_some(()).ok_or(output)
    })
    .await
}

/// Waits until every shard serves the clients: an unavailable shard would stall them before they
/// got this many replies.
async fn wait_for_progress(clients: &Clients) -> anyhow::Result<()> {
    let enough = clients.operations() + 1_000;
    wait::until("clients are served", SETTLE_TIMEOUT, async || {
        (clients.operations() >= enough).then_some(()).ok_or(clients.operations())
    })
    .await
}
