//! RDB files and DUMP payloads, and what does not fit.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use e2e::cli::Ringkv;
use e2e::contents::{self, Contents, Record};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::resp::Reply;
use e2e::scenario;
use serde_json::Value;

use super::{
    await_reply, bulk_client, import_of, require_contents, require_failure, run, sample, target,
};

pub(super) fn import(file: &Path) -> Ringkv {
    Ringkv::new(["import"]).arg(file)
}

pub(super) async fn save(server: &RedisServer) -> Result<PathBuf> {
    server.client().await?.require("SAVE", "OK").await?;
    Ok(server.directory().join("dump.rdb"))
}

#[test]
fn files_and_payloads_of_redis_and_valkey_are_accepted() -> Result<()> {
    scenario(async {
        let (cluster, sample) = (target().await?, sample());
        let mut client = cluster.client().await?;
        for flavor in Flavor::ALL {
            let Some(server) = RedisServer::start(flavor, &[]).await? else { continue };
            let mut source = server.client().await?;
            contents::write(&mut source, &sample).await?;
            let import = import(&save(&server).await?).url(&cluster);
            assert_eq!(import.json().await?["written"], sample.len());
            contents::require_equal(&contents::read(&mut client).await?, &sample)?;

            run(&mut client, "DEL twin").await?;
            let repeated = import.arg("--allow-differences").json().await?;
            assert_eq!(repeated["already_finished"], true);
            client.require("EXISTS twin", "0").await?;

            run(&mut client, "FLUSHALL").await?;
            // Both encodings of a hash, and plain, integer and compressed strings.
            let keys = ["key:5", "key:20", "key:280", "{number}128", "repetitive"];
            let mut expected = Contents::new();
            for key in keys.map(str::as_bytes) {
                let payload = source.call(&[b"DUMP", key]).await?;
                let restore = [b"RESTORE", key, b"0", payload.bytes().context("no payload")?];
                assert_eq!(client.call(&restore).await?, Reply::Simple("OK".to_owned()));
                expected.insert((0, key.to_vec()), sample[&(0, key.to_vec())].clone());
            }
            require_contents(&cluster, &expected).await?;
            run(&mut client, "FLUSHALL").await?;
        }
        Ok(())
    })
}

#[test]
fn a_file_of_a_newer_version_is_imported_with_a_warning() -> Result<()> {
    scenario(async {
        let cluster = target().await?;
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, b"REDIS0099\0\x01a\x011\xff\0\0\0\0\0\0\0\0")?;
        for command in [import(file.path()).arg("--check"), import(file.path()).url(&cluster)] {
            let warnings = command.json().await?["warnings"].to_string();
            ensure!(warnings.contains("RDB version 99"), "{warnings}");
        }
        cluster.client().await?.require("GET a", "1").await
    })
}

#[test]
fn a_document_whose_number_would_be_rounded_is_unsupported() -> Result<()> {
    scenario(async {
        let cluster = target().await?;
        let file = tempfile::NamedTempFile::new()?;
        let mut bytes = b"VALKEY080".to_vec();
        for (key, text) in [(b'a', "[19.90]"), (b'b', "[123456789012345678901]")] {
            // The type of a module, the key, the ID of JSON, and the text.
            bytes.extend([7, 1, key].iter().chain(b"\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05"));
            bytes.extend([u8::try_from(text.len())?].iter().chain(text.as_bytes()).chain(&[0]));
        }
        fs::write(&file, [&bytes[..], b"\xff\0\0\0\0\0\0\0\0"].concat())?;
        let import = import(file.path()).url(&cluster).arg("--db=0:1");
        require_failure(&import.clone().arg("--check"), "1 unsupported item").await?;
        require_failure(&import, "key \"b\" in database 0: the JSON document has a number").await?;
        let list = tempfile::NamedTempFile::new()?;
        let summary = import.arg("--skip-unsupported").arg(list.path()).json().await?;
        ensure!(summary["warnings"].to_string().contains("Valkey's JSON"), "{summary}");
        let mut client = cluster.client().await?;
        run(&mut client, "SELECT 1").await?;
        client.require("JSON.GET a", "[19.9]").await?;
        client.require("EXISTS b", "0").await
    })
}

#[test]
fn a_bad_file_or_a_cluster_with_other_keys_is_refused_before_anything_is_written() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        run(&mut server.client().await?, "SET a 1; SELECT 1; SET b some-text").await?;
        let file = save(&server).await?;
        let good = fs::read(&file)?;
        let mut flipped = good.clone();
        flipped[good.len() - 12] ^= 1;
        for (bytes, expected) in [
            (&good[..good.len() - 3], "truncated"),
            (&flipped[..], "checksum mismatch"),
            (&b"REDIS0099\0\x01a\x011\x40\x01b"[..], "unknown RDB type 64"),
            (&b"key,value\na,1\n"[..], "not an RDB file"),
        ] {
            fs::write(&file, bytes)?;
            require_failure(&import(&file).url(&cluster), expected).await?;
            require_failure(&import(&file).arg("--check"), expected).await?;
        }
        fs::write(&file, &good)?;
        let onto_itself = import(&file).url(&cluster).arg("--skip-unsupported").arg(&file);
        require_failure(&onto_itself, "has other contents").await?;
        require_contents(&cluster, &Contents::new()).await?;

        run(&mut cluster.client().await?, "SELECT 9; SET own 1").await?;
        require_failure(&import(&file).url(&cluster), "not empty").await?;
        require_failure(&import_of(&server).url(&cluster), "not empty").await?;
        require_contents(&cluster, &[((9, b"own".to_vec()), Record::string("1"))].into()).await
    })
}

#[test]
fn a_repeated_import_refills_an_empty_cluster_and_fails_if_the_keys_have_changed() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let mut client = cluster.client().await?;
        run(&mut server.client().await?, "MSET a 1 b 1; SELECT 1; SET c 1").await?;
        let import = import(&save(&server).await?).url(&cluster);
        assert_eq!(import.json().await?["cluster_keys"], 3);
        assert_eq!(import.json().await?["already_finished"], true);
        run(&mut client, "INCR a").await?;
        require_failure(&import, "was written now: database 0 has other keys").await?;
        run(&mut client, "FLUSHDB; SELECT 1; FLUSHDB").await?;
        assert_eq!(import.json().await?["written"], 3);
        Ok(())
    })
}

#[test]
fn a_file_import_fails_if_a_client_has_taken_one_of_its_keys() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let mut client = cluster.client().await?;
        run(&mut server.client().await?, "SET a old").await?;
        let import = import(&save(&server).await?).url(&cluster);
        import.json().await?;
        run(&mut client, "SET a new").await?;
        // This is the state after an importer was killed just before its end.
        let api = bulk_client(&cluster);
        let finished = api.marker().await?.context("no marker")?;
        let running = bulk::Marker { state: bulk::MarkerState::Running, ..finished.clone() };
        assert!(api.set_marker(Some(&finished), &running).await?);

        require_failure(&import, "does not match the file").await?;
        import.arg("--allow-differences").json().await?;
        assert_eq!(api.marker().await?, Some(finished));
        client.require("GET a", "new").await
    })
}

#[test]
fn a_killed_import_can_be_repeated() -> Result<()> {
    scenario(async {
        let arguments = ["--enable-debug-command", "yes"];
        let Some(server) = RedisServer::start(Flavor::Redis, &arguments).await? else {
            return Ok(());
        };
        let cluster = target().await?;
        run(&mut server.client().await?, "DEBUG POPULATE 6000").await?;
        let import = import(&save(&server).await?).url(&cluster);
        let mut first = import.spawn()?;
        await_reply(&mut cluster.client().await?, "RANDOMKEY", |key| key != "(nil)").await?;
        first.kill().await?;
        assert_eq!(import.json().await?["keys"], 6_000);
        cluster.client().await?.require("DBSIZE", "6000").await
    })
}

/// Adds one of everything that does not fit if values are limited to 1,000 bytes. Returns the names
/// under which these are reported.
async fn add_unsupported(server: &RedisServer) -> Result<BTreeSet<String>> {
    let mut client = server.client().await?;
    run(&mut client, "SETRANGE long 1000 x; SELECT 20; SET high 1; SELECT 0").await?;
    let long = [b'x'; 1_001];
    // The parts before the long element must not become a key.
    client.call(&[b"RPUSH", b"\0\xff", &long[1..], &long[1..], &long[1..], &long]).await?;
    client.call(&[b"HSET", b"wide", b"a", &long]).await?;
    client.call(&[b"XADD", b"stream", b"*", b"a", &long]).await?;
    let library = b"#!lua name=library\nredis.register_function('f', function() end)";
    let library = [&library[..], &vec![b' '; rdb::functions::MAX_LIBRARY_BYTES]].concat();
    client.call(&[b"FUNCTION", b"LOAD", &library]).await?;
    let names = ["stream", "long", "high", "00ff", "wide", "library"];
    Ok(names.into_iter().map(str::to_owned).collect())
}

fn names(items: &[Value]) -> BTreeSet<String> {
    let name = |item: &Value| Some(item["key"].as_str().or(item["key_hex"].as_str())?.to_owned());
    items.iter().filter_map(name).collect()
}

#[test]
fn what_does_not_fit_is_never_dropped_silently() -> Result<()> {
    scenario(async {
        let cluster = target().await?;
        let mut client = cluster.client().await?;
        for flavor in Flavor::ALL {
            let arguments = ["--databases", "32"];
            let Some(server) = RedisServer::start(flavor, &arguments).await? else { continue };
            run(&mut server.client().await?, "SET fits 1").await?;
            assert_eq!(import_of(&server).arg("--check").json().await?["keys"], 1);
            let expected = add_unsupported(&server).await?;
            let list = server.directory().join("skipped.jsonl");
            for import in [import(&save(&server).await?), import_of(&server)] {
                let import = import.url(&cluster).args(["--max-value-bytes", "1000"]);
                let check = import.clone().args(["--check", "--json"]).output().await?;
                ensure!(check.status.code() == Some(1), "{check:?}");
                let checked: Value = serde_json::from_slice(&check.stdout)?;
                assert_eq!(names(checked["listed"].as_array().context("no list")?), expected);
                require_failure(&import, "--skip-unsupported").await?;
                client.require("DBSIZE", "0").await?;

                let summary = import.arg("--skip-unsupported").arg(&list).json().await?;
                assert_eq!(summary["skipped"], expected.len());
                let text = fs::read_to_string(&list)?;
                let lines =
                    text.lines().map(serde_json::from_str).collect::<Result<Vec<_>, _>>()?;
                assert_eq!(names(&lines), expected);
                client.require("KEYS *", "[fits]").await?;
                run(&mut client, "FLUSHALL").await?;
            }
        }
        Ok(())
    })
}
