//! Libraries of functions survive restarts, and travel through backups, exports and imports.

use anyhow::{Result, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::resp::Client;
use e2e::scenario;

async fn load(client: &mut Client, version: u32) -> Result<()> {
    let source =
        format!("#!lua name=l\nredis.register_function('f',function() return {version} end)");
    let reply = client.call(&[b"FUNCTION", b"LOAD", b"REPLACE", source.as_bytes()]).await?;
    ensure!(reply.text() == "l", "{reply:?}");
    Ok(())
}

#[test]
fn libraries_are_durable_and_are_backed_up_exported_and_imported() -> Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(2)).await?;
        load(&mut cluster.client().await?, 1).await?;
        cluster.kill_all().await?;
        cluster.launch()?;
        cluster.wait_ready().await?;
        let mut client = cluster.client().await?;
        client.require("FCALL f 0", "1").await?;

        let directory = tempfile::tempdir()?;
        let backups = directory.path().join("backups");
        let file = directory.path().join("dump.rdb");
        Ringkv::new(["backup"]).arg(&backups).url(&cluster).json().await?;
        Ringkv::new(["export"]).arg(&file).url(&cluster).json().await?;
        let restore = Ringkv::new(["restore"]).arg(&backups).url(&cluster);
        let import = Ringkv::new(["import"]).arg(&file).url(&cluster);
        for command in [&restore, &import] {
            client.require("FUNCTION FLUSH", "OK").await?;
            command.json().await?;
            client.require("FCALL f 0", "1").await?;
            client.require("FLUSHALL", "OK").await?;
        }
        load(&mut client, 2).await?;
        ensure!(restore.failure().await?.contains("function library"));
        client.require("FCALL f 0", "2").await?;
        client.require("FLUSHALL", "OK").await?;

        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        load(&mut server.client().await?, 3).await?;
        let import = Ringkv::new(["import", &format!("redis://{}", server.address)]);
        let import = import.arg("--source-password-file").arg(server.password_file()).url(&cluster);
        server.client().await?.require("SET a 1", "OK").await?;
        let partial = import.clone().arg("--db=0:5");
        for command in [import, partial.clone(), partial.clone().arg("--check")] {
            let message = command.failure().await?;
            ensure!(message.contains("--replace-libraries"), "{message}");
        }
        client.require("FCALL f 0", "2").await?;
        client.require("SELECT 5", "OK").await?;
        client.require("DBSIZE", "0").await?;
        let result = partial.args(["--db=1:6", "--replace-libraries"]).json().await?;
        ensure!(result["warnings"].to_string().contains("no keys in database 1"), "{result}");
        client.require("FCALL f 0", "3").await
    })
}
