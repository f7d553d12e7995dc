//! Tests of single attempts at blocking commands.

use super::*;

impl Fixture {
    fn attempt(&mut self, mode: &str, line: &str) -> String {
        self.call_as_router(&format!("RINGKV.ATTEMPT 1 1 {mode} {line}"))
    }

    /// Returns the keyspace hits and misses since the last call.
    fn take_lookups(&mut self) -> (u64, u64) {
        let lookups = std::mem::take(&mut self.executor.data.stats.lookups);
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
        assert_eq!(shard.executor.data.waiters.has_writes(), wakes, "{line}");
    }
}
