//! Shell. Moves a cluster that is in use to Redis or Valkey, as docs/start/migration.md describes.
//!
//! The tests run the RedisShake binary that `REDIS_SHAKE` names. Without one, they send the
//! commands of its scan mode themselves.

use std::ffi::OsStr;
use std::{env, fs};

use anyhow::{Context, bail, ensure};
use e2e::cluster::SETTLE_TIMEOUT;
use e2e::contents::{self, Contents, collections};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::resp::{Client, Reply};
use e2e::wait;
use tokio::process::Command;

use crate::Target;

const MANUAL: &str = include_str!("../../../docs/start/migration.md");
const LARGE_SET_MEMBERS: usize = 140_000;

#[test]
fn to_redis() -> anyhow::Result<()> {
    Target::Sharded.run(async |address| move_to(Flavor::Redis, address).await)
}

#[test]
fn to_valkey() -> anyhow::Result<()> {
    Target::Sharded.run(async |address| move_to(Flavor::Valkey, address).await)
}

async fn move_to(flavor: Flavor, address: &str) -> anyhow::Result<()> {
    let Some(server) = RedisServer::start(flavor, &["--requirepass", ""]).await? else {
        return Ok(());
    };
    let mut source = Client::connect(address).await?;
    let mut target = server.client().await?;
    let members: String = (0..LARGE_SET_MEMBERS).map(|n| format!(" {n}")).collect();
    target.words(&format!("SADD large{members}")).await?;
    copy(&mut target, &mut source, b"large").await?;
    target.require("FLUSHALL", "OK").await?;
    collections::add(&mut source, "before", 300).await?;
    source.require("MSET changed 1 deleted 1 expiring 1", "OK").await?;
    source.require("CONFIG SET notify-keyspace-events EA", "OK").await?;

    let copying = async {
        match env::var_os("REDIS_SHAKE") {
            Some(program) => run_redis_shake(&program, address, &server).await,
            None => scan_and_follow(address, &server).await,
        }
    };
    let writing = async {
        let is_following = async || source.require("PUBSUB NUMPAT", "1").await;
        wait::until("the copy has subscribed", SETTLE_TIMEOUT, is_following).await?;
        let has_key = async || target.require("EXISTS deleted", "1").await;
        wait::until("the copy is under way", SETTLE_TIMEOUT, has_key).await?;
        collections::add(&mut source, "during", 5).await?;
        source.require("MSET changed 2 added 2", "OK").await?;
        for command in ["SADD large more", "DEL deleted", "EXPIRE expiring 9000"] {
            source.require(command, "1").await?;
        }
        let expected = read(&mut source).await?;
        let is_equal = async || contents::require_equal(&read(&mut target).await?, &expected);
        wait::until("the target has caught up", SETTLE_TIMEOUT, is_equal).await
    };
    tokio::select! {
        Err(error) = copying => Err(error),
        result = writing => result,
    }
}

/// Reads all keys. A TTL is copied as the time that remains, so only its presence is kept.
async fn read(client: &mut Client) -> anyhow::Result<Contents> {
    let mut contents = contents::read(client).await?;
    contents.values_mut().for_each(|record| record.expiry_ms = record.expiry_ms.and(Some(0)));
    Ok(contents)
}

async fn run_redis_shake(program: &OsStr, source: &str, target: &RedisServer) -> anyhow::Result<!> {
    let settings = MANUAL.split("```").find_map(|block| block.strip_prefix("toml"));
    let settings = settings.context("the manual has no settings")?;
    let settings =
        settings.replace("127.0.0.1:6379", source).replace("localhost:6380", &target.address);
    fs::write(target.directory().join("shake.toml"), settings)?;
    let mut command = Command::new(program);
    command.arg("shake.toml").current_dir(target.directory()).kill_on_drop(true);
    bail!("RedisShake exited: {:?}", command.output().await?)
}

async fn scan_and_follow(source: &str, target: &RedisServer) -> anyhow::Result<!> {
    let mut events = Client::connect(source).await?;
    let mut source = Client::connect(source).await?;
    let mut target = target.client().await?;
    events.words("PSUBSCRIBE __keyevent@[0]__:*").await?;
    for key in source.scan(&["COUNT", "1000"]).await? {
        copy(&mut source, &mut target, &key).await?;
    }
    loop {
        let event = events.read_reply().await?;
        let [_, _, channel, Reply::Bulk(Some(key))] = event.items() else { bail!("{event:?}") };
        if channel.text().ends_with(":del") {
            target.call(&[b"DEL", key]).await?;
        } else {
            copy(&mut source, &mut target, key).await?;
        }
    }
}

async fn copy(source: &mut Client, target: &mut Client, key: &[u8]) -> anyhow::Result<()> {
    let payload = source.call(&[b"DUMP", key]).await?;
    match (payload, source.call(&[b"PTTL", key]).await?) {
        (Reply::Bulk(None), _) | (_, Reply::Integer(-2)) => {}
        (Reply::Bulk(Some(payload)), Reply::Integer(ttl)) => {
            let ttl = ttl.max(0).to_string();
            let reply =
                target.call(&[b"RESTORE", key, ttl.as_bytes(), &payload, b"REPLACE"]).await?;
            ensure!(reply.text() == "OK", "{reply:?}");
        }
        other => bail!("{other:?}"),
    }
    Ok(())
}
