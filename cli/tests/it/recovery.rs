//! Backups and restores after an administrator's mistakes: copies, flushes and wrong settings.

use std::fs;
use std::process::{Command, Stdio};

use bulk::{Marker, MarkerState, OnConflict, Operation, Write};
use router_protocol::{LINEAGE_PREFIX, MARKER_DATABASE};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::bulk::{client, string};
use crate::local::Cluster;

fn run(cluster: &Cluster, arguments: &str) -> Value {
    serde_json::from_str(&cluster.run(&format!("{arguments} --json"))).expect("JSON")
}

#[track_caller]
fn assert_fails(cluster: &Cluster, arguments: &str, cause: &str) {
    let output = cluster.command(arguments).output().expect("runs");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && message.contains(cause), "{output:?}");
}

#[track_caller]
fn assert_warns(result: &Value, cause: &str) {
    assert!(result["warnings"].to_string().contains(cause), "{result}");
}

#[test]
fn a_lineage_survives_a_restart_and_a_flush_but_is_not_shared_with_a_copy() {
    let back_up = |cluster: &Cluster| run(cluster, "backup saved --keep-last 1");
    let mut cluster = Cluster::start("--shards 1 --max-value-bytes 1024");
    cluster.send_commands("MSET a 1 b 2 c 3");
    let first = back_up(&cluster);
    cluster.local.restart().unwrap();
    let good = back_up(&cluster);
    assert_eq!(good["pruned"], json!([first["id"]]));

    cluster.send_commands("FLUSHALL\r\nSET session 1");
    let flushed = back_up(&cluster);
    assert_eq!(flushed["lineage"], good["lineage"]);
    assert_eq!(flushed["pruned"], json!([]));
    assert_warns(&flushed, "fell from 3");
    assert_fails(&cluster, "restore saved --only * --if-exists", good["id"].as_str().unwrap());

    cluster.local.stop().unwrap();
    let mut copy = Command::new("sh");
    copy.args(["-c", "mv data original && cp -R original data"]).current_dir(cluster.dir.path());
    assert!(copy.status().unwrap().success());
    cluster.local.restart().unwrap();
    let copied = run(&cluster, "backup saved --keep-last 1 --hold-days 0");
    assert_eq!(copied["cluster_id"], good["cluster_id"]);
    assert_eq!(copied["pruned"], json!([]));
    assert_warns(&copied, "another lineage");
    assert_fails(&cluster, "restore saved --only *", "does not descend");

    run(&cluster, &format!("restore saved --only * --id {}", good["id"].as_str().unwrap()));
    let repaired = back_up(&cluster);
    assert_eq!(run(&cluster, "restore saved --only *")["id"], repaired["id"]);
    cluster.stop();
}

#[test]
fn a_shard_is_restored_without_the_keys_of_the_others() {
    let cluster = Cluster::start("--shards 2");
    cluster.converged();
    let pairs: String = (0..100).map(|n| format!("SET k{n} 1\r\n")).collect();
    cluster.send_commands(pairs.trim_end());
    run(&cluster, "backup saved");
    cluster.send_commands("FLUSHALL\r\nSET session 1");
    assert_fails(&cluster, "restore saved --shard kv-9", "choose one of kv-");
    let written = ["kv-0", "kv-1"].map(|shard| {
        let restored = run(&cluster, &format!("restore saved --shard {shard}"));
        assert_eq!(restored["existing"], 0);
        restored["written"].as_u64().unwrap()
    });
    assert!(!written.contains(&0) && written.iter().sum::<u64>() == 100, "{written:?}");
    cluster.stop();
}

#[test]
fn ttls_resume_from_the_time_of_the_backup_only_on_request() {
    let cluster = Cluster::start("--shards 1");
    cluster.send_commands("SET a 1 PXAT 4102444800000");
    run(&cluster, "backup saved");
    for (option, is_postponed) in [("", false), (" --resume-ttls", true)] {
        run(&cluster, &format!("restore saved --only a --overwrite{option}"));
        assert_eq!(cluster.send_commands("PEXPIRETIME a") != ":4102444800000\r\n", is_postponed);
    }
    cluster.stop();
}

#[test]
fn a_repeated_restore_goes_by_the_keys_and_not_by_its_marker() {
    let cluster = Cluster::start("--shards 1");
    assert_eq!(run(&cluster, "restore saved --if-exists")["no_backup"], true);
    assert_fails(&cluster, "restore saved", "does not exist");
    cluster.send_commands("MSET a 1 b 2 c 3");
    run(&cluster, "backup saved");
    for _ in 0..2 {
        cluster.send_commands("FLUSHDB");
        assert_eq!(run(&cluster, "restore saved --if-exists")["written"], 3);
    }
    cluster.send_commands("DEL a");
    assert_fails(&cluster, "restore saved", "it has 2 keys, and should have 3");
    cluster.send_commands("FLUSHDB\r\nSET session 1");
    assert_fails(&cluster, "restore saved", "it has 1 keys, and should have 3");
    cluster.stop();
}

#[test]
fn databases_are_selected_and_renumbered_and_keep_their_colocation() {
    let cluster = Cluster::start("--shards 1 --colocate-db 1 --max-value-bytes 1024");
    cluster.send_commands("SET a 1\r\nSELECT 1\r\nRPUSH queue job");
    run(&cluster, "backup saved");
    cluster.send_commands("FLUSHDB\r\nSELECT 1\r\nRENAME queue done");
    assert_eq!(run(&cluster, "restore saved --db 0")["keys"], 1);
    assert_eq!(run(&cluster, "restore saved --db 0 --only *")["existing"], 1);
    let replies = cluster.send_commands("EXISTS a\r\nSELECT 1\r\nEXISTS queue");
    assert_eq!(replies, ":1\r\n+OK\r\n:0\r\n");
    assert_fails(&cluster, "restore saved --db 0:1", "not empty");
    assert_eq!(run(&cluster, "restore saved --db 1 --only *")["warnings"], json!([]));

    cluster.send_commands("FLUSHALL\r\nSELECT 2\r\nSET other 1");
    let strict = "restore saved --db 1:2 --only * --result-file result";
    assert_fails(&cluster, strict, "does not colocate [2]");
    let result = fs::read(cluster.dir.path().join("result")).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&result).unwrap()["colocate"], json!([2]));
    assert_warns(&run(&cluster, &format!("{strict} --spread")), "2 is no longer colocated");
    assert_warns(&run(&cluster, "restore saved --db 0:1 --db 1:0"), "colocated database 0");
    let saved: Value = serde_json::from_str(&cluster.read("data/cluster.json")).unwrap();
    assert_eq!(saved["colocated_databases"], json!([0, 1]));
    let replies = cluster.send_commands("LLEN queue\r\nSELECT 1\r\nEXISTS a");
    assert_eq!(replies, ":1\r\n+OK\r\n:1\r\n");
    cluster.stop();
}

#[tokio::test]
async fn a_copy_of_a_half_imported_cluster_says_so() {
    let cluster = Cluster::start("--shards 1");
    let marker = Marker {
        operation: Operation::Import,
        source: "dump.rdb".to_owned(),
        state: MarkerState::Running,
    };
    assert!(client(&cluster).set_marker(None, &marker).await.unwrap());
    assert_fails(&cluster, "restore saved --if-exists", "unfinished import");
    let created = run(&cluster, "backup saved");
    assert_warns(&created, "import");
    let id = created["id"].as_str().unwrap();
    assert_fails(&cluster, "export dump.rdb", "import --abandon");
    cluster.send_commands("FLUSHALL");
    assert_fails(&cluster, "restore saved", "unfinished import");
    assert_warns(&run(&cluster, &format!("restore saved --id {id}")), "import");
    cluster.stop();
}

#[tokio::test]
async fn the_largest_field_can_be_loaded_with_the_largest_value() {
    let cluster = Cluster::start("--shards 1 --max-value-bytes 16777216");
    let largest = axum::body::Bytes::from(vec![7; 16 << 20]);
    let value = rdb::Value::Hash(vec![(largest.clone(), largest)]);
    let entry = rdb::Entry { value, ..string(0, "hash", "", None) };
    let part = rdb::Part { entry, offset: 0, is_last: true };
    client(&cluster)
        .write(&[Write::Part { part, nonce: 1, on_conflict: OnConflict::Keep }])
        .await
        .unwrap();
    assert_eq!(cluster.send_commands("HLEN hash"), ":1\r\n");
    cluster.stop();
}

/// Archives the cluster to `saved` until there is a point, and returns its Unix time.
async fn archive_one_point(cluster: &Cluster) -> u64 {
    let command = cluster.command("backup saved --follow --json --interval-seconds 2");
    let mut command = tokio::process::Command::from(command);
    let mut archiver = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("runs");
    let mut lines = BufReader::new(archiver.stdout.take().expect("a pipe")).lines();
    let point = async {
        loop {
            let line = lines.next_line().await.expect("readable").expect("an event");
            let event: Value = serde_json::from_str(&line).expect("JSON");
            if event["event"] == "point" {
                return event["unix_ms"].as_u64().expect("a time");
            }
        }
    };
    let unix_ms = tokio::time::timeout(testkit::TIMEOUT, point).await.expect("a point");
    archiver.kill().await.expect("killed");
    unix_ms
}

/// Follows "Losing a region" in docs/operate/backup.md.
#[tokio::test]
async fn a_lost_region_is_restored_from_a_replica_and_archived_to_a_new_location() {
    let old = Cluster::start("--shards 1 --max-value-bytes 1024");
    old.send_commands("SET backed-up 1");
    run(&old, "backup saved");
    old.send_commands("SET archived 2");
    archive_one_point(&old).await;
    old.send_commands("SET lost 3");
    let new = Cluster::start("--shards 2 --max-value-bytes 1024");
    new.converged();
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(old.dir.path().join("saved")).arg(new.dir.path().join("replica"));
    assert!(copy.status().unwrap().success());
    old.stop();

    let list = || {
        let output =
            crate::command("backup list replica --json").current_dir(&new.dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let listed = list();
    run(&new, "restore replica --at latest");
    assert_eq!(
        new.send_commands("MGET backed-up archived lost"),
        "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$-1\r\n"
    );
    archive_one_point(&new).await;
    assert_eq!(run(&new, "restore saved --at latest --db 0:5")["written"], 2);
    assert_eq!(run(&new, "backup saved")["keys"], 4);
    assert_eq!(list(), listed);
    new.stop();
}

#[tokio::test]
async fn lost_colocation_is_refused_before_a_point_is_rebuilt() {
    let cluster = Cluster::start("--shards 1 --colocate-db 1 --max-value-bytes 1024");
    cluster.send_commands("SELECT 1\r\nRPUSH queue job");
    archive_one_point(&cluster).await;
    let strict = "restore saved --at latest --require-colocation --scratch-dir scratch";
    cluster.send_commands("SELECT 2\r\nSET other 1");
    assert_fails(&cluster, &format!("{strict} --db 1:2 --only *"), "does not colocate [2]");
    assert!(!cluster.dir.path().join("scratch").exists());
    assert_eq!(run(&cluster, &format!("{strict} --db 1 --only *"))["existing"], 1);
    cluster.stop();
}

#[tokio::test]
async fn a_new_lineage_records_until_when_its_data_was_archived() {
    let cluster = Cluster::start("--shards 1 --max-value-bytes 1024");
    cluster.send_commands("SET a 1");
    let point_ms = archive_one_point(&cluster).await;
    // Without a readable record, the next backup starts a lineage.
    let key = format!("{LINEAGE_PREFIX}record");
    let damage = resp::Command::new(&["SET", key.as_str(), "?"]);
    client(&cluster).call(MARKER_DATABASE, damage).await.unwrap();

    let created = run(&cluster, "backup saved");
    let [cluster_id, id] = ["cluster_id", "id"].map(|field| created[field].as_str().unwrap());
    let path = cluster.dir.path().join(format!("saved/{cluster_id}/{id}/manifest.json"));
    let manifest: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    let lineage = &manifest["lineage"];
    assert!(lineage["parent"]["until_ms"].as_u64() >= Some(point_ms), "{lineage}");
    cluster.stop();
}

#[tokio::test]
async fn restoring_a_shard_bridges_the_loss_of_the_lineage_only_in_the_same_cluster() {
    let cluster = Cluster::start("--shards 2 --max-value-bytes 1024");
    cluster.converged();
    cluster.send_commands("MSET a 1 b 2 c 3 d 4 e 5 f 6 g 7 h 8");
    let good = run(&cluster, "backup saved");
    let selection = format!("--shard kv-0 --id {}", good["id"].as_str().unwrap());
    let key = format!("{LINEAGE_PREFIX}record");
    let loss = resp::Command::new(&["DEL", key.as_str()]);
    client(&cluster).call(MARKER_DATABASE, loss).await.unwrap();
    run(&cluster, &format!("restore saved {selection} --only ?"));
    run(&cluster, "backup saved");
    assert_fails(&cluster, "restore saved --only a", "does not descend");

    run(&cluster, &format!("restore saved {selection}"));
    let repaired = run(&cluster, "backup saved");
    assert_eq!(run(&cluster, "restore saved --only a")["id"], repaired["id"]);

    let other = Cluster::start("--shards 1 --max-value-bytes 1024");
    fs::rename(cluster.dir.path().join("saved"), other.dir.path().join("saved")).unwrap();
    cluster.stop();
    run(&other, &format!("restore saved {selection}"));
    let key = format!("{LINEAGE_PREFIX}restored");
    let lookup = resp::Command::new(&["GET", key.as_str()]);
    assert!(client(&other).call(MARKER_DATABASE, lookup).await.unwrap().as_bytes().is_none());
    other.stop();
}

#[test]
fn an_archive_without_a_point_is_not_taken_for_an_empty_location() {
    let cluster = Cluster::start("--shards 1");
    let archive = format!("saved/{}/log/{}", "c".repeat(32), "1".repeat(16));
    fs::create_dir_all(cluster.dir.path().join(archive).join("segments")).unwrap();
    for command in ["restore saved --if-exists", "restore saved --if-exists --at latest"] {
        assert_fails(&cluster, command, "move the directory");
    }
    let directory = cluster.dir.path().join("saved").join("c".repeat(32));
    fs::rename(directory, cluster.dir.path().join("elsewhere")).unwrap();
    assert_eq!(run(&cluster, "restore saved --if-exists --at latest")["no_backup"], true);
    cluster.stop();
}
