//! Pure. Limits how often gray failures move the leadership of a group.
//!
//! The replicas repeat the latest such transfer in their reports, so the limit outlives any one
//! process or leader. They exchange its age, because their clocks are not synchronized.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The wait after the first transfer. It doubles with each repetition.
pub(crate) const MIN_COOLDOWN: Duration = Duration::from_secs(60);
const MAX_DOUBLINGS: u32 = 5;
/// A return to the preferred replica waits this many cooldowns, because some faults show only while
/// a replica leads.
pub(crate) const RETURN_FACTOR: u32 = 10;
/// A transfer that follows another one within this time is a repetition.
pub(crate) const REPETITION_WINDOW: Duration = Duration::from_secs(6 * 3_600);

/// A leadership transfer that a gray failure caused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrayTransfer {
    /// The term that it ended.
    term: u64,
    age: Duration,
    n_repetitions: u32,
}

/// The latest [`GrayTransfer`] that a replica knows of, and when the replica learned of it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cooldown(Option<(GrayTransfer, Duration)>);

impl Cooldown {
    /// Records that this replica is giving up the leadership of `term`.
    pub fn start(&mut self, term: u64, now: Duration) {
        let previous = self.latest(now).filter(|it| it.age < REPETITION_WINDOW);
        let n_repetitions = previous.map_or(0, |it| it.n_repetitions.saturating_add(1));
        self.learn(GrayTransfer { term, age: Duration::ZERO, n_repetitions }, now);
    }

    /// Adopts a transfer from a later term. The first report of each one counts, or the delays of
    /// the reports would add up and keep it young.
    pub fn learn(&mut self, transfer: GrayTransfer, now: Duration) {
        if self.0.is_none_or(|(known, _)| known.term < transfer.term) {
            self.0 = Some((transfer, now));
        }
    }

    /// The transfer to report to the other replicas.
    #[must_use]
    pub fn latest(&self, now: Duration) -> Option<GrayTransfer> {
        self.0.map(|(transfer, learned_at)| {
            let age = transfer.age.saturating_add(now.saturating_sub(learned_at));
            GrayTransfer { age, ..transfer }
        })
    }

    /// Whether a gray failure may move leadership now.
    pub(crate) fn allows_transfer(&self, now: Duration) -> bool {
        self.has_passed(1, now)
    }

    /// Whether leadership may return to the preferred replica now.
    pub(crate) fn allows_return(&self, now: Duration) -> bool {
        self.has_passed(RETURN_FACTOR, now)
    }

    fn has_passed(&self, n_cooldowns: u32, now: Duration) -> bool {
        self.latest(now).is_none_or(|it| {
            it.age >= MIN_COOLDOWN * (n_cooldowns << it.n_repetitions.min(MAX_DOUBLINGS))
        })
    }
}
