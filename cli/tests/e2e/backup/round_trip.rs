//! What is backed up or exported comes back unchanged, in ringkv, Redis and Valkey.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::contents::{self, Contents, Record};
use e2e::disk::Disk;
use e2e::redis_server::{Flavor, RedisServer};
use e2e::{scenario, wait};

use super::{
    backup, chunks_of, complete_ids, list, require_contents, require_failure, restore, start_with,
    text,
};

const SCRIPT: &[u8] = b"return 'from the backup'";
const PASSWORD: &str = "password-of-the-cluster";

#[test]
fn a_backup_is_restored_into_another_size_and_replication_factor() -> anyhow::Result<()> {
    scenario(async {
        let (location, expected) = (tempfile::tempdir()?, contents::sample());
        let source = start_with(2, &expected).await?;
        let mut client = source.client().await?;
        let sha = client.call(&[b"SCRIPT", b"LOAD", SCRIPT]).await?.text();
        client.require("SET short-lived value PX 1500", "OK").await?;
        let saved = backup(&source, location.path()).json().await?;
        // A slow machine may take the snapshot after the short-lived key has expired.
        let short_lived = usize::from(saved["keys"] != expected.len());
        ensure!(saved["keys"] == expected.len() + short_lived, "{saved}");
        client.require("SET after-the-backup value", "OK").await?;
        wait::until("the key expires", Duration::from_secs(30), async || {
            client.require("EXISTS short-lived", "0").await
        })
        .await?;
        drop(source);

        let replicated =
            Options { extra_args: vec!["--replication-factor=3".into()], ..Options::shards(3) };
        let target = LocalCluster::start(replicated.longest_lease()).await?;
        let restored = restore(&target, location.path()).json().await?;
        ensure!(restored["id"] == saved["id"] && restored["already_finished"] == false);
        ensure!(restored["expired"] == short_lived, "{restored}");
        require_contents(&target, &expected).await?;
        let mut client = target.client().await?;
        client.require(&format!("EVALSHA {sha} 0"), "from the backup").await?;

        let repeated = restore(&target, location.path()).json().await?;
        ensure!(repeated["already_finished"] == true && repeated["written"] == 0, "{repeated}");

        // A late repetition must not bring back what clients have deleted since.
        client.require("DEL large", "1").await?;
        let message = restore(&target, location.path()).failure().await?;
        ensure!(message.contains("differs from the backup"), "{message}");
        client.require("EXISTS large", "0").await
    })
}

#[test]
fn a_value_that_exceeds_the_memory_of_one_reader_is_backed_up() -> anyhow::Result<()> {
    scenario(async {
        let location = tempfile::tempdir()?;
        let source = LocalCluster::start(Options::shards(4)).await?;
        source.client().await?.require("SETRANGE large 10999999 x", "11000000").await?;
        let saved = backup(&source, location.path()).json().await?;
        ensure!(saved["keys"] == 1, "{saved}");
        Ok(())
    })
}

#[test]
fn only_selected_keys_are_restored_into_a_cluster_that_is_not_empty() -> anyhow::Result<()> {
    scenario(async {
        let location = tempfile::tempdir()?;
        let entry = |(key, value): &(&str, &str)| ((0, (*key).into()), Record::string(*value));
        let strings = |pairs: &[(&str, &str)]| pairs.iter().map(entry).collect::<Contents>();
        let old = ["user:1", "user:2", "cart:1", "other"].map(|key| (key, "old"));
        let cluster = start_with(2, &strings(&old)).await?;
        let first = text(&backup(&cluster, location.path()).json().await?, "id")?;
        let mut client = cluster.client().await?;
        client.require("DEL user:1 cart:1 other", "3").await?;
        client.require("MSET user:2 new user:3 new", "OK").await?;
        let second = text(&backup(&cluster, location.path()).json().await?, "id")?;
        ensure!(complete_ids(list(location.path())).await? == [first.clone(), second.clone()]);
        let mut expected = strings(&[("user:2", "new"), ("user:3", "new")]);

        let from_first = || restore(&cluster, location.path()).args(["--id", &first]);
        require_failure(from_first(), &["not empty", "--overwrite"]).await?;
        let unknown = restore(&cluster, location.path()).arg("--id=20200101T000000.000Z-00000000");
        require_failure(unknown, &["no backup 2020"]).await?;
        let latest = restore(&cluster, location.path()).arg("--only=*").json().await?;
        ensure!(latest["id"] == second && latest["written"] == 0, "{latest}");
        require_contents(&cluster, &expected).await?;

        let some = from_first().args(["--only=user:*", "--only=c?rt:[0-9]"]);
        let missing = some.arg("--allow-differences").json().await?;
        ensure!(missing["written"] == 2 && missing["existing"] == 1, "{missing}");
        ensure!(missing["different"] == 1, "{missing}");
        expected.extend(strings(&[("user:1", "old"), ("cart:1", "old")]));
        require_contents(&cluster, &expected).await?;

        from_first().args(["--only=user:*", "--overwrite"]).json().await?;
        expected.extend(strings(&[("user:2", "old")]));
        require_contents(&cluster, &expected).await?;

        client.require("HSET other field value", "1").await?;
        from_first().arg("--overwrite").json().await?;
        expected.extend(strings(&old));
        require_contents(&cluster, &expected).await
    })
}

#[test]
fn redis_and_valkey_load_an_export_and_the_chunks_of_a_backup() -> anyhow::Result<()> {
    scenario(async {
        let (directory, expected) = (tempfile::tempdir()?, contents::sample());
        let cluster = start_with(2, &expected).await?;
        cluster.client().await?.call(&[b"SCRIPT", b"LOAD", SCRIPT]).await?;
        let (file, location) =
            (directory.path().join("dump.rdb"), directory.path().join("backups"));
        let export = |file: &Path| Ringkv::new(["export"]).arg(file).url(&cluster);
        fs::write(&file, "precious")?;
        require_failure(export(&file), &["--force"]).await?;
        require_failure(export(Path::new("-")), &["not a local file"]).await?;
        ensure!(fs::read(&file)? == b"precious");
        let exported = export(&file).arg("--force").json().await?;
        ensure!(exported["keys"] == expected.len(), "{exported}");
        ensure!(exported["bytes"] == fs::metadata(&file)?.len(), "{exported}");
        let chunks = chunks_of(&location, &backup(&cluster, &location).json().await?)?;

        for flavor in Flavor::ALL {
            let Some(loaded) = load(flavor, &file).await? else { continue };
            contents::require_equal(&loaded, &expected)?;
            let (mut loaded, unpacked) = (Contents::new(), directory.path().join("chunk.rdb"));
            for chunk in &chunks {
                fs::write(&unpacked, zstd::decode_all(fs::File::open(chunk)?)?)?;
                loaded.extend(load(flavor, &unpacked).await?.unwrap_or_default());
            }
            contents::require_equal(&loaded, &expected)?;
        }

        let small = tempfile::tempdir()?;
        let Some(_disk) = Disk::mount(small.path(), "64K") else {
            stages::skips::record("mounting a disk requires root");
            return Ok(());
        };
        require_failure(export(&small.path().join("dump.rdb")), &["space"]).await?;
        ensure!(fs::read_dir(small.path())?.next().is_none(), "a partial export remains");
        Ok(())
    })
}

#[test]
fn an_export_selects_and_renumbers_databases() -> anyhow::Result<()> {
    scenario(async {
        let all = contents::sample();
        let cluster = start_with(2, &all).await?;
        // Long collections arrive in parts, which are selected like whole keys.
        let mut client = cluster.client().await?;
        let element = vec![b'x'; 100_000];
        for _ in 0..30 {
            client.call(&[b"RPUSH", b"left-out", &element]).await?;
        }
        client.call(&[b"SCRIPT", b"LOAD", b"return 'left-out'"]).await?;
        let directory = tempfile::tempdir()?;
        let file = directory.path().join("dump.rdb");
        let mistyped = Ringkv::new(["export", "--db=9"]).arg(&file).url(&cluster);
        ensure!(mistyped.json().await.is_err() && !file.exists(), "database 9 has no keys");
        let export = Ringkv::new(["export", "--db=7:0,15"]).arg(&file).url(&cluster);
        let exported = export.json().await?;
        ensure!(!String::from_utf8_lossy(&std::fs::read(&file)?).contains("left-out"));
        let selected = all.into_iter().filter_map(|((database, key), record)| match database {
            7 => Some(((0, key), record)),
            15 => Some(((15, key), record)),
            _ => None,
        });
        let expected: Contents = selected.collect();
        ensure!(exported["keys"] == expected.len(), "{exported}");
        let Some(loaded) = load(Flavor::Redis, &file).await? else { return Ok(()) };
        contents::require_equal(&loaded, &expected)
    })
}

/// Returns the contents of a server that was started on an RDB file, unless it is not installed.
pub(super) async fn load(flavor: Flavor, file: &Path) -> anyhow::Result<Option<Contents>> {
    let directory = tempfile::tempdir()?;
    fs::copy(file, directory.path().join("dump.rdb"))?;
    let arguments = ["--dir", &directory.path().to_string_lossy()];
    let Some(server) = RedisServer::start(flavor, &arguments).await? else { return Ok(None) };
    contents::read(&mut server.client().await?).await.map(Some)
}

#[test]
fn backup_export_and_restore_need_the_password_of_the_cluster() -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let path = |name| directory.path().join(name);
        fs::write(path("right"), format!("{PASSWORD}\n"))?;
        fs::write(path("wrong"), "not-the-password")?;
        let password = |name| format!("--password-file={}", path(name).display());
        let options = Options { extra_args: vec![password("right")], ..Options::shards(2) };
        let mut cluster = LocalCluster::prepare(options)?;
        cluster.launch()?;
        wait::until("the cluster is ready", SETTLE_TIMEOUT, async || {
            let output = cluster.output();
            output.contains("ringkv is ready").then_some(()).ok_or(output)
        })
        .await?;
        let mut client = cluster.client().await?;
        client.require(&format!("AUTH {PASSWORD}"), "OK").await?;
        client.require("SET key value", "OK").await?;

        let export = Ringkv::new(["export"]).arg(path("dump.rdb")).url(&cluster);
        let run = async |command: Ringkv| {
            require_failure(command.clone(), &["--password-file"]).await?;
            let refusal = require_failure(command.clone().arg(password("wrong")), &["password"]);
            ensure!(!refusal.await?.contains("not-the-password"));
            let result = command.arg(password("right")).json().await?;
            ensure!(result["keys"] == 1, "{result}");
            Ok(())
        };
        run(backup(&cluster, path("to"))).await?;
        run(export).await?;
        client.require("FLUSHALL", "OK").await?;
        run(restore(&cluster, path("to"))).await?;
        client.require("GET key", "value").await?;
        ensure!(complete_ids(list(path("to"))).await?.len() == 1);
        Ok(())
    })
}
