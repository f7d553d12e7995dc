//! An import gives the cluster the behavior of its source, or fails before it writes.

use anyhow::{Result, ensure};
use e2e::cluster::{LocalCluster, Options};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::scenario;

use super::servers::ARGUMENTS;
use super::{TIMEOUT, await_reply, import_of, require_failure, run, target};

async fn target_with(arguments: &str) -> Result<LocalCluster> {
    let extra_args = arguments.split(' ').map(str::to_owned).collect();
    LocalCluster::start(Options { extra_args, ..Options::shards(1) }).await
}

#[test]
fn only_the_imported_database_gets_the_settings_and_the_rest_is_named() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let (mut client, mut source) = (cluster.client().await?, server.client().await?);
        let commands = "SET k 1; ACL SETUSER shop on ~shop:* +@all; CONFIG SET maxmemory 1gb; \
            CONFIG SET maxmemory-policy allkeys-lru; CONFIG SET notify-keyspace-events Ex";
        run(&mut source, commands).await?;
        run(&mut client, "SET own 1; CONFIG SET standalone-databases 1").await?;
        let import = import_of(&server).arg("--db=0:2");
        for command in [import.clone().arg("--check"), import.url(&cluster)] {
            let text = command.json().await?["warnings"].to_string();
            ensure!(text.contains("shop") && text.contains("--eviction 2=allkeys-lru"), "{text}");
        }
        let expected = "[json-documents yes json-documents@2 no notify-keyspace-events  \
            notify-keyspace-events@2 xE slowlog-log-slower-than default standalone-databases 1,2]";
        client.require("CONFIG GET cluster-settings", expected).await?;

        run(&mut source, "ACL SETUSER default -config -acl").await?;
        let text = import_of(&server).arg("--check").json().await?["warnings"].to_string();
        ensure!(text.contains("refuses CONFIG GET") && text.contains("refuses ACL LIST"), "{text}");
        Ok(())
    })
}

#[test]
fn database_0_refuses_cluster_like_a_standalone_source() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        import_of(&server).url(&cluster).json().await?;
        let reply = cluster.client().await?.words("CLUSTER INFO").await?;
        ensure!(reply.contains("cluster support disabled"), "{reply}");
        Ok(())
    })
}

#[test]
fn a_difference_that_cannot_be_removed_fails_before_the_first_write() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target_with("--cluster-version 0.5 --eviction 1=allkeys-lru").await?;
        let mut client = cluster.client().await?;
        run(&mut server.client().await?, "SET k 1").await?;
        run(&mut client, "SELECT 9; SET own 1").await?;
        let import =
            |database: u8| import_of(&server).url(&cluster).arg(format!("--db=0:{database}"));
        require_failure(&import(1).arg("--check"), "--eviction 1=noeviction").await?;
        for (database, expected) in
            [(0, "finalize its upgrade"), (1, "--eviction 1=noeviction"), (2, "json-documents@2")]
        {
            require_failure(&import(database), expected).await?;
            run(&mut client, &format!("SELECT {database}")).await?;
            client.require("DBSIZE", "0").await?;
        }
        assert_eq!(import(1).arg("--keep-settings").json().await?["written"], 1);
        Ok(())
    })
}

#[test]
fn a_database_that_gets_its_first_key_later_must_not_evict_either() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let cluster = target_with("--discovery off --eviction 1=allkeys-lru").await?;
        let mut source = server.client().await?;
        run(&mut source, "SET k 1").await?;
        let importer = import_of(&server).url(&cluster).arg("--follow").spawn()?;
        await_reply(&mut cluster.client().await?, "GET k", |value| value == "1").await?;
        run(&mut source, "SELECT 1; SET k 1").await?;
        let output = tokio::time::timeout(TIMEOUT, importer.wait_with_output()).await??;
        ensure!(String::from_utf8_lossy(&output.stderr).contains("1=noeviction"), "{output:?}");
        Ok(())
    })
}
