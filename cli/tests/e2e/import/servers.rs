//! Imports from a running server, under writes and failures.

use std::cell::Cell;

use anyhow::{Result, ensure};
use e2e::cli::Ringkv;
use e2e::contents;
use e2e::redis_server::{Flavor, PASSWORD, RedisServer};
use e2e::resp::Client;
use e2e::scenario;

use super::{
    await_reply, await_value, cut_over, finish, import_of, info, require_copy, require_failure,
    run, sample, target,
};

pub(super) const ARGUMENTS: [&str; 4] =
    ["--repl-diskless-sync-delay", "0", "--enable-debug-command", "yes"];

/// Counts up and extends a short TTL until it is told to stop, and then makes the TTL long.
async fn write_until(mut client: Client, should_stop: &Cell<bool>) -> Result<()> {
    for round in (0..).take_while(|_| !should_stop.get()) {
        let (key, field) = (round % 50, round % 7);
        let commands = format!(
            "INCR counter; INCRBY counter:{key} 3; HINCRBY totals {field} 1; DEL counter:{field}; \
             SET session alive NX PX 30; PEXPIRE session 30"
        );
        run(&mut client, &commands).await?;
        // Leaves processor time to the other tests.
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    run(&mut client, "SET session alive NX PX 30; PEXPIRE session 1000000").await
}

/// Commands that name their keys or databases in unusual ways.
async fn change_in_every_way(source: &mut Client) -> Result<()> {
    let commands = "MOVE key:1 2; COPY key:2 copied DB 4; COPY key:2 copy; RENAME key:5 renamed; \
        MSET a 1 b 2; APPEND a x; BITOP OR bits a b; PERSIST key:0; EXPIRE key:7 100000; \
        MULTI; INCR b; SELECT 5; SET in-transaction 1; SELECT 0; EXEC; \
        SORT nothing STORE key:10; UNLINK key:11; HDEL key:12 field-0; SET key:16 now-a-string; \
        EVAL redis.call('SET','undeclared','1') 0; PUBLISH channel message";
    run(source, commands).await
}

async fn a_live_import_under_writes_ends_equal(flavor: Flavor) -> Result<()> {
    let Some(server) = RedisServer::start(flavor, &ARGUMENTS).await? else { return Ok(()) };
    let (cluster, mut source) = (target().await?, server.client().await?);
    contents::write(&mut source, &sample()).await?;
    let import = import_of(&server).url(&cluster).arg("--follow");
    let (importer, should_stop) = (import.spawn()?, Cell::new(false));
    let writer = write_until(server.client().await?, &should_stop);
    let steps = async {
        await_value(&cluster, "twin", "in database 0").await?;
        run(&mut source, "SET step 1").await?;
        await_value(&cluster, "step", "1").await?;
        await_reply(&mut source, "INFO replication", |it| it.contains("state=online")).await?;
        source.require("WAIT 1 300", "0").await?;

        run(&mut source, "CLIENT KILL TYPE replica").await?;
        run(&mut source, "SWAPDB 1 3; SELECT 15; FLUSHDB; SELECT 0; SET step 2").await?;
        await_value(&cluster, "step", "2").await?;
        // A scan may have copied the key before the stream has resumed.
        await_reply(&mut source, "INFO stats", |it| !it.contains("sync_partial_ok:0")).await?;
        assert_eq!(info(&mut source, "sync_full").await?, 1);
        assert!(info(&mut source, "sync_partial_ok").await? >= 1);

        let impatient = finish(&cluster).args(["--timeout-seconds", "1"]);
        require_failure(&impatient, "stop all writers").await?;
        change_in_every_way(&mut source).await?;
        // The stream reader discards an argument of this size.
        source.call(&[b"SET", b"long", &vec![b'x'; (1 << 20) + 1]]).await?;
        should_stop.set(true);
        Ok(())
    };
    tokio::try_join!(writer, steps)?;
    cut_over(&cluster, importer).await?;
    require_copy(&cluster, &server).await?;

    require_failure(&import, "has finished").await?;
    assert_eq!(finish(&cluster).json().await?["already_finished"], true);
    Ok(())
}

#[test]
fn redis_is_followed_until_the_cut_over() -> Result<()> {
    scenario(Box::pin(a_live_import_under_writes_ends_equal(Flavor::Redis)))
}

#[test]
fn valkey_is_followed_until_the_cut_over() -> Result<()> {
    scenario(Box::pin(a_live_import_under_writes_ends_equal(Flavor::Valkey)))
}

#[test]
fn only_one_importer_runs_and_its_successor_catches_up() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let (cluster, mut source) = (target().await?, server.client().await?);
        require_failure(&finish(&cluster), "no importer is running").await?;
        run(&mut source, "SELECT 3; SET stale 1; SELECT 0; SET changed 1; SET deleted 1").await?;
        let import = import_of(&server).url(&cluster).arg("--follow");
        let mut first = import.spawn()?;
        let mut client = cluster.client().await?;
        run(&mut client, "SELECT 3").await?;
        await_reply(&mut client, "GET stale", |value| value == "1").await?;
        require_failure(&import, "another importer is running").await?;

        first.kill().await?;
        run(&mut source, "SELECT 3; DEL stale; SELECT 0; INCR changed; DEL deleted").await?;
        let second = import.spawn()?;
        await_value(&cluster, "changed", "2").await?;
        // The stream has resumed without a SELECT, so the database of these changes is unknown.
        run(&mut source, "INCR changed").await?;
        cut_over(&cluster, second).await?;
        require_copy(&cluster, &server).await
    })
}

#[test]
fn a_lost_backlog_or_a_flush_causes_a_rescan() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let (cluster, mut source) = (target().await?, server.client().await?);
        run(&mut source, "SET a 1; SET b 1").await?;
        let importer = import_of(&server).url(&cluster).arg("--follow").spawn()?;
        await_value(&cluster, "a", "1").await?;
        let lose_backlog = "MULTI; CLIENT KILL TYPE replica; CLIENT KILL TYPE normal; DEL a; \
                            DEBUG CHANGE-REPL-ID; EXEC";
        run(&mut source, lose_backlog).await?;
        await_value(&cluster, "a", "(nil)").await?;
        assert_eq!(info(&mut source, "sync_full").await?, 2);
        run(&mut source, "FLUSHALL; SET c 1").await?;
        await_value(&cluster, "b", "(nil)").await?;
        await_value(&cluster, "c", "1").await?;

        // Without its marker, the importer must not go on.
        let api = super::bulk_client(&cluster);
        let own = api.marker().await?.ok_or_else(|| anyhow::anyhow!("no marker"))?;
        let other = bulk::Marker { source: "another".to_owned(), ..own.clone() };
        assert!(api.set_marker(Some(&own), &other).await?);
        let output = tokio::time::timeout(super::TIMEOUT, importer.wait_with_output()).await??;
        ensure!(String::from_utf8_lossy(&output.stderr).contains("taken over"), "{output:?}");
        Ok(())
    })
}

#[test]
fn a_replica_is_followed_through_a_failover() -> Result<()> {
    scenario(async {
        let start = async || RedisServer::start(Flavor::Redis, &ARGUMENTS).await;
        let (Some(old), Some(new)) = (start().await?, start().await?) else { return Ok(()) };
        let (mut on_old, mut on_new) = (old.client().await?, new.client().await?);
        let cluster = target().await?;
        run(&mut on_old, "SET counter 1").await?;
        run(&mut on_new, &format!("REPLICAOF 127.0.0.1 {}", old.port())).await?;
        await_reply(&mut on_new, "INFO replication", |it| it.contains("link_status:up")).await?;
        let importer = import_of(&old).url(&cluster).arg("--follow").spawn()?;
        await_value(&cluster, "counter", "1").await?;

        run(&mut on_new, "REPLICAOF NO ONE; INCR counter").await?;
        run(&mut on_old, &format!("REPLICAOF 127.0.0.1 {}", new.port())).await?;
        await_value(&cluster, "counter", "2").await?;

        // The replica falls behind its primary, which must hold up the cut-over.
        run(&mut on_old, "CONFIG SET masterauth wrong; CLIENT KILL TYPE master").await?;
        run(&mut on_new, "INCR counter").await?;
        let impatient = finish(&cluster).args(["--timeout-seconds", "3"]);
        require_failure(&impatient, "has not finished").await?;
        run(&mut on_old, &format!("CONFIG SET masterauth {PASSWORD}")).await?;
        cut_over(&cluster, importer).await?;
        require_copy(&cluster, &new).await
    })
}

#[test]
fn a_replica_that_has_not_synchronized_is_not_taken_for_current() -> Result<()> {
    scenario(async {
        let start = async || RedisServer::start(Flavor::Redis, &ARGUMENTS).await;
        let (Some(replica), Some(primary)) = (start().await?, start().await?) else {
            return Ok(());
        };
        let (cluster, mut source) = (target().await?, replica.client().await?);
        let demote = format!("REPLICAOF 127.0.0.1 {}", primary.port());
        run(&mut source, &format!("SET stale 1; CONFIG SET masterauth wrong; {demote}")).await?;
        let import = import_of(&replica).url(&cluster);
        require_failure(&import, "out of sync").await?;

        run(&mut source, "REPLICAOF NO ONE").await?;
        let importer = import.arg("--follow").spawn()?;
        await_value(&cluster, "stale", "1").await?;
        // The primary's offset is 0, which the stream has reached, but in another history.
        run(&mut source, &demote).await?;
        let impatient = finish(&cluster).args(["--timeout-seconds", "3"]);
        require_failure(&impatient, "has not finished").await?;
        run(&mut source, "REPLICAOF NO ONE").await?;
        cut_over(&cluster, importer).await?;
        require_copy(&cluster, &replica).await
    })
}

#[test]
fn a_source_that_cannot_be_imported_is_refused_with_a_remedy() -> Result<()> {
    scenario(async {
        let cluster = target().await?;
        let check = |source: &str| Ringkv::new(["import", source, "--check"]);
        require_failure(&check(&format!("redis://{}", cluster.resp)), "ringkv backup").await?;
        require_failure(&check(&cluster.resp), "redis://HOST:PORT").await?;
        require_failure(&check("-"), "save it to a file").await?;
        let directory = tempfile::tempdir()?;
        std::fs::write(directory.path().join("appendonly.aof.1.incr.aof"), "")?;
        require_failure(&check(&directory.path().to_string_lossy()), "run BGSAVE").await?;
        require_failure(&check("."), "name an RDB file").await
    })
}

#[test]
fn a_user_without_psync_can_copy_but_not_follow() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let (cluster, mut source) = (target().await?, server.client().await?);
        let rights = "~* +@read +select +info +command +function|list -memory";
        run(&mut source, &format!("ACL SETUSER mover on >{PASSWORD} {rights}")).await?;
        run(&mut source, "DEBUG POPULATE 1500; SET volatile 1 EX 1000").await?;
        // This hash takes several pages of HSCAN.
        run(&mut source, "EVAL for\ti=1,2500\tdo\tredis.call('HSET','hash',i,i)\tend 0").await?;
        let import = |user: &str| {
            Ringkv::new(["import", &format!("redis://{user}{}", server.address)]).url(&cluster)
        };
        let with_password =
            |user: &str| import(user).arg("--source-password-file").arg(server.password_file());
        require_failure(&import(""), "--source-password-file").await?;
        require_failure(&with_password("nobody@"), "authentication").await?;
        let message = import(&format!("mover:{PASSWORD}@")).failure().await?;
        ensure!(message.contains("must not contain") && !message.contains(PASSWORD), "{message}");

        require_failure(&with_password("mover@").arg("--follow"), "without --follow").await?;
        let summary = with_password("mover@").json().await?;
        assert_eq!((&summary["keys"], &summary["skipped"]), (&1_502.into(), &0.into()));
        require_failure(&finish(&cluster), "no importer is running").await?;
        require_copy(&cluster, &server).await
    })
}
