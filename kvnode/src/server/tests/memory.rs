//! Requests and replies wait for the memory budget.

use std::time::Duration;

use futures_util::future::join_all;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use resp::Command;

use super::shutdown::BYE;
use super::{config, with_server};
use crate::config::Config;
use crate::memory::ShardMemory;

/// Larger than the part of the budget that requests grow into.
const VALUE_BYTES: usize = 600_000;

fn small_config() -> (Config, ShardMemory) {
    let memory = ShardMemory::new(5 << 20, usize::MAX);
    (Config { memory: memory.clone(), ..config() }, memory)
}

fn large_set() -> String {
    format!("SET k {}", "x".repeat(VALUE_BYTES))
}

async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::task::yield_now().await;
    }
}

#[test]
fn a_large_request_waits_for_memory_while_small_ones_run() {
    let (config, memory) = small_config();
    with_server(config, async |server| {
        let other_work = memory.shared.charge(memory.shared.capacity() + 1);
        let large = async { server.connect().await.check(&[(&large_set(), "+OK")]).await };
        tokio::join!(large, async {
            wait_until(|| memory.shared.n_waiting() == 1).await;
            server.connect().await.check(&[("SET small v", "+OK"), ("EXISTS k", ":0")]).await;
            drop(other_work);
        });
        wait_until(|| memory.shared.used() == 0).await;
    });
}

#[test]
fn a_request_that_finds_no_memory_is_handed_back_to_its_router() {
    let (config, memory) = small_config();
    with_server(Config { stall_wait: Duration::from_millis(1), ..config }, async |server| {
        let other_work = memory.shared.charge(memory.shared.capacity());
        let mut router = server.connect().await;
        router.check(&[(&server.hello, super::WELCOME)]).await;
        router.send(&["SET k before", &large_set(), "SET k after"]).await;
        router.expect_replies(&["+OK", BYE, "closed"]).await;
        assert_eq!(memory.overflow.used(), 0);
        drop(other_work);
        server.connect().await.check(&[("GET k", "$before")]).await;
    });
}

#[test]
fn requests_that_have_partly_arrived_do_not_wait_for_each_other() {
    let (config, memory) = small_config();
    with_server(config, async |server| {
        let mset = format!("MSET{}", format!(" k {}", "x".repeat(100_000)).repeat(7));
        let write = async || {
            let mut client = server.connect().await;
            client.send(&[mset.as_str(); 2]).await;
            client.expect_replies(&["+OK"; 2]).await;
        };
        join_all((0..4).map(|_| write())).await;
        wait_until(|| memory.shared.used() == 0).await;
    });
}

#[test]
fn a_stalled_sender_is_disconnected_once_another_needs_its_memory() {
    let (config, memory) = small_config();
    with_server(Config { stall_wait: Duration::ZERO, ..config }, async |server| {
        let mut stalled = server.connect().await;
        let command = Command::new(&["SET", "k", &"x".repeat(VALUE_BYTES)]);
        stalled.write(&command.raw()[..100]).await;
        wait_until(|| memory.overflow.used() > 0).await;
        server.connect().await.check(&[("EXISTS k", ":0")]).await;
        assert_eq!(server.metrics.disconnected.get(), 0);
        server.connect().await.check(&[(&large_set(), "+OK")]).await;
        stalled.expect_replies(&["closed"]).await;
    });
}

#[test]
fn commands_wait_while_replies_fill_the_budget() {
    let (config, memory) = small_config();
    with_server(config, async |server| {
        let unread = memory.replies.charge(memory.shared.capacity());
        let mut client = server.connect().await;
        client.send(&["INCR n"]).await;
        wait_until(|| memory.replies.is_contended()).await;
        let mut registry = Registry::default();
        registry.register_collector(Box::new(memory.clone()));
        let mut metrics = String::new();
        encode(&mut metrics, &registry).expect("metrics");
        for line in ["budget_bytes 5242880", "reserved_bytes 5242880", "waiting 1", "waits_total 1"]
        {
            assert!(metrics.contains(&format!("ringkv_memory_{line}\n")), "{metrics}");
        }
        drop(unread);
        client.expect_replies(&[":1"]).await;
    });
}

#[test]
fn a_stalled_reader_is_disconnected_once_other_work_needs_its_memory() {
    let (config, memory) = small_config();
    with_server(Config { stall_wait: Duration::ZERO, ..config }, async |server| {
        let mut stalled = server.connect().await;
        stalled.check(&[(&large_set(), "+OK")]).await;
        stalled.send(&["GET k"; 200]).await;
        while server.metrics.disconnected.get() == 0 {
            drop(memory.shared.reserve(memory.shared.capacity()).await);
            tokio::task::yield_now().await;
        }
        assert_eq!(memory.replies.used(), 0);
    });
}

#[test]
fn what_can_never_fit_is_refused() {
    with_server(small_config().0, async |server| {
        let value = "x".repeat(VALUE_BYTES);
        let mut client = server.connect().await;
        let steps: [(&str, &str); 6] = [
            (&large_set(), "+OK"),
            ("MGET k k k k", "-reply is over the limit"),
            (&format!("RPUSH l {value} {value} {value} {value}"), "-command is over the limit"),
            (&format!("DEL{}", " k".repeat(10_000)), "-arguments is over the limit"),
            (&format!("DEL{}", " k".repeat(5_000)), "-keys is over the limit"),
            ("EXISTS k l", ":1"),
        ];
        client.check(&steps).await;
    });
}
