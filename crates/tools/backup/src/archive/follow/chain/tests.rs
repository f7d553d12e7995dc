//! Tests of which cuts become points. Each cut is named by its Unix time in seconds.

use super::*;
use crate::archive::recipe::Recipe;
use crate::archive::tests::{id, source};
use crate::crypto::Hex256;

/// What the log of shard `a` has up to a cut. The other shards are idle.
#[derive(Clone, Copy)]
enum Log {
    Idle,
    Writes(u64),
    Flush,
    Gone,
}

const WRITES: Log = Log::Writes(1);
const BASE_BYTES: u64 = 100 << 20;

fn segment(unix_ms: u64, raw_bytes: u64) -> Segment {
    Segment { id: id(unix_ms), raw_bytes, bytes: 1, sha256: Hex256([0; 32]) }
}

pub(in crate::archive::follow) fn cut_of(second: u64, shards: &[&str]) -> Cut {
    let shard = ShardCut { ranges: Rc::from([RingRange::FULL]), table_bytes: 0 };
    Cut {
        number: second,
        id: id(second * 1_000),
        marker: SnapshotId(second.into()),
        source: source(),
        committed: BTreeSet::new(),
        shards: shards.iter().map(|name| ((*name).to_owned(), shard.clone())).collect(),
    }
}

#[derive(Default)]
struct Fixture {
    chain: Chain,
    shards: Vec<&'static str>,
    /// The markers of pages that the log up to the next cut has.
    markers: Vec<u128>,
    points: Vec<RestorePoint>,
}

impl Fixture {
    /// The state after cut 1.
    fn new() -> Self {
        let mut fixture = Self { shards: vec!["a", "b"], ..Self::default() };
        assert_eq!(fixture.cut(1, WRITES), None);
        fixture
    }

    /// The state after cut 2, which is the first point.
    fn with_point() -> Self {
        let mut fixture = Self::new();
        assert_eq!(fixture.copy_bases(1), ["a", "b"]);
        assert_eq!(fixture.cut(2, WRITES).unwrap().previous, None);
        fixture
    }

    fn cut(&mut self, second: u64, log: Log) -> Option<PointName> {
        let cut = cut_of(second, &self.shards);
        let markers = take(&mut self.markers);
        for &shard in &self.shards {
            let findings = Findings { markers: markers.clone(), ..Findings::default() };
            let mut page = Shipped { segment: None, findings, last_index: second, next: None };
            match if shard == "a" { log } else { Log::Idle } {
                Log::Idle => {}
                Log::Writes(n_bytes) => page.segment = Some(segment(cut.id.unix_ms(), n_bytes)),
                Log::Flush => page.findings.flushed = DatabaseSet::NONZERO,
                Log::Gone => _ = self.chain.on_log_gone(shard, &cut),
            }
            if self.chain.next_log_page(shard, &cut).is_some() {
                self.chain.on_log_page(shard, &cut, &page);
            }
        }
        self.points.push(self.chain.close(&cut)?);
        self.chain.previous()
    }

    /// Completes the bases that are due, after cut `second` was requested. Returns their shards.
    fn copy_bases(&mut self, second: u64) -> Vec<String> {
        let mut shards = Vec::new();
        while let Some(task) = self.chain.next_base_page(SnapshotId(!u128::from(second))) {
            self.chain.on_base_page(&task, Some(segment(task.unix_ms, BASE_BYTES)), None, second);
            self.markers.push(task.query.marker.0);
            shards.push(task.shard);
        }
        shards
    }

    /// The times of the segments that restore shard `a` to the newest point.
    fn replayed(&self) -> Vec<u64> {
        let mut recipe = Recipe::new(self.points.last().unwrap().clone());
        self.points.iter().rev().for_each(|point| recipe.add(point).unwrap());
        recipe.check_complete().unwrap();
        assert!(recipe.shards.iter().all(|shard| shard.ranges == [RingRange::FULL]));
        recipe.shards[0].files().map(|(_, segment)| segment.id.unix_ms() / 1_000).collect()
    }
}

#[test]
fn a_base_counts_only_for_cuts_that_follow_its_markers() {
    let mut fixture = Fixture::new();
    fixture.copy_bases(2);
    let markers = take(&mut fixture.markers);
    assert_eq!(fixture.cut(2, WRITES), None);
    fixture.markers = markers;
    assert_eq!(fixture.cut(3, WRITES).unwrap().since_ms, 1_000);
    assert_eq!(fixture.replayed(), [1, 2, 3]);
}

#[test]
fn a_base_whose_marker_is_lost_is_taken_again() {
    let mut fixture = Fixture::new();
    fixture.copy_bases(1);
    fixture.markers.clear();
    assert_eq!(fixture.cut(2, WRITES), None);
    assert_eq!(fixture.copy_bases(2), ["a", "b"]);
    assert_eq!(fixture.cut(3, WRITES).unwrap().since_ms, 2_000);
    assert_eq!(fixture.replayed(), [2, 3]);
}

#[test]
fn a_failed_page_is_read_again_under_a_new_marker() {
    let mut fixture = Fixture::new();
    let first = fixture.chain.next_base_page(SnapshotId(100)).unwrap();
    fixture.chain.on_base_page(&first, Some(segment(1_000, 1)), Some(ring::Point(9)), 1);
    fixture.markers.push(100);
    for marker in [101, 102] {
        let task = fixture.chain.next_base_page(SnapshotId(marker)).unwrap();
        assert_eq!(task.query.from, ring::Point(9));
        fixture.chain.on_base_page_failed(&task);
    }
    fixture.copy_bases(1);
    fixture.cut(2, WRITES).unwrap();
    assert_eq!(fixture.replayed(), [1, 1, 2]);
}

#[test]
fn a_lost_log_is_a_gap_until_that_shard_has_a_new_base() {
    let mut fixture = Fixture::with_point();
    assert_eq!(fixture.cut(3, Log::Gone), None);
    let outdated = fixture.chain.next_base_page(SnapshotId(100)).unwrap();
    assert_eq!(fixture.cut(4, Log::Gone), None);
    fixture.chain.on_base_page(&outdated, None, None, 4);
    assert_eq!(fixture.copy_bases(4), ["a"]);
    assert_eq!(fixture.chain.restorable_ms, 2_000);
    assert_eq!([5, 6].map(|it| fixture.cut(it, WRITES).unwrap().follows_gap), [true, false]);
    assert_eq!(fixture.replayed(), [4, 5, 6]);
}

#[test]
fn an_accepted_loss_is_a_gap_even_if_its_shard_has_left() {
    let mut chain = Fixture::with_point().chain;
    let gaps = [(3, 0), (4, 1), (90, 1)].map(|(second, n_losses)| {
        let mut cut = cut_of(second, if n_losses == 0 { &["a", "b"] } else { &["a"] });
        cut.source.losses = Some(vec![crate::loss::tests::lost("b", 1); n_losses]);
        chain.tracks.values_mut().for_each(|track| track.marker = cut.marker);
        chain.close(&cut).unwrap().name.follows_gap
    });
    assert_eq!(gaps, [false, true, false]);
}

#[test]
fn an_unreachable_shard_is_given_up_only_after_it_has_been_drained() {
    let waiting = cut_of(3, &["a", "b"]);
    assert!(!waiting.may_give_up("a", &cut_of(900, &["a", "b"])));
    assert!(!waiting.may_give_up("a", &cut_of(33, &["b"])));
    assert!(waiting.may_give_up("a", &cut_of(34, &["b"])));

    let mut fixture = Fixture::with_point();
    assert_eq!(fixture.cut(3, Log::Gone), None);
    fixture.shards.remove(0);
    assert!(fixture.cut(4, Log::Idle).unwrap().follows_gap);
}

#[test]
fn a_joining_shard_needs_a_base_even_if_it_has_had_one() {
    let mut fixture = Fixture::with_point();
    fixture.shards.pop();
    fixture.cut(3, WRITES).unwrap();
    fixture.shards.push("b");
    assert_eq!(fixture.cut(4, WRITES), None);
    assert!(!fixture.chain.awaits_cut());
    assert_eq!(fixture.copy_bases(4), ["b"]);
    assert!(fixture.chain.awaits_cut());
    assert!(!fixture.cut(5, WRITES).unwrap().follows_gap);
    assert!(!fixture.chain.awaits_cut());
    assert_eq!(fixture.replayed(), [1, 2, 3, 4, 5]);
}

#[test]
fn a_base_is_replaced_daily_or_once_its_log_has_outgrown_it() {
    let mut fixture = Fixture::with_point();
    fixture.cut(3, Log::Writes(BASE_BYTES)).unwrap();
    assert!(fixture.copy_bases(3).is_empty());
    fixture.cut(3_601, WRITES).unwrap();
    fixture.cut(3_602, WRITES).unwrap();
    assert_eq!(fixture.replayed(), [1, 2, 3, 3_601, 3_602]);
    assert_eq!(fixture.copy_bases(3_602), ["a"]);
    fixture.cut(86_401, WRITES).unwrap();
    assert_eq!(fixture.replayed(), [3_602, 3_602, 86_401]);
    assert_eq!(fixture.copy_bases(86_401), ["b"]);
    assert_eq!(fixture.cut(86_402, Log::Idle).unwrap().since_ms, 3_601_000);
}

#[test]
fn an_idle_cluster_gets_a_point_each_minute_and_one_after_a_flush() {
    let mut fixture = Fixture::with_point();
    let published = (3..=170).filter(|second| fixture.cut(*second, Log::Idle).is_some());
    assert_eq!(Vec::from_iter(published), [62, 122]);
    assert_eq!(fixture.chain.restorable_ms, 170_000);
    assert_eq!(fixture.cut(171, Log::Flush).unwrap().flushed, DatabaseSet::NONZERO);
    assert!(fixture.cut(172, Log::Idle).unwrap().flushed.is_empty());
    assert_eq!(fixture.cut(173, Log::Idle), None);
    assert!(fixture.points.iter().all(|point| !point.name.follows_gap));
}

#[test]
fn a_restart_needs_no_base_and_is_a_gap_only_after_a_long_time_with_writes() {
    for (second, log, is_gap) in [(32, WRITES, false), (33, WRITES, true), (33, Log::Idle, false)] {
        let mut fixture = Fixture::with_point();
        fixture.chain = Chain::after(fixture.points[0].clone());
        let query = fixture.chain.next_log_page("a", &cut_of(second, &["a"])).unwrap();
        assert_eq!((query.after, query.next), (SnapshotId(2), None));
        let name = fixture.cut(second, log).unwrap();
        assert_eq!((name.previous, name.follows_gap), (Some(id(2_000)), is_gap));
        assert!(fixture.copy_bases(second).is_empty() && fixture.replayed().starts_with(&[1, 2]));
    }
}
