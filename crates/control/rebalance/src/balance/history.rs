//! Pure. Remembers the load of the last day, so that a quiet night does not undo a balance.

use std::collections::BTreeMap;
use std::time::Duration;

use super::distribution::Distribution;
use super::measurement::{LOAD, Measurement};

const HOUR_SECONDS: u64 = 3_600;
const REMEMBERED_HOURS: u64 = 24;
/// Beyond this many slots in an hour, the load of the lightest counts as evenly spread.
const MAX_SLOTS: usize = 4_096;

/// The samples in which the cluster was busy, summed by the hour of a monotonic clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoadHistory {
    hours: BTreeMap<u64, Sums>,
    was_busy: bool,
}

#[derive(Clone, Debug, Default)]
struct Sums {
    n_samples: u32,
    total: f64,
    slots: BTreeMap<u32, f64>,
}

impl LoadHistory {
    /// Takes a periodic sample. The first busy one is left out, because it may be just a burst.
    pub(crate) fn sample(&mut self, measured: &Measurement, now: Duration) {
        let hour = now.as_secs() / HOUR_SECONDS;
        self.hours.retain(|earlier, _| earlier + REMEMBERED_HOURS >= hour);
        if std::mem::replace(&mut self.was_busy, measured.has_load()) {
            self.record(measured, now);
        }
    }

    /// Remembers the measured load, if there is any.
    pub(crate) fn record(&mut self, measured: &Measurement, now: Duration) {
        if measured.has_load() {
            let sums = self.hours.entry(now.as_secs() / HOUR_SECONDS).or_default();
            sums.add(&measured.dimensions[LOAD]);
        }
    }

    /// Replaces the measured load with the mean of the remembered samples.
    pub(crate) fn averaged(&self, mut measured: Measurement) -> Measurement {
        let hours = || self.hours.values();
        let n_samples = f64::from(hours().map(|hour| hour.n_samples).sum::<u32>().max(1));
        let mut slots: BTreeMap<u32, f64> = BTreeMap::new();
        for (slot, load) in hours().flat_map(|hour| &hour.slots) {
            *slots.entry(*slot).or_default() += load / n_samples;
        }
        let total = hours().map(|hour| hour.total).sum::<f64>() / n_samples;
        measured.dimensions[LOAD] =
            Distribution::of_ring(total - slots.values().sum::<f64>(), slots);
        measured
    }

    /// Like [`Self::averaged`], but only if the cluster is quiet now.
    pub(crate) fn filled_in(&self, measured: Measurement) -> Measurement {
        if measured.has_load() { measured } else { self.averaged(measured) }
    }
}

impl Sums {
    fn add(&mut self, load: &Distribution) {
        self.n_samples += 1;
        self.total += load.total();
        for (slot, weight) in load.heavy_slots() {
            *self.slots.entry(slot).or_default() += weight;
        }
        if self.slots.len() > MAX_SLOTS {
            let mut slots = Vec::from_iter(std::mem::take(&mut self.slots));
            slots.sort_by(|one, other| other.1.total_cmp(&one.1));
            self.slots = slots.into_iter().take(MAX_SLOTS).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_keeps_only_its_heaviest_slots() {
        let mut sums = Sums::default();
        let slots = (0..=MAX_SLOTS as u32).map(|slot| (slot, f64::from(slot)));
        sums.add(&Distribution::of_ring(0.0, slots.collect()));
        assert!(sums.slots.into_keys().eq(1..=MAX_SLOTS as u32));
    }
}
