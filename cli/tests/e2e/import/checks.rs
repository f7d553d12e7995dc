//! What a check finds besides keys that do not fit.

use anyhow::{Context, Result, ensure};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::scenario;
use serde_json::{Value, json};

use super::files::{import, save};
use super::{import_of, require_failure, run, target};

#[test]
fn missing_commands_cause_warnings_but_no_failure() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let mut source = server.client().await?;
        run(&mut source, "HSET a b c; SWAPDB 1 2; SWAPDB 1 2; MEMORY PURGE").await?;
        let warnings = import_of(&server).url(&cluster).json().await?["warnings"].to_string();
        ensure!(warnings.contains("SWAPDB, which the source has run 2 times"), "{warnings}");

        // The statistics now include the importer's own commands.
        let check = import_of(&server).arg("--check");
        assert_eq!(
            check.json().await?["missing_commands"],
            json!({"memory|purge": 1, "swapdb": 2})
        );
        let output = check.output().await?;
        ensure!(String::from_utf8_lossy(&output.stderr).contains("MEMORY PURGE"), "{output:?}");
        ensure!(output.stdout.starts_with(b"the data fits"), "{output:?}");
        run(&mut source, "CONFIG RESETSTAT").await?;
        ensure!(check.output().await?.stdout.starts_with(b"everything fits"));
        Ok(())
    })
}

#[test]
fn the_plan_has_prefixes_users_and_settings_but_no_secret() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let mut source = server.client().await?;
        let commands = format!(
            "MSET shop:1 ab shop:2 cd plain 1 a\x1b:1 1; SELECT 3; SET it's*:1 1; \
             ACL SETUSER shop on #{} ~shop:* +@all; ACL SETUSER x\x1b on nopass +info; \
             CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru notify-keyspace-events Ex",
            "5e88".repeat(16)
        );
        run(&mut source, &commands).await?;
        source.call(&[vec![&b"RPUSH"[..], b"jobs:1"], vec![&b"job"[..]; 1_500]].concat()).await?;
        let (live, file) = (import_of(&server).arg("--check"), import(&save(&server).await?));
        let plan = live.json().await?["plan"].take();
        let prefixes = plan["prefixes"].as_array().context("no prefixes")?;
        assert_eq!(
            prefixes[1],
            json!({"database": 0, "pattern": "shop:*", "keys": 2, "bytes": 16})
        );
        ensure!(prefixes[0]["keys"] == 1 && prefixes[0]["bytes"].as_u64() > Some(4_500), "{plan}");
        assert_eq!(plan["others"]["keys"], 2);
        assert_eq!(file.arg("--check").json().await?["plan"]["prefixes"], plan["prefixes"]);
        assert_eq!(live.clone().arg("--only=shop:*").json().await?["keys"], 2);

        let output = live.output().await?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        for expected in [
            r"--db 3 --only 'it'\''s\*:*'",
            "shop: ~shop:*\n",
            r"x\x1b: no keys (rewrite its line without nopass)",
            "maxmemory-policy: needs --eviction 0=allkeys-lru,3=allkeys-lru",
            "the import runs CONFIG SET notify-keyspace-events 'xE'",
        ] {
            ensure!(text.contains(expected), "{expected} is not in {text}");
        }
        ensure!(!text.contains('\x1b') && !format!("{text}{plan}").contains("5e88"), "{text}");
        Ok(())
    })
}

#[test]
fn a_library_that_does_not_load_is_listed_and_can_be_skipped() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis, &[]).await? else { return Ok(()) };
        let cluster = target().await?;
        let mut source = server.client().await?;
        // The library loads only in a version of Redis that ringkv does not report.
        let code = b"#!lua name=picky\nlocal version = redis.REDIS_VERSION_NUM \
            if version < 0x070400 or version >= 0x080000 then \
            redis.register_function('f', function() end) end";
        assert_eq!(source.call(&[b"FUNCTION", b"LOAD", code]).await?.text(), "picky");
        for import in [import(&save(&server).await?), import_of(&server)] {
            let output = import.clone().args(["--check", "--json"]).output().await?;
            ensure!(output.status.code() == Some(1), "{output:?}");
            assert_eq!(
                serde_json::from_slice::<Value>(&output.stdout)?["listed"][0]["key"],
                "picky"
            );
            let import = import.url(&cluster);
            require_failure(&import, "does not load").await?;
            let skipping = import.arg("--skip-unsupported").arg(server.directory().join("skipped"));
            assert_eq!(skipping.json().await?["skipped"], 1);
            run(&mut cluster.client().await?, "FLUSHALL").await?;
        }
        Ok(())
    })
}

#[test]
fn json_stays_on_only_for_a_source_that_answers_the_probe() -> Result<()> {
    scenario(async {
        // This server knows JSON.GET, but lists no such module.
        let renamed = ["--rename-command", "LCS", "JSON.GET"];
        for (arguments, expected) in [(&renamed[..], true), (&renamed[..0], false)] {
            let Some(server) = RedisServer::start(Flavor::Redis, arguments).await? else {
                return Ok(());
            };
            let cluster = target().await?;
            import_of(&server).url(&cluster).json().await?;
            let setting = cluster.client().await?.words("CONFIG GET json-documents").await?;
            assert_eq!(setting == "[json-documents yes]", expected);
        }
        Ok(())
    })
}
