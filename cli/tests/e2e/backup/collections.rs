//! Collections, small and in parts, come back unchanged from a backup, an export and DUMP.

use anyhow::{Context, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::contents::{self, collections};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::resp::Client;
use e2e::scenario;

use super::round_trip::load;
use super::{backup, require_contents, restore};

/// Enough elements for three parts.
const LARGE: usize = 2_500;

async fn start_colocating(shards: u16, database: u8) -> anyhow::Result<LocalCluster> {
    let extra_args = vec![format!("--colocate-db={database}")];
    LocalCluster::start(Options { extra_args, ..Options::shards(shards) }).await
}

#[test]
fn collections_survive_a_restore_with_other_colocation_and_an_export() -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let (location, file) = (directory.path().join("to"), directory.path().join("dump.rdb"));
        let (source, target) = tokio::try_join!(start_colocating(2, 1), start_colocating(3, 0))?;
        let mut client = source.client().await?;
        collections::add(&mut client, "large", LARGE).await?;
        client.require("SELECT 1", "OK").await?;
        collections::add(&mut client, "small", 8).await?;
        // This list spans two chunks.
        for byte in 0..20 {
            client.call(&[b"RPUSH", b"heavy", &vec![byte; 500_000]]).await?;
        }
        let expected = contents::read(&mut client).await?;
        let saved = backup(&source, &location).json().await?;
        ensure!(saved["keys"] == 13 && saved["chunks"] == 3, "{saved}");
        let restored = restore(&target, &location).json().await?;
        ensure!(restored["written"] == 13, "{restored}");
        require_contents(&target, &expected).await?;

        let mut client = target.client().await?;
        client.require("LTRIM large:list 0 0", "OK").await?;
        client.require("DEL large:set", "1").await?;
        let some = restore(&target, &location).args(["--only=large:list", "--only=large:set"]);
        let missing = some.clone().arg("--allow-differences").json().await?;
        ensure!(missing["written"] == 1 && missing["existing"] == 1, "{missing}");
        ensure!(missing["different"] == 1, "{missing}");
        client.require("LLEN large:list", "1").await?;
        some.arg("--overwrite").json().await?;

        let exported = Ringkv::new(["export"]).arg(&file).url(&target).json().await?;
        ensure!(exported["keys"] == 13, "{exported}");
        for flavor in Flavor::ALL {
            let Some(loaded) = load(flavor, &file).await? else { continue };
            contents::require_equal(&loaded, &expected)?;
        }
        Ok(())
    })
}

/// Copies all keys of database 0 with DUMP and RESTORE.
async fn copy(from: &mut Client, to: &mut Client) -> anyhow::Result<()> {
    for key in from.scan(&["COUNT", "100"]).await? {
        let payload = from.call(&[b"DUMP", &key]).await?;
        let payload = payload.bytes().with_context(|| payload.text())?;
        let expiry = from.call(&[b"PEXPIRETIME", &key]).await?.text().replace("-1", "0");
        let reply = to.call(&[b"RESTORE", &key, expiry.as_bytes(), payload, b"ABSTTL"]).await?;
        ensure!(reply.text() == "OK", "{}: {reply:?}", key.escape_ascii());
    }
    Ok(())
}

#[test]
fn payloads_of_collections_go_from_redis_to_ringkv_and_back() -> anyhow::Result<()> {
    scenario(async {
        let arguments = ["--sanitize-dump-payload", "yes"];
        let Some(server) = RedisServer::start(Flavor::Redis, &arguments).await? else {
            return Ok(());
        };
        let cluster = LocalCluster::start(Options::shards(1)).await?;
        let (mut redis, mut ringkv) = (server.client().await?, cluster.client().await?);
        collections::add(&mut redis, "small", 8).await?;
        collections::add(&mut redis, "large", LARGE).await?;
        let expected = contents::read(&mut redis).await?;
        copy(&mut redis, &mut ringkv).await?;
        require_contents(&cluster, &expected).await?;
        redis.require("FLUSHALL", "OK").await?;
        copy(&mut ringkv, &mut redis).await?;
        contents::require_equal(&contents::read(&mut redis).await?, &expected)
    })
}
