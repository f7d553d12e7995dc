//! Selecting and renumbering databases.

use anyhow::Result;
use e2e::contents::{Contents, Record};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::scenario;

use super::files::{import, save};
use super::{await_reply, cut_over, import_of, require_contents, require_failure, run, target};

#[test]
fn several_sources_share_a_cluster_that_is_in_use() -> Result<()> {
    scenario(async {
        let arguments = ["--repl-diskless-sync-delay", "0", "--databases", "32"];
        let Some(server) = RedisServer::start(Flavor::Redis, &arguments).await? else {
            return Ok(());
        };
        let cluster = target().await?;
        let mut client = cluster.client().await?;
        let mut source = server.client().await?;
        run(&mut client, "SET k own").await?;
        run(&mut source, "SELECT 20; SET k high; SELECT 1; SET k one; SELECT 0").await?;
        source.call(&[vec![&b"RPUSH"[..], b"jobs"], vec![&b"job"[..]; 1_500]].concat()).await?;

        let file = import(&save(&server).await?).url(&cluster);
        require_failure(&file.clone().args(["--db", "1:0"]), "not empty").await?;
        assert_eq!(file.args(["--db", "20:3"]).json().await?["keys"], 1);
        let live = import_of(&server).url(&cluster);
        assert_eq!(live.clone().args(["--db", "1", "--db", "20:4"]).json().await?["keys"], 2);

        let importer = live.args(["--db", "0:2", "--follow"]).spawn()?;
        run(&mut client, "SELECT 2").await?;
        await_reply(&mut client, "LLEN jobs", |length| length == "1500").await?;
        run(&mut source, "FLUSHALL; SET k zero; SELECT 1; SET ignored 1").await?;
        let summary = cut_over(&cluster, importer).await?;
        assert_eq!(summary["cluster_keys"], 1);
        assert_eq!(summary["deleted"], 1);

        let values = (0..).zip(["own", "one", "zero", "high", "high"]);
        let expected: Contents = values
            .map(|(database, value)| ((database, b"k".to_vec()), Record::string(value)))
            .collect();
        require_contents(&cluster, &expected).await
    })
}
