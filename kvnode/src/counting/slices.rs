//! Pure. The last count of each owned slice. Decides which slice to count next, and estimates the
//! totals in the meantime. They are exact once no slice is outdated.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;

use ring::{Point, RangeSet, RingRange};
use shard_api::view::Stored;
use shard_api::{LargeKey, MAX_LISTED_KEYS, Weights};
use store::{RecordKey, Scope, Slice, Writes};

use super::budget::{ScanSize, Uncounted};
use super::contents::Contents;
use super::slots::LargestSlots;
use super::tally::Tally;
use super::trend::{MIN_SAMPLES, Sample, Trend};

/// A slice is urgent if it has this many times the average number of uncounted writes.
const URGENT_WRITES_FACTOR: u64 = 4;
/// Number of rounds after which a slice that could not be read is tried again.
pub(super) const RETRY_ROUNDS: u64 = 60;
/// Each further step of a count delays the next one by a round. A hash tag or colocated database
/// can make a slice huge, and a trickle of writes would otherwise keep it being read from disk.
pub(super) const MAX_STEPS_WITHOUT_DELAY: u64 = 16;
/// That delay ends early once there has been one write for this many records.
const RECORDS_PER_WRITE: u64 = 4;

/// The count of a slice, which may take many steps and rounds.
#[derive(Debug)]
pub(super) struct Recount {
    slice: Slice,
    lane: usize,
    n_steps: u64,
    /// The writes that preceded the scan.
    writes: Writes,
    /// The ranges to scan.
    pub(super) ranges: RangeSet,
    /// The last key scanned.
    pub(super) after: Option<RecordKey>,
    pub(super) contents: Contents,
}

/// The outcome of one step of a [`Recount`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Paused,
    Finished,
    Failed,
}

#[derive(Debug, Default)]
struct SliceState {
    owned: RangeSet,
    /// The part of `owned` that `contents` describes.
    counted: RangeSet,
    contents: Contents,
    /// Whether `owned` is unchanged since the last count.
    is_complete: bool,
    /// The store's running totals as of this round, and as of the start of the last count.
    writes: Writes,
    counted_writes: Writes,
    /// The writes of earlier processes that the count lacks.
    n_earlier_writes: u64,
    /// The round of the last count, or 0.
    counted_in: u64,
    /// The density of the ring in that round.
    density: Arc<Tally>,
    /// The round from which the slice may be counted again after a read error, or 0.
    retry_in: u64,
    /// The round from which a few writes are enough for another count.
    delayed_until: u64,
}

impl SliceState {
    const fn n_new_writes(&self) -> u64 {
        self.n_earlier_writes.saturating_add(self.writes.all - self.counted_writes.all)
    }

    const fn is_outdated(&self) -> bool {
        !self.is_complete || self.n_new_writes() > 0
    }

    const fn is_due(&self, round: u64) -> bool {
        let is_delayed = self.is_complete
            && round < self.delayed_until
            && self.n_new_writes() < self.contents.n_records / RECORDS_PER_WRITE;
        self.is_outdated() && self.retry_in <= round && !is_delayed
    }

    /// Until the next count, assumes that the keys were spread evenly over the slice.
    fn resize(&mut self, owned: RangeSet) {
        let kept = self.counted.intersection(&owned);
        if kept != self.counted {
            self.contents.tally.scale(kept.share() / self.counted.share());
            self.contents.stored_bytes *= kept.share() / self.counted.share();
            let n_kept = self.n_earlier_writes as f64 * kept.share() / self.counted.share();
            self.n_earlier_writes = n_kept.ceil() as u64;
            self.contents.large_keys.retain(|(point, _)| kept.contains(*point));
        }
        (self.owned, self.counted, self.is_complete) = (owned, kept, false);
    }
}

/// The index of the lane whose counts are a fair sample of the ring.
const ROUTINE: usize = 0;

/// A queue of slices. The routine lane takes those that have waited longest. The urgent lane takes
/// those whose large keys may have changed, or that have unusually many writes. The lanes take
/// turns, so that neither starves the other.
#[derive(Debug, Default)]
struct Lane {
    queue: VecDeque<Slice>,
    paused: Option<Recount>,
}

/// The counts of the owned slices. Work proceeds in rounds: [`Self::begin_round`], any number of
/// steps between [`Self::next_recount`] and [`Self::end_step`], and [`Self::end_round`].
#[derive(Debug, Default)]
pub(super) struct Slices {
    slices: BTreeMap<Slice, SliceState>,
    round: u64,
    lanes: [Lane; 2],
    turn: usize,
    /// The samples of this round.
    samples: Vec<Sample>,
    trend: Trend,
    /// What each write of an earlier process has added to the totals, by that process's estimate.
    earlier_write: Tally,
    /// The totals as of the last round.
    totals: Tally,
    /// The slices of the keys that the last round listed.
    listed: BTreeSet<Slice>,
    /// The slices that have been counted or resized since [`Self::take_changed`].
    changed: BTreeSet<Slice>,
    #[cfg(test)]
    pub(super) n_steps: usize,
}

impl Slices {
    /// Changes the owned ranges. The totals reflect this at the end of the next round.
    pub(super) fn set_owned(&mut self, owned: &RangeSet) {
        let parts: Vec<(Slice, RingRange)> = owned.iter().flat_map(Slice::split).collect();
        let mut previous = mem::take(&mut self.slices);
        let slices = parts.chunk_by(|a, b| a.0 == b.0).map(|parts| {
            let (slice, owned) = (parts[0].0, parts.iter().map(|(_, range)| *range).collect());
            let mut state = previous.remove(&slice).unwrap_or_default();
            if state.owned != owned {
                state.resize(owned);
                self.changed.insert(slice);
            }
            (slice, state)
        });
        self.slices = slices.collect();
        self.changed.extend(previous.into_keys());
        for lane in &mut self.lanes {
            lane.paused.take_if(|recount| {
                self.slices.get(&recount.slice).is_none_or(|state| state.owned != recount.ranges)
            });
        }
    }

    /// Adopts an earlier count of these ranges. [`Self::set_owned`] must follow.
    pub(super) fn restore(
        &mut self,
        slice: Slice,
        ranges: RangeSet,
        contents: Contents,
        n_writes: u64,
    ) {
        let state = SliceState {
            owned: ranges.clone(),
            counted: ranges,
            contents,
            is_complete: true,
            n_earlier_writes: n_writes,
            ..SliceState::default()
        };
        self.slices.insert(slice, state);
    }

    /// Continues from the totals that the process of the restored counts had estimated.
    pub(super) fn end_restoring(&mut self, totals: Tally) {
        self.earlier_write = totals.clone();
        self.slices.values().for_each(|it| self.earlier_write.add_scaled(&it.contents.tally, -1.0));
        self.earlier_write.scale(1.0 / self.uncounted().n_writes.max(1) as f64);
        let mut density = totals.clone();
        density.scale(1.0 / self.ring_share());
        self.trend.density = Arc::new(density);
        self.totals = totals;
        let is_small = self.size().is_small();
        for state in self.slices.values_mut() {
            state.density = Arc::clone(&self.trend.density);
            // The last writes before a crash are unknown, and a small shard has exact counts.
            state.is_complete = !is_small;
        }
    }

    /// The estimate for the slices whose counts can be stored.
    pub(super) fn estimate_of_complete(&self) -> Tally {
        self.estimate(|state| state.is_complete)
    }

    /// Returns the slices whose count has changed, each with that count unless it has none now.
    pub(super) fn take_changed(
        &mut self,
    ) -> impl Iterator<Item = (Slice, Option<(&RangeSet, &Contents)>)> {
        mem::take(&mut self.changed).into_iter().map(|slice| {
            let state = self.slices.get(&slice).filter(|state| state.is_complete);
            (slice, state.map(|state| (&state.counted, &state.contents)))
        })
    }

    pub(super) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// The writes that the count of each slice lacks, where there are any.
    pub(super) fn uncounted_writes(&self) -> impl Iterator<Item = (Slice, u64)> {
        let writes = self.slices.iter().map(|(slice, state)| (*slice, state.n_new_writes()));
        writes.filter(|(_, n_writes)| *n_writes > 0)
    }

    pub(super) fn uncounted(&self) -> Uncounted {
        let each = || self.uncounted_writes().map(|(_, n_writes)| n_writes);
        let n_writes = each().fold(0, u64::saturating_add);
        let n_slices = self.slices.len().max(1) as u64;
        let concentrated =
            each().filter(|it| *it / URGENT_WRITES_FACTOR > n_writes.div_ceil(n_slices));
        Uncounted {
            n_writes,
            n_concentrated: concentrated.fold(0, u64::saturating_add),
            n_sampled_bytes: (self.size().n_bytes / n_slices)
                .saturating_mul(2 * MIN_SAMPLES as u64),
        }
    }

    /// Whether a large key may have been added since its slice was counted.
    pub(super) fn has_new_large_keys(&self) -> bool {
        self.slices.values().any(|state| state.writes.large != state.counted_writes.large)
    }

    /// What a scan of all slices would take. A busy shard grows faster than it is counted.
    pub(super) fn size(&self) -> ScanSize {
        let counted: ScanSize = self.slices.values().map(|state| state.contents.size).sum();
        counted.grown_to(self.totals.n_keys() as u64)
    }

    /// Whether every owned range has been counted at least once, or cannot be read.
    pub(super) fn is_complete(&self) -> bool {
        self.slices.values().all(|state| state.is_complete || state.retry_in > 0)
    }

    /// Whether the totals are exact as of the start of the last round.
    pub(super) fn is_exact(&self) -> bool {
        !self.slices.values().any(SliceState::is_outdated)
    }

    /// Whether a slice is still waiting for its count in this round.
    pub(super) fn has_due_slices(&self) -> bool {
        self.slices.values().any(|state| state.is_due(self.round))
    }

    /// Lets the next round count even the huge slices that have had only a few writes.
    pub(super) fn end_delays(&mut self) {
        self.slices.values_mut().for_each(|state| state.delayed_until = 0);
    }

    /// The fraction of the ring that the shard owns.
    pub(super) fn ring_share(&self) -> f64 {
        self.slices.values().map(|state| state.owned.share()).sum()
    }

    /// Returns the bytes in all slots, and in the largest ones.
    pub(super) fn bytes_by_slot(&self) -> Weights {
        let slots = self.slices.values().flat_map(|it| it.contents.slots.within(&it.counted));
        Weights::new(self.totals.to_stored().bytes as f64, slots.collect())
    }

    /// Like [`Self::bytes_by_slot`], for tables that shrink by the factor `compression`.
    pub(super) fn stored_bytes_by_slot(&self, compression: f64) -> Weights {
        let all = || self.slices.values();
        let stored: f64 = all().map(|state| state.contents.stored_bytes).sum();
        let counted: f64 = all().map(|state| state.contents.tally.n_bytes()).sum();
        let slots = all().flat_map(|state| state.contents.stored_slots.within(&state.counted));
        let slots = slots.map(|(slot, n_bytes)| (slot, n_bytes / compression)).collect();
        Weights::new(self.totals.n_bytes() * stored / counted.max(1.0) / compression, slots)
    }

    /// Forgets the stored bytes of each slice in which a flush has hidden most keys. Deleting those
    /// may take long, and will have the slice counted again.
    pub(super) fn forget_flushed(&mut self, scope: Scope, ranges: &RangeSet) {
        for state in self.slices.values_mut() {
            let tally = &state.contents.tally;
            let databases = tally.to_stored().databases.into_iter();
            let flushed = databases.filter(|(database, _)| scope.includes(*database, &[]));
            let n_flushed: u64 = flushed.map(|(_, (n_keys, _))| n_keys).sum();
            let is_covered = !state.counted.intersection(ranges).is_empty();
            if is_covered && 2.0 * n_flushed as f64 > tally.n_keys() {
                state.contents.stored_bytes = 0.0;
                state.contents.stored_slots = LargestSlots::default();
            }
        }
    }

    /// Plans a round, given the store's running totals of writes. Returns how many writes the owned
    /// slices have received since the previous round.
    pub(super) fn begin_round(&mut self, writes_to: impl Fn(Slice) -> Writes) -> u64 {
        self.round += 1;
        let mut n_writes = 0;
        for (slice, state) in &mut self.slices {
            let previous = mem::replace(&mut state.writes, writes_to(*slice));
            n_writes += state.writes.all - previous.all;
        }
        let mut due: Vec<_> =
            self.slices.iter().filter(|(_, state)| state.is_due(self.round)).collect();
        due.sort_by_key(|(_, state)| state.counted_in);
        let queues = if due.iter().any(|(_, state)| !state.is_complete) {
            // Use both lanes, because one may be occupied by a huge slice.
            due.retain(|(_, state)| !state.is_complete);
            [due.clone(), due]
        } else {
            let n_pending: u64 = due.iter().map(|(_, state)| state.n_new_writes()).sum();
            let n_usual = URGENT_WRITES_FACTOR * n_pending.div_ceil(due.len().max(1) as u64);
            let mut urgent = due.clone();
            urgent.retain(|(slice, state)| {
                self.listed.contains(slice)
                    || state.writes.large != state.counted_writes.large
                    || state.n_new_writes() > n_usual
            });
            urgent.sort_by_key(|(slice, _)| !self.listed.contains(slice));
            [due, urgent]
        };
        for (lane, queue) in self.lanes.iter_mut().zip(queues) {
            lane.queue = queue.into_iter().map(|(slice, _)| *slice).collect();
        }
        n_writes
    }

    /// Returns the count to continue or start, or `None` if this round has nothing left to do.
    pub(super) fn next_recount(&mut self) -> Option<Recount> {
        self.turn ^= 1;
        [self.turn, self.turn ^ 1].into_iter().find_map(|lane| self.next_in(lane))
    }

    fn next_in(&mut self, lane: usize) -> Option<Recount> {
        if let Some(recount) = self.lanes[lane].paused.take() {
            return Some(recount);
        }
        let in_other_lane = self.lanes[lane ^ 1].paused.as_ref().map(|recount| recount.slice);
        loop {
            let slice = self.lanes[lane].queue.pop_front()?;
            if let Some(state) = self.slices.get(&slice)
                && state.is_due(self.round)
                && in_other_lane != Some(slice)
            {
                let (writes, ranges) = (state.writes, state.owned.clone());
                let (after, contents) = (None, Contents::default());
                return Some(Recount { slice, lane, n_steps: 0, writes, ranges, after, contents });
            }
        }
    }

    /// Takes back the count from [`Self::next_recount`]. If it failed, the previous one stands.
    pub(super) fn end_step(&mut self, mut recount: Recount, step: Step) {
        recount.n_steps += 1;
        #[cfg(test)]
        {
            self.n_steps += 1;
        }
        let (slice, lane) = (recount.slice, recount.lane);
        let Some(state) = self.slices.get_mut(&slice) else { return };
        match step {
            Step::Paused => self.lanes[lane].paused = Some(recount),
            Step::Failed => state.retry_in = self.round + RETRY_ROUNDS,
            Step::Finished => {
                let before = mem::replace(&mut state.contents, recount.contents).tally;
                if lane == ROUTINE || !state.is_complete {
                    let (share, after) = (state.owned.share(), state.contents.tally.clone());
                    self.samples.push(Sample { slice, share, before, after });
                }
                (state.counted, state.counted_writes) = (recount.ranges, recount.writes);
                (state.is_complete, state.counted_in, state.retry_in) = (true, self.round, 0);
                state.n_earlier_writes = 0;
                self.changed.insert(slice);
                state.delayed_until =
                    self.round + recount.n_steps.saturating_sub(MAX_STEPS_WITHOUT_DELAY);
            }
        }
    }

    /// Returns the totals and the largest keys.
    pub(super) fn end_round(&mut self) -> (Stored, Vec<LargeKey>) {
        self.trend.observe(mem::take(&mut self.samples));
        for state in self.slices.values_mut().filter(|state| state.counted_in == self.round) {
            state.density = Arc::clone(&self.trend.density);
        }
        if self.is_exact() {
            self.trend.reset();
        }
        self.totals = self.estimate(|_| true);
        (self.totals.to_stored(), self.list_large_keys())
    }

    fn estimate(&self, is_included: impl Fn(&SliceState) -> bool) -> Tally {
        let mut total = Tally::default();
        // Slices that were counted in the same round share their density, and so its change.
        let mut rounds = BTreeMap::new();
        for state in self.slices.values().filter(|state| is_included(state)) {
            total.add_scaled(&state.contents.tally, 1.0);
            if !state.is_outdated() {
                continue;
            }
            total.add_scaled(&self.earlier_write, state.n_earlier_writes as f64);
            if !state.is_complete {
                total.add_scaled(&self.trend.density, state.owned.share() - state.counted.share());
            }
            let (_, share, n_writes) =
                rounds.entry(state.counted_in).or_insert((&state.density, 0.0, 0.0));
            *share += state.counted.share();
            *n_writes += state.n_new_writes() as f64;
        }
        for (density, share, n_writes) in rounds.into_values() {
            let change = self.trend.change_since(density);
            // A write adds or removes at most one key.
            total.add_scaled(&change, f64::min(share, n_writes / change.max_keys().max(1.0)));
        }
        total
    }

    fn list_large_keys(&mut self) -> Vec<LargeKey> {
        let mut keys: Vec<_> =
            self.slices.values().flat_map(|state| &state.contents.large_keys).collect();
        let rank = |(point, key): &&(Point, LargeKey)| (Reverse(key.bytes), *point);
        if keys.len() > MAX_LISTED_KEYS {
            keys.select_nth_unstable_by_key(MAX_LISTED_KEYS, rank);
            keys.truncate(MAX_LISTED_KEYS);
        }
        keys.sort_unstable_by_key(rank);
        self.listed = keys.iter().map(|(point, _)| Slice::of(*point)).collect();
        keys.into_iter().map(|(_, key)| key.clone()).collect()
    }
}
