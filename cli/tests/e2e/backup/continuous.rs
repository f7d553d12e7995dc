//! Continuous backup: `ringkv backup --follow`, and restores of its points.

mod choice;
mod faults;
mod load;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use e2e::archiver::Archiver;
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::contents::every_type::Written;
use e2e::scenario;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{backup, complete_ids, key_flag, list, require_failure, restore, text, verify};

/// Enough keys for every shard to have some.
const KEYS: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

/// A temporary location, and the scratch space for its restores.
struct Archive {
    location: TempDir,
    scratch: TempDir,
}

impl Archive {
    fn new() -> anyhow::Result<Self> {
        Ok(Self { location: tempfile::tempdir()?, scratch: tempfile::tempdir()? })
    }

    fn path(&self) -> &Path {
        self.location.path()
    }

    fn follow(&self, cluster: &LocalCluster) -> anyhow::Result<Archiver> {
        Archiver::start(backup(cluster, self.path()))
    }

    fn restore(&self, cluster: &LocalCluster) -> Ringkv {
        restore(cluster, self.path()).arg("--scratch-dir").arg(self.scratch.path())
    }

    async fn segments(&self) -> anyhow::Result<Vec<PathBuf>> {
        let listed = overview(self.path()).await?;
        let cluster = self.path().join(text(&listed, "cluster_id")?);
        let hours = cluster.join("log").join(text(&listed, "lineage")?).join("segments");
        Ok(entries(&hours).iter().flat_map(|hour| entries(hour)).collect())
    }
}

/// The contents of a directory, if it exists.
fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// What `ringkv backup list` reports about the only archive in a location.
async fn overview(location: &Path) -> anyhow::Result<Value> {
    let listed = list(location).json().await?;
    ensure!(listed["archives"].as_array().is_some_and(|all| all.len() == 1), "{listed}");
    Ok(listed["archives"][0].clone())
}

/// Runs commands in a database, and checks their replies.
async fn run(cluster: &LocalCluster, database: u8, steps: &[(&str, &str)]) -> anyhow::Result<()> {
    let mut client = cluster.client().await?;
    client.require(&format!("SELECT {database}"), "OK").await?;
    for (command, reply) in steps {
        client.require(command, reply).await?;
    }
    Ok(())
}

async fn set_all(cluster: &LocalCluster, database: u8, value: &str) -> anyhow::Result<()> {
    let command = format!("MSET {}", KEYS.map(|key| format!("{key} {value}")).join(" "));
    run(cluster, database, &[(command.as_str(), "OK")]).await
}

async fn require_all(cluster: &LocalCluster, database: u8, value: &str) -> anyhow::Result<()> {
    let command = format!("MGET {}", KEYS.join(" "));
    let reply = format!("[{}]", KEYS.map(|_| value).join(" "));
    run(cluster, database, &[(command.as_str(), reply.as_str())]).await
}

#[test]
fn every_type_is_restored_from_an_encrypted_archive_and_from_the_cache() -> anyhow::Result<()> {
    scenario(async {
        let archive = Archive::new()?;
        let directory = tempfile::tempdir()?;
        let key = key_flag(directory.path(), 0x81)?;
        let source = LocalCluster::start(Options::shards(2)).await?;
        let mut written = Written::default();
        written.add(&source.resp, "base").await?;
        let archiver = Archiver::start(backup(&source, archive.path()).arg(&key))?;
        archiver.next_point(&source).await?;
        written.add(&source.resp, "log").await?;
        run(&source, 8, &[("ZREM base:zset member-500", "1"), ("DEL base:3", "1")]).await?;
        written.read(&source.resp).await?;
        let wanted = archiver.next_point(&source).await?;
        run(&source, 8, &[("DEL base:list log:hash", "2"), ("SET late 1", "OK")]).await?;
        archiver.next_point(&source).await?;
        let points = archiver.stop().await?;

        let listed = overview(archive.path()).await?;
        ensure!(listed["intervals"][0]["from"] == points[0].time, "{listed}");
        ensure!(listed["gaps"] == json!([]) && listed["flushes"] == json!([]), "{listed}");
        let verified = verify(archive.path()).arg(&key).json().await?;
        ensure!(verified["archives"][0]["points"] == listed["points"], "{verified}");

        let target = LocalCluster::start(Options::shards(3)).await?;
        let at = |time: &str| archive.restore(&target).args(["--at", time]);
        for command in [verify(archive.path()), at(&wanted.time)] {
            require_failure(command, &["encrypted", "--key-file"]).await?;
        }
        require_failure(archive.restore(&target).args(["--id=latest", &key]), &["--at latest"])
            .await?;
        require_failure(at(wanted.time.trim_end_matches('Z')).arg(&key), &["zone"]).await?;
        require_failure(at("1 day ago").arg(&key), &["outside", &points[0].id]).await?;

        let cache = directory.path().join("cache");
        let cached = at(&wanted.time).arg(&key).arg("--cache-dir").arg(&cache);
        ensure!(cached.json().await?["id"] == wanted.id);
        written.verify(&target.resp).await?;
        ensure!(entries(archive.scratch.path()).is_empty(), "the scratch files remain");
        ensure!(complete_ids(list(&cache)).await? == [wanted.id.as_str()]);
        require_failure(verify(&cache), &["encrypted"]).await?;

        for segment in archive.segments().await? {
            let file = fs::read(&segment)?;
            ensure!(zstd::decode_all(&file[..]).is_err(), "{segment:?} needs no key");
            fs::remove_file(segment)?;
        }
        run(&target, 0, &[("FLUSHALL", "OK")]).await?;
        cached.json().await?;
        written.verify(&target.resp).await
    })
}

#[test]
fn a_flush_is_undone_in_a_spare_database_and_in_the_live_one() -> anyhow::Result<()> {
    scenario(async {
        let archive = Archive::new()?;
        let cluster = LocalCluster::start(Options::shards(3)).await?;
        for database in [0, 1] {
            set_all(&cluster, database, "old").await?;
        }
        let archiver = archive.follow(&cluster)?;
        archiver.next_point(&cluster).await?;
        // The flush of the other database is newer, and must not be the one that is undone.
        for database in [0, 1] {
            run(&cluster, database, &[("FLUSHDB", "OK"), ("SET a new", "OK")]).await?;
            archiver.next_point(&cluster).await?;
        }
        let flushes = overview(archive.path()).await?["flushes"].take();
        ensure!(flushes[0]["databases"] == json!([0]), "{flushes}");
        ensure!(flushes[1]["databases"] == json!([1]) && flushes[2].is_null(), "{flushes}");
        let table = String::from_utf8(list(archive.path()).output().await?.stdout)?;
        ensure!(table.contains("restorable") && table.contains("flush of database"), "{table}");

        let undo = |map: &str| archive.restore(&cluster).args(["--before-flush", "--db", map]);
        let spare = undo("0:5");
        let everywhere = archive.restore(&cluster).args(["--before-flush", "--only=*"]);
        let (restored, ..) = tokio::try_join!(
            spare.json(),
            require_failure(undo("2"), &["no flush"]),
            require_failure(everywhere, &["only database 1", "--db"]),
            require_failure(undo("0"), &["not empty", "--only"]),
            archiver.next_point(&cluster),
        )?;
        ensure!(restored["id"] == flushes[0]["from_id"]);
        require_all(&cluster, 5, "old").await?;
        let live = undo("0").args(["--only=*", "--allow-differences"]);
        let (merged, _) = tokio::try_join!(live.json(), archiver.next_point(&cluster))?;
        ensure!(merged["different"] == 1, "{merged}");
        run(&cluster, 0, &[("MGET a b l", "[new old old]"), ("DBSIZE", "12")]).await?;
        run(&cluster, 1, &[("KEYS *", "[a]")]).await?;
        archiver.stop().await.map(drop)
    })
}

#[test]
fn the_history_of_a_key_survives_a_rescale_and_its_command_restores_the_key() -> anyhow::Result<()>
{
    scenario(async {
        let archive = Archive::new()?;
        let cluster = LocalCluster::start(Options::shards(2)).await?;
        let archiver = archive.follow(&cluster)?;
        archiver.next_point(&cluster).await?;
        set_all(&cluster, 0, "old").await?;
        archiver.next_point(&cluster).await?;
        cluster.change("/scale", json!({ "shards": 3 })).await?;
        cluster.wait_settled(3).await?;
        archiver.next_point(&cluster).await?;
        let delete = format!("DEL {}", KEYS.join(" "));
        run(&cluster, 0, &[(delete.as_str(), "12")]).await?;
        archiver.next_point(&cluster).await?;
        archiver.stop().await?;
        for key in KEYS {
            let history = Ringkv::new(["backup", "history"]).arg(archive.path()).arg(key);
            let found = history.json().await?["archives"][0].take();
            let changes = &found["changes"];
            ensure!(changes[0]["change"] == "written", "{found}");
            ensure!(changes[1]["change"] == "deleted" && changes[2].is_null(), "{found}");
            let command = text(&found, "restore_command")?;
            let restore = Ringkv::new(command.split(' ').skip(1)).url(&cluster);
            let restored = restore.arg("--scratch-dir").arg(archive.scratch.path()).json().await?;
            ensure!(restored["written"] == 1, "{restored}");
        }
        require_all(&cluster, 0, "old").await
    })
}

/// The bases of the fixture's two shards hold `greeting`, `deleted`, a sorted set with pages, and
/// `flushed` in database 1. Its log has all other changes, and ends with a flush of that database.
#[test]
fn an_archive_of_format_1_is_restored() -> anyhow::Result<()> {
    scenario(async {
        let fixture = stages::root().join("crates/tools/backup/fixtures/archive-1");
        let scratch = tempfile::tempdir()?;
        let listed = overview(&fixture).await?;
        verify(&fixture).json().await?;
        let cluster = LocalCluster::start(Options::shards(1)).await?;
        let command = restore(&cluster, &fixture).arg("--scratch-dir").arg(scratch.path());

        command.clone().arg("--id").arg(text(&listed["intervals"][0], "to_id")?).json().await?;
        let expected = [
            ("DBSIZE", "6"),
            ("MGET greeting deleted", "[hello (nil)]"),
            ("EXPIRETIME greeting", "4102444800"),
            ("ZCARD ranks", "500"),
            ("ZRANGE ranks 0 1", "[member-250 member-1]"),
            ("ZRANK ranks member-500", "499"),
            ("LRANGE list 0 -1", "[a b c]"),
            ("SMEMBERS set", "[a]"),
            ("HEXPIRETIME hash FIELDS 2 a b", "[4102444800 -1]"),
            ("XRANGE stream - +", "[[1-1 [a 1]]]"),
        ];
        run(&cluster, 0, &expected).await?;
        run(&cluster, 1, &[("KEYS *", "[later]")]).await?;

        let before_flush = text(&listed["flushes"][0], "from_id")?;
        command.args(["--db=1:5", "--only=*", "--id", &before_flush]).json().await?;
        run(&cluster, 5, &[("KEYS *", "[flushed]")]).await
    })
}
