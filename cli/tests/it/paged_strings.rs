//! Paged strings across shards, and through handoffs, backups, exports and the archive.

use std::collections::BTreeMap;

use testkit::Client;

use crate::archiver::Archiver;
use crate::exchange;
use crate::local::{Cluster, PASSWORD};
use crate::settings::connect;

const OPTIONS: &str = "--shards 2 --virtual-nodes 4 --max-value-bytes 1MiB";
const N_KEYS: usize = 8;

type Model = BTreeMap<String, String>;

/// Stores long strings, one of which has enough pages for a tree of three levels.
fn fill(client: &mut Client) -> Model {
    let value =
        |n: usize| (0..if n == 0 { 100_000 } else { 4_000 }).map(move |it| (it + n).to_string());
    let model: Model =
        (0..N_KEYS).map(|n| (format!("k{n}"), value(n).collect::<String>().repeat(2))).collect();
    for (key, value) in &model {
        assert_eq!(client.call_with(&["SET", key, value]), "OK");
    }
    model
}

/// Changes all strings in one script across shards, and then each by itself.
fn change(client: &mut Client, model: &mut Model) {
    let script = "for _, key in ipairs(KEYS) do redis.call('APPEND', key, 'z') end";
    let n_keys = model.len().to_string();
    let words = ["EVAL", script, &n_keys].into_iter().chain(model.keys().map(String::as_str));
    assert_eq!(client.call_with(&Vec::from_iter(words)), "nil");
    for (key, value) in model {
        let offset = value.len() + 9_000;
        *value += &format!("z{}tail", "\0".repeat(8_999));
        assert_eq!(client.call(&format!("SETRANGE {key} {offset} tail")), value.len().to_string());
    }
}

fn check(client: &mut Client, model: &Model) {
    let keys = Vec::from_iter(model.keys().cloned()).join(" ");
    let expected = model.values().map(|it| resp::Value::Bulk(Some(it.clone().into())));
    let expected = resp::Value::Array(Some(expected.collect()));
    client.send_all([format!("MGET {keys}")]);
    assert!(client.value() == expected);
    let script = "return(redis.call('MGET',unpack(KEYS)))";
    client.send_all([format!("EVAL {script} {} {keys}", model.len())]);
    assert!(client.value() == expected);
    assert_eq!(client.call("DBSIZE"), model.len().to_string());
}

#[test]
fn commands_across_shards_and_handoffs_keep_the_contents() {
    let cluster = Cluster::start(OPTIONS);
    cluster.converged();
    let client = &mut connect(cluster.local.resp);
    let mut model = fill(client);
    change(client, &mut model);
    check(client, &model);
    cluster.run("scale 3 --no-wait");
    change(client, &mut model);
    assert_eq!(cluster.converged().len(), 3);
    check(client, &model);
    for n in 0..N_KEYS {
        let value = model.remove(&format!("k{n}")).unwrap();
        assert_eq!(client.call(&format!("RENAME k{n} renamed{n}")), "OK");
        assert_eq!(client.call(&format!("COPY renamed{n} copy{n}")), "1");
        client.call(&format!("BITOP AND and{n} renamed{n} copy{n}"));
        client.send_all(["MULTI", &format!("STRLEN renamed{n}"), &format!("DEL copy{n}"), "EXEC"]);
        client.expect(["OK", "QUEUED", "QUEUED", &format!("[{} 1]", value.len())]);
        model.extend([(format!("renamed{n}"), value.clone()), (format!("and{n}"), value)]);
    }
    check(client, &model);
    assert!(client.call("SCAN 0 COUNT 10000 TYPE string").contains("renamed1"));
    let headers =
        format!("host: localhost\r\nauthorization: Bearer {PASSWORD}\r\nconnection: close");
    let request = format!("GET /kv/renamed1 HTTP/1.1\r\n{headers}\r\n\r\n");
    assert!(exchange(cluster.local.http, &request).unwrap().ends_with(&model["renamed1"]));
    cluster.stop();
}

/// A restore also compares the digest of the ordinary strings that it writes with the original one.
#[tokio::test]
async fn they_return_from_a_backup_an_export_and_the_archive() {
    let cluster = Cluster::start(OPTIONS);
    cluster.converged();
    let client = &mut connect(cluster.local.resp);
    let mut archiver = Archiver::start(&cluster);
    archiver.next("point").await;
    let mut model = fill(client);
    change(client, &mut model);
    let point = archiver.point_with_changes(&cluster).await;
    drop(archiver);
    cluster.run("backup backups");
    cluster.run("export dump.rdb");
    let replay =
        format!("restore saved --id {} --scratch-dir scratch", point["id"].as_str().unwrap());
    for command in ["restore backups", "import dump.rdb", &replay, &format!("{replay} --db 0")] {
        assert_eq!(client.call("FLUSHALL"), "OK");
        cluster.run(command);
        check(client, &model);
    }
    cluster.stop();
}

#[test]
fn sparse_strings_fit_back_under_the_limit_of_a_database_and_into_a_cache() {
    for options in
        ["--max-database-bytes 0=2MiB", "--eviction 0=allkeys-lru --max-database-bytes 0=2MiB"]
    {
        let cluster = Cluster::start(&format!(
            "--shards 2 --virtual-nodes 4 --max-value-bytes 2MiB {options}"
        ));
        cluster.converged();
        let client = &mut connect(cluster.local.resp);
        for n in 0..4 {
            // The string has the largest size, and is larger than a batch of a restore.
            assert_eq!(client.call(&format!("SETBIT k{n} {} 1", (16 << 20) - 1 - n)), "0");
            assert_eq!(client.call(&format!("COPY k{n} copy{n}")), "1");
            assert_eq!(client.call(&format!("BITOP AND and{n} k{n} copy{n}")), "2097152");
            assert_eq!(client.call(&format!("RENAME and{n} renamed{n}")), "OK");
            assert_eq!(client.call(&format!("DEL k{n} copy{n}")), "2");
        }
        cluster.run("backup backups");
        cluster.run("export dump.rdb");
        for command in ["", "restore backups", "import dump.rdb"] {
            if !command.is_empty() {
                assert_eq!(client.call("FLUSHALL"), "OK");
                cluster.run(command);
            }
            for n in 0..4 {
                let n_bytes: usize =
                    client.call(&format!("MEMORY USAGE renamed{n}")).parse().unwrap();
                assert!(n_bytes < 500, "{n_bytes} bytes after {command:?}");
                assert_eq!(
                    client.call(&format!("SETBIT renamed{n} {} 1", (16 << 20) - 1 - n)),
                    "1"
                );
            }
        }
        cluster.stop();
    }
}

#[test]
fn neither_shards_nor_routers_page_a_string_before_the_upgrade_is_finalized() {
    for (version, is_paged) in [("0.5", false), ("0.6", true)] {
        let cluster = Cluster::start(&format!("{OPTIONS} --cluster-version {version}"));
        cluster.converged();
        let client = &mut connect(cluster.local.resp);
        let script = "table.foreach(KEYS,function(_,key)redis.call('SETBIT',key,400000,1)end)";
        assert_eq!(client.call(&format!("EVAL {script} 8 a b c d e f g h")), "nil");
        assert_eq!(client.call("SETBIT alone 400000 1"), "0");
        for key in ["a", "alone"] {
            let n_bytes: usize = client.call(&format!("MEMORY USAGE {key}")).parse().unwrap();
            assert_eq!(n_bytes < 50_000, is_paged, "{key} in {version}");
        }
        cluster.stop();
    }
}
