//! Which databases answer CLUSTER, and which settings a restore brings back.

use std::fs;

use serde_json::Value;
use testkit::{Client, LocalCluster, until};

use crate::local::{Cluster, PASSWORD};
use crate::{LIGHT_STORAGE, PROGRAM, isolated};

const OPTIONS: &str = "--shards 2 --router-threads 2 --max-value-bytes 1MiB";
/// A backup that records no settings, like those of release 0.3.0. It has a key in database 0.
pub(crate) const OLD_BACKUP: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/tools/backup/fixtures/format-3");

pub(crate) fn connect(port: u16) -> Client {
    let mut client = Client::connect(port);
    client.call_with(&["AUTH", PASSWORD]);
    client
}

/// Those of the first four databases in which JuiceFS would find a cluster.
fn answering(cluster: &LocalCluster) -> Vec<u8> {
    let mut client = connect(cluster.resp);
    let finds_cluster = |database: &u8| {
        client.send_all([&*format!("SELECT {database}"), "CLUSTER INFO", "SELECT 0"]);
        let [_, reply, _] = [(); 3].map(|()| client.reply());
        assert!(!reply.contains("cluster mode"), "{reply}");
        assert_ne!(reply.contains("cluster_state:ok"), reply.contains("disabled"), "{reply}");
        !reply.starts_with('-')
    };
    (0..4).filter(finds_cluster).collect()
}

pub(crate) fn warnings(cluster: &Cluster, command: &str) -> String {
    let report: Value =
        serde_json::from_str(&cluster.run(&format!("{command} --json"))).expect("JSON");
    report.get("warnings").map_or_else(|| "[]".to_owned(), Value::to_string)
}

/// Backs up a cluster, and returns the command that restores it elsewhere.
pub(crate) fn back_up(cluster: &Cluster) -> String {
    cluster.run("backup backups");
    format!("restore {}", cluster.dir.path().join("backups").display())
}

#[test]
fn a_new_cluster_answers_only_in_database_0_until_its_owner_changes_that() {
    let cluster = Cluster::start(OPTIONS);
    assert_eq!(answering(&cluster.local), [0]);
    until("the status says so", || cluster.run("status").contains("only in database 0"));
    let mut client = connect(cluster.local.resp);
    for list in ["16", "1,,2", "all"] {
        let reply = client.call(&format!("CONFIG SET standalone-databases {list}"));
        assert!(reply.contains("from 0 to 15"), "{reply}");
    }
    assert_eq!(client.call("CONFIG SET standalone-databases 3,1"), "OK");
    assert_eq!(client.call("CONFIG GET standalone-databases"), "[standalone-databases 1,3]");
    assert_eq!(answering(&cluster.local), [0, 2]);
    until("the status says so", || cluster.run("status").contains("these databases: 1,3"));
    cluster.stop();
}

#[test]
fn every_descendant_of_an_old_backup_answers_in_all_databases() {
    let first = Cluster::start(OPTIONS);
    assert!(warnings(&first, &format!("restore {OLD_BACKUP}")).contains("notify-keyspace-events"));
    assert_eq!(answering(&first.local), [0, 1, 2, 3]);
    let mut second = Cluster::start(OPTIONS);
    second.run(&format!("{} --overwrite", back_up(&first)));
    second.send_commands("FLUSHALL");
    second.local.restart().unwrap();
    assert_eq!(answering(&second.local), [0, 1, 2, 3]);
    first.stop();
    second.stop();
}

#[test]
fn a_restore_changes_no_answer_in_a_database_that_is_in_use() {
    let cluster = Cluster::start(OPTIONS);
    cluster.send_commands("SELECT 2\r\nSET setting volume");
    let restore = |options| warnings(&cluster, &format!("restore {OLD_BACKUP} {options}"));
    let mapped = restore("--db 0:3");
    assert!(mapped.contains("json-documents@3 is now 'no'") && !mapped.contains("CLUSTER"));
    assert!(restore("--only h*").contains("CONFIG SET standalone-databases"));
    assert_eq!(answering(&cluster.local), [0]);
    assert!(restore("--only *").contains("standalone-databases stays as it is"));
    assert_eq!(answering(&cluster.local), [0, 1]);
    cluster.stop();
}

#[test]
fn data_from_standalone_databases_is_refused_only_by_an_older_cluster() {
    let new = Cluster::start(OPTIONS);
    new.send_commands("CONFIG SET json-documents no\r\nSELECT 2\r\nSET setting volume");
    new.run("export dump.rdb");
    let mut older = Cluster::start(OPTIONS);
    older.restart_with_ring(|ring| ring.initial_version = None);
    let import = format!("import {}/dump.rdb", new.dir.path().display());
    assert!(!older.command(&import).output().unwrap().status.success());
    assert!(
        warnings(&older, &format!("{import} --keep-settings")).contains("standalone-databases")
    );
    let restore = back_up(&new);
    new.send_commands("FLUSHALL");
    older.send_commands("FLUSHALL");
    assert_eq!(warnings(&new, &restore), "[]");
    let refusal = older.command(&restore).output().unwrap();
    assert!(!refusal.status.success());
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("--discovery off"));
    assert_eq!(answering(&new.local), [0]);
    assert_eq!(answering(&older.local), [0, 1, 2, 3]);
    new.stop();
    older.stop();
}

#[test]
fn a_backup_records_the_answers_that_clients_have_got() {
    let mut old = Cluster::start(&format!("{OPTIONS} --discovery off"));
    old.restart_with_ring(|ring| ring.initial_version = None);
    old.send_commands("SET setting volume\r\nCOPY setting setting DB 2");
    let new = Cluster::start(OPTIONS);
    assert!(warnings(&new, &back_up(&old)).contains("standalone-databases is now"));
    assert_eq!(answering(&new.local), [0; 0]);
    old.stop();
    new.stop();
}

#[test]
fn finalizing_changes_no_answer_and_the_discovery_mode_is_saved() {
    let dir = tempfile::tempdir().unwrap();
    let read = |name| fs::read_to_string(dir.path().join("data").join(name)).unwrap();
    for (options, format, n_answering) in [
        ("--cluster-version 0.5 --discovery off", 16, 0),
        ("--cluster-version 0.6", 17, 0),
        ("--discovery auto", 17, 1),
    ] {
        let options = format!("--shards 1 {LIGHT_STORAGE} {options}");
        let mut cluster =
            LocalCluster::start_with(isolated(PROGRAM), dir.path(), &options).unwrap();
        until("it has the version", || {
            read("ring.json").contains(&format!("\"format\": {format}"))
        });
        assert_eq!(answering(&cluster).len(), n_answering, "{options}");
        let off = include_str!("../../fixtures/discovery-1.json").trim_end();
        assert_eq!(read("discovery.json") == off, n_answering == 0);
        cluster.stop().unwrap();
    }
}

#[test]
fn a_restore_turns_notifications_on_unless_the_cluster_is_in_use_or_has_its_own() {
    let cluster = Cluster::start(OPTIONS);
    cluster.send_commands("SET a 1\r\nCONFIG SET notify-keyspace-events Ex");
    let restore = back_up(&cluster);
    for (flags, command, options, expected) in [
        ("", "FLUSHALL", "", "xE"),
        ("", "FLUSHALL", "--overwrite", "xE"),
        ("gK", "FLUSHALL", "", "gK"),
        ("", "SET b 1", "--overwrite", ""),
    ] {
        cluster.send_commands(&format!("{command}\r\nCONFIG SET notify-keyspace-events '{flags}'"));
        let warnings = warnings(&cluster, &format!("{restore} {options}"));
        assert_eq!(warnings.contains("CONFIG SET notify-keyspace-events 'xE'"), expected != "xE");
        let setting = connect(cluster.local.resp).call("CONFIG GET notify-keyspace-events");
        assert_eq!(setting, format!("[notify-keyspace-events {expected}]"));
    }
    cluster.stop();
}
