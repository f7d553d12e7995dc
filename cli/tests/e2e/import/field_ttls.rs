//! The TTLs of hash fields, on their way from Redis and Valkey through a cluster and back.

use anyhow::{Context, Result, ensure};
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::resp::{Client, Reply};
use e2e::{scenario, wait};

use super::files::{import, save};
use super::{MAX_EXPIRY_SHIFT_MS, TIMEOUT, await_reply, cut_over, import_of, run, target};

const EXPIRY_MS: u64 = 4_102_444_800_000;
/// Each hash with its number of fields. The large one has several parts.
const HASHES: [(&str, u64); 2] = [("small", 3), ("large", 3_000)];

/// Only the last third of the fields have a TTL.
fn expiry_of(field: u64, n_fields: u64) -> Option<u64> {
    (3 * field >= 2 * n_fields).then_some(EXPIRY_MS + field)
}

async fn write_hashes(client: &mut Client) -> Result<()> {
    for (key, n_fields) in HASHES {
        let line = |field| {
            let option = expiry_of(field, n_fields).map(|ms| format!("PXAT {ms}"));
            format!("HSETEX {key} {} FIELDS 1 {field} v\r\n", option.unwrap_or_default())
        };
        client.exchange(&Vec::from_iter((0..n_fields).map(|it| line(it).into_bytes()))).await?;
    }
    Ok(())
}

async fn require_hashes(client: &mut Client, max_shift_ms: u64) -> Result<()> {
    for (key, n_fields) in HASHES {
        client.require(&format!("HLEN {key}"), &n_fields.to_string()).await?;
        let names: String = (0..n_fields).map(|field| format!(" {field}")).collect();
        let line = format!("HPEXPIRETIME {key} FIELDS {n_fields}{names}");
        let times = client.call(&Vec::from_iter(line.split(' ').map(str::as_bytes))).await?;
        ensure!(times.items().len() as u64 == n_fields, "{times:?}");
        for (field, time) in (0..).zip(times.items()) {
            let is_right = match (expiry_of(field, n_fields), time) {
                (Some(ms), Reply::Integer(time)) => {
                    ms.abs_diff(time.unsigned_abs()) <= max_shift_ms
                }
                (expiry_ms, time) => expiry_ms.is_none() && *time == Reply::Integer(-1),
            };
            ensure!(is_right, "field {field} of {key} expires at {time:?}");
        }
    }
    Ok(())
}

async fn copy_payloads(from: &mut Client, to: &mut Client) -> Result<()> {
    for (key, _) in HASHES {
        let payload = from.call(&[b"DUMP", key.as_bytes()]).await?;
        let payload = payload.bytes().context("no payload")?;
        let reply = to.call(&[b"RESTORE", key.as_bytes(), b"0", payload, b"REPLACE"]).await?;
        ensure!(reply.text() == "OK", "{reply:?}");
    }
    require_hashes(to, 0).await
}

#[test]
fn field_ttls_are_imported_from_files_payloads_and_running_servers() -> Result<()> {
    scenario(async {
        let cluster = target().await?;
        let mut client = cluster.client().await?;
        for flavor in [Flavor::Redis8, Flavor::Valkey] {
            let arguments = ["--repl-diskless-sync-delay", "0"];
            let Some(server) = RedisServer::start(flavor, &arguments).await? else { continue };
            let mut source = server.client().await?;
            write_hashes(&mut source).await?;
            import(&save(&server).await?).url(&cluster).json().await?;
            require_hashes(&mut client, 0).await?;
            run(&mut client, "FLUSHALL").await?;
            copy_payloads(&mut source, &mut client).await?;
            run(&mut client, "FLUSHALL").await?;

            run(&mut source, "HPERSIST small FIELDS 1 2").await?;
            let importer = import_of(&server).url(&cluster).arg("--follow").spawn()?;
            await_reply(&mut client, "HLEN small", |reply| reply == "3").await?;
            run(&mut source, &format!("HPEXPIREAT small {} FIELDS 1 2", EXPIRY_MS + 2)).await?;
            cut_over(&cluster, importer).await?;
            require_hashes(&mut client, MAX_EXPIRY_SHIFT_MS).await?;
            run(&mut client, "FLUSHALL").await?;
        }
        Ok(())
    })
}

#[test]
fn field_ttls_survive_renames_a_backup_and_an_export() -> Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let cluster = target().await?;
        let mut client = cluster.client().await?;
        write_hashes(&mut client).await?;
        run(&mut client, "RENAME large a; RENAME a b; COPY b c; RENAME c large; DEL b").await?;
        // This field expires before the restore has been checked.
        run(&mut client, "HSETEX brief PX 5000 FIELDS 1 a 1; HSET brief b 2").await?;
        let location = directory.path().join("backups");
        Ringkv::new(["backup"]).arg(&location).url(&cluster).json().await?;
        run(&mut client, "FLUSHALL").await?;
        Ringkv::new(["restore"]).arg(&location).url(&cluster).json().await?;
        require_hashes(&mut client, 0).await?;

        let file = directory.path().join("dump.rdb");
        let arguments = ["--dir", directory.path().to_str().context("not UTF-8")?];
        Ringkv::new(["export", "--valkey"]).arg(&file).url(&cluster).json().await?;
        if let Some(server) = RedisServer::start(Flavor::Valkey, &arguments).await? {
            require_hashes(&mut server.client().await?, 0).await?;
        }
        Ringkv::new(["export", "--force"]).arg(&file).url(&cluster).json().await?;
        let Some(server) = RedisServer::start(Flavor::Redis8, &arguments).await? else {
            return Ok(());
        };
        require_hashes(&mut server.client().await?, 0).await?;
        copy_payloads(&mut client, &mut server.client().await?).await
    })
}

#[test]
fn fields_are_removed_in_the_background_after_a_handoff() -> Result<()> {
    scenario(async {
        let cluster = LocalCluster::start(Options::shards(1)).await?;
        let mut client = cluster.client().await?;
        let keys: Vec<_> = (0..16).map(|n| format!("h{n}")).collect();
        for key in &keys {
            run(&mut client, &format!("HSETEX {key} PX 2000 FIELDS 1 a 1; HSET {key} b 2")).await?;
        }
        Ringkv::new(["scale", "2"]).url(&cluster).json().await?;
        cluster.wait_settled(2).await?;
        // Reads only hide an expired field, so the hash shrinks once the sweeper has removed it.
        run(&mut client, "HSET h99 b 2; HEXPIRE h99 9 FIELDS 1 b; HPERSIST h99 FIELDS 1 b").await?;
        let expected: u64 = client.words("MEMORY USAGE h99").await?.parse()?;
        wait::until("the fields are removed", TIMEOUT, async || {
            for key in &keys {
                let n_bytes: u64 = client.words(&format!("MEMORY USAGE {key}")).await?.parse()?;
                ensure!(n_bytes <= expected, "{key} has {n_bytes} bytes");
            }
            Ok(())
        })
        .await
    })
}
