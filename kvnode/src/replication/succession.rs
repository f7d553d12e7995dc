//! Pure. Works out why the previous leader of a group was replaced.

use consensus::{HealthIssue, TransferReason};
use shard_api::LeaderChangeCause as Cause;

/// The latest term whose end has been explained, by its leader or by that leader's host.
#[derive(Default)]
pub(super) struct Succession(Option<(u64, Cause)>);

impl Succession {
    /// Records why the leadership of `term` ends. Explanations arrive on separate connections, and
    /// so in any order. A leader that shuts down gives a reason, transfers leadership and exits.
    pub(super) fn record_end(&mut self, term: u64, cause: Cause) {
        let precision = |cause| match cause {
            Cause::Crashed => 0,
            Cause::Transferred => 1,
            _ => 2,
        };
        if self.0.map(|(term, cause)| (term, precision(cause))) < Some((term, precision(cause))) {
            self.0 = Some((term, cause));
        }
    }

    /// Why `term` has a new leader. `previous` is the last term in which this process knew one.
    /// Failed elections may lie in between.
    pub(super) fn cause(&self, previous: Option<u64>, term: u64) -> Option<Cause> {
        let terms = previous.unwrap_or(term.saturating_sub(1))..term;
        match self.0 {
            Some((ended, cause)) if terms.contains(&ended) => Some(cause),
            _ => previous.map(|_| Cause::Unresponsive),
        }
    }
}

pub(super) const fn cause_of(reason: TransferReason) -> Cause {
    match reason {
        TransferReason::Unhealthy(HealthIssue::Stopping) => Cause::Stopped,
        TransferReason::Unhealthy(HealthIssue::DiskHangs) => Cause::DiskHung,
        TransferReason::Unhealthy(HealthIssue::DiskFull) => Cause::DiskFull,
        TransferReason::Unhealthy(HealthIssue::Unreadable) => Cause::Unreadable,
        TransferReason::SlowDisk => Cause::SlowDisk,
        TransferReason::Unreachable => Cause::Unreachable,
        TransferReason::NotDesired => Cause::Removed,
        TransferReason::Preferred => Cause::Preferred,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_precise_explanation_of_the_previous_term_wins() {
        use Cause::{Crashed, SlowDisk, Stopped, Transferred, Unresponsive};
        for (ends, previous, expected) in [
            (&[][..], None, None),
            (&[], Some(4), Some(Unresponsive)),
            (&[(3, SlowDisk)], Some(4), Some(Unresponsive)),
            (&[(3, SlowDisk)], Some(3), Some(SlowDisk)),
            (&[(4, Crashed), (3, SlowDisk)], None, Some(Crashed)),
            (&[(4, Crashed), (4, Transferred)], Some(4), Some(Transferred)),
            (&[(4, Transferred), (4, Stopped), (4, Crashed)], Some(4), Some(Stopped)),
        ] {
            let mut succession = Succession::default();
            ends.iter().for_each(|(term, cause)| succession.record_end(*term, *cause));
            assert_eq!(succession.cause(previous, 5), expected, "{ends:?}");
        }
    }
}
