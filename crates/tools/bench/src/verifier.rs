//! Pure. Tracks one client's writes in order to verify its reads.
//!
//! Each key is written by a single client over one connection, and replies arrive in request order.
//! A read must therefore reflect every write acknowledged before it. A write that got no reply may
//! take effect at any later time, so the checks on its key are relaxed from then on.

use crate::tally::Violation;
use crate::values::Stamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Set,
    Delete,
}

/// The expected state of one client's keys, indexed by position in its share.
#[derive(Debug, Default)]
pub(crate) struct Verifier {
    run: u64,
    values: Vec<ValueState>,
    counters: Vec<CounterState>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ValueState {
    /// The sequence number of the last write sent.
    sent: u64,
    /// The sequence number of the last acknowledged write, or 0 if there is none.
    acknowledged: u64,
    deleted: bool,
    /// The sequence number of the first write with an unknown outcome, or 0 if there is none.
    first_unknown: u64,
    deletion_unknown: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct CounterState {
    last: Option<i64>,
    /// Increments with an unknown outcome that have not been observed yet.
    n_unknown: i64,
}

impl Verifier {
    /// Creates a verifier for `keys` keys in an unknown state. `run` uniquely identifies the run.
    pub(crate) fn new(run: u64, keys: usize) -> Self {
        Self {
            run,
            values: vec![ValueState::default(); keys],
            counters: vec![CounterState::default(); keys],
        }
    }

    /// Records that a write is being sent, and returns the stamp for its value.
    pub(crate) fn stamp_write(&mut self, index: usize) -> Stamp {
        let counter = self.values.get_mut(index).map_or(0, |state| {
            state.sent += 1;
            state.sent
        });
        Stamp { run: self.run, counter }
    }

    /// Records that the write with sequence number `counter` succeeded.
    pub(crate) fn acknowledge(&mut self, index: usize, counter: u64, change: Change) {
        if let Some(state) = self.values.get_mut(index) {
            state.acknowledged = counter;
            state.deleted = change == Change::Delete;
        }
    }

    /// Records that the write with sequence number `counter` got an error or no reply.
    pub(crate) fn mark_unknown(&mut self, index: usize, counter: u64, change: Change) {
        if let Some(state) = self.values.get_mut(index) {
            if state.first_unknown == 0 {
                state.first_unknown = counter;
            }
            state.deletion_unknown |= change == Change::Delete;
        }
    }

    /// Checks the value that a `GET` returned.
    pub(crate) fn check_value(
        &self,
        index: usize,
        found: Result<Stamp, Violation>,
    ) -> Result<(), Violation> {
        let stamp = found?;
        self.check_presence(index, true)?;
        let Some(state) = self.values.get(index) else { return Ok(()) };
        // A write with an unknown outcome may have been applied after later, acknowledged ones.
        let min = match state.first_unknown {
            0 => state.acknowledged,
            unknown => state.acknowledged.min(unknown),
        };
        if stamp.run != self.run {
            return if state.acknowledged == 0 { Ok(()) } else { Err(Violation::Stale) };
        }
        if stamp.counter > state.sent || stamp.counter == 0 {
            return Err(Violation::NeverWritten);
        }
        if stamp.counter < min { Err(Violation::Stale) } else { Ok(()) }
    }

    /// Checks that the key's presence or absence is consistent with the writes so far.
    pub(crate) fn check_presence(&self, index: usize, found: bool) -> Result<(), Violation> {
        let Some(state) = self.values.get(index) else { return Ok(()) };
        let known = state.acknowledged > 0;
        if found {
            let is_allowed = !known || !state.deleted || state.first_unknown > 0;
            return if is_allowed { Ok(()) } else { Err(Violation::Undeleted) };
        }
        let is_allowed = !known || state.deleted || state.deletion_unknown;
        if is_allowed { Ok(()) } else { Err(Violation::Lost) }
    }

    /// Checks and records the result of an `INCR`.
    pub(crate) fn check_increment(&mut self, index: usize, value: i64) -> Result<(), Violation> {
        let Some(state) = self.counters.get_mut(index) else { return Ok(()) };
        let Some(last) = state.last.replace(value) else { return Ok(()) };
        // Any increase beyond 1 must come from increments with an unknown outcome.
        let extra = value.saturating_sub(last).saturating_sub(1);
        if extra < 0 {
            return Err(Violation::IncrementLost);
        }
        if extra > state.n_unknown {
            return Err(Violation::IncrementTwice);
        }
        state.n_unknown -= extra;
        Ok(())
    }

    /// Records that an `INCR` got an error or no reply.
    pub(crate) fn mark_increment_unknown(&mut self, index: usize) {
        if let Some(state) = self.counters.get_mut(index) {
            state.n_unknown += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: u64 = 9;

    fn stamp(counter: u64) -> Result<Stamp, Violation> {
        Ok(Stamp { run: RUN, counter })
    }

    #[test]
    fn values_from_earlier_runs_are_valid_before_the_first_write() {
        let verifier = Verifier::new(RUN, 1);
        let of_another_run = Ok(Stamp { run: 1, counter: 5 });
        assert_eq!(verifier.check_value(0, of_another_run), Ok(()));
        assert_eq!(verifier.check_presence(0, false), Ok(()));
        assert_eq!(verifier.check_value(0, stamp(1)), Err(Violation::NeverWritten));
        assert_eq!(verifier.check_value(0, Err(Violation::Damaged)), Err(Violation::Damaged));
    }

    #[test]
    fn reads_older_than_an_acknowledged_write_are_stale() {
        let mut verifier = Verifier::new(RUN, 1);
        for counter in 1..=3 {
            assert_eq!(verifier.stamp_write(0).counter, counter);
        }
        verifier.acknowledge(0, 2, Change::Set);
        assert_eq!(verifier.check_value(0, stamp(1)), Err(Violation::Stale));
        assert_eq!(verifier.check_value(0, stamp(2)), Ok(()));
        assert_eq!(verifier.check_value(0, stamp(3)), Ok(()), "sent, not yet acknowledged");
        assert_eq!(verifier.check_value(0, stamp(4)), Err(Violation::NeverWritten));
        let of_another_run = Ok(Stamp { run: 1, counter: 9 });
        assert_eq!(verifier.check_value(0, of_another_run), Err(Violation::Stale));
        assert_eq!(verifier.check_presence(0, false), Err(Violation::Lost));
    }

    #[test]
    fn a_deletion_lasts_until_the_next_write() {
        let mut verifier = Verifier::new(RUN, 1);
        for (counter, change) in [(1, Change::Set), (2, Change::Delete)] {
            verifier.stamp_write(0);
            verifier.acknowledge(0, counter, change);
        }
        assert_eq!(verifier.check_presence(0, false), Ok(()));
        assert_eq!(verifier.check_value(0, stamp(1)), Err(Violation::Undeleted));
        verifier.stamp_write(0);
        verifier.acknowledge(0, 3, Change::Set);
        assert_eq!(verifier.check_value(0, stamp(3)), Ok(()));
    }

    #[test]
    fn a_write_without_a_reply_may_take_effect_late() {
        let mut verifier = Verifier::new(RUN, 1);
        let counters: Vec<u64> = (0..4).map(|_| verifier.stamp_write(0).counter).collect();
        verifier.acknowledge(0, counters[0], Change::Set);
        verifier.mark_unknown(0, counters[1], Change::Set);
        verifier.acknowledge(0, counters[3], Change::Set);
        assert_eq!(verifier.check_value(0, stamp(1)), Err(Violation::Stale));
        assert_eq!(verifier.check_value(0, stamp(2)), Ok(()));
        assert_eq!(verifier.check_presence(0, false), Err(Violation::Lost));
        verifier.mark_unknown(0, 5, Change::Delete);
        assert_eq!(verifier.check_presence(0, false), Ok(()));
    }

    #[test]
    fn counters_grow_by_one_for_each_increment() {
        let mut verifier = Verifier::new(RUN, 1);
        assert_eq!(verifier.check_increment(0, 41), Ok(()), "the first value may be anything");
        assert_eq!(verifier.check_increment(0, 42), Ok(()));
        assert_eq!(verifier.check_increment(0, 42), Err(Violation::IncrementLost));
        assert_eq!(verifier.check_increment(0, 44), Err(Violation::IncrementTwice));
        verifier.mark_increment_unknown(0);
        assert_eq!(verifier.check_increment(0, 46), Ok(()), "the unacknowledged one was applied");
        assert_eq!(
            verifier.check_increment(0, 48),
            Err(Violation::IncrementTwice),
            "one unacknowledged INCR explains only one extra increment"
        );
    }
}
