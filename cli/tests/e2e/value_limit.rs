//! The default limit on values follows the memory and the cluster version, and stored values
//! outlast it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::ensure;
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT, binary};
use e2e::resp::Client;
use e2e::{scenario, wait};

const MIB: usize = 1 << 20;
/// Larger than any request or reply that a shard with 128 MiB otherwise allows.
const VALUE_BYTES: usize = 26 * MIB;

#[test]
fn the_limit_is_the_lowest_that_the_routers_and_the_shards_allow() -> anyhow::Result<()> {
    scenario(async {
        let dir = tempfile::tempdir()?;
        let mut cluster = LocalCluster::prepare(Options::shards(2).apart())?;
        for (memory, option, mebibytes) in [
            ("1GiB", "--max-clients-bytes=1GiB", 64),
            ("512MiB", "--max-clients-bytes=1GiB", 32),
            ("1GiB", "--max-clients-bytes=160MiB", 20),
            ("64MiB", "--max-clients-bytes=1GiB", 16),
            ("64MiB", "--max-value-bytes=70MiB", 70),
        ] {
            cluster.start_with(&[&hosts_with(memory, dir.path())?, option]).await?;
            require_limit(&mut cluster.client().await?, mebibytes * MIB).await?;
            cluster.stop().await?;
        }
        Ok(())
    })
}

#[test]
fn load_test_large_values_are_read_moved_and_restored_with_less_memory() -> anyhow::Result<()> {
    e2e::load_test(async {
        let dir = tempfile::tempdir()?;
        let mut cluster = LocalCluster::prepare(Options::shards(1).apart().longest_lease())?;
        cluster.start_with(&[&hosts_with("1GiB", dir.path())?]).await?;
        let value = vec![b'v'; VALUE_BYTES];
        let mut client = cluster.client().await?;
        ensure!(client.call(&[b"SET", b"old", &value]).await?.text() == "OK");
        ensure!(client.call(&[b"HSET", b"hash", b"field", &value]).await?.text() == "1");
        cluster.stop().await?;

        cluster.start_with(&[&hosts_with("128MiB", dir.path())?]).await?;
        let mut client = cluster.client().await?;
        require_limit(&mut client, 16 * MIB).await?;
        let refusal = client.call(&[b"SET", b"new", &value]).await?.text();
        ensure!(refusal.contains("--max-value-bytes"), "{refusal}");
        Ringkv::new(["scale", "3"]).url(&cluster).json().await?;
        client.require("RENAME old string", "OK").await?;
        require_values(&mut client).await?;

        let output = Ringkv::new(["replication-factor", "3"]).url(&cluster).output().await?;
        ensure!(output.status.success(), "{output:?}");
        let backups = dir.path().join("backups");
        Ringkv::new(["backup"]).arg(&backups).url(&cluster).json().await?;
        client.require("FLUSHALL", "OK").await?;
        Ringkv::new(["restore"]).arg(&backups).url(&cluster).json().await?;
        require_values(&mut client).await?;
        cluster.stop().await
    })
}

/// The option that makes every host size itself for this much memory.
fn hosts_with(memory: &str, dir: &Path) -> anyhow::Result<String> {
    let path = dir.join("launcher");
    let script = format!(
        "#!/bin/sh\n[ \"$1\" = node ] && set -- \"$@\" --memory-bytes={memory}\nexec '{}' \"$@\"\n",
        binary()?.display()
    );
    fs::write(&path, script)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(format!("--child-program={}", path.display()))
}

/// Waits until the router reports this limit, and a shard enforces it.
async fn require_limit(client: &mut Client, n_bytes: usize) -> anyhow::Result<()> {
    let reported = format!("[proto-max-bulk-len {n_bytes}]");
    let remedy = format!("{n_bytes} bytes; split it or raise --max-value-bytes");
    wait::until(&reported, SETTLE_TIMEOUT, async || {
        client.require("CONFIG GET proto-max-bulk-len", &reported).await?;
        let refusal = client.words(&format!("SETRANGE grown {n_bytes} x")).await?;
        ensure!(refusal.contains(&remedy), "{refusal}");
        Ok(())
    })
    .await
}

async fn require_values(client: &mut Client) -> anyhow::Result<()> {
    for command in ["MGET string", "HGETALL hash"] {
        let reply = client.words(command).await?;
        ensure!(reply.len() > VALUE_BYTES, "{command}: {reply:.200}");
    }
    Ok(())
}
