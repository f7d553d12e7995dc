//! Moving one application at a time with `--only`.

use anyhow::{Result, ensure};
use e2e::cli::Ringkv;
use e2e::redis_server::{Flavor, RedisServer};
use e2e::scenario;

use super::files::{import, save};
use super::servers::ARGUMENTS;
use super::{
    await_reply, await_value, bulk_client, cut_over, finish, import_of, require_failure, run,
    target,
};

#[test]
fn applications_move_into_one_database_without_touching_each_other() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &ARGUMENTS).await? else {
            return Ok(());
        };
        let cluster = target().await?;
        let (mut client, mut source) = (cluster.client().await?, server.client().await?);
        run(&mut source, "MSET a:1 old b:1 1 c:1 1 c:out 1 in 1; DEBUG POPULATE 2100 other")
            .await?;
        run(&mut source, "SETRANGE large 2000 x").await?;
        let file = import(&save(&server).await?).url(&cluster).arg("--max-value-bytes=1000");
        let live = import_of(&server).url(&cluster).arg("--max-value-bytes=1000");
        for command in [&file, &live] {
            let typo = command.clone().arg("--only=A:*");
            require_failure(&typo, "no key for --only 'A:*'").await?;
            require_failure(&typo.arg("--check"), "no key for --only 'A:*'").await?;
        }

        assert_eq!(file.clone().arg("--only=a:*").json().await?["cluster_keys"], 1);
        run(&mut client, "SET a:1 new").await?;
        let summary = file.clone().args(["--only=b:*", "--only=none"]).json().await?;
        ensure!(summary["warnings"].to_string().contains("--only 'none'"), "{summary}");
        assert_eq!([&summary["keys"], &summary["cluster_keys"]], [1, 1]);
        for command in [&file, &live] {
            let overlapping = command.clone().arg("--only=[ac]:*");
            require_failure(&overlapping, "already has the key \"a:1\"").await?;
        }

        let importer = live.clone().args(["--only=c:*", "--follow"]).spawn()?;
        await_value(&cluster, "c:out", "1").await?;
        run(&mut client, "INCR b:1; SET own 1").await?;
        require_failure(&live.clone().arg("--only=in"), "another importer is running").await?;
        run(&mut source, "RENAME c:out out; RENAME in c:in; DEL a:1").await?;
        await_reply(&mut client, "MGET c:in c:out out", |it| it == "[1 (nil) (nil)]").await?;
        run(&mut source, "SELECT 1; MSET c:2 2 a:1 1; SWAPDB 0 1; FLUSHDB; SELECT 0").await?;
        await_reply(&mut client, "MGET c:1 c:2 c:in", |it| it == "[(nil) 2 (nil)]").await?;

        // These keys are not in the replication stream, and only the second is selected.
        run(&mut source, "DEBUG POPULATE 1 b; DEBUG POPULATE 1 c").await?;
        require_failure(&finish(&cluster), "\"c:0\" of database 0 is only at the source").await?;
        run(&mut source, "DEL c:0").await?;
        let summary = cut_over(&cluster, importer).await?;
        assert_eq!([&summary["keys"], &summary["cluster_keys"]], [1, 1]);
        require_failure(&finish(&cluster), "--only 'c:*', had already finished").await?;
        client.require("MGET a:1 b:1 c:2 own", "[new 2 2 1]").await?;
        client.require("DBSIZE", "4").await
    })
}

#[test]
fn an_interrupted_import_closes_nothing_and_resumes_only_with_its_patterns() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let (mut client, mut source) = (cluster.client().await?, server.client().await?);
        run(&mut source, "SELECT 1; SETRANGE a:long 10 x; SELECT 0; MSET a:1 1 a:2 1 b:1 1")
            .await?;
        let only = |pattern| import_of(&server).url(&cluster).args(["--only", pattern]);
        // It fails after it has copied database 0.
        require_failure(&only("a:*").arg("--max-value-bytes=10"), "--skip-unsupported").await?;
        assert_eq!(bulk_client(&cluster).closures().await?, bulk::Closures::default());
        run(&mut client, "SET own 1").await?;
        require_failure(&only("b:*"), "--only 'a:*'; run that command again").await?;

        run(&mut source, "DEL a:1").await?;
        require_failure(&only("a:*"), "\"a:1\" of database 0 is only in the cluster").await?;
        assert_eq!(only("a:*").arg("--overwrite").json().await?["deleted"], 1);
        client.require("MGET a:1 a:2 b:1 own", "[(nil) 1 (nil) 1]").await?;

        // The database's applications now rely on this setting.
        run(&mut client, "CONFIG SET json-documents yes").await?;
        require_failure(&only("b:*"), "database 0,1 may be in use").await?;
        assert_eq!(only("b:*").arg("--db=0:2").json().await?["cluster_keys"], 1);
        client.require("CONFIG GET json-documents@0", "[json-documents@0 yes]").await?;

        let long = Ringkv::new(["import", "x.rdb", "--check", "--only", &"x".repeat(4_097)]);
        require_failure(&long, "more than 4096 bytes").await
    })
}
