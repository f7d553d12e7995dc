//! Pure. Counts the scripts that were aborted, because libraries often hide that error.

use std::time::Duration;

use router_protocol::workload::{AbortedScripts, Culprit};

/// The count ends after this long without an abort.
const QUIET_TIME: Duration = Duration::from_mins(5);
/// How much of an error is reported.
const MAX_ERROR_CHARS: usize = 400;

/// The current series of aborts, and the time of its last one.
#[derive(Debug, Default)]
pub(super) struct Aborts(Option<(AbortedScripts, Duration)>);

impl Aborts {
    pub(super) fn record(&mut self, latest: Culprit, error: &str, now: Duration) {
        let count = self.recent(now).map_or(0, |aborted| aborted.count).saturating_add(1);
        let error = error.chars().take(MAX_ERROR_CHARS).collect();
        self.0 = Some((AbortedScripts { count, latest, error }, now));
    }

    pub(super) fn recent(&self, now: Duration) -> Option<&AbortedScripts> {
        let (aborted, last_at) = self.0.as_ref()?;
        (now < *last_at + QUIET_TIME).then_some(aborted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aborts_add_up_until_there_is_a_quiet_time() {
        let culprit = |user| Culprit { user, request: "the function f".into() };
        let mut aborts = Aborts::default();
        aborts.record(culprit(1), "ERR first", Duration::ZERO);
        aborts.record(culprit(2), &"é".repeat(2 * MAX_ERROR_CHARS), QUIET_TIME / 2);
        let error = "é".repeat(MAX_ERROR_CHARS);
        let expected = AbortedScripts { count: 2, latest: culprit(2), error };
        assert_eq!(aborts.recent(QUIET_TIME), Some(&expected));

        let later = 2 * QUIET_TIME;
        assert_eq!(aborts.recent(later), None);
        aborts.record(culprit(3), "ERR third", later);
        assert_eq!(aborts.recent(later).map(|aborted| aborted.count), Some(1));
    }
}
