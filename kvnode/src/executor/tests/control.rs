use shard_api::router_protocol::{Lookups, Replication};
use shard_api::{Given, NodeView};

use super::*;

fn range(start: u128, last: u128) -> RingRange {
    RingRange::new(Point(start), Point(last)).expect("start before last")
}

#[test]
fn a_gap_is_delimited_by_owned_ranges_and_hints() {
    let mut segments = Segments::waiting("recovering");
    segments.ranges.insert(range(10, 19), Claim { epoch: 1, frozen: false });
    segments.ranges.insert(range(20, 29), Claim { epoch: 1, frozen: true });
    let target = Server { name: "kv-1".into(), incarnation: Incarnation(7) };
    segments.given.insert(range(35, 39), Given { epoch: 2, target });
    for (point, gap) in
        [(3, range(0, 9)), (30, range(30, 34)), (36, range(35, 39)), (40, range(40, u128::MAX))]
    {
        assert_eq!(segments.gap(Point(point)), gap);
    }
    assert_eq!(Segments::waiting("").gap(Point(40)), RingRange::FULL);
}

#[test]
fn publish_returns_the_newest_batch_with_a_write() {
    let mut bench = Bench::new();
    assert_eq!(bench.publish(&serving()), 0);
    bench.ask("SET k v");
    assert_eq!(bench.publish(&frozen("k")), 1);
    bench.settle();
    bench.ask("GET other");
    assert_eq!(bench.publish(&serving()), 1);
}

#[test]
fn the_view_number_changes_only_with_the_content() {
    let mut bench = Bench::new();
    let view = bench.executor.watch_view();
    let seen = || -> NodeView { serde_json::from_slice(&view.borrow().json).expect("a view") };
    let before = seen();
    assert!(before.admitted && before.view == view.borrow().number);
    bench.publish(&serving());
    assert_eq!(seen(), before);
    let mut segments = frozen("k");
    segments.admission = Admission::Waiting("recovering".into());
    bench.publish(&segments);
    let after = seen();
    assert_eq!((after.view, after.admitted), (before.view + 1, false));
    assert_eq!(after.ranges, segments.ranges);
}

#[test]
fn a_sample_publishes_lookups_and_followers() {
    let mut bench = Bench::new();
    for line in ["SET a 1", "SET b 1 PX 5", "INCR a", "INCR c", "GET a", "MGET a b none"] {
        bench.ask(line);
    }
    bench.time.pass(1_000);
    bench.ask("GET b");
    assert_eq!(bench.ask("WAIT 1 0"), "0");
    let replication = Replication { followers: 2, quorum_followers: 1 };
    bench.executor.control(ControlRequest::Sample(replication));
    assert_eq!(bench.ask("WAIT 2 0"), "1");
    let view = bench.executor.watch_view();
    let view: NodeView = serde_json::from_slice(&view.borrow().json).expect("a view");
    assert_eq!(view.lookups, Lookups { hits: 3, misses: 2, expired: 1 });
    assert_eq!(view.replication, replication);
}
