//! A cluster from before version 0.5 is migrated before it serves a client, and only with consent.

use std::fs;
use std::process::Command;

use anyhow::ensure;
use e2e::cli::Ringkv;
use e2e::cluster::{LocalCluster, SETTLE_TIMEOUT};
use e2e::{scenario, wait};
use stages::processes::output_of;

use crate::formats::unpack;

/// The number of users in the fixture `without-hash-tags`.
const N_USERS: u32 = 1_000;
/// The progress while the last batch moves. The shards serve before the status shows its end.
const LAST_BATCH: f64 = 255.0 / 256.0;

/// The fixture has ring format 1. For each N, it has the string `{userN}:name` and the hash
/// `{userN}:cart`, which lie on different shards until they are migrated.
#[test]
fn keys_move_to_their_hash_tags_before_any_is_served_and_despite_crashes() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = unpack("without-hash-tags", 3)?;
        for share in [0.05, 0.1, 0.15] {
            cluster.launch()?;
            let is_reached = |status: &e2e::status::Status| status.hash_tags >= share;
            cluster.wait_status("keys are moving", SETTLE_TIMEOUT, is_reached).await?;
            cluster.kill_all().await?;
        }
        cluster.launch()?;
        cluster.wait_version("0.1", "Migrating").await?;
        let is_ready =
            e2e::http::request(&cluster.http, "GET", "/readyz", "", b"").await?.status == 200;
        let progress = cluster.status().await?.hash_tags;
        ensure!(!is_ready || progress >= LAST_BATCH, "it is ready at {progress}");
        let reply = wait::until("a client is served", SETTLE_TIMEOUT, async || {
            let reply = cluster.client().await?.words("GET plain").await?;
            ensure!(!reply.contains("being migrated"), "{reply}");
            Ok(reply)
        });
        let reply = reply.await?;
        let progress = cluster.status().await?.hash_tags;
        ensure!(reply == "1" && progress >= LAST_BATCH, "it has replied {reply} at {progress}");

        let mut client = cluster.client().await?;
        for n in 0..N_USERS {
            client.require(&format!("GET {{user{n}}}:name"), &n.to_string()).await?;
            client.require(&format!("HGET {{user{n}}}:cart item"), &n.to_string()).await?;
        }
        for (command, expected) in [
            ("DBSIZE", &*(2 * N_USERS + 1).to_string()),
            ("EXPIRETIME {user1}:name", "4102444800"),
            ("LPUSH list a", "1"),
            ("SELECT 3", "OK"),
            ("GET {user1}:name", "other"),
        ] {
            client.require(command, expected).await?;
        }
        cluster.wait_version("0.5", "Open").await?;
        let output = Ringkv::new(["hash-tags"]).url(&cluster).output().await?;
        ensure!(output.status.success(), "{output:?}");
        cluster.stop().await
    })
}

#[test]
fn an_old_pin_keeps_the_data_unchanged_and_the_refusal_says_how_to_consent() -> anyhow::Result<()> {
    scenario(async {
        for (fixture, shards, option, release) in [
            ("release-0.4.0", 2, None, "0.4.0"),
            ("release-0.3.0-replicated", 3, Some("--cluster-version=0.3"), "0.3.0"),
        ] {
            let mut cluster = unpack(fixture, shards)?;
            let before = checksums(&cluster)?;
            cluster.options.extra_args.extend(option.map(str::to_owned));
            cluster.launch()?;
            ensure!(!cluster.wait_exit().await?.success());
            let output = cluster.output();
            let advice =
                format!("0.5, which migrates the data and rules out a rollback to {release}");
            ensure!(output.contains(&advice), "{output}");
            ensure!(checksums(&cluster)? == before, "{fixture} was changed");
        }
        Ok(())
    })
}

#[test]
fn a_migrated_cluster_keeps_the_defaults_of_the_release_that_created_it() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = unpack("release-0.3.0", 3)?;
        cluster.start_with(&["--cluster-version=0.6"]).await?;
        cluster.wait_version("0.6", "Finalized").await?;
        let mut client = cluster.client().await?;
        client.require("CONFIG GET json-documents", "[json-documents no]").await?;
        client.require("SELECT 1", "OK").await?;
        let info = client.words("CLUSTER INFO").await?;
        ensure!(info.contains("cluster_state:ok"), "{info}");
        let ring = fs::read_to_string(cluster.data.join("ring.json"))?;
        ensure!(!ring.contains("initial_version"), "{ring}");
        cluster.stop().await
    })
}

/// The name and checksum of each file in the data directory, apart from its lock.
fn checksums(cluster: &LocalCluster) -> anyhow::Result<Vec<String>> {
    let mut find = Command::new("find");
    find.arg(&cluster.data).args(["-type", "f", "-size", "+0", "-exec", "md5sum", "{}", "+"]);
    let mut lines = Vec::from_iter(output_of(&mut find)?.lines().map(str::to_owned));
    lines.sort();
    Ok(lines)
}
