use serde_json::json;
use shard_api::{CollectionSize, MemoryUsage, Usage};

use super::*;
use crate::health::service::{MAX_FAULT_GAP_MS, MIN_FAILING_SAMPLES};

const GIB: u64 = 1 << 30;

impl Case {
    fn kinds(&self) -> Vec<Kind> {
        self.problems().iter().map(|problem| problem.kind).collect()
    }

    /// Lets this much time pass, with or without a failed command, and returns the worst problem.
    fn after(&mut self, tracker: &mut Tracker, ms: u64, has_failed: bool) -> Option<Kind> {
        self.now_ms += ms;
        self.service.fault_times_ms.extend(has_failed.then_some(self.now_ms));
        tracker.update(&self.facts()).first().inspect(|it| check_wording(it)).map(|it| it.kind)
    }
}

#[test]
fn a_disk_is_reported_before_and_when_it_is_full() {
    for (size, free, data, expected) in [
        (10, 2, 8, None),
        (10, 1, 0, Some(Kind::DiskAlmostFull)),
        (1_000, 100, 800, Some(Kind::DiskAlmostFull)),
        (1_000, 100, 1, None),
        (10, 0, 1, Some(Kind::DiskFull)),
    ] {
        for is_replicated in [false, true] {
            let mut case = Case::new(is_replicated);
            let shard = &mut case.status().shards[1];
            shard.ring_share = 0.3;
            shard.count = Some(rebalance::KeyCount { keys: 1, bytes: data * GIB });
            shard.usage = Some(Usage {
                disk_bytes: size * GIB,
                disk_free_bytes: free * GIB,
                disk_full: free == 0,
                ..Usage::default()
            });
            assert_eq!(case.kinds(), expected.as_slice(), "{free} of {size} GiB");
        }
    }
}

#[test]
fn memory_is_reported_near_its_limit() {
    let summaries = |bytes, limit_bytes| {
        let mut case = Case::new(true);
        let memory = Some(MemoryUsage { bytes, limit_bytes, source: None });
        case.service.memory = memory;
        case.group(0).leader = Some("kv-2".into());
        case.status().shards[0].usage = Some(Usage { memory, ..Usage::default() });
        case.summaries()
    };
    assert_eq!(summaries(89, Some(100)), NONE);
    assert_eq!(summaries(GIB, None), NONE);
    let places = ["host kv-2", "this router"];
    let expected = places.map(|place| format!("Memory is close to its limit on {place}."));
    assert_eq!(summaries(90, Some(100)), expected);
}

#[test]
fn failing_commands_are_never_green_however_far_apart_they_time_out() {
    for gap_ms in [2_000, 12_000] {
        let mut case = Case::new(false);
        let tracker = &mut Tracker::default();
        for _ in 1..MIN_FAILING_SAMPLES {
            assert_eq!(case.after(tracker, gap_ms, true), Some(Kind::RecentErrors));
        }
        assert_eq!(case.after(tracker, gap_ms, true), Some(Kind::CommandsFailing));
        assert_eq!(case.after(tracker, MAX_FAULT_GAP_MS, false), Some(Kind::CommandsFailing));
        assert_eq!(case.after(tracker, 1, false), None);
        assert_eq!(case.after(tracker, 1, true), Some(Kind::RecentErrors));
    }
}

#[test]
fn the_errors_of_an_outage_do_not_prolong_it() {
    let mut case = Case::new(false);
    let tracker = &mut Tracker::default();
    case.status().shards[0].ready = false;
    for _ in 0..10 {
        assert_eq!(case.after(tracker, 2_000, true), Some(Kind::ShardDown));
    }
    case.status().shards[0].ready = true;
    assert_eq!(case.after(tracker, 2_000, true), Some(Kind::RecentErrors));
}

#[test]
fn an_unreachable_shard_is_an_outage_whatever_the_coordinator_sees() {
    let mut case = Case::new(false);
    case.service.unreachable.insert("kv-1".into());
    assert_eq!(case.kinds(), [Kind::ShardUnreachable]);
    case.status().shards[1].ready = false;
    assert_eq!(case.kinds(), [Kind::ShardDown]);
    case.status = None;
    assert_eq!(case.kinds(), [Kind::ShardUnreachable, Kind::CoordinatorDown]);
}

#[test]
fn a_cluster_that_is_starting_or_being_filled_is_not_green() {
    let mut case = Case::new(false);
    for (operation, state, expected) in [
        ("import", "finished", None),
        ("import", "finish_requested", Some("An import has not finished.")),
        ("restore", "running", Some("A restore has not finished.")),
    ] {
        let marker = json!({ "operation": operation, "source": "a", "state": state });
        case.service.marker = serde_json::from_value(marker).unwrap();
        assert_eq!(case.summaries(), expected.as_slice());
    }
    case.table.is_restoring = true;
    case.service.not_ready = Some("no shard is known".into());
    assert_eq!(case.kinds(), [Kind::NotReady, Kind::Restoring]);
}

#[test]
fn a_long_queue_is_no_problem_and_does_not_hide_a_large_value() {
    let mut case = Case::new(false);
    let queue = CollectionSize { kind: "list".into(), length: Some(50_000) };
    for (collection, expected) in [(Some(queue), None), (None, Some(Kind::LargeKey))] {
        let key = LargeKey { name: KeyName::new(0, b"a"), bytes: GIB, collection };
        case.status().large_keys.push(ListedKey { key, shard: "kv-0".into() });
        assert_eq!(case.kinds(), expected.as_slice());
    }
}

#[test]
fn an_imbalance_is_a_problem_once_it_matters_and_names_its_shard() {
    for (bytes, free_bytes, commands_per_second, expected) in [
        (22 << 20, 65 * GIB, [0, 999, 0], None),
        (22 << 20, 65 * GIB, [5_000, 5_200, 5_000], None),
        (22 << 20, 65 * GIB, [0, 1_000, 0], Some("load")),
        (GIB, 65 * GIB, [0; 3], Some("data")),
        (GIB / 4, GIB / 2, [0; 3], Some("data")),
    ] {
        let mut case = Case::new(false);
        let usage =
            Usage { disk_bytes: 2 * free_bytes, disk_free_bytes: free_bytes, ..Usage::default() };
        for (shard, rate) in case.status().shards.iter_mut().zip(commands_per_second) {
            shard.ring_share = 0.3;
            shard.commands_per_second = Some(rate);
            shard.usage = Some(usage);
        }
        case.status().shards[1].count = Some(rebalance::KeyCount { keys: 1, bytes });
        assert_eq!(case.summaries(), NONE);
        case.status().balance.is_advised = true;
        let expected =
            expected.map(|what| format!("Shard kv-1 has much more than its share of the {what}."));
        assert_eq!(case.summaries(), expected.as_slice());
    }
}
