//! Which clusters have the JSON commands, and how documents work with the other features.

use testkit::{Client, until};

use crate::local::Cluster;
use crate::settings::{OLD_BACKUP, back_up, connect, warnings};

const OPTIONS: &str = "--shards 3 --router-threads 2 --max-value-bytes 1MiB";
const PROBE: &str = "return(redis.call('JSON.TYPE',KEYS[1]))";

#[track_caller]
fn check(client: &mut Client, exchanges: &[(&str, &str)]) {
    for (command, expected) in exchanges {
        assert_eq!(client.call(command), *expected, "{command}");
    }
}

/// Whether clients find the JSON commands. Every way of probing must agree.
#[track_caller]
fn has_documents(cluster: &Cluster) -> bool {
    let mut client = connect(cluster.local.resp);
    // Dapr sends this once, at startup.
    let reply = client.call("JSON.GET");
    let is_on = !reply.starts_with("-ERR unknown command 'JSON.GET'");
    assert!(reply.contains(if is_on { "wrong number" } else { "json-documents" }), "{reply}");
    for (command, sign) in [
        ("MODULE LIST", "ReJSON"),
        ("HELLO", "ReJSON"),
        ("INFO", "module:name=ReJSON"),
        ("COMMAND INFO json.set", "json.set"),
        ("CONFIG GET json-documents", "yes"),
    ] {
        assert_eq!(client.call(command).contains(sign), is_on, "{command}");
    }
    for keys in ["1 absent", "8 absent s t u v w x y"] {
        let reply = client.call(&format!("EVAL {PROBE} {keys}"));
        assert_eq!(reply.contains("json-documents"), !is_on, "{keys}: {reply}");
    }
    client.send_all(["MULTI", "JSON.GET absent", "EXEC"]);
    let [_, queued, executed] = [(); 3].map(|()| client.reply());
    assert_eq!(queued.starts_with("-ERR unknown command"), !is_on, "{queued}");
    assert_eq!(executed.starts_with("-EXECABORT"), !is_on, "{executed}");
    is_on
}

#[test]
fn a_new_cluster_has_documents_until_its_owner_turns_them_off() {
    let mut cluster = Cluster::start(OPTIONS);
    assert!(has_documents(&cluster));
    assert!(cluster.run("status").contains("json-documents: yes"));
    let direct = connect(cluster.shard_port("resp")).call("JSON.GET");
    assert!(direct.starts_with("-ERR unknown command"), "{direct}");
    let mut client = connect(cluster.local.resp);
    assert!(client.call("CONFIG SET json-documents maybe").contains("yes or no"));
    check(&mut client, &[("CONFIG SET json-documents no", "OK"), ("FLUSHALL", "OK")]);
    assert!(!has_documents(&cluster));
    cluster.run("scale 4");
    cluster.local.restart().unwrap();
    assert!(!has_documents(&cluster));
    assert!(cluster.run("status").contains("json-documents: no"));
    cluster.stop();
}

#[test]
fn an_upgraded_cluster_has_no_documents_until_its_owner_turns_them_on() {
    let mut cluster = Cluster::start(OPTIONS);
    cluster.restart_with_ring(|ring| ring.initial_version = Some(ring::ClusterVersion::V0_4));
    assert!(!has_documents(&cluster));
    let turn_on = "CONFIG SET json-documents yes";
    until("the router knows that", || connect(cluster.local.resp).call(turn_on) == "OK");
    until("every thread does", || connect(cluster.local.resp).call("JSON.SET k $ 1") == "OK");
    assert!(has_documents(&cluster));
    cluster.stop();
}

#[test]
fn only_an_empty_cluster_follows_the_source_of_a_restore_or_an_import() {
    let cluster = Cluster::start(OPTIONS);
    cluster.send_commands("SET plain 1");
    cluster.run("export plain.rdb");
    cluster.send_commands("JSON.SET document $ [1]");
    cluster.run("export documents.rdb");
    let restore = back_up(&cluster);
    let restore_old = format!("restore {OLD_BACKUP}");
    for (preparation, command, is_on, fails) in [
        ("PING", format!("{restore_old} --overwrite"), true, false),
        ("FLUSHALL", restore_old, false, false),
        ("PING", format!("{restore} --overwrite"), false, true),
        ("FLUSHALL", restore, true, false),
        ("FLUSHALL", "import plain.rdb".to_owned(), false, false),
        ("FLUSHALL", "import documents.rdb".to_owned(), true, false),
    ] {
        let was_on = has_documents(&cluster);
        cluster.send_commands(preparation);
        if fails {
            let output = cluster.command(&command).output().unwrap();
            let message = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && !has_documents(&cluster), "{message}");
            assert!(message.contains("CONFIG SET json-documents@0 'yes'"), "{message}");
            continue;
        }
        let warnings = warnings(&cluster, &command);
        assert_eq!(warnings.contains("json-documents is now"), is_on != was_on, "{warnings}");
        assert_eq!(has_documents(&cluster), is_on, "{command}");
    }
    assert_eq!(connect(cluster.local.resp).call("JSON.GET document"), "[1]");
    cluster.stop();
}

#[test]
fn documents_take_part_in_transactions_and_survive_a_rescale() {
    let cluster = Cluster::start(OPTIONS);
    let mut client = connect(cluster.local.resp);
    let keys = Vec::from_iter((0..30).map(|number| format!("k{number}")));
    client.call("MULTI");
    for key in &keys {
        assert_eq!(client.call(&format!("JSON.SET {key} $ {{\"n\":1}}")), "QUEUED");
    }
    assert_eq!(client.call("EXEC"), format!("[{}]", ["OK"; 30].join(" ")));
    let keys = keys.join(" ");
    let script = "for _, key in ipairs(KEYS) do redis.call('JSON.NUMINCRBY', key, '$.n', 1) end";
    let call = Vec::from_iter(["EVAL", script, "30"].into_iter().chain(keys.split(' ')));
    assert_eq!(client.call_with(&call), "nil");
    check(&mut client, &[("EXPIREAT k0 9999999999", "1"), ("JSON.SET k0 $ {\"n\":2}", "OK")]);
    let expected = format!("[{}]", ["[2]"; 30].join(" "));
    for n_shards in [4, 2] {
        cluster.run(&format!("scale {n_shards}"));
        assert_eq!(client.call(&format!("JSON.MGET {keys} $.n")), expected);
        check(&mut client, &[("EXPIRETIME k0", "9999999999"), ("TYPE k0", "ReJSON-RL")]);
    }
    check(&mut client, &[("PEXPIRE k0 1", "1")]);
    until("the document has expired", || client.call("JSON.GET k0") == "nil");
    cluster.stop();
}

#[test]
fn a_change_of_a_document_is_published_and_invalidates_caches() {
    let cluster = Cluster::start(OPTIONS);
    let [mut writer, mut subscriber, mut reader] = [(); 3].map(|()| connect(cluster.local.resp));
    check(&mut writer, &[("JSON.SET k $ [1]", "OK")]);
    check(&mut writer, &[("CONFIG SET notify-keyspace-events KA", "OK")]);
    subscriber.call("SUBSCRIBE __keyspace@0__:k");
    reader.call("HELLO 3");
    check(&mut reader, &[("CLIENT TRACKING ON", "OK"), ("JSON.GET k", "[1]")]);
    check(&mut writer, &[("JSON.ARRAPPEND k $ 2", "[2]")]);
    subscriber.expect(["[message __keyspace@0__:k json.arrappend]"]);
    let push = reader.try_frame().unwrap().unwrap();
    assert!(String::from_utf8_lossy(&push).contains("invalidate"), "{push:?}");
    cluster.stop();
}
