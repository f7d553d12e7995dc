//! Behaviour under many connections and under unthrottled writes. Handoffs still complete, because
//! shards apply backpressure, and writers see no errors.

use std::cell::Cell;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, binary, free_address};
use e2e::random::Random;
use e2e::resp::{Client, frame};
use e2e::{http, scenario, wait};
use serde_json::json;
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// The writers' keyspace, value size and pipeline depth.
const KEYS: u32 = 20_000;
const VALUE_BYTES: usize = 500;
const PIPELINE: usize = 256;
/// Concurrent connections; more than the usual soft limit on open files.
const CLIENTS: usize = 1_300;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn many_clients_are_served_despite_a_low_soft_file_limit() -> anyhow::Result<()> {
    scenario(async {
        for kind in ["router", "node"] {
            let process = Process::start(kind, "-Sn 1024").await?;
            let (clients, error) = process.connect(CLIENTS).await?;
            ensure!(clients.len() == CLIENTS, "client {} of a {kind}: {error}", clients.len());
            ensure!(process.is_healthy().await?, "a {kind} with many clients is unhealthy");
        }
        Ok(())
    })
}

#[test]
fn health_checks_work_when_clients_reach_a_low_hard_file_limit() -> anyhow::Result<()> {
    scenario(async {
        for kind in ["router", "node"] {
            let process = Process::start(kind, "-n 1024").await?;
            let (clients, error) = process.connect(CLIENTS).await?;
            ensure!(error == "-ERR max number of clients reached", "{error}");
            ensure!(clients.len() == 512, "a {kind} accepted {} clients", clients.len());
            ensure!(process.is_healthy().await?, "a {kind} at its client limit is unhealthy");
        }
        Ok(())
    })
}

/// A standalone router or shard without a coordinator.
struct Process {
    resp: String,
    http: String,
    _child: Child,
    _data: TempDir,
}

impl Process {
    /// Starts the process under an open file limit, given as options of `ulimit`.
    async fn start(kind: &str, limit: &str) -> anyhow::Result<Self> {
        let (resp, http, peer) = (free_address()?, free_address()?, free_address()?);
        // The test process needs a file descriptor for each client too.
        shell::open_files::raise();
        let data = TempDir::new()?;
        let mut command = Command::new("sh");
        command.args(["-c", &format!("ulimit {limit} && exec \"$0\" \"$@\"")]).arg(binary()?);
        testkit::invariants::enable(command.as_std_mut());
        command.args([kind, "--resp", &resp, "--http", &http]);
        command.args(["--coordinator", "http://127.0.0.1:1"]);
        if kind == "node" {
            command.args(["--name", "kv-0", "--cluster", e2e::shard::CLUSTER, "--peer", &peer]);
            command.arg("--data").arg(data.path());
        }
        let child = command.stdin(Stdio::null()).kill_on_drop(true).spawn()?;
        let process = Self { resp, http, _child: child, _data: data };
        wait::until("the process responds", RESPONSE_TIMEOUT, || process.is_healthy()).await?;
        Ok(process)
    }

    /// Connects up to `max` clients. Also returns the error of the first rejected client, if any.
    async fn connect(&self, max: usize) -> anyhow::Result<(Vec<Client>, String)> {
        let mut clients = Vec::with_capacity(max);
        while clients.len() < max {
            let mut client = Client::connect(&self.resp).await?;
            let reply = client.words("PING").await?;
            if reply != "PONG" {
                return Ok((clients, reply));
            }
            clients.push(client);
        }
        Ok((clients, String::new()))
    }

    async fn is_healthy(&self) -> anyhow::Result<bool> {
        let response = http::request(&self.http, "GET", "/healthz", "", b"").await?;
        Ok(response.status == 200)
    }
}

#[test]
fn handoffs_complete_under_unthrottled_writes() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(2)).await?;
        let (started, stopped) = (Instant::now(), Cell::new(false));
        let change = async {
            cluster.change("/add-server", json!({ "count": 2 })).await?;
            cluster.wait_settled(4).await?;
            cluster.change("/remove-server", json!({})).await?;
            cluster.wait_settled(3).await?;
            stopped.set(true);
            anyhow::Ok(())
        };
        let write_unthrottled = |seed| write_unthrottled(&cluster.resp, seed, &stopped);
        let (_, one, two, three, four) = tokio::try_join!(
            change,
            write_unthrottled(1),
            write_unthrottled(2),
            write_unthrottled(3),
            write_unthrottled(4)
        )?;
        let (took, writes) = (started.elapsed(), one + two + three + four);
        println!("    2 -> 4 -> 3 shards in {took:.1?}, with {writes} writes meanwhile");
        cluster.stop().await
    })
}

/// Writes as fast as the cluster allows. Returns the number of acknowledged writes.
async fn write_unthrottled(
    address: &str,
    seed: u64,
    stopped: &Cell<bool>,
) -> anyhow::Result<usize> {
    let mut client = Client::connect(address).await?;
    let (mut random, value, mut acknowledged) = (Random::new(seed), [b'.'; VALUE_BYTES], 0);
    while !stopped.get() {
        let key = |_| format!("press:{}", random.below(KEYS));
        let sets = (0..PIPELINE).map(key).map(|key| frame(&[b"SET", key.as_bytes(), &value]));
        for (reply, _) in client.exchange(&sets.collect::<Vec<_>>()).await? {
            ensure!(reply.text() == "OK", "SET: {}", reply.text());
            acknowledged += 1;
        }
    }
    Ok(acknowledged)
}
