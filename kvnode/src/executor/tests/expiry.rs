use shell::clock::Clock as _;

use super::*;

const HOUR_MS: u64 = 3_600_000;

#[test]
fn a_brief_forward_clock_step_expires_nothing() {
    let mut bench = Bench::new();
    bench.ask("SET k v EX 10");
    bench.time.set_ahead(HOUR_MS);
    assert_eq!(bench.ask("GET k"), "\"v\"");
    bench.ask("SET during v EX 2");
    bench.time.pass(500);
    assert_eq!(bench.ask("PTTL k"), "9500");
    bench.time.set_ahead(0);
    bench.ask("SET after v EX 2");
    bench.time.pass(2_000);
    assert_eq!(bench.ask("MGET k during after"), "[\"v\", (nil), (nil)]");
}

#[test]
fn a_key_seen_as_expired_never_reappears() {
    let mut bench = Bench::new();
    let queue = bench.open_capture(range_of("asked").into(), 1 << 20);
    bench.ask("SET asked v EX 10");
    bench.ask("SET unasked v EX 10");
    bench.time.set_ahead(HOUR_MS);
    assert_eq!(bench.ask("GET asked"), "\"v\"");
    bench.time.pass(2_000);
    assert_eq!(bench.ask("GET asked"), "(nil)", "the clock step is confirmed");
    bench.time.set_ahead(0);
    assert_eq!(bench.ask("MGET asked unasked"), "[(nil), \"v\"]");
    bench.settle();
    let stored = bench.stored("asked").expect("a tombstone");
    assert_eq!(stored.value, None, "a tombstone is stored for the range's next owner");
    let captured = queue.drain_durable(u64::MAX, usize::MAX);
    assert_eq!(captured.last().map(|last| last.version), Some(stored.version));
}

/// This happens when a wrong clock is corrected, or when a machine resumes after a pause.
#[test]
fn a_ttl_set_during_a_clock_step_keeps_its_duration() {
    for step_ms in [HOUR_MS, HOUR_MS.wrapping_neg()] {
        let mut bench = Bench::new();
        bench.time.set_ahead(step_ms);
        bench.ask("SET short v EX 3");
        bench.ask("SET long v");
        bench.ask("EXPIRE long 100");
        bench.ask("APPEND long w");
        bench.ask(&format!("SET until v PXAT {}", bench.time.unix_ms() + 2 * HOUR_MS));
        bench.time.pass(2_000);
        assert_eq!(bench.ask("PTTL short"), "1000");
        assert_eq!(bench.ask("PTTL long"), "98000");
        assert_eq!(bench.ask("PTTL until"), "7198000", "an absolute expiry is not shifted");
        bench.time.pass(1_000);
        assert_eq!(bench.ask("MGET short long"), "[(nil), \"vw\"]");
    }
}
