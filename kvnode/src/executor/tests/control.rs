use shard_api::view::{Lookups, Replication, Stored};
use shard_api::{Given, KeyName, ShardView};

use super::*;

fn range(start: u128, last: u128) -> RingRange {
    RingRange::new(Point(start), Point(last)).expect("start before last")
}

impl Fixture {
    fn view(&self) -> ShardView {
        serde_json::from_slice(self.executor.watch_view().borrow().revision.json()).expect("a view")
    }

    /// Samples at `second`, with a follower `b` that has the given lag. Returns the view.
    fn sample_at(&mut self, second: u64, lag_ms: u64) -> ShardView {
        let lag = [("b".to_owned(), Duration::from_millis(lag_ms))].into();
        let replicas = ReplicaSample { leader: Some("a".into()), lag, ..ReplicaSample::default() };
        self.executor.sample(Duration::from_secs(second), replicas);
        self.view()
    }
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
    let seen =
        || -> ShardView { serde_json::from_slice(view.borrow().revision.json()).expect("a view") };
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
    let replication = Replication { followers: 2, quorum_followers: 1, syncs_writes: true };
    let replicas = ReplicaSample { replication, ..ReplicaSample::default() };
    fixture.executor.control(ControlRequest::Sample(replicas));
    assert_eq!(fixture.call("WAIT 2 0"), "1");
    assert_eq!(fixture.call("WAITAOF 1 2 0"), "[1, 1]");
    let view = fixture.view();
    assert_eq!(view.lookups, Lookups { hits: 3, misses: 2, expired: 1, evicted: 0 });
    assert_eq!(view.replication, replication);
}

#[test]
fn all_kinds_of_client_commands_count_towards_a_hot_key() {
    let mut fixture = Fixture::new();
    fixture.sample_at(0, 0);
    fixture.call("SELECT 3");
    for _ in 0..20 {
        for line in ["SET k 1", "GET k", "MGET other k", "EVAL return 1 k"] {
            fixture.call(line);
        }
        for line in ["MULTI", "INCR k", "PING", "EXEC"] {
            fixture.call(line);
        }
    }
    let activity = fixture.sample_at(1, 0).activity;
    assert_eq!(activity.commands_per_second, 100);
    let databases = fixture.view().databases;
    assert_eq!((databases.len(), databases[&3].commands_per_second), (1, 100));
    let hot = activity.hot_keys.iter().map(|hot| (hot.name.clone(), hot.commands_per_second));
    assert_eq!(hot.collect::<Vec<_>>(), [(KeyName::new(3, b"k"), 100)]);
    assert_eq!(fixture.executor.state.metrics.hottest_key_share.get(), 1.0);
}

#[test]
fn the_view_of_an_idle_shard_settles() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.sample_at(0, 0).activity.leader.as_deref(), Some("a"));
    fixture.call("SET k v");
    let busy = fixture.sample_at(2, 70).activity;
    assert_eq!((busy.commands_per_second, busy.lag_ms["b"]), (1, 70));
    let idle = fixture.sample_at(4, 210);
    assert_eq!((idle.activity.commands_per_second, idle.activity.lag_ms["b"]), (0, 0));
    for line in ["PING", "INFO", "RINGKV.WATCH 1"] {
        fixture.run_as_router(line);
    }
    assert_eq!(fixture.sample_at(6, 380), idle);
    assert_eq!(fixture.sample_at(8, 2_300).activity.lag_ms["b"], 2_300, "the follower hangs");
}

#[test]
fn commands_in_reserved_databases_are_not_counted() {
    let mut fixture = Fixture::new();
    fixture.sample_at(0, 0);
    for _ in 0..100 {
        assert_eq!(reply_of(fixture.run_as_router("RINGKV.IN 16 SET k v")).0, Reply::Ok);
    }
    let activity = fixture.sample_at(1, 0).activity;
    assert_eq!((activity.commands_per_second, activity.hot_keys), (0, Vec::new()));
}

#[test]
fn counts_wait_for_the_next_sample_unless_ranges_have_moved() {
    let mut fixture = Fixture::new();
    let (view, owned) = (fixture.executor.watch_view(), fixture.executor.watch_owned());
    let published_after = |fixture: &mut Fixture, bytes| {
        let stored = Stored { bytes, ..Stored::default() };
        fixture.executor.control(ControlRequest::Stored { stored, large_keys: Vec::new() });
        serde_json::from_slice::<ShardView>(view.borrow().revision.json())
            .expect("a view")
            .stored
            .bytes
    };
    assert_eq!(published_after(&mut fixture, 1), 1);
    assert_eq!(published_after(&mut fixture, 2), 1);
    let mut range_table = serving();
    range_table.ranges.remove(&range(10, 19).into());
    fixture.publish(&range_table);
    assert_eq!(*owned.borrow(), range_table.ranges.ranges());
    assert_eq!(published_after(&mut fixture, 3), 3);
}
