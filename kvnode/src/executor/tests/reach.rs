use router_protocol::alone::DECLINED;
use router_protocol::{Header, RequestContext};

use super::*;

/// Declares the key a, and also writes b.
const SCRIPT: &str = "EVAL redis.call('INCR','a')redis.call('INCR','b') 1 a";

fn shard_with(range_table: &RangeTable) -> Fixture {
    let mut shard = Fixture::new();
    shard.publish(range_table);
    shard
}

#[test]
fn a_request_that_leaves_its_slot_goes_back_to_its_router() {
    let slot = range_text(range_of("a").start().slot());
    for line in [SCRIPT, &format!("RINGKV.IN 0 RINGKV.EXEC 0 4 {SCRIPT}"), "SORT {a}l BY w*"] {
        let mut shard = Fixture::new();
        shard.call("RPUSH {a}l x");
        assert!(shard.call_as_router(line).ends_with(&format!("FROZEN {slot} ESCAPED")), "{line}");
        assert!(shard.call_as_router("GET a").ends_with(&format!("FROZEN {slot}")));
        assert_eq!(shard.reply("EXISTS a b"), Reply::Integer(0));
    }
}

#[test]
fn a_request_that_has_left_its_slot_runs_alone_before_the_slot_is_resumed() {
    let mut shard = Fixture::new();
    assert!(shard.call_as_router(SCRIPT).ends_with("ESCAPED"));
    let plain = Header::new(RequestContext::anonymous(0));
    shard.router.header = Some(Header { is_alone: true, ..plain });
    shard.call_as_router(SCRIPT);
    assert_eq!(shard.reply("EXISTS a b"), Reply::Integer(2));
    shard.router.header = Some(plain);
    assert!(shard.call_as_router("GET a").contains("FROZEN"));
}

#[test]
fn leaving_the_slot_is_an_error_without_a_router() {
    let mut shard = Fixture::new();
    assert!(shard.call(SCRIPT).contains("may only use its KEYS"));
    assert!(shard.call(&format!("RINGKV.ALONE 0 {SCRIPT}")).contains("may only use its KEYS"));
}

#[test]
fn a_request_that_runs_alone_may_use_all_served_keys() {
    let mut shard = Fixture::new();
    for line in [SCRIPT, "RPUSH l a b", "SORT l BY * GET * STORE m", "RENAME m n"] {
        shard.call_as_router(&format!("RINGKV.ALONE 0 {line}"));
    }
    let (popped, _) =
        reply_of(shard.run_as_router("RINGKV.ALONE 0 RINGKV.ATTEMPT 1 1 FIRST BRPOP m n 0"));
    assert_eq!(popped, Reply::Array(vec![Reply::text("n"), Reply::text("1")]));
}

#[test]
fn a_request_that_runs_alone_is_declined_without_blocking_a_range() {
    for range_table in [frozen("b"), without("b")] {
        let mut shard = shard_with(&range_table);
        shard.call("RPUSH l b");
        for line in [SCRIPT, "MSETNX a 1 b 2", "SORT l BY * STORE a"] {
            assert!(shard.call_as_router(&format!("RINGKV.ALONE 0 {line}")).ends_with(DECLINED));
        }
        assert!(shard.router.blocked_ranges().is_empty());
        assert_eq!(shard.reply("GET a"), Reply::Null);
    }
}

#[test]
fn a_script_cannot_pretend_to_be_declined() {
    let script = Command::new(&["EVAL", "return {err = ARGV[1]}", "0", DECLINED]);
    assert!(Fixture::new().call_command(&script).contains("ERR DECLINED"));
}
