//! Pure. The slots of the sampled commands during the last few intervals.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use shard_api::Weights;

/// The number of intervals that are kept.
const INTERVALS: usize = 5;
/// A slot with fewer samples may owe them to chance.
const MIN_SAMPLES: u32 = 8;

/// A sample of a shard's recent commands.
#[derive(Clone, Debug)]
pub(crate) struct RecentLoad {
    /// The slot of each sample in the current interval.
    current: Vec<u32>,
    intervals: VecDeque<Interval>,
    /// The number of intervals that have ended since the shard's ranges changed.
    n_since_move: usize,
}

#[derive(Clone, Debug)]
struct Interval {
    duration: Duration,
    n_commands: u64,
    slots: Vec<u32>,
}

impl RecentLoad {
    pub(super) const fn new() -> Self {
        Self { current: Vec::new(), intervals: VecDeque::new(), n_since_move: 0 }
    }

    pub(super) fn add(&mut self, slot: u32) {
        self.current.push(slot);
    }

    /// Drops every other sample of the current interval, to match a halved sampling rate.
    pub(super) fn thin_out(&mut self) {
        self.current = self.current.iter().copied().step_by(2).collect();
    }

    pub(super) fn end_interval(&mut self, duration: Duration, n_commands: u64) {
        if self.intervals.len() == INTERVALS {
            self.intervals.pop_front();
        }
        let slots = mem::take(&mut self.current);
        self.intervals.push_back(Interval { duration, n_commands, slots });
        self.n_since_move = self.n_since_move.saturating_add(1);
    }

    pub(in crate::executor) const fn ownership_changed(&mut self) {
        self.n_since_move = 0;
    }

    /// Whether all intervals began after the shard's ranges last changed.
    pub(crate) const fn is_complete(&self) -> bool {
        self.n_since_move > INTERVALS
    }

    /// The exact rate of all commands, and estimates for the hottest slots.
    pub(crate) fn commands_per_second(&self) -> Weights {
        let seconds: f64 = self.intervals.iter().map(|it| it.duration.as_secs_f64()).sum();
        let mut total = 0.0;
        let mut slots: BTreeMap<u32, (u32, f64)> = BTreeMap::new();
        for interval in &self.intervals {
            let rate = interval.n_commands as f64 / seconds;
            total += rate;
            for slot in &interval.slots {
                let (n_samples, slot_rate) = slots.entry(*slot).or_default();
                *n_samples += 1;
                *slot_rate += rate / interval.slots.len() as f64;
            }
        }
        let hot = slots.into_iter().filter(|(_, (n_samples, _))| *n_samples >= MIN_SAMPLES);
        Weights::new(total, hot.map(|(slot, (_, rate))| (slot, rate)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One second with 1,000 commands, of which a quarter go to one slot.
    fn run_interval(load: &mut RecentLoad, hot_slot: u32) {
        (0..100).for_each(|sample| load.add(if sample < 25 { hot_slot } else { sample }));
        load.end_interval(Duration::from_secs(1), 1_000);
    }

    #[test]
    fn the_hot_slots_are_those_of_the_last_intervals() {
        let mut load = RecentLoad::new();
        assert_eq!(load.commands_per_second(), Weights::default());
        for hot_slot in [1, 2] {
            (0..INTERVALS).for_each(|_| run_interval(&mut load, hot_slot));
            let expected = Weights { total: 1_000.0, slots: vec![(hot_slot, 250.0)] };
            assert_eq!(load.commands_per_second(), expected);
        }
    }

    #[test]
    fn the_sample_is_incomplete_while_it_predates_a_move() {
        let mut load = RecentLoad::new();
        (0..=INTERVALS).for_each(|_| run_interval(&mut load, 1));
        assert!(load.is_complete());
        load.ownership_changed();
        (0..INTERVALS).for_each(|_| run_interval(&mut load, 1));
        assert!(!load.is_complete());
    }
}
