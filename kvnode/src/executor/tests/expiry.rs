use shell::clock::Clock as _;

use super::*;

const HOUR_MS: u64 = 3_600_000;

#[test]
fn a_brief_forward_clock_step_expires_nothing() {
    let mut fixture = Fixture::new();
    fixture.call("SET k v EX 10");
    fixture.time.set_skew(HOUR_MS);
    assert_eq!(fixture.call("GET k"), "\"v\"");
    fixture.call("SET during v EX 2");
    fixture.time.advance(500);
    assert_eq!(fixture.call("PTTL k"), "9500");
    fixture.time.set_skew(0);
    fixture.call("SET after v EX 2");
    fixture.time.advance(2_000);
    assert_eq!(fixture.call("MGET k during after"), "[\"v\", (nil), (nil)]");
}

#[test]
fn a_key_seen_as_expired_never_reappears() {
    let mut fixture = Fixture::new();
    let queue = fixture.open_capture(range_of("asked").into(), 1 << 20);
    fixture.call("SET asked v EX 10");
    fixture.call("SET unasked v EX 10");
    fixture.time.set_skew(HOUR_MS);
    assert_eq!(fixture.call("GET asked"), "\"v\"");
    fixture.time.advance(2_000);
    assert_eq!(fixture.call("GET asked"), "(nil)", "the clock step is confirmed");
    fixture.time.set_skew(0);
    assert_eq!(fixture.call("MGET asked unasked"), "[(nil), \"v\"]");
    fixture.sync();
    let stored = fixture.stored("asked").expect("a tombstone");
    assert_eq!(stored.value, None, "a tombstone is stored for the range's next owner");
    let captured = queue.drain_durable(u64::MAX, usize::MAX);
    assert_eq!(captured.last().map(|last| last.version), Some(stored.version));
}

/// A clock steps when it is corrected, or when its machine resumes after a pause.
#[test]
fn a_ttl_set_during_a_clock_step_keeps_its_duration() {
    for step_ms in [HOUR_MS, HOUR_MS.wrapping_neg()] {
        let mut fixture = Fixture::new();
        fixture.time.set_skew(step_ms);
        fixture.call("SET short v EX 3");
        fixture.call("SET long v");
        fixture.call("EXPIRE long 100");
        fixture.call("APPEND long w");
        fixture.call(&format!("SET until v PXAT {}", fixture.time.unix_ms() + 2 * HOUR_MS));
        fixture.time.advance(2_000);
        assert_eq!(fixture.call("PTTL short"), "1000");
        assert_eq!(fixture.call("PTTL long"), "98000");
        assert_eq!(fixture.call("PTTL until"), "7198000", "an absolute expiry is not shifted");
        fixture.time.advance(1_000);
        assert_eq!(fixture.call("MGET short long"), "[(nil), \"vw\"]");
    }
}
