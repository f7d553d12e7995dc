use std::time::Duration;

use handoff::HandoffId;
use rebalance::{HandoffProgress, HandoffState, PairProgress, Rebalance};

use super::Tracker;

/// A rebalance from three to four shards. Each source sends (moved, total) keys of 1 KiB to kv-3.
fn rebalance(handoffs: &[(&str, HandoffState, u64, u64)]) -> Rebalance {
    let handoff = |(source, state, keys_moved, keys_total): &(&str, _, u64, u64)| HandoffProgress {
        id: HandoffId(1),
        source: (*source).into(),
        target: "kv-3".into(),
        state: *state,
        ring_share: 0.1,
        keys_moved: *keys_moved,
        keys_total: *keys_total,
        bytes_moved: keys_moved * 1_024,
        bytes_total: keys_total * 1_024,
        error: None,
    };
    let handoffs: Vec<HandoffProgress> = handoffs.iter().map(handoff).collect();
    let kept = handoffs.iter().filter(|handoff| handoff.state != HandoffState::Cancelled);
    let pairs = kept.map(|handoff| PairProgress {
        source: handoff.source.clone(),
        target: handoff.target.clone(),
        keys_moved: handoff.keys_moved,
        keys_total: handoff.keys_total,
        bytes_moved: handoff.bytes_moved,
        bytes_total: handoff.bytes_total,
    });
    let pairs: Vec<PairProgress> = pairs.collect();
    Rebalance {
        from: 3,
        to: 4,
        keys_moved: pairs.iter().map(|pair| pair.keys_moved).sum(),
        keys_total: pairs.iter().map(|pair| pair.keys_total).sum(),
        bytes_moved: pairs.iter().map(|pair| pair.bytes_moved).sum(),
        bytes_total: pairs.iter().map(|pair| pair.bytes_total).sum(),
        pairs,
        duration_ms: 2_400,
        handoffs,
        ..Rebalance::default()
    }
}

/// A tracker that has observed these (milliseconds, keys moved) samples, out of 1,000 keys.
fn observed(samples: &[(u64, u64)]) -> Tracker {
    let copying = |keys| rebalance(&[("kv-0", HandoffState::Copying, keys, 1_000)]);
    let mut tracker = Tracker::new(Duration::ZERO, &copying(0));
    for (ms, keys) in samples {
        tracker.observe(Duration::from_millis(*ms), &copying(*keys));
    }
    tracker
}

#[test]
fn rate_and_time_left_follow_the_observations() {
    let tracker = observed(&[(1_000, 100)]);
    assert_eq!(tracker.title(), "rebalance 3 -> 4 shards");
    let text = "100/1,000 keys  100.0 KiB of 1000.0 KiB  handoffs 0/1  100.0 KiB/s  ETA 9.0 s";
    assert_eq!(tracker.overall().text(), text);
    let pair = tracker.pairs().next().expect("one pair");
    assert_eq!(pair.title, "kv-0 -> kv-3");
    assert_eq!(
        pair.text(),
        "100/1,000 keys  100.0 KiB of 1000.0 KiB  copying  100.0 KiB/s  ETA 9.0 s"
    );
    assert_eq!(
        pair.bar_text(),
        "100.0 KiB of 1000.0 KiB  ETA 9.0 s  100.0 KiB/s  100/1,000 keys  copying"
    );
}

#[test]
fn a_single_collection_has_a_time_left() {
    let one_key = rebalance(&[("kv-0", HandoffState::Copying, 1, 1)]);
    let moved = |bytes_moved| Rebalance { bytes_moved, bytes_total: 4 << 20, ..one_key.clone() };
    let mut tracker = Tracker::new(Duration::ZERO, &moved(0));
    tracker.observe(Duration::from_secs(1), &moved(1 << 20));
    let text = tracker.overall().bar_text();
    assert!(text.starts_with("1.0 MiB of 4.0 MiB  ETA 3.0 s"), "{text}");
}

#[test]
fn no_rate_is_shown_until_enough_time_has_passed() {
    assert_eq!(observed(&[]).overall().text(), "0/1,000 keys  0 B of 1000.0 KiB  handoffs 0/1");
    for too_close in [1, 100] {
        let text = observed(&[(too_close, 100)]).overall().text();
        assert_eq!(text, "100/1,000 keys  100.0 KiB of 1000.0 KiB  handoffs 0/1");
    }
    let samples = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10].map(|tenth| (tenth * 100, 100));
    let text = observed(&samples).overall().text();
    let speed = text.split("  ").nth(3).and_then(|text| text.strip_suffix(" KiB/s"));
    let speed: f64 = speed.expect("a rate").parse().expect("a number");
    assert!((80.0..=100.0).contains(&speed), "{text}");
}

#[test]
fn moving_more_keys_than_estimated_raises_the_total() {
    let tracker = observed(&[(1, 1_200)]);
    assert_eq!(tracker.overall().keys, (1_200, 1_200));
    assert_eq!(tracker.pairs().next().expect("one pair").keys, (1_200, 1_200));
}

#[test]
fn the_summary_has_totals_for_each_shard() {
    let done = rebalance(&[
        ("kv-0", HandoffState::Done, 1_500, 1_500),
        ("kv-1", HandoffState::Done, 1, 1),
        ("kv-2", HandoffState::Cancelled, 7, 90),
    ]);
    assert_eq!(
        Tracker::new(Duration::ZERO, &done).summary(),
        [
            "rebalance 3 -> 4 shards done in 2.4 s: 1,501 keys (1.5 MiB) moved; \
             1 handoff cancelled",
            "  kv-0  sent 1,500 keys",
            "  kv-1  sent 1 key",
            "  kv-3  received 1,501 keys",
        ]
    );
}
