//! Restores that race with clients and with each other, and the record of the last backup.

use axum::http::Method;
use backup::archive::Scratch;
use backup::{Error, Location, RestoreOptions, Restored, Selector, Storage, StorageOptions};
use bulk::load::LoadError;
use bulk::{Marker, MarkerState, Operation, Progress, Write};
use serde_json::Value;
use testkit::TIMEOUT;

use crate::bulk::{client, http_client, string};
use crate::local::Cluster;

/// More than a restore sends in one batch.
const KEYS: u64 = 4_200;

/// Starts a cluster that is empty, and has a backup with a single chunk.
async fn start(n_keys: u64) -> Cluster {
    let cluster = Cluster::start("--shards 1 --max-value-bytes 1MiB");
    load_library(&cluster, 1);
    let writes = (0..n_keys).map(|n| Write::Insert(string(0, &format!("k{n}"), "v", None)));
    client(&cluster).write(&writes.collect::<Vec<_>>()).await.expect("written");
    cluster.run("backup backups");
    assert_eq!(cluster.send_commands("FLUSHALL"), "+OK\r\n");
    cluster
}

fn load_library(cluster: &Cluster, result: u8) {
    let body = format!("redis.register_function('f', function() return {result} end)");
    let reply =
        cluster.send_commands(&format!(r##"FUNCTION LOAD REPLACE "#!lua name=l\n{body}""##));
    assert_eq!(reply, "$1\r\nl\r\n");
}

fn count_keys(cluster: &Cluster) -> u64 {
    cluster.send_commands("DBSIZE").trim_start_matches(':').trim().parse().expect("a number")
}

/// Restores the backup, and suspends the restore during its first batch to call `interfere`.
async fn restore_with(cluster: &Cluster, interfere: impl FnOnce()) -> Result<Restored, Error> {
    let location = Location::Directory(cluster.dir.path().join("backups"));
    let storage = Storage::new(location, &StorageOptions::default())?;
    let options = RestoreOptions {
        selector: Selector::Latest,
        moment: None,
        scratch: Scratch { directory: cluster.dir.path().to_owned(), cache: None },
        key: None,
        load: bulk::load::Options::default(),
        shard: None,
        resume_ttls: false,
        require_colocation: false,
    };
    let (client, progress) = (client(cluster), Progress::new());
    let mut restore = Box::pin(backup::restore(&client, &storage, &options, &progress));
    // Clients cannot count the keys of a closed database.
    let observer = crate::bulk::client(cluster);
    while observer.is_empty().await? {
        tokio::select! {
            biased;
            result = &mut restore => return result,
            () = std::future::ready(()) => {}
        }
        tokio::task::yield_now().await;
    }
    interfere();
    restore.await
}

#[tokio::test]
async fn a_restore_that_another_has_overtaken_sends_no_further_batch() {
    let cluster = start(KEYS).await;
    let restored = restore_with(&cluster, || drop(cluster.run("restore backups"))).await.unwrap();
    assert!(restored.already_finished);
    assert!(restored.written.written + restored.written.skipped_existing < KEYS, "{restored:?}");
    assert_eq!(count_keys(&cluster), KEYS);
    cluster.stop();
}

#[tokio::test]
async fn clients_wait_for_a_restore_but_only_in_the_databases_that_it_fills() {
    let cluster = start(KEYS).await;
    let write = || {
        let refusal = cluster.send_commands("MSET k1 new other 1");
        assert!(refusal.starts_with("-LOADING"), "{refusal}");
        assert_eq!(cluster.send_commands("SELECT 1\r\nSET a 1"), "+OK\r\n+OK\r\n");
    };
    restore_with(&cluster, write).await.unwrap();
    assert_eq!(cluster.send_commands("GET k1"), "$1\r\nv\r\n");
    assert_eq!(count_keys(&cluster), KEYS);
    cluster.run("backup backups");
    cluster.stop();
}

#[tokio::test]
async fn a_flush_stops_a_restore_and_allows_backups_again() {
    let cluster = start(KEYS).await;
    let flush = || assert_eq!(cluster.send_commands("FLUSHDB"), "+OK\r\n");
    let error = restore_with(&cluster, flush).await.unwrap_err();
    assert!(matches!(error, Error::Cluster(bulk::Error::Load(LoadError::ClaimLost))), "{error}");
    assert!(count_keys(&cluster) < KEYS);
    cluster.run("backup others");
    cluster.stop();
}

#[tokio::test]
async fn an_interrupted_restore_blocks_backups_until_all_keys_are_restored() {
    let cluster = Cluster::start("--shards 1");
    cluster.send_commands("MSET k1 v k2 v");
    let created: Value = serde_json::from_str(&cluster.run("backup backups --json")).unwrap();
    cluster.send_commands("FLUSHALL");
    let source = created["id"].as_str().unwrap().to_owned();
    let marker = Marker { operation: Operation::Restore, source, state: MarkerState::Running };
    assert!(client(&cluster).set_marker(None, &marker).await.unwrap());
    cluster.send_commands("SET k1 new");
    cluster.run("restore backups --only k1* --allow-differences");
    let refusal = client(&cluster).snapshot(std::time::Duration::from_secs(2)).await.unwrap_err();
    assert!(matches!(refusal, bulk::Error::RestoreUnfinished { .. }), "{refusal}");

    cluster.run("restore backups --only * --allow-differences");
    assert_eq!(cluster.send_commands("GET k1"), "$3\r\nnew\r\n");
    cluster.run("backup backups");
    cluster.stop();
}

#[tokio::test]
async fn a_restore_that_is_overtaken_in_its_last_batch_loads_no_library() {
    let cluster = start(1).await;
    let overtake = || {
        cluster.run("restore backups");
        cluster.send_commands("FUNCTION FLUSH");
    };
    assert!(restore_with(&cluster, overtake).await.unwrap().already_finished);
    assert_eq!(cluster.send_commands("FUNCTION LIST"), "*0\r\n");
    cluster.stop();
}

#[tokio::test]
async fn a_repeated_restore_replaces_libraries_only_on_request() {
    let cluster = start(1).await;
    cluster.run("restore backups");
    load_library(&cluster, 2);
    for (option, result) in [("", ":2\r\n"), ("--replace-libraries", ":1\r\n")] {
        assert!(cluster.run(&format!("restore backups {option}")).contains("already"));
        assert_eq!(cluster.send_commands("FCALL f 0"), result);
    }
    cluster.stop();
}

/// Waits until the console reports a backup, and returns it.
async fn last_backup(cluster: &Cluster) -> Value {
    let url = format!("http://127.0.0.1:{}/overview", cluster.local.http);
    let reported = async {
        loop {
            let client = http_client(cluster);
            let response = client.send(Method::GET, &url, "".into(), TIMEOUT).await;
            let response = response.expect("a response");
            let overview: Value = serde_json::from_slice(response.body()).expect("JSON");
            if !overview["backup"].is_null() {
                return overview["backup"].clone();
            }
        }
    };
    tokio::time::timeout(TIMEOUT, reported).await.expect("a backup is reported")
}

#[tokio::test]
async fn the_last_backup_is_remembered_without_counting_as_data() {
    let mut cluster = Cluster::start("--shards 1");
    cluster.converged();
    assert_eq!(cluster.send_commands("SET a 1"), "+OK\r\n");
    let created: Value = serde_json::from_str(&cluster.run("backup backups --json")).expect("JSON");
    let recorded = last_backup(&cluster).await;
    assert_eq!(recorded["bytes"], created["bytes"]);

    cluster.run("export dump.rdb");
    assert_eq!(cluster.send_commands("DEL a"), ":1\r\n");
    cluster.restart_with_ring(|_| {});
    assert_eq!(cluster.converged()[0]["keys"], 0);
    assert_eq!(last_backup(&cluster).await, recorded, "an export is not a backup");
    cluster.run("restore backups");
    assert_eq!(count_keys(&cluster), 1);
    cluster.stop();
}

#[test]
fn retention_discounts_caches_and_locks_but_not_one_large_key() {
    let cluster = Cluster::start("--shards 1 --eviction 1=allkeys-lru --max-value-bytes 4MiB");
    let mut commands = "SET a 1\r\nSET b 1\r\nSETRANGE large 2000000 x".to_owned();
    for (database, ttl) in [(1, ""), (2, "EX 200")] {
        commands.extend((0..20).map(|n| format!("\r\nSELECT {database}\r\nSET {n} 1 {ttl}")));
    }
    let back_up_after = |commands: &str| {
        cluster.send_commands(commands);
        cluster.run("backup backups --keep-last 1")
    };
    back_up_after(&commands);
    assert!(cluster.run("status").contains("allkeys-lru"));
    assert!(back_up_after("SELECT 1\r\nFLUSHDB\r\nSELECT 2\r\nFLUSHDB").contains("pruned"));
    assert!(!back_up_after("DEL large").contains("pruned"));

    let mistake = cluster.command("backup ls").output().unwrap();
    assert!(String::from_utf8_lossy(&mistake.stderr).contains("./ls"), "{mistake:?}");
    assert!(!cluster.dir.path().join("ls").exists());
    cluster.stop();
}
