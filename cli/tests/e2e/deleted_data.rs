//! Deleted data leaves the files of all replicas, although no further write follows.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options};
use e2e::{scenario, wait};
use shell::rng::SplitMix64;

/// It normally takes about five seconds, until the leader's next audit.
const PURGE_TIMEOUT: Duration = Duration::from_secs(90);

/// Incompressible text, which therefore appears in the files as it is.
fn noise(seed: u64, n_bytes: usize) -> String {
    let mut random = SplitMix64::new(seed);
    (0..n_bytes).map(|_| char::from(b'0' + (random.next_u64() % 75) as u8)).collect()
}

/// Returns the path of each file below `path` once for each of the texts that it contains.
fn holders(path: &Path, texts: &[&str]) -> Vec<String> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().flat_map(|entry| holders(&entry.path(), texts)).collect();
    }
    let bytes = path.is_file().then(|| fs::read(path).ok()).flatten().unwrap_or_default();
    let contents = String::from_utf8_lossy(&bytes);
    // Keys are stored without their common prefix.
    let found = texts.iter().filter(|text| contents.contains(&text[text.len() - 16..]));
    found.map(|_| path.display().to_string()).collect()
}

#[test]
fn deleted_data_leaves_the_files_of_a_quiet_replicated_shard() -> anyhow::Result<()> {
    scenario(async {
        let mut options = Options::replicated(3).longest_lease();
        options.extra_args.extend(["--purge-within=4s", "--disk-reserve-bytes=0"].map(Into::into));
        let mut cluster = LocalCluster::start(options).await?;
        let mut client = cluster.client().await?;
        let [name, deleted, overwritten, flushed, kept] = [1, 2, 3, 4, 5].map(|it| noise(it, 40));
        let large = noise(6, 100_000);
        let elements = Vec::from_iter((100..400).map(|seed| noise(seed, 100)));
        client.require(&format!("SET {name} {deleted} EX 100000"), "OK").await?;
        client.require(&format!("MSET a {overwritten} b {large} c {kept}"), "OK").await?;
        client.require(&format!("RPUSH list {}", elements.join(" ")), "300").await?;
        client.require("SELECT 1", "OK").await?;
        client.require(&format!("SET d {flushed}"), "OK").await?;
        let texts = [&name, &deleted, &overwritten, &flushed, &large, &elements[0], &elements[150]];
        let texts = texts.map(String::as_str);
        wait::until("each replica has the data in a table", PURGE_TIMEOUT, async || {
            for text in texts {
                let mut files = holders(&cluster.data, &[text]);
                files.retain(|file| file.contains("/tables/"));
                ensure!(files.len() >= 3, "{files:?}");
            }
            Ok(())
        })
        .await?;

        client.require("FLUSHDB", "OK").await?;
        client.require("SELECT 0", "OK").await?;
        client.require(&format!("DEL {name} b list"), "3").await?;
        client.require("SET a new", "OK").await?;
        wait::until("no file has deleted data", PURGE_TIMEOUT, async || {
            let files = holders(&cluster.data, &texts);
            ensure!(files.is_empty(), "{files:?}");
            Ok(())
        })
        .await?;
        client.require("GET c", &kept).await?;
        client.require("DBSIZE", "2").await?;
        cluster.stop().await?;
        // A search of running shards can miss data that moves between files.
        ensure!(holders(&cluster.data, &texts).is_empty());
        ensure!(holders(&cluster.data, &[&kept]).len() >= 3);
        Ok(())
    })
}
