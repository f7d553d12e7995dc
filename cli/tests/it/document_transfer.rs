//! JSON documents through backups, exports and imports.

use bulk::{Digest, Progress, Write};
use rdb::{Entry, Value};

use crate::bulk::{client, string};
use crate::local::Cluster;

/// Starts a cluster with a string and a document of the largest size, and saves it in both ways.
async fn saved() -> Cluster {
    let cluster = Cluster::start("--shards 2 --virtual-nodes 4 --max-value-bytes 2000");
    let value = Value::Json(format!("[\"{}\"]", "x".repeat(1_996)).into());
    let entries = [string(0, "plain", "v", None), Entry { value, ..string(0, "doc", "", None) }];
    client(&cluster).write(&entries.map(Write::Insert)).await.expect("written");
    cluster.run("backup backups");
    cluster.run("export dump.rdb");
    cluster
}

async fn digest(cluster: &Cluster) -> Digest {
    let snapshot = client(cluster).snapshot(std::time::Duration::from_secs(2)).await;
    let snapshot = snapshot.expect("a snapshot");
    let digest = crate::bulk::digest(&snapshot, 0, &Progress::new()).await;
    snapshot.close().await;
    digest
}

#[tokio::test]
async fn a_document_returns_from_a_backup_and_from_an_export() {
    let cluster = saved().await;
    let expected = digest(&cluster).await.checksum(0);
    for command in ["restore backups", "import dump.rdb"] {
        assert_eq!(cluster.send_commands("FLUSHALL"), "+OK\r\n");
        cluster.run(command);
        assert_eq!(digest(&cluster).await.checksum(0), expected, "{command}");
        let found = cluster.send_commands("TYPE doc\r\nSCAN 0 COUNT 100 TYPE rejson-rl");
        assert!(found.starts_with("+ReJSON-RL\r\n") && !found.contains("plain"), "{found}");
    }
    cluster.stop();
}

#[tokio::test]
async fn an_export_fails_and_names_a_document_that_redis_could_not_load() {
    let cluster = Cluster::start("--shards 1 --max-value-bytes 1024");
    let insert = async |database, key, n_levels| {
        let value = Value::Json(("[".repeat(n_levels) + &"]".repeat(n_levels)).into());
        let entry = Entry { value, ..string(database, key, "", None) };
        client(&cluster).write(&[Write::Insert(entry)]).await.expect("written");
    };
    insert(0, "loadable", 127).await;
    insert(3, "deep", 128).await;
    let output = cluster.command("export dump.rdb --db 0,3:1").output().expect("an output");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(r#""deep" in database 3"#), "{error}");
    // This would fail if the first export had left its file.
    cluster.run("export dump.rdb --db 0");
    cluster.run("export valkey.rdb --valkey");
    cluster.stop();
}

#[test]
fn an_export_fails_and_names_a_library_that_redis_could_not_load() {
    let cluster = Cluster::start("--shards 1 --max-value-bytes 1024");
    let load =
        r##"FUNCTION LOAD "#!lua name=shop\nserver.register_function('f', function() end)""##;
    assert_eq!(cluster.send_commands(load), "$4\r\nshop\r\n");
    for command in ["export dump.rdb", "export dump.rdb --db 0"] {
        let output = cluster.command(command).output().expect("an output");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("name=shop"), "{error}");
    }
    cluster.run("export dump.rdb --valkey");
    cluster.stop();
}
