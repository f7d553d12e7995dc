//! Pure. Until when a leader may answer reads without asking the other copies.

use std::collections::VecDeque;
use std::time::Duration;

use planted::Bug;

use crate::timing::LEASE;

/// What a majority has confirmed, in one term.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    n_asked: u64,
    /// Questions without an answer, and when they were asked.
    asked: VecDeque<(u64, Duration)>,
    /// When the last question was asked that a majority has answered.
    confirmed: Option<Duration>,
    /// What was committed then.
    committed: u64,
    /// Another copy was told to take over, and may do so at any time.
    is_given_up: bool,
}

impl Lease {
    /// A question to the other copies: its number.
    pub(crate) fn ask(&mut self, now: Duration) -> u64 {
        self.n_asked += 1;
        self.asked.push_back((self.n_asked, now));
        self.n_asked
    }

    /// When the others were asked last.
    pub(crate) fn asked_at(&self) -> Option<Duration> {
        self.asked.back().map(|(_, at)| *at).max(self.confirmed)
    }

    /// A majority has answered this question, for which so much was committed.
    pub(crate) fn confirm(&mut self, number: u64, committed: u64, now: Duration) {
        while let Some(&(asked, at)) = self.asked.front()
            && asked <= number
        {
            self.asked.pop_front();
            self.confirmed = Some(if planted::is(Bug::LeaseFromAnswer) { now } else { at });
        }
        self.committed = self.committed.max(committed);
    }

    /// From now on, in this term, each read needs a question that was asked after it.
    pub(crate) fn give_up(&mut self) {
        self.is_given_up = !planted::is(Bug::LeaseDuringHandover);
    }

    /// Whether a read that came at `asked` may be answered from what was applied.
    pub(crate) fn covers(&self, asked: Duration, applied: u64, now: Duration) -> bool {
        self.confirmed(applied).is_some_and(|confirmed| asked <= confirmed)
            || self.until(applied).is_some_and(|until| now < until)
    }

    /// Reads that came until then may be answered from what was applied, at any later time.
    pub(crate) fn confirmed(&self, applied: u64) -> Option<Duration> {
        self.confirmed.filter(|_| applied >= self.committed)
    }

    /// Until when any read may be answered from what was applied.
    pub(crate) fn until(&self, applied: u64) -> Option<Duration> {
        self.confirmed(applied).filter(|_| !self.is_given_up).map(|confirmed| confirmed + LEASE)
    }
}
