//! `--finish --pause-source`.

use anyhow::{Context, Result, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::LocalCluster;
use e2e::redis_server::{Flavor, RedisServer};
use e2e::resp::{Client, frame};
use e2e::scenario;

use super::servers::ARGUMENTS;
use super::warnings::rules_of_mover;
use super::{TIMEOUT, await_reply, await_value, finish, import_of, require_failure, run, target};

pub(super) fn pausing(cluster: &LocalCluster, server: &RedisServer) -> Ringkv {
    finish(cluster)
        .args(["--pause-source", &format!("redis://{}", server.address), "--source-password-file"])
        .arg(server.password_file())
}

/// Fails if a write would have to wait.
async fn require_unpaused(server: &RedisServer, observer: &mut Client) -> Result<()> {
    let mut writer = server.client().await?;
    writer.send(&frame(&[b"DEL", b"nothing"])).await?;
    // A paused client counts as blocked, and the server reads requests in their order of arrival.
    observer.require("PING", "PONG").await?;
    let clients = observer.words("INFO clients").await?;
    ensure!(clients.contains("\nblocked_clients:0"), "{clients}");
    writer.read_reply().await.map(drop)
}

#[test]
fn a_writer_that_was_not_stopped_is_paused_and_loses_nothing() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let cluster = target().await?;
        let (mut source, mut writer) = (server.client().await?, server.client().await?);
        let _importer = import_of(&server).url(&cluster).arg("--follow").spawn()?;
        run(&mut source, "SET ready 1").await?;
        await_value(&cluster, "ready", "1").await?;
        let mut acknowledged = String::new();
        let write = async {
            loop {
                acknowledged = writer.words("INCR counter").await?;
                // Leaves processor time to the other tests.
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        let cut_over = async {
            await_reply(&mut source, "EXISTS counter", |it| it == "1").await?;
            pausing(&cluster, &server).json().await
        };
        let summary = tokio::select! {
            summary = cut_over => summary?,
            failed = write => return failed,
        };
        ensure!(summary["source_paused_seconds"].as_u64() > Some(500), "{summary}");
        cluster.client().await?.require("GET counter", &acknowledged).await?;
        await_reply(&mut source, "INFO clients", |it| it.contains("\nblocked_clients:1")).await?;
        source.require("GET counter", &acknowledged).await
    })
}

#[test]
fn other_applications_are_paused_only_on_request_and_not_after_a_failure() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let Some(other) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let mut source = server.client().await?;
        run(&mut source, "SET a:1 1").await?;
        let importer = import_of(&server).url(&cluster).args(["--only=a:*", "--follow"]).spawn()?;
        await_value(&cluster, "a:1", "1").await?;
        require_failure(&pausing(&cluster, &other), "is not a primary of the source").await?;
        require_failure(&pausing(&cluster, &server), "--pause-seconds").await?;
        let statistics = source.words("INFO commandstats").await?;
        ensure!(!statistics.contains("client|pause"), "{statistics}");

        let pausing = pausing(&cluster, &server);
        // This write is not in the replication stream.
        run(&mut source, "DEBUG POPULATE 1 a").await?;
        require_failure(&pausing.clone().arg("--pause-seconds=3600"), "only at the source").await?;
        require_unpaused(&server, &mut source).await?;

        run(&mut source, "DEL a:0").await?;
        assert_eq!(pausing.arg("--pause-seconds=0").json().await?["source_paused_seconds"], 0);
        require_unpaused(&server, &mut source).await?;
        let output = tokio::time::timeout(TIMEOUT, importer.wait_with_output()).await??;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    })
}

/// Fails unless a write to a server that has been promoted has to wait.
pub(super) async fn require_paused(server: &RedisServer) -> Result<()> {
    let (mut writer, mut observer) = (server.client().await?, server.client().await?);
    await_reply(&mut observer, "ROLE", |it| it.starts_with("[master")).await?;
    writer.send(&frame(&[b"SET", b"{a}late", b"1"])).await?;
    await_reply(&mut observer, "CLIENT LIST", |list| {
        list.lines().any(|it| it.contains(" flags=b ") && it.contains(" cmd=set "))
    })
    .await
}

async fn replica_of(primary: &RedisServer) -> Result<RedisServer> {
    let port = primary.port().to_string();
    let arguments = [&ARGUMENTS[..], &["--replicaof", "127.0.0.1", &port]].concat();
    let replica = RedisServer::start(Flavor::Redis, &arguments).await?.context("no server")?;
    let is_up = |info: &str| info.contains("link_status:up");
    await_reply(&mut replica.client().await?, "INFO replication", is_up).await?;
    Ok(replica)
}

#[test]
fn a_pause_holds_on_a_promoted_replica_or_is_refused() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let (cluster, replica) = tokio::try_join!(target(), replica_of(&server))?;
        let (chained, mut source) = (replica_of(&replica).await?, server.client().await?);
        let mover = format!("ACL SETUSER mover {}", rules_of_mover()?);
        run(&mut source, &format!("SET ready 1; {mover}")).await?;
        let _importer = import_of(&replica).url(&cluster).arg("--follow").spawn()?;
        await_value(&cluster, "ready", "1").await?;
        let url = format!("--pause-source=redis://mover@{}", server.address);
        let pausing = finish(&cluster).args([&url, "--source-password-file"]);
        let pausing = pausing.arg(server.password_file());

        // This is how a Sentinel shows itself.
        let mut sentinel = server.client().await?;
        run(&mut sentinel, "SUBSCRIBE __sentinel__:hello").await?;
        require_failure(&pausing, "Sentinel monitors the source").await?;
        run(&mut sentinel, "UNSUBSCRIBE").await?;
        run(&mut replica.client().await?, &mover).await?;
        require_failure(&pausing, &format!("the source at {} failed", chained.address)).await?;
        let statistics = source.words("INFO commandstats").await?;
        ensure!(!statistics.contains("client|pause"), "{statistics}");

        run(&mut chained.client().await?, &mover).await?;
        pausing.json().await?;
        for promoted in [&chained, &replica] {
            run(&mut promoted.client().await?, "REPLICAOF NO ONE").await?;
            require_paused(promoted).await?;
        }
        Ok(())
    })
}

#[test]
fn a_promotion_during_the_cut_over_fails_it() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let (cluster, followed, other) =
            tokio::try_join!(target(), replica_of(&server), replica_of(&server))?;
        let mut source = server.client().await?;
        run(&mut source, "SET ready 1").await?;
        // The cut-over waits until this user can also read the primary's offset.
        let mover = format!("ACL SETUSER mover {}", rules_of_mover()?);
        run(&mut followed.client().await?, &mover).await?;
        let import = Ringkv::new(["import", &format!("redis://mover@{}", followed.address)]);
        let import = import.args(["--follow", "--source-password-file"]);
        let _importer = import.arg(server.password_file()).url(&cluster).spawn()?;
        await_value(&cluster, "ready", "1").await?;
        let promote = async {
            await_reply(&mut source, "INFO commandstats", |it| it.contains("client|pause")).await?;
            run(&mut other.client().await?, "REPLICAOF NO ONE; SET lost 1").await?;
            run(&mut source, &mover).await
        };
        let pausing = pausing(&cluster, &server);
        tokio::try_join!(require_failure(&pausing, "no longer, a replica"), promote)?;
        require_unpaused(&server, &mut source).await
    })
}
