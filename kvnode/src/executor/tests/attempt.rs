//! Tests of single attempts at blocking commands.

use router_protocol::feed::{Event, Request};

use super::*;
use crate::executor::messaging::broker::FeedEvents;

impl Fixture {
    /// Blocks the waiters 1 to 6 in this command, and returns their feed.
    pub(super) fn block_six(&mut self, line: &str) -> FeedEvents {
        for number in 1..=6 {
            let attempt = format!("RINGKV.ATTEMPT 1 {number} FIRST {line}");
            assert!(self.call_as_router(&attempt).starts_with("WAITING"), "{line}");
        }
        let feed = self.executor.state.open_feed(1).unwrap();
        self.executor.state.handle_feed_request(1, Request::Start(None));
        feed
    }

    /// Returns the waiters that have been woken since the last call.
    pub(super) fn woken(&mut self, feed: &mut FeedEvents) -> Vec<u64> {
        self.executor.state.wake_waiters();
        let events = std::iter::from_fn(|| Event::parse(&feed.try_recv().ok()?.1));
        let waiter = |event| if let Event::Wake(number) = event { Some(number) } else { None };
        events.filter_map(waiter).collect()
    }

    fn attempt(&mut self, mode: &str, line: &str) -> String {
        self.call_as_router(&format!("RINGKV.ATTEMPT 1 1 {mode} {line}"))
    }

    /// Returns the keyspace hits and misses since the last call.
    fn take_lookups(&mut self) -> (u64, u64) {
        let lookups = std::mem::take(&mut self.executor.state.data.stats.lookups);
        (lookups.hits, lookups.misses)
    }
}

#[test]
fn xread_counts_the_same_lookups_with_and_without_block() {
    let mut shard = Fixture::new();
    shard.call("XADD events 1-1 field value");
    for streams in ["events 0", "events $", "missing 0"] {
        shard.call(&format!("XREAD STREAMS {streams}"));
        let expected = shard.take_lookups();
        assert_ne!(expected, (0, 0), "{streams}");
        shard.attempt("FIRST", &format!("XREAD BLOCK 100 STREAMS {streams}"));
        assert_eq!(shard.take_lookups(), expected, "{streams}");
    }
}

#[test]
fn a_retry_counts_its_lookups_only_if_it_ends_the_wait() {
    let mut shard = Fixture::new();
    let read = "XREAD BLOCK 0 STREAMS events 0";
    assert_eq!(shard.attempt("RETRY", read), "WAITING");
    assert_eq!(shard.take_lookups(), (0, 0));
    shard.call("XADD events 1-1 field value");
    assert!(shard.attempt("RETRY", read).contains("1-1"));
    assert!(matches!(shard.take_lookups(), (1.., 0)));
}

#[test]
fn a_retry_pops_but_a_peek_does_not() {
    let mut shard = Fixture::new();
    shard.call("RPUSH queue job");
    assert_eq!(shard.attempt("PEEK", "BLPOP queue 0"), "READY");
    assert_eq!(shard.call("LLEN queue"), "1");
    assert!(shard.attempt("RETRY", "BLPOP queue 0").contains("job"));
    assert_eq!(shard.call("LLEN queue"), "0");
}

#[test]
fn a_client_that_waits_for_one_key_ignores_a_value_of_another_type() {
    let mut shard = Fixture::new();
    shard.call("SET queue string");
    assert!(shard.attempt("FIRST", "BLPOP queue 0").contains("WRONGTYPE"));
    assert_eq!(shard.attempt("RETRY", "BLPOP queue 0"), "WAITING");
    assert!(shard.attempt("RETRY", "BLPOP queue {queue}other 0").contains("WRONGTYPE"));
}

#[test]
fn the_consumers_of_one_group_do_not_wake_another_group() {
    let mut shard = Fixture::new();
    for line in ["XADD s 1 f v", "XGROUP CREATE s behind 0", "XGROUP CREATE s idle $"] {
        shard.call(line);
    }
    assert_eq!(shard.attempt("FIRST", "XREADGROUP GROUP idle c BLOCK 0 STREAMS s >"), "WAITING");
    for (line, wakes) in [
        ("XREADGROUP GROUP behind c STREAMS s >", false),
        ("EVAL redis.call('XACK','s','behind',1) 1 s", false),
        ("XGROUP SETID s idle 0", true),
    ] {
        shard.call(line);
        assert_eq!(shard.executor.state.data.waiters.has_writes(), wakes, "{line}");
    }
}

#[test]
fn a_bulk_write_wakes_the_waiters_that_it_can_serve_and_their_pops_wake_no_more() {
    for (line, write, n_woken) in [
        ("BRPOP q 0", "LPUSH q a b c d", 4),
        ("BRPOP q 0", "LPUSH q a b c d e f g", 6),
        ("BLMOVE q {q}active LEFT LEFT 0", "LPUSH q a b c", 3),
        ("BLMPOP 0 1 q LEFT", "LPUSH q a b c", 3),
        ("BLMPOP 0 1 q LEFT COUNT 2", "LPUSH q a b c d e", 3),
        ("BZPOPMIN q 0", "ZADD q 1 a 2 b 3 c", 3),
        ("BZMPOP 0 1 q MIN COUNT 10", "ZADD q 1 a 2 b 3 c", 1),
    ] {
        let mut shard = Fixture::new();
        let mut feed = shard.block_six(line);
        shard.call(write);
        assert_eq!(shard.woken(&mut feed), Vec::from_iter(1..=n_woken), "{line}");
        for number in 1..=n_woken {
            let reply = shard.call_as_router(&format!("RINGKV.ATTEMPT 1 {number} RETRY {line}"));
            assert_ne!(reply, "WAITING", "{line}");
            assert!(shard.woken(&mut feed).is_empty(), "{line}");
        }
    }
}

#[test]
fn only_the_entries_that_a_group_has_not_received_wake_its_consumers() {
    for (count, n_woken) in [("COUNT 1", 4), ("COUNT 3", 2), ("COUNT 0", 1), ("NOACK", 1)] {
        let mut shard = Fixture::new();
        // The entries are large enough to be stored in pages.
        let add = format!("XADD s * field {}", "x".repeat(900));
        (0..20).for_each(|_| drop(shard.call(&add)));
        shard.call("XGROUP CREATE s g $");
        let mut feed =
            shard.block_six(&format!("XREADGROUP GROUP g c {count} BLOCK 0 STREAMS s >"));
        let entry = format!("redis.call('XADD','s','*','field','{}');", "x".repeat(900));
        shard.call(&format!("EVAL {} 1 s", entry.repeat(4)));
        assert_eq!(shard.woken(&mut feed), Vec::from_iter(1..=n_woken), "{count}");
        shard.call(&add);
        assert_eq!(shard.woken(&mut feed), [n_woken + 1], "a slow waiter holds up no new entry");
    }
}

#[test]
fn the_consumers_of_a_destroyed_group_are_woken_for_their_error() {
    let mut shard = Fixture::new();
    let read = "XREADGROUP GROUP g c BLOCK 0 STREAMS s >";
    shard.call("XGROUP CREATE s g $ MKSTREAM");
    let mut feed = shard.block_six(read);
    shard.call("XGROUP DESTROY s g");
    assert_eq!(shard.woken(&mut feed), [1]);
    assert!(shard.attempt("RETRY", read).contains("NOGROUP"));
    assert_eq!(shard.woken(&mut feed), [2]);
}
