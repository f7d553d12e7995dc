//! The users of ACL SETUSER in backups and restore points, and which of them a restore loads.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::{Client, LocalCluster};

use crate::archiver::Archiver;
use crate::local::Cluster;
use crate::{LIGHT_STORAGE, PROGRAM, command, isolated};

const SMALL: &str = "--shards 1 --max-value-bytes 1024";
const CREATE: &str = "SET shop:1 x\r\nACL SETUSER shop on >x ~shop:* +@read\r\n\
    ACL SETUSER ops on >pw-ops ~* &* +@all";
/// The SHA-256 of the password of `shop`.
const HASH: &str = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881";

fn run(cluster: &Cluster, arguments: &str) -> Value {
    serde_json::from_str(&cluster.run(&format!("{arguments} --json"))).expect("JSON")
}

/// Runs a command that must fail, and returns its error output.
fn fail(cluster: &Cluster, arguments: &str) -> String {
    let output = cluster.command(arguments).output().expect("runs");
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).expect("UTF-8")
}

#[track_caller]
fn assert_warns(result: &Value, text: &str) {
    assert!(result["warnings"].to_string().contains(text), "{result}");
    assert!(!result.to_string().contains(HASH), "{result}");
}

fn logs_in(cluster: &Cluster, credentials: &str) -> bool {
    Client::connect(cluster.local.resp).call(&format!("AUTH {credentials}")) == "OK"
}

/// Backs up a cluster with the users of [`CREATE`]. Returns the directory, and its path as text.
fn backed_up() -> (tempfile::TempDir, String) {
    let (source, directory) = (Cluster::start(SMALL), tempfile::tempdir().expect("a directory"));
    assert_eq!(source.send_commands(CREATE), "+OK\r\n".repeat(3));
    let location = directory.path().display().to_string();
    run(&source, &format!("backup {location}"));
    source.stop();
    (directory, location)
}

#[test]
fn a_cluster_that_waits_for_its_restore_gets_the_users_but_none_that_it_has_deleted() {
    let (_directory, saved) = backed_up();
    let mut target = Cluster::start(SMALL);
    assert_eq!(target.send_commands("ACL DELUSER shop"), ":0\r\n");
    // As for the operator's restore Job.
    target.restart_with_ring(|document| document.restoring = true);
    assert_warns(&run(&target, &format!("restore {saved}")), "as in the backup: ops, shop;");
    target.restart_with_ring(|document| document.restoring = false);
    let mut shop = Client::connect(target.local.resp);
    assert_eq!([shop.call("AUTH shop x"), shop.call("GET shop:1")], ["OK", "x"]);
    assert!(shop.call("GET other").starts_with("-NOPERM"));

    target.send_commands("ACL DELUSER shop ops\r\nFLUSHALL");
    let restored = run(&target, &format!("restore {saved}"));
    assert_warns(&restored, "did not restore the stored users ops, shop: the cluster has had");
    assert_eq!(target.send_commands("ACL USERS"), "*1\r\n$7\r\ndefault\r\n");

    let restored = run(&target, &format!("restore {saved} --id latest --only-users sh*"));
    assert_eq!(restored["users"], json!(["shop"]));
    assert!(logs_in(&target, "shop x") && !logs_in(&target, "ops pw-ops"));
    target.stop();
}

#[test]
fn a_restore_of_some_keys_or_over_others_only_names_the_users() {
    let (_directory, saved) = backed_up();
    let target = Cluster::start(SMALL);
    for options in ["--db 0:1", "--only *", "--overwrite", "--shard kv-0 --db 0"] {
        let restored = run(&target, &format!("restore {saved} --id latest {options}"));
        assert_warns(&restored, "did not restore the stored users ops, shop: only a whole");
        assert_warns(&restored, "--only-users NAME");
        assert!(!logs_in(&target, "shop x"), "{options}");
    }
    run(&target, &format!("restore {saved} --id latest --shard kv-0"));
    assert!(logs_in(&target, "shop x"), "the shard held the users");
    target.stop();
}

#[test]
fn the_users_of_a_cluster_are_replaced_only_on_request_and_never_deleted() {
    let (_directory, saved) = backed_up();
    let target = Cluster::start(SMALL);
    target.send_commands("ACL SETUSER shop on >new\r\nACL SETUSER own on >pw-own");
    assert_warns(&run(&target, &format!("restore {saved}")), "shop: the cluster has them with");
    assert!(logs_in(&target, "shop new") && !logs_in(&target, "ops pw-ops"));

    let only_users = format!("restore {saved} --id latest --only-users");
    assert!(fail(&target, &format!("{only_users} nobody")).contains("matches none of the 2"));
    assert!(fail(&target, &format!("{only_users} *")).contains("--overwrite"));
    assert!(logs_in(&target, "shop new") && logs_in(&target, "ops pw-ops"));
    run(&target, &format!("{only_users} * --overwrite"));
    assert!(!logs_in(&target, "shop new"));
    assert!(logs_in(&target, "shop x") && logs_in(&target, "own pw-own"));
    target.stop();
}

#[test]
fn no_user_is_planted_behind_the_users_file_or_in_a_cluster_without_logins() {
    let (_directory, saved) = backed_up();
    let directory = tempfile::tempdir().unwrap();
    let users = directory.path().join("users");
    fs::write(&users, "ops read pw-file\n").unwrap();
    let target = Cluster::start(&format!("{SMALL} --users-file {}", users.display()));
    assert_warns(&run(&target, &format!("restore {saved}")), "ops: the users file defines");
    assert!(logs_in(&target, "shop x") && logs_in(&target, "ops pw-file"));
    assert!(target.send_commands("ACL DELUSER ops").contains("cannot be removed"), "it is stored");
    target.stop();

    let options = format!("{SMALL} {LIGHT_STORAGE}");
    let open = LocalCluster::start_with(isolated(PROGRAM), directory.path(), &options).unwrap();
    let restore = format!("restore {saved} --json --url http://127.0.0.1:{}", open.http);
    let restored: Value =
        serde_json::from_slice(&command(&restore).output().unwrap().stdout).unwrap();
    assert_warns(&restored, "requires no login");
    let mut client = Client::connect(open.resp);
    assert_eq!([client.call("GET shop:1"), client.call("ACL USERS")], ["x", "[default]"]);
}

#[test]
fn the_hashes_are_in_no_export_and_in_no_readable_part_of_an_encrypted_backup() {
    let source = Cluster::start(SMALL);
    source.send_commands(CREATE);
    fs::write(source.dir.path().join("key"), "01".repeat(32)).unwrap();
    let has_hash = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(HASH);
    for (options, is_readable) in [("plain", true), ("encrypted --key-file key", false)] {
        let created = run(&source, &format!("backup {options}"));
        let [cluster, id] = ["cluster_id", "id"].map(|name| created[name].as_str().unwrap());
        let location = options.split(' ').next().unwrap();
        let text = source.read(&format!("{location}/{cluster}/{id}/manifest.json"));
        let manifest: Value = serde_json::from_str(&text).unwrap();
        let users = STANDARD.decode(manifest["users"].as_str().unwrap()).unwrap();
        assert_eq!((has_hash(&users), has_hash(text.as_bytes())), (is_readable, false));
        assert_eq!(manifest["format"], 1, "earlier releases restore it");
    }
    source.run("export dump.rdb");
    assert!(!has_hash(&fs::read(source.dir.path().join("dump.rdb")).unwrap()));
    source.stop();
}

#[test]
fn the_users_of_an_encrypted_backup_stay_readable() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/tools/backup/fixtures");
    let target = Cluster::start(SMALL);
    fs::write(target.dir.path().join("key"), "01".repeat(32)).unwrap();
    run(&target, &format!("restore {} --key-file key", fixtures.join("users").display()));
    assert!(logs_in(&target, "shop x"));
    target.stop();
}

#[tokio::test]
async fn a_restore_point_has_the_users_of_its_own_time() {
    let cluster = Cluster::start("--shards 2 --max-value-bytes 1024");
    cluster.converged();
    let mut archiver = Archiver::start(&cluster);
    archiver.next("point").await;
    cluster.send_commands(CREATE);
    let point = archiver.point_with_changes(&cluster).await;
    cluster
        .send_commands("ACL DELUSER ops\r\nACL SETUSER shop resetpass >new\r\nACL SETUSER later");
    archiver.point_with_changes(&cluster).await;
    drop(archiver);
    let id = point["id"].as_str().unwrap();
    let restore =
        format!("restore saved --id {id} --scratch-dir scratch --only-users * --overwrite");
    assert_eq!(run(&cluster, &restore)["users"], json!(["ops", "shop"]));
    assert!(logs_in(&cluster, "shop x") && !logs_in(&cluster, "shop new"));
    cluster.stop();
}
