//! Pure. The slots of the sampled commands during the last few intervals.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use shard_api::Weights;
use store::RecordKey;

use super::sampler::Samples;

/// The number of samples per interval. The estimate for a third of a shard's load then has a
/// standard error of 0.7 %, well within the margin that the planner leaves below its bound.
pub(super) const TARGET_SAMPLES: usize = 8_192;
/// The number of intervals that are kept.
const INTERVALS: usize = 5;
/// A slot with fewer samples may owe them to chance.
const MIN_SAMPLES: usize = 8;
/// A slot is hot if it has at least one in this many samples.
const MAX_HOT_SLOTS: usize = 320;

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
        let mut samples: Vec<(u32, f64)> = Vec::new();
        for interval in &self.intervals {
            let rate = interval.n_commands as f64 / seconds;
            total += rate;
            let weight = rate / interval.slots.len() as f64;
            samples.extend(interval.slots.iter().map(|slot| (*slot, weight)));
        }
        samples.sort_unstable_by_key(|(slot, _)| *slot);
        let min_samples = MIN_SAMPLES.max(samples.len() / MAX_HOT_SLOTS);
        let hot = samples.chunk_by(|a, b| a.0 == b.0).filter(|run| run.len() >= min_samples);
        let rates = hot.map(|run| (run[0].0, run.iter().map(|(_, weight)| weight).sum()));
        Weights::new(total, rates.collect())
    }
}

impl Samples for RecentLoad {
    fn add(&mut self, key: &RecordKey) {
        self.current.push(key.point().slot_number());
    }

    fn halve(&mut self) {
        self.current = self.current.iter().copied().step_by(2).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One second with 1,000 commands, of which a quarter go to one slot.
    fn run_interval(load: &mut RecentLoad, hot_slot: u32) {
        load.current.extend((0..100).map(|sample| if sample < 25 { hot_slot } else { sample }));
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
