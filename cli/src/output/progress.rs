//! Pure. Tracks the progress of a rebalance and formats its totals, rates and time remaining.

use std::collections::BTreeMap;
use std::time::Duration;

use rebalance::{HandoffState, PairProgress, Rebalance};

use crate::cluster_api::name_of;
use crate::output::humanize;

/// Time constant of the moving average, in seconds.
const RATE_WINDOW_S: f64 = 3.0;
/// Minimum time between two samples of a rate.
const RATE_STEP: Duration = Duration::from_millis(50);
/// Data moves in chunks, so a rate is only meaningful after this many seconds.
const RATE_KNOWN_AFTER_S: f64 = 0.75;

/// The progress of one rebalance, as observed by polling the status.
#[derive(Debug)]
pub(crate) struct Tracker {
    latest: Rebalance,
    rate: Rate,
    pair_rates: BTreeMap<(String, String), Rate>,
}

/// The progress of a whole rebalance, or of one source-target pair.
#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) title: String,
    /// The keys moved so far, and the estimated total, which is never smaller.
    pub(crate) keys: (u64, u64),
    /// The same in bytes. They measure the progress, because one collection may be most of it.
    pub(crate) bytes: (u64, u64),
    pub(crate) is_finished: bool,
    state: String,
    rate: Rate,
}

/// An exponentially weighted moving average of bytes per second.
#[derive(Clone, Copy, Debug, Default)]
struct Rate {
    last: Option<(Duration, u64)>,
    /// Total weight of the samples, from 0 to 1. Dividing by it removes the startup bias.
    weight: f64,
    seconds: f64,
    bytes: f64,
}

impl Rate {
    fn observe(&mut self, now: Duration, bytes: u64) {
        let Some((then, bytes_before)) = self.last else {
            self.last = Some((now, bytes));
            return;
        };
        let step = now.saturating_sub(then);
        if step < RATE_STEP {
            return;
        }
        let seconds = step.as_secs_f64();
        let alpha = 1.0 - (-seconds / RATE_WINDOW_S).exp();
        let toward = |average: f64, value: f64| average + alpha * (value - average);
        self.weight = toward(self.weight, 1.0);
        self.bytes = toward(self.bytes, bytes.saturating_sub(bytes_before) as f64 / seconds);
        self.seconds += seconds;
        self.last = Some((now, bytes));
    }

    /// Returns bytes per second, or `None` if it is too early to estimate them.
    fn per_second(&self) -> Option<f64> {
        (self.seconds >= RATE_KNOWN_AFTER_S).then(|| self.bytes / self.weight)
    }

    fn speed(&self) -> Option<String> {
        Some(format!("{}/s", humanize::bytes(self.per_second()? as u64)))
    }

    /// Estimates the time to move the rest. Returns `None` if the transfer has stalled.
    fn eta(&self, bytes_left: u64) -> Option<String> {
        let per_second = self.per_second().filter(|rate| *rate >= 1.0)?;
        let left = Duration::try_from_secs_f64(bytes_left as f64 / per_second).ok()?;
        Some(format!("ETA {}", humanize::duration(left)))
    }
}

impl Progress {
    /// Formats the keys, bytes and state, followed by the rate and ETA if they are known.
    pub(crate) fn text(&self) -> String {
        let ([keys, bytes, state], [speed, eta]) = (self.amounts(), self.speed_and_eta());
        join_fields([keys, bytes, state, speed, eta])
    }

    /// Like [`Self::text`], but with the most important fields first, in case it is truncated.
    pub(crate) fn bar_text(&self) -> String {
        let ([keys, bytes, state], [speed, eta]) = (self.amounts(), self.speed_and_eta());
        join_fields([bytes, eta, speed, keys, state])
    }

    fn amounts(&self) -> [Option<String>; 3] {
        let (moved, total) = self.keys;
        let keys = format!("{}/{} keys", humanize::count(moved), humanize::count(total));
        let (moved, total) = self.bytes;
        let bytes = format!("{} of {}", humanize::bytes(moved), humanize::bytes(total));
        [Some(keys), Some(bytes), Some(self.state.clone())]
    }

    fn speed_and_eta(&self) -> [Option<String>; 2] {
        let (moved, total) = self.bytes;
        let rate = (!self.is_finished).then_some(self.rate);
        [rate.and_then(|rate| rate.speed()), rate.and_then(|rate| rate.eta(total - moved))]
    }
}

impl Tracker {
    /// Starts tracking a rebalance from its first observation.
    pub(crate) fn new(now: Duration, rebalance: &Rebalance) -> Self {
        let mut tracker = Self {
            latest: Rebalance::default(),
            rate: Rate::default(),
            pair_rates: BTreeMap::new(),
        };
        tracker.observe(now, rebalance);
        tracker
    }

    /// Records the current progress. If the desired shards change midway, it still counts as the
    /// same rebalance.
    pub(crate) fn observe(&mut self, now: Duration, rebalance: &Rebalance) {
        self.latest = rebalance.clone();
        self.rate.observe(now, rebalance.bytes_moved);
        for pair in &rebalance.pairs {
            let key = (pair.source.clone(), pair.target.clone());
            let rate = self.pair_rates.entry(key).or_default();
            rate.observe(now, pair.bytes_moved);
        }
    }

    /// A title with the shard counts before and after the rebalance.
    pub(crate) fn title(&self) -> String {
        let (from, to) = (self.latest.from, self.latest.to);
        if from == to {
            format!("rebalance of {}", humanize::plural(to as u64, "shard"))
        } else {
            format!("rebalance {from} -> {to} shards")
        }
    }

    /// The overall progress, with a short title.
    pub(crate) fn overall(&self) -> Progress {
        let Rebalance {
            from, to, handoffs, keys_moved, keys_total, bytes_moved, bytes_total, ..
        } = &self.latest;
        let n_finished = handoffs.iter().filter(|handoff| handoff.state.is_finished()).count();
        let n_handoffs = handoffs.len() + self.latest.handoffs_waiting;
        Progress {
            title: if from == to { "rebalance".into() } else { format!("{from} -> {to} shards") },
            keys: (*keys_moved, *keys_total.max(keys_moved)),
            is_finished: false,
            bytes: (*bytes_moved, *bytes_total.max(bytes_moved)),
            state: format!("handoffs {n_finished}/{n_handoffs}"),
            rate: self.rate,
        }
    }

    /// The progress of each source-target pair.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = Progress> {
        self.latest.pairs.iter().map(|pair| {
            let state = self.state_of(pair);
            let shards = (pair.source.clone(), pair.target.clone());
            Progress {
                title: format!("{} -> {}", pair.source, pair.target),
                keys: (pair.keys_moved, pair.keys_total.max(pair.keys_moved)),
                is_finished: state.is_finished(),
                bytes: (pair.bytes_moved, pair.bytes_total.max(pair.bytes_moved)),
                state: name_of(&state),
                rate: self.pair_rates.get(&shards).copied().unwrap_or_default(),
            }
        })
    }

    /// Summarizes the rebalance: a line of totals, then a line for each source or target shard.
    pub(crate) fn summary(&self) -> Vec<String> {
        let handoffs = &self.latest.handoffs;
        let cancelled = |state| state == HandoffState::Cancelled;
        let note = match handoffs.iter().filter(|handoff| cancelled(handoff.state)).count() {
            0 => String::new(),
            n => format!("; {} cancelled", humanize::plural(n as u64, "handoff")),
        };
        let mut lines = vec![format!(
            "{} done in {}: {} ({}) moved{note}",
            self.title(),
            humanize::duration(Duration::from_millis(self.latest.duration_ms)),
            humanize::plural(self.latest.keys_moved, "key"),
            humanize::bytes(self.latest.bytes_moved),
        )];
        let mut shards: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for pair in &self.latest.pairs {
            shards.entry(&pair.source).or_default().0 += pair.keys_moved;
            shards.entry(&pair.target).or_default().1 += pair.keys_moved;
        }
        let width = shards.keys().map(|name| name.len()).max().unwrap_or(0);
        lines.extend(shards.into_iter().map(|(name, (sent, received))| {
            let amounts = [("sent", sent), ("received", received)];
            let parts = amounts.iter().filter(|(_, keys)| *keys > 0);
            let parts: Vec<String> = parts
                .map(|(verb, keys)| format!("{verb} {}", humanize::plural(*keys, "key")))
                .collect();
            let what = if parts.is_empty() { "moved no keys".into() } else { parts.join(", ") };
            format!("  {name:<width$}  {what}")
        }));
        lines
    }

    /// The state of the pair's least advanced handoff, ignoring cancelled ones if there are others.
    fn state_of(&self, pair: &PairProgress) -> HandoffState {
        let handoffs = self.latest.handoffs.iter();
        let matching =
            handoffs.filter(|one| one.source == pair.source && one.target == pair.target);
        matching.map(|handoff| handoff.state).min().unwrap_or(HandoffState::Done)
    }
}

/// Joins the fields that are present with two spaces.
fn join_fields<const N: usize>(parts: [Option<String>; N]) -> String {
    parts.into_iter().flatten().collect::<Vec<_>>().join("  ")
}

#[cfg(test)]
mod tests;
