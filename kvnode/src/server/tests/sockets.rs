use std::time::Duration;

use resp::Value;
use store::{Durability, StoreConfig};

use super::{config, frozen, serving, with_server, without};
use crate::config::Config;

#[test]
fn pipelines_are_answered_in_order() {
    for durability in [Durability::Always, Durability::EverySec] {
        let config = Config { store: StoreConfig::small(durability), ..config() };
        with_server(config, async |server| {
            let mut client = server.connect().await;
            let (mut lines, mut replies) = (Vec::new(), Vec::new());
            for n in 0..2_000 {
                lines.extend([format!("SET k{n} {n}"), format!("GET k{n}"), "INCR n".to_owned()]);
                replies.extend(["+OK".to_owned(), format!("${n}"), format!(":{}", n + 1)]);
            }
            client.send(&lines).await;
            client.expect_replies(&replies).await;
            client.check(&[("GET n", "$2000")]).await;
        });
    }
}

#[test]
fn no_reply_is_sent_before_its_write_is_durable() {
    with_server(config(), async |server| {
        let (mut writer, mut reader) = (server.connect().await, server.connect().await);
        writer.check(&[("SET clean v", "+OK")]).await;
        server.engine.hold();
        writer.send(&["SET k v"]).await;
        server.wait_for_commands(2).await;
        // Reads of the written key wait for the fsync. Reads of other keys do not.
        reader.send(&["GET clean", "GET k", "GET clean"]).await;
        reader.expect_replies(&["$v"]).await;
        reader.expect_silence(50).await;
        writer.expect_silence(1).await;
        server.engine.resume();
        writer.expect_replies(&["+OK"]).await;
        reader.expect_replies(&["$v", "$v"]).await;
    });
}

#[test]
fn a_frozen_key_holds_only_its_connection_until_the_handoff_is_decided() {
    with_server(config(), async |server| {
        let (mut held, mut other) = (server.connect().await, server.connect().await);
        server.publish(frozen("k")).await;
        held.send(&["SET k v", "GET k"]).await;
        server.wait_for_commands(1).await;
        other.check(&[("SET l v", "+OK"), ("GET l", "$v")]).await;
        server.publish(serving()).await;
        held.expect_replies(&["+OK", "$v"]).await;

        server.publish(frozen("k")).await;
        held.send(&["SET k w"]).await;
        other.check(&[("PING", "+PONG")]).await;
        server.publish(without("k")).await;
        held.expect_replies(&["-MOVED key belongs to another shard"]).await;
    });
}

#[test]
fn commands_wait_for_a_slow_disk() {
    with_server(config(), async |server| {
        let (mut client, mut other) = (server.connect().await, server.connect().await);
        server.engine.hold();
        let line = format!("SET k {}", "x".repeat(1 << 20));
        for _ in 0..9 {
            client.send(&[&line]).await;
            other.send(&[&line]).await;
        }
        other.send(&["STRLEN k"]).await;
        other.expect_silence(20).await;
        server.engine.resume();
        client.expect_replies(&["+OK"; 9]).await;
        other.expect_replies(&["+OK"; 9]).await;
        other.expect_replies(&[":1048576"]).await;
    });
}

#[test]
fn a_held_command_times_out() {
    let config = Config { hold_wait: Duration::from_millis(20), ..config() };
    with_server(config, async |server| {
        let mut client = server.connect().await;
        server.publish(frozen("k")).await;
        client.check(&[("SET k v", "-TRYAGAIN")]).await;
        server.publish(serving()).await;
        client.check(&[("GET k", "$nil")]).await;
    });
}

#[test]
fn commands_over_all_keys_are_left_to_the_routers() {
    with_server(config(), async |server| {
        let mut client = server.connect().await;
        client.check(&[("SET k v", "+OK")]).await;
        for line in ["KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY", "FLUSHDB", "FLUSHALL"] {
            client.check(&[(line, "~connect to a router")]).await;
        }
        client.check(&[("GET k", "$v")]).await;
    });
}

#[test]
fn an_http_request_closes_the_connection_before_its_body_runs() {
    with_server(config(), async |server| {
        for (method, replies) in [("POST", &["-", "closed"][..]), ("PUT", &["-", "-", "closed"])] {
            let mut browser = server.connect().await;
            browser.send(&[&format!("{method} / HTTP/1.1"), "Host: x", "SET k v"]).await;
            browser.expect_replies(replies).await;
        }
        server.connect().await.check(&[("GET k", "$nil")]).await;
    });
}

#[test]
fn connection_and_server_commands() {
    with_server(config(), async |server| {
        let exchange = [
            ("CLIENT GETNAME", "$nil"),
            ("CLIENT SETNAME me", "+OK"),
            ("CLIENT GETNAME", "$me"),
            ("INFO server", "~redis_version:7.4.0"),
            ("CONFIG GET save", "~save"),
            ("HELLO 3 SETNAME you", "~Map"),
            ("GET none", "Null"),
            ("HELLO 9", "-NOPROTO"),
            ("SELECT 16", "-DB index is out of range"),
            ("RESET", "+RESET"),
            ("GET none", "$nil"),
            // An aborted transaction applies nothing.
            ("MULTI", "+OK"),
            ("SET k v", "+QUEUED"),
            ("PING", "+QUEUED"),
            ("CONFIG GET *", "-'config' is not allowed in a transaction"),
            ("EXEC", "-EXECABORT"),
            ("GET k", "$nil"),
            ("QUIT", "+OK"),
        ];
        let mut client = server.connect().await;
        assert!(matches!(client.call("COMMAND COUNT").await, Value::Integer(50..)));
        client.check(&exchange).await;
        client.expect_replies(&["closed"]).await;
    });
}

#[test]
fn ringkv_watch_replies_when_the_view_changes() {
    with_server(config(), async |server| {
        let mut client = server.connect().await;
        let view = |value: Value| -> shard_api::ShardView {
            serde_json::from_slice(value.as_bytes().expect("text")).expect("a view")
        };
        let first = view(client.call("RINGKV.WATCH 0").await);
        assert!(first.admitted);
        let watch = format!("RINGKV.WATCH {}", first.view);
        client.send(&[&watch]).await;
        server.connect().await.check(&[("PING", "+PONG")]).await;
        server.publish(without("k")).await;
        let mut second = view(client.receive().await.expect("a view"));
        while second.view == first.view {
            // A slow machine may see a heartbeat first.
            second = view(client.call(&watch).await);
        }
        assert_eq!(second.view, first.view + 1);
        assert_eq!(second.ranges.len(), 2);
    });
}

#[test]
fn ringkv_watch_repeats_the_ranges_only_if_they_have_changed() {
    with_server(config(), async |server| {
        let mut client = server.connect().await;
        let mut known = shard_api::delta::Revision::default();
        let mut sends_ranges = async || {
            let reply = client.call(&format!("RINGKV.WATCH 0 {}", known.tag())).await;
            let reply = reply.as_bytes().expect("text");
            known.update::<shard_api::ShardView>(reply).expect("a view");
            String::from_utf8_lossy(reply).contains("arcs")
        };
        assert!(sends_ranges().await);
        assert!(!sends_ranges().await);
        server.publish(without("k")).await;
        assert!(sends_ranges().await);
    });
}

#[test]
fn commands_run_after_their_client_closes_without_reading() {
    with_server(config(), async |server| {
        server.publish(frozen("held")).await;
        let mut leaving = server.connect().await;
        let value = format!("SET big {}", "x".repeat(30_000));
        let mut lines = vec![value.as_str(), "GET held"];
        lines.extend(["GET big"; 200]);
        lines.push("SET last 1");
        leaving.send(&lines).await;
        server.wait_for_commands(2).await;
        drop(leaving);
        server.publish(serving()).await;
        while server.metrics.connections.get() > 0 {
            tokio::task::yield_now().await;
        }
        server.connect().await.check(&[("GET last", "$1")]).await;
    });
}

#[test]
fn a_rename_step_replies_after_fsync_in_any_durability_mode() {
    let store = store::StoreConfig::small(store::Durability::EverySec);
    with_server(Config { store, ..config() }, async |server| {
        let mut client = server.connect().await;
        server.engine.faults().holds_syncs = true;
        client.check(&[("SET a v", "+OK")]).await;
        client.send(&["RINGKV.RENAME b a 1 OPEN", "GET a"]).await;
        client.expect_silence(50).await;
        server.engine.resume();
        client.expect_replies(&[":1", "$v"]).await;
        server.engine.faults().holds_syncs = true;
        client.check(&[("SET a w", "+OK")]).await;
        server.engine.resume();
    });
}
