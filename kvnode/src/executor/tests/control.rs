use shard_api::router_protocol::{Lookups, Replication};
use shard_api::{Given, ShardView};

use super::*;

fn range(start: u128, last: u128) -> RingRange {
    RingRange::new(Point(start), Point(last)).expect("start before last")
}

#[test]
fn a_gap_is_delimited_by_owned_ranges_and_hints() {
    let mut range_table = RangeTable::waiting("recovering");
    range_table.ranges.insert(range(10, 19), RangeClaim { epoch: 1, frozen: false });
    range_table.ranges.insert(range(20, 29), RangeClaim { epoch: 1, frozen: true });
    let target = Shard { name: "kv-1".into(), incarnation: Incarnation(7) };
    range_table.given.insert(range(35, 39), Given { epoch: 2, target });
    for (point, gap) in
        [(3, range(0, 9)), (30, range(30, 34)), (36, range(35, 39)), (40, range(40, u128::MAX))]
    {
        assert_eq!(range_table.gap(Point(point)), gap);
    }
    assert_eq!(RangeTable::waiting("").gap(Point(40)), RingRange::FULL);
}

#[test]
fn publish_returns_the_newest_batch_with_a_write() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.publish(&serving()), 0);
    fixture.call("SET k v");
    assert_eq!(fixture.publish(&frozen("k")), 1);
    fixture.sync();
    fixture.call("GET other");
    assert_eq!(fixture.publish(&serving()), 1);
}

#[test]
fn the_view_number_changes_only_with_the_content() {
    let mut fixture = Fixture::new();
    let view = fixture.executor.watch_view();
    let seen = || -> ShardView { serde_json::from_slice(&view.borrow().json).expect("a view") };
    let before = seen();
    assert!(before.admitted && before.view == view.borrow().number);
    fixture.publish(&serving());
    assert_eq!(seen(), before);
    let mut range_table = frozen("k");
    range_table.admission = Admission::Waiting("recovering".into());
    fixture.publish(&range_table);
    let after = seen();
    assert_eq!((after.view, after.admitted), (before.view + 1, false));
    assert_eq!(after.ranges, range_table.ranges);
}

#[test]
fn a_sample_publishes_lookups_and_followers() {
    let mut fixture = Fixture::new();
    for line in ["SET a 1", "SET b 1 PX 5", "INCR a", "INCR c", "GET a", "MGET a b none"] {
        fixture.call(line);
    }
    fixture.time.advance(1_000);
    fixture.call("GET b");
    assert_eq!(fixture.call("WAIT 1 0"), "0");
    let replication = Replication { followers: 2, quorum_followers: 1 };
    fixture.executor.control(ControlRequest::Sample(replication));
    assert_eq!(fixture.call("WAIT 2 0"), "1");
    let view = fixture.executor.watch_view();
    let view: ShardView = serde_json::from_slice(&view.borrow().json).expect("a view");
    assert_eq!(view.lookups, Lookups { hits: 3, misses: 2, expired: 1 });
    assert_eq!(view.replication, replication);
}
