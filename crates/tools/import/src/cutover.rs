//! Pure. Decides when an import that follows its source may finish.

use std::time::Duration;

/// How long the source must have had no writes. Deletions do not count, because keys keep expiring.
pub(crate) const MIN_QUIET: Duration = Duration::from_secs(2);

/// What the importer knows after a round of copying.
#[derive(Clone, Debug)]
pub(crate) struct Observation {
    /// A monotonic time.
    pub(crate) now: Duration,
    /// Whether `ringkv import --finish` has asked for the cut-over.
    pub(crate) is_requested: bool,
    /// The writes that the streams have reported up to `now`.
    pub(crate) n_writes: u64,
    /// For each stream, an offset up to which all changes are at the target. `None` while a scan or
    /// changed keys are outstanding.
    pub(crate) copied: Option<Vec<u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Follow,
    /// Withdraw the request, because clients still write. A waiting `--finish` repeats it.
    Decline,
    /// Read the primaries' offsets, and pass them to [`Cutover::set_goal`].
    ReadOffsets,
    /// Compare the two sides, and let `--finish` end the import.
    Offer,
}

#[derive(Debug, Default)]
pub(crate) struct Cutover {
    n_writes: u64,
    last_write: Duration,
    goal: Option<Vec<u64>>,
}

impl Cutover {
    pub(crate) fn observe(&mut self, seen: &Observation) -> Step {
        let has_new_writes = seen.n_writes != self.n_writes;
        if has_new_writes {
            (self.n_writes, self.last_write) = (seen.n_writes, seen.now);
        }
        if !seen.is_requested || !self.is_quiet(seen.now) {
            self.goal = None;
            return if seen.is_requested && has_new_writes { Step::Decline } else { Step::Follow };
        }
        match (&self.goal, &seen.copied) {
            (None, _) => Step::ReadOffsets,
            (Some(goal), Some(copied)) if copied.iter().zip(goal).all(|(it, goal)| it >= goal) => {
                self.goal = None;
                Step::Offer
            }
            _ => Step::Follow,
        }
    }

    /// A silent stream may be stalled, so only the primaries' offsets show that nothing is left.
    pub(crate) fn set_goal(&mut self, offsets: Vec<u64>) {
        self.goal = Some(offsets);
    }

    pub(crate) fn is_quiet(&self, now: Duration) -> bool {
        now.saturating_sub(self.last_write) >= MIN_QUIET
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requested(seconds: u64, n_writes: u64, copied: Option<[u64; 2]>) -> Observation {
        let (now, copied) = (Duration::from_secs(seconds), copied.map(Vec::from));
        Observation { now, is_requested: true, n_writes, copied }
    }

    #[test]
    fn it_finishes_when_the_source_is_quiet_and_every_offset_is_copied() {
        let mut cutover = Cutover::default();
        assert_eq!(cutover.observe(&requested(10, 1, Some([5, 5]))), Step::Decline);
        assert_eq!(cutover.observe(&requested(11, 1, Some([5, 5]))), Step::Follow);
        assert_eq!(cutover.observe(&requested(12, 1, Some([5, 5]))), Step::ReadOffsets);
        cutover.set_goal(vec![5, 7]);
        assert_eq!(cutover.observe(&requested(13, 1, Some([9, 6]))), Step::Follow);
        assert_eq!(cutover.observe(&requested(13, 1, None)), Step::Follow);
        assert_eq!(cutover.observe(&requested(13, 1, Some([9, 7]))), Step::Offer);
        assert_eq!(cutover.observe(&requested(20, 1, Some([9, 7]))), Step::ReadOffsets);
    }

    #[test]
    fn a_late_write_or_a_withdrawn_request_discards_the_goal() {
        let withdrawn = Observation { is_requested: false, ..requested(10, 0, Some([9, 9])) };
        for (seen, step) in
            [(requested(10, 1, Some([9, 9])), Step::Decline), (withdrawn, Step::Follow)]
        {
            let mut cutover = Cutover::default();
            cutover.set_goal(vec![5, 5]);
            assert_eq!(cutover.observe(&seen), step);
            let later = requested(20, seen.n_writes, Some([9, 9]));
            assert_eq!(cutover.observe(&later), Step::ReadOffsets);
        }
    }
}
