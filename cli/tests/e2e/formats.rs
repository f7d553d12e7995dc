//! The data directories of 0.2.0 and later releases stay readable.

use std::fs;
use std::process::Command;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options};
use e2e::scenario;
use e2e::wait::until;
use serde_json::json;
use stages::processes::output_of;

/// Each fixture is the data directory of three shards, without logs and `RESERVE` files. In
/// database 1, the list, the set, the sorted set and the hash have the numbers from 1 to 1,000, and
/// two strings of zeros end in `end`. The longer one is a blob. Scaling down hands it off.
/// Formats 13 and 14 add 1,100 keys in database 2, database indexes, and a flush of database 3.
#[test]
fn collections_and_packed_values_open_whole_and_can_move() -> anyhow::Result<()> {
    scenario(async {
        for (format, newest) in [(11, 15), (12, 16), (13, 15), (14, 16)] {
            let mut cluster = open(&format!("store-format-{format}"), 3).await?;
            require_contents(&cluster).await?;
            let path = cluster.data.join("kv-0/store/FORMAT");
            let expected = format!("ringkv store {newest}\n");
            until("the format is raised", testkit::TIMEOUT, async || {
                match fs::read_to_string(&path) {
                    Ok(found) if found == expected => Ok(()),
                    found => Err(found),
                }
            })
            .await?;
            require_contents(&cluster).await?;
            if format == 11 {
                cluster.change("/scale", json!({ "shards": 1 })).await?;
                cluster.wait_settled(1).await?;
                require_contents(&cluster).await?;
            }
            cluster.wait_version("0.5", "Open").await?;
            cluster.stop().await?;
        }
        Ok(())
    })
}

/// These fixtures have the same contents in databases 0, 1 and 3, and use the features that 0.3.0
/// added. Their ring has format 13, and `ringkv balance` has given nearly all of it to kv-2.
#[test]
fn the_data_and_settings_of_0_3_0_open_whole_and_can_move() -> anyhow::Result<()> {
    scenario(async {
        for (fixture, shards) in [("release-0.3.0", 1), ("release-0.3.0-replicated", 4)] {
            let mut cluster = open(fixture, 3).await?;
            require_contents_of_0_3_0(&cluster).await?;
            cluster.change("/scale", json!({ "shards": shards })).await?;
            cluster.wait_settled(shards).await?;
            require_contents_of_0_3_0(&cluster).await?;
            cluster.wait_version("0.5", "Open").await?;
            cluster.stop().await?;
        }
        Ok(())
    })
}

/// This fixture is `release-0.3.0` after 0.4.0 has finalized it and moved its keys to two shards.
/// Its ring and its shards' ownership decisions have format 15.
#[test]
fn the_data_and_settings_of_0_4_0_open_whole_and_can_move() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = open_with_consent("release-0.4.0", 2).await?;
        require_contents_of_0_3_0(&cluster).await?;
        cluster.change("/scale", json!({ "shards": 1 })).await?;
        cluster.wait_settled(1).await?;
        require_contents_of_0_3_0(&cluster).await?;
        cluster.wait_version("0.5", "Pinned").await?;
        cluster.stop().await
    })
}

/// This fixture is `release-0.3.0-replicated` after 0.4.0 has finalized it, saved the options
/// below, and committed a transaction across shards in database 7.
#[test]
fn the_replicas_and_saved_options_of_0_4_0_open_whole() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = open_with_consent("release-0.4.0-replicated", 3).await?;
        require_contents_of_0_3_0(&cluster).await?;
        let mut client = cluster.client().await?;
        for (command, expected) in [
            ("SELECT 7", "OK"),
            ("MGET a b c d", "[1 2 3 4]"),
            ("CONFIG GET maxclients", "[maxclients 999]"),
        ] {
            client.require(command, expected).await?;
        }
        let info = client.words("INFO cluster").await?;
        ensure!(info.contains("cluster_enabled:1"), "--discovery cluster was lost: {info}");
        let saved = fs::read_to_string(cluster.data.join("cluster.json"))?;
        ensure!(saved.contains(r#""pipeline_order": "strict""#), "{saved}");
        cluster.wait_version("0.5", "Pinned").await?;
        cluster.stop().await
    })
}

/// These fixtures are those of 0.4.0, after cluster version 0.5 has compressed their tables.
#[test]
fn compressed_tables_open_whole_and_can_move() -> anyhow::Result<()> {
    scenario(async {
        for (fixture, before, after) in [("store-format-15", 2, 1), ("store-format-16", 3, 4)] {
            let mut cluster = open(fixture, before).await?;
            require_contents_of_0_3_0(&cluster).await?;
            cluster.change("/scale", json!({ "shards": after })).await?;
            cluster.wait_settled(after).await?;
            require_contents_of_0_3_0(&cluster).await?;
            cluster.stop().await?;
        }
        Ok(())
    })
}

/// This fixture is `store-format-16` after 0.5.0 has saved limits and private channels, and stored
/// a JSON document and a script of 70 KB. Its shards hold the receipts of those writes.
#[test]
fn the_documents_and_limits_of_0_5_0_open_whole_and_can_move() -> anyhow::Result<()> {
    const DOCUMENT: &str =
        r#"{"name":"café","big":18446744073709551615,"list":[7,2.5,null,true],"nested":{"a":{}}}"#;
    scenario(async {
        let mut cluster = open("release-0.5.0-replicated", 3).await?;
        for shards in [3, 4] {
            cluster.change("/scale", json!({ "shards": shards })).await?;
            cluster.wait_settled(shards).await?;
            require_contents_of_0_3_0(&cluster).await?;
            let mut client = cluster.client().await?;
            for (command, expected) in [
                ("SELECT 9", "OK"),
                ("JSON.GET doc", DOCUMENT),
                ("EXPIRETIME doc", "4102444800"),
                ("MGET a b c d", "[1 2 3 4]"),
                ("EVALSHA 27018e34d352395ac2d673ac571f2cb98291cebf 0", "5"),
            ] {
                client.require(command, expected).await?;
            }
        }
        let saved = fs::read_to_string(cluster.data.join("cluster.json"))?;
        for option in [r#""private_channels": true"#, "shop=50", "9=1073741824"] {
            ensure!(saved.contains(option), "{option} was lost: {saved}");
        }
        cluster.stop().await
    })
}

/// These fixtures are `store-format-15` and that of 0.5.0, after 0.6.0 has finalized them, changed
/// a setting and filled database 10. Their stores have formats 17 and 18, with compressed logs.
#[test]
fn the_paged_strings_and_compressed_logs_of_0_6_0_open_whole_and_can_move() -> anyhow::Result<()> {
    scenario(async {
        for (fixture, sizes) in [("release-0.6.0", [2, 1]), ("release-0.6.0-replicated", [3, 4])] {
            let mut cluster = open(fixture, sizes[0]).await?;
            for shards in sizes {
                cluster.change("/scale", json!({ "shards": shards })).await?;
                cluster.wait_settled(shards.into()).await?;
                require_contents_of_0_3_0(&cluster).await?;
                let mut client = cluster.client().await?;
                for (command, expected) in [
                    ("SELECT 10", "OK"),
                    ("GETRANGE paged 300000 -1", "middleend"),
                    ("GETBIT paged 7", "1"),
                    ("MGET a b c d", "[1 2 3 4]"),
                    ("LINDEX logged 1999", "element-2000"),
                    ("CONFIG GET slowlog-log-slower-than", "[slowlog-log-slower-than 4711]"),
                ] {
                    client.require(command, expected).await?;
                }
            }
            cluster.stop().await?;
        }
        Ok(())
    })
}

pub(crate) async fn open(fixture: &str, shards: u16) -> anyhow::Result<LocalCluster> {
    let mut cluster = unpack(fixture, shards)?;
    cluster.start_with(&[]).await?;
    Ok(cluster)
}

/// Opens a fixture that is pinned to version 0.4.
async fn open_with_consent(fixture: &str, shards: u16) -> anyhow::Result<LocalCluster> {
    let mut cluster = unpack(fixture, shards)?;
    cluster.start_with(&["--cluster-version=0.5"]).await?;
    Ok(cluster)
}

/// Prepares a cluster whose data directory is a copy of the fixture.
pub(crate) fn unpack(fixture: &str, shards: u16) -> anyhow::Result<LocalCluster> {
    let cluster = LocalCluster::prepare(Options::shards(shards))?;
    fs::create_dir(&cluster.data)?;
    let archive = format!("{}/tests/e2e/fixtures/{fixture}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    output_of(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(&cluster.data))?;
    Ok(cluster)
}

async fn require_contents_of_0_3_0(cluster: &LocalCluster) -> anyhow::Result<()> {
    require_contents(cluster).await?;
    let mut client = cluster.client().await?;
    for (command, expected) in [
        ("FCALL read 1 key-7", "7"),
        ("SELECT 1", "OK"),
        ("HEXPIRETIME hash FIELDS 2 f699 f700", "[-1 4102444800]"),
        ("HEXPIRETIME small FIELDS 3 kept timed expired", "[-1 4102444800 -2]"),
        ("XPENDING stream workers", "[1 1-1 1-1 [[first 1]]]"),
        ("MGET a b c d e f", "[1 2 3 4 5 6]"),
        ("SELECT 2", "OK"),
        ("DBSIZE", "21"),
        ("GETRANGE {t3}3 1000000 -1", "end"),
        // Database 5 is colocated.
        ("SELECT 5", "OK"),
        ("MGET a b", "[7 8]"),
        ("SELECT 6", "OK"),
        ("CONFIG GET maxmemory-policy", "[maxmemory-policy allkeys-lru]"),
        ("CONFIG GET notify-keyspace-events", "[notify-keyspace-events xE]"),
    ] {
        client.require(command, expected).await?;
    }
    Ok(())
}

async fn require_contents(cluster: &LocalCluster) -> anyhow::Result<()> {
    let mut client = cluster.client().await?;
    for (command, expected) in [
        ("DBSIZE", "299"),
        ("EXPIRETIME key-1", "4102444800"),
        ("SELECT 1", "OK"),
        ("LINDEX list 699", "700"),
        ("SISMEMBER set 700", "1"),
        ("ZRANK zset m700", "699"),
        ("HGET hash f700", "700"),
        ("XLEN stream", "1"),
        ("GETRANGE compressed 2000 -1", "end"),
        ("GETRANGE blob 2000000 -1", "end"),
        ("STRLEN blob", "2000003"),
        ("SELECT 3", "OK"),
        ("DBSIZE", "0"),
    ] {
        client.require(command, expected).await?;
    }
    Ok(())
}
