//! Tests of the totals while only a few slices can be counted in each round.

use store::{Slice, Writes};

use super::super::slices::RETRY_ROUNDS;
use super::*;

const N_SLICES: usize = 256;
/// The steps per round of a busy shard.
const STEPS: usize = 8;

#[derive(Clone, Copy, Default)]
struct Truth {
    n_keys: u64,
    has_large_key: bool,
    is_unreadable: bool,
    writes: Writes,
}

/// A shard whose slices are described by numbers instead of records.
struct Shard {
    slices: Slices,
    truth: BTreeMap<Slice, Truth>,
    n_steps: usize,
}

/// The ranges from `start` to `end` in every two slices, in units of half a slice.
fn ranges(start: u128, end: u128) -> RangeSet {
    let range = |pair: u128| {
        RingRange::new(Point((4 * pair + start) << 115), Point(((4 * pair + end) << 115) - 1))
    };
    (0..N_SLICES as u128 / 2).filter_map(range).collect()
}

impl Shard {
    fn new() -> Self {
        let (owned, mut slices) = (ranges(0, 4), Slices::default());
        slices.set_owned(&owned);
        let truth = owned.iter().flat_map(Slice::split).map(|(slice, _)| (slice, Truth::default()));
        Self { slices, truth: truth.collect(), n_steps: 0 }
    }

    /// A shard with about 100 keys in each slice, all of them counted.
    fn loaded() -> Self {
        let mut shard = Self::new();
        shard.insert(100);
        assert_eq!(shard.round(N_SLICES), shard.n_keys());
        shard
    }

    /// Adds `n_keys` to each slice, give or take a tenth.
    fn insert(&mut self, n_keys: u64) {
        for (index, truth) in (0_u64..).zip(self.truth.values_mut()) {
            let noise = Point::of(&((index << 32) | truth.writes.all).to_be_bytes()).0 as u64;
            let n_added = n_keys - n_keys / 10 + noise % (n_keys / 5 + 1);
            truth.n_keys += n_added;
            truth.writes.all += n_added;
        }
    }

    fn overwrite(&mut self, n_writes: u64) {
        self.truth.values_mut().for_each(|truth| truth.writes.all += n_writes);
    }

    fn slice(&mut self, index: usize) -> &mut Truth {
        self.truth.values_mut().nth(index).unwrap()
    }

    fn n_keys(&self) -> u64 {
        self.truth.values().map(|truth| truth.n_keys).sum()
    }

    fn report(&mut self, max_steps: usize) -> (Stored, Vec<LargeKey>) {
        let key = RecordKey::new(b"");
        self.slices.begin_round(|slice| self.truth[&slice].writes);
        for _ in 0..max_steps {
            let Some(mut recount) = self.slices.next_recount() else { break };
            let last = recount.ranges.last_point().unwrap();
            let truth = self.truth[&Slice::of(last)];
            let n_keys = (truth.n_keys as f64 * recount.ranges.share() * 4_096.0).round() as u64;
            (0..n_keys).for_each(|_| recount.contents.add(&key, 0, false, 10));
            if truth.has_large_key {
                let key = RecordKey::with_point(last, b"large");
                recount.contents.add(&key, 1, false, MIN_LARGE_KEY_BYTES);
            }
            let step = if truth.is_unreadable { Step::Failed } else { Step::Finished };
            self.slices.end_step(recount, step);
            self.n_steps += 1;
        }
        self.slices.end_round()
    }

    /// Returns the reported number of keys.
    fn round(&mut self, max_steps: usize) -> u64 {
        self.report(max_steps).0.databases.get(&0).map_or(0, |(keys, _)| *keys)
    }
}

#[track_caller]
fn assert_close(reported: u64, actual: u64, percent: u64) {
    assert!(reported.abs_diff(actual) * 100 <= actual * percent, "{reported} for {actual}");
}

#[test]
fn only_slices_with_writes_are_counted_again() {
    let mut shard = Shard::loaded();
    shard.round(N_SLICES);
    assert_eq!(shard.n_steps, N_SLICES);
    shard.slice(7).writes.all += 1_000;
    shard.round(N_SLICES);
    assert_eq!(shard.n_steps, N_SLICES + 1);
}

#[test]
fn overwrites_leave_the_total_exact() {
    let mut shard = Shard::loaded();
    for _ in 0..10 {
        shard.overwrite(50);
        assert_eq!(shard.round(STEPS), shard.n_keys());
    }
}

#[test]
fn the_total_follows_a_bulk_load_and_stops_growing_with_it() {
    let mut shard = Shard::new();
    shard.round(N_SLICES);
    for round in 0..10 {
        shard.insert(10);
        // A hot key takes most of the writes.
        shard.slice(200).writes.all += 100_000;
        let reported = shard.round(STEPS);
        // The samples are up to three rounds old.
        assert_close(reported, shard.n_keys(), if round < 8 { 50 } else { 15 });
    }
    for round in 0..50 {
        shard.overwrite(100);
        let reported = shard.round(STEPS);
        assert_close(reported, shard.n_keys(), if round < 3 { 15 } else { 5 });
    }
    assert_eq!(shard.round(STEPS), shard.n_keys());
}

#[test]
fn a_flush_shows_at_once() {
    let mut shard = Shard::loaded();
    let n_before = shard.n_keys();
    for truth in shard.truth.values_mut() {
        truth.writes.all += mem::take(&mut truth.n_keys);
    }
    assert!(shard.round(STEPS) < n_before / 20);
}

#[test]
fn the_first_counts_are_extrapolated_except_for_a_large_hash_tag() {
    let mut shard = Shard::new();
    shard.insert(100);
    shard.slice(2).n_keys += 20_000;
    assert_close(shard.round(STEPS), shard.n_keys(), 5);
}

#[test]
fn a_change_of_ownership_shows_before_any_slice_is_counted() {
    let mut shard = Shard::loaded();
    for (start, end) in [(0, 1), (1, 4)] {
        shard.slices.set_owned(&ranges(start, end));
        assert_close(shard.round(0), shard.n_keys() * (end - start) as u64 / 4, 2);
        assert!(!shard.slices.is_complete());
    }
    shard.slices.set_owned(&RangeSet::default());
    assert_eq!(shard.report(0), Default::default());
}

#[test]
fn large_keys_and_busy_slices_do_not_wait_for_their_turn() {
    let mut shard = Shard::loaded();
    for has_large_key in [true, false] {
        shard.overwrite(10);
        shard.slice(200).has_large_key = has_large_key;
        shard.slice(200).writes.large += u64::from(has_large_key);
        shard.slice(100).n_keys += 1_000;
        shard.slice(100).writes.all += 1_000;
        let (stored, large_keys) = shard.report(STEPS);
        assert_eq!(large_keys.len(), usize::from(has_large_key));
        assert_eq!(stored.databases[&0].0, shard.n_keys());
    }
}

#[test]
fn an_unreadable_slice_keeps_its_count_and_is_tried_again_later() {
    let mut shard = Shard::loaded();
    let n_before = shard.n_keys();
    shard.slice(3).is_unreadable = true;
    shard.slice(3).n_keys += 1;
    shard.slice(3).writes.all += 1;
    for _ in 0..RETRY_ROUNDS {
        assert_eq!(shard.round(STEPS), n_before);
    }
    assert_eq!(shard.n_steps, N_SLICES + 1);
    shard.slice(3).is_unreadable = false;
    assert_eq!(shard.round(STEPS), n_before + 1);
}
