//! Collections, small and in parts, from a file and from a running server.

use anyhow::Result;
use e2e::contents::collections;
use e2e::redis_server::{Flavor, RedisServer};
use e2e::scenario;

use super::files::{import, save};
use super::{await_reply, cut_over, import_of, require_copy, run, target};

/// Enough elements for three parts.
const LARGE: usize = 2_500;

#[test]
fn collections_are_imported_from_a_file_and_followed_on_a_server() -> Result<()> {
    scenario(async {
        let arguments = ["--repl-diskless-sync-delay", "0"];
        let Some(server) = RedisServer::start(Flavor::Redis, &arguments).await? else {
            return Ok(());
        };
        let (cluster, mut source) = (target().await?, server.client().await?);
        collections::add(&mut source, "small", 8).await?;
        collections::add(&mut source, "large", LARGE).await?;
        let summary = import(&save(&server).await?).url(&cluster).json().await?;
        assert_eq!((&summary["keys"], &summary["written"]), (&12.into(), &12.into()));
        require_copy(&cluster, &server).await?;

        let mut client = cluster.client().await?;
        run(&mut client, "FLUSHALL").await?;
        assert_eq!(import_of(&server).url(&cluster).json().await?["cluster_keys"], 12);
        run(&mut client, "FLUSHALL").await?;
        assert_eq!(import_of(&server).arg("--check").json().await?["keys"], 12);
        let importer = import_of(&server).url(&cluster).arg("--follow").spawn()?;
        await_reply(&mut client, "DBSIZE", |keys| keys == "12").await?;
        let changes = "BLMOVE large:list small:list LEFT RIGHT 0; SPOP small:set 3; \
            SMOVE large:set moved 7; ZUNIONSTORE union 1 small:zset; BZPOPMIN small:zset 0; \
            LMPOP 1 small:list LEFT; XREADGROUP GROUP workers new STREAMS small:stream >; \
            XGROUP DESTROY small:empty idle; XACK large:stream workers 1-0";
        run(&mut source, changes).await?;
        cut_over(&cluster, importer).await?;
        require_copy(&cluster, &server).await
    })
}
