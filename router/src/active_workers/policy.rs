//! Pure. Derives the number of active workers from their load.

use std::time::Duration;

use tokio::time::Instant;

use crate::ThreadUse;

/// A worker is overloaded from this load on, where 1 is a whole CPU.
const HIGH_LOAD: f64 = 0.7;
/// From this load on, a worker cannot show how much more its clients need, so all become active.
/// Waiting for a CPU never reaches it.
const FULL_LOAD: f64 = 0.9;
/// Workers are given up if the others would stay below this load. Their real load will be lower,
/// because their batches grow.
const TARGET_LOAD: f64 = 0.5;
/// The share of its time that a worker may wait for a CPU before that counts as load. Such waits
/// are common on a crowded node, where more threads would only cost more.
const TOLERATED_WAIT: f64 = 0.2;
/// How long an active worker is overloaded before the number rises. This takes two reports.
const GROWTH_DELAY: Duration = Duration::from_millis(150);
/// How long fewer workers must have been enough before the number falls.
const SHRINK_DELAY: Duration = Duration::from_secs(2);
/// A worker is stalled if it has not reported for this long.
const MAX_SILENCE: Duration = Duration::from_millis(250);
/// How long each number lasts with [`ThreadUse::Cycle`].
const CYCLE_STEP: Duration = Duration::from_millis(200);

/// How a worker has spent an interval. Busy polling counts only for `elapsed`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) elapsed: Duration,
    /// The time in which it had work, whether it was running, throttled or preempted.
    pub(crate) busy: Duration,
    pub(crate) cpu: Duration,
}

impl Sample {
    fn load(self) -> f64 {
        let share = |time: Duration| time.div_duration_f64(self.elapsed).min(1.0);
        share(self.cpu).max(share(self.busy) - TOLERATED_WAIT)
    }
}

/// The latest report of a worker.
#[derive(Clone, Copy)]
struct Report {
    at: Instant,
    load: f64,
    overloaded_for: Duration,
}

/// Decides how many workers are active.
pub(crate) struct Policy {
    thread_use: ThreadUse,
    reports: Vec<Report>,
    n_active: usize,
    /// When the number has last changed, or was last needed in full.
    since: Instant,
    /// The most workers that were needed since then.
    n_needed: usize,
}

impl Policy {
    pub(super) fn new(thread_use: ThreadUse, n_workers: usize, now: Instant) -> Self {
        let report = Report { at: now, load: 0.0, overloaded_for: Duration::ZERO };
        let n_active = if thread_use == ThreadUse::All { n_workers } else { 1 };
        Self { thread_use, reports: vec![report; n_workers], n_active, since: now, n_needed: 1 }
    }

    pub(super) const fn n_active(&self) -> usize {
        self.n_active
    }

    pub(super) fn is_stalled(&self, worker: usize, now: Instant) -> bool {
        self.reports.get(worker).is_none_or(|report| report.at + MAX_SILENCE < now)
    }

    pub(super) fn report(&mut self, worker: usize, sample: Sample, now: Instant) {
        let report = self.reports.get_mut(worker);
        let Some(report) = report.filter(|_| !sample.elapsed.is_zero()) else { return };
        let load = sample.load();
        let is_overloaded = load >= HIGH_LOAD && worker < self.n_active;
        let overloaded_for =
            if is_overloaded { report.overloaded_for + sample.elapsed } else { Duration::ZERO };
        *report = Report { at: now, load, overloaded_for };
        match self.thread_use {
            ThreadUse::Adaptive if overloaded_for >= GROWTH_DELAY => {
                // The clients need time to move, before the next step can be judged.
                self.reports.iter_mut().for_each(|it| it.overloaded_for = Duration::ZERO);
                let n_wanted = if load >= FULL_LOAD { usize::MAX } else { 2 * self.n_active };
                self.set(n_wanted.min(self.reports.len()), now);
            }
            ThreadUse::Adaptive => self.shrink(now),
            ThreadUse::Cycle if self.since + CYCLE_STEP <= now => {
                self.set(self.n_active % self.reports.len() + 1, now);
            }
            ThreadUse::Cycle | ThreadUse::All => {}
        }
    }

    fn shrink(&mut self, now: Instant) {
        let loads = self.reports.iter().take(self.n_active).map(|report| report.load);
        let n_needed = (loads.clone().sum::<f64>() / TARGET_LOAD).ceil() as usize;
        self.n_needed = self.n_needed.max(n_needed);
        if self.n_needed >= self.n_active || loads.fold(0.0, f64::max) >= HIGH_LOAD {
            self.set(self.n_active, now);
        } else if self.since + SHRINK_DELAY <= now {
            self.set(self.n_needed, now);
        }
    }

    const fn set(&mut self, n_active: usize, now: Instant) {
        self.n_active = n_active;
        self.since = now;
        self.n_needed = 1;
    }
}

#[cfg(test)]
mod tests;
