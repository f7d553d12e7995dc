//! An import harms neither side, and reports success only if the two agree.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bulk::MarkerState;
use e2e::cli::Ringkv;
use e2e::cluster::LocalCluster;
use e2e::contents::collections;
use e2e::process::{self, Signal};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::resp::Client;
use e2e::{scenario, wait};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Child;
use tokio::sync::Mutex;

use super::servers::ARGUMENTS;
use super::{
    TIMEOUT, bulk_client, cut_over, finish, import_of, info, require_copy, require_failure, run,
    target,
};

/// A client that runs `commands` at the source whenever the importer is about to send `trigger`.
struct Writer {
    client: Mutex<Client>,
    trigger: &'static str,
    commands: &'static str,
}

impl Writer {
    async fn relay(self: Arc<Self>, mut importer: TcpStream, address: String) -> Result<()> {
        let mut server = TcpStream::connect(address).await?;
        let (requests, mut to_importer) = importer.split();
        let (mut replies, mut to_server) = server.split();
        let forward = async {
            let mut lines = BufReader::new(requests).lines();
            let mut pending = String::new();
            while let Some(line) = lines.next_line().await? {
                if line == self.trigger {
                    run(&mut *self.client.lock().await, self.commands).await?;
                }
                pending.extend([&line, "\r\n"]);
                if lines.get_ref().buffer().is_empty() {
                    to_server.write_all(std::mem::take(&mut pending).as_bytes()).await?;
                }
            }
            Ok(())
        };
        tokio::select! {
            result = forward => result,
            result = tokio::io::copy(&mut replies, &mut to_importer) => Ok(result.map(drop)?),
        }
    }
}

/// The command line that imports a server on which a [`Writer`] is running.
async fn import_with_writer(
    server: &RedisServer,
    trigger: &'static str,
    commands: &'static str,
) -> Result<Ringkv> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("redis://{}", listener.local_addr()?);
    let writer = Arc::new(Writer { client: Mutex::new(server.client().await?), trigger, commands });
    let address = server.address.clone();
    tokio::spawn(async move {
        while let Ok((importer, _)) = listener.accept().await {
            tokio::spawn(Arc::clone(&writer).relay(importer, address.clone()));
        }
    });
    Ok(Ringkv::new(["import", &url, "--source-password-file"]).arg(server.password_file()))
}

/// Starts an importer, and waits until its scans are done.
async fn follow(import: &Ringkv) -> Result<Child> {
    let mut importer = import.clone().arg("--follow").spawn()?;
    let mut lines = BufReader::new(importer.stderr.as_mut().context("no stderr")?).lines();
    let is_following = async {
        while !lines.next_line().await?.context("the importer exited")?.starts_with("following") {}
        anyhow::Ok(())
    };
    tokio::time::timeout(TIMEOUT, is_following).await??;
    Ok(importer)
}

async fn await_state(cluster: &LocalCluster, state: MarkerState) -> Result<()> {
    let api = bulk_client(cluster);
    wait::until("the marker changes", TIMEOUT, async || {
        let marker = api.marker().await?.context("no marker")?;
        ensure!(marker.state == state, "{marker:?}");
        Ok(())
    })
    .await
}

#[test]
fn reading_compressed_or_unmeasured_lists_evicts_nothing() -> Result<()> {
    scenario(async {
        let arguments = ["--list-compress-depth", "1", "--maxmemory-policy", "allkeys-lru"];
        let Some(server) = RedisServer::start(Flavor::Redis, &arguments).await? else {
            return Ok(());
        };
        let mut source = server.client().await?;
        let fill = b"for i = 1, 2000 do redis.call('RPUSH', i % 20, string.rep('x', 10000)) end";
        source.call(&[b"EVAL", fill, b"0"]).await?;
        let limit = info(&mut source, "used_memory").await? + (6 << 20);
        run(&mut source, &format!("CONFIG SET maxmemory {limit}")).await?;
        for permission in ["+memory", "-memory"] {
            run(&mut source, &format!("ACL SETUSER default {permission}")).await?;
            assert_eq!(import_of(&server).arg("--check").json().await?["evicted"], 0);
            source.require("DBSIZE", "20").await?;
        }
        let import = import_with_writer(&server, "SCAN", "CONFIG SET maxmemory 1; PING").await?;
        assert_ne!(import.arg("--check").json().await?["evicted"], 0);
        Ok(())
    })
}

#[test]
fn a_writer_that_was_not_stopped_fails_an_import_that_does_not_follow() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let fill = b"for i = 1, 1500 do redis.call('RPUSH', 'queue', i) end";
        server.client().await?.call(&[b"EVAL", fill, b"0"]).await?;
        for (trigger, commands, expected) in [
            ("TYPE", "SET late 1", "is only at the source"),
            ("LRANGE", "RPOP queue", "has another value"),
            ("LRANGE", "LMOVE queue queue LEFT RIGHT", "has another value"),
        ] {
            let import = import_with_writer(&server, trigger, commands).await?.url(&cluster);
            require_failure(&import, expected).await?;
            let summary = import.args(["--overwrite", "--allow-differences"]).json().await?;
            assert_eq!(summary["source_had_writes"], true);
            run(&mut cluster.client().await?, "FLUSHALL").await?;
        }
        Ok(())
    })
}

#[test]
fn after_writes_at_the_source_every_element_is_compared() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let mut source = server.client().await?;
        collections::add(&mut source, "large", 1_100).await?;
        run(&mut source, "SET session 1 EX 1000").await?;
        // Each change keeps the length of its key, and is repeated after the key has been copied.
        let changes = [
            ("HINCRBY large:hash counter 1", "large:hash"),
            ("ZINCRBY large:zset 1 member-7", "large:zset"),
            ("EVAL redis.call('LSET','large:list',1099,redis.call('TIME')[2]) 0", "large:list"),
            (
                "EVAL redis.call('SADD','large:set',redis.call('SPOP','large:set')..'x') 0",
                "large:set",
            ),
            ("XREADGROUP GROUP workers one COUNT 1 STREAMS large:stream >", "large:stream"),
            ("EVAL redis.call('EXPIRE','session',redis.call('TTL','session')+99) 0", "session"),
        ];
        for (database, (change, key)) in (1..).zip(changes) {
            let import = import_with_writer(&server, "INFO", change).await?.url(&cluster);
            let expected = format!("\"{key}\" of database {database} has another");
            require_failure(&import.arg(format!("--db=0:{database}")), &expected).await?;
            Ringkv::new(["import", "--abandon"]).url(&cluster).json().await?;
        }
        run(&mut cluster.client().await?, "FLUSHALL").await?;

        let elsewhere = import_with_writer(&server, "INFO", "SELECT 1; SET other 1").await?;
        let elsewhere = elsewhere.url(&cluster).arg("--keep-settings");
        assert_eq!(elsewhere.clone().arg("--db=0").json().await?["source_had_writes"], true);
        run(&mut cluster.client().await?, "FLUSHALL").await?;
        require_failure(&elsewhere, "the source still has writes").await
    })
}

#[test]
fn a_repeated_import_replaces_keys_that_differ_only_with_overwrite() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let mut source = server.client().await?;
        let import = import_of(&server).url(&cluster);
        // It fails after it has copied database 0.
        run(&mut source, "SELECT 1; SETRANGE long 10 x; SELECT 0; MSET a 1 b 1").await?;
        let failing = import.clone().args(["--max-value-bytes", "10"]);
        require_failure(&failing, "--skip-unsupported").await?;
        run(&mut source, "SET a 2").await?;
        require_failure(&import, "has another value").await?;
        run(&mut source, "DEL a").await?;
        require_failure(&import, "is only in the cluster").await?;
        assert_eq!(import.arg("--overwrite").json().await?["deleted"], 1);
        require_copy(&cluster, &server).await
    })
}

#[test]
fn an_abandoned_import_keeps_its_keys_and_cannot_be_resumed() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let import = import_of(&server).url(&cluster);
        run(&mut server.client().await?, "SET a 1; SELECT 1; SETRANGE long 10 x").await?;
        require_failure(&import.clone().args(["--max-value-bytes", "10"]), "cannot import").await?;

        let abandon = Ringkv::new(["import", "--abandon"]).url(&cluster);
        assert_eq!(abandon.json().await?["abandoned"], server.address);
        require_failure(&abandon, "no unfinished import").await?;
        require_failure(&finish(&cluster), "no importer is running").await?;
        require_failure(&import.arg("--overwrite"), "not empty").await?;
        cluster.client().await?.require("GET a", "1").await
    })
}

#[test]
fn a_killed_finish_ends_nothing() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let cluster = target().await?;
        let importer = follow(&import_of(&server).url(&cluster)).await?;
        process::freeze(server.id())?;
        let mut killed = finish(&cluster).spawn()?;
        await_state(&cluster, MarkerState::FinishRequested).await?;
        killed.kill().await?;
        process::send(server.id(), Signal::CONT)?;
        await_state(&cluster, MarkerState::Running).await?;

        run(&mut server.client().await?, "SET late 1").await?;
        cut_over(&cluster, importer).await?;
        require_copy(&cluster, &server).await
    })
}

#[test]
fn a_cut_over_is_refused_if_the_two_sides_differ() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let cluster = target().await?;
        let mut source = server.client().await?;
        run(&mut source, "SET cached 1 EX 10000").await?;
        let _importer = follow(&import_of(&server).url(&cluster)).await?;
        // This write is not in the replication stream.
        run(&mut source, "DEBUG POPULATE 1").await?;
        require_failure(&finish(&cluster), "is only at the source").await?;
        assert_eq!(finish(&cluster).arg("--allow-differences").json().await?["cluster_keys"], 1);
        cluster.client().await?.require("GET cached", "1").await
    })
}

#[test]
fn a_busy_key_is_not_copied_for_every_page_of_a_scan() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let cluster = target().await?;
        let mut source = server.client().await?;
        // Each database takes one page, and WAIT gives the stream time to report each write.
        for database in (0..8).rev() {
            run(&mut source, &format!("SELECT {database}; SET a 1")).await?;
        }
        let import = import_with_writer(&server, "SCAN", "RPUSH busy x; WAIT 1 100").await?;
        let _importer = follow(&import.url(&cluster)).await?;
        let statistics = source.words("INFO commandstats").await?;
        let (_, calls) = statistics.split_once("lrange:calls=").context("no LRANGE")?;
        let (calls, _) = calls.split_once(',').context("no count")?;
        // It is read by the two scans, and then for its changes, which may arrive in pieces.
        ensure!(calls.parse::<u32>()? < 8, "{statistics}");
        Ok(())
    })
}
