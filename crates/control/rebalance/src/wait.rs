//! Pure. Why a change has to wait, and whether that means that it is blocked.

use std::time::Duration;

/// How long requests to shards may keep failing before a change counts as blocked. It exceeds the
/// time of a leader change, and that of a request's timeout.
const RETRY_GRACE: Duration = Duration::from_secs(30);

/// The reasons why a round could not commit a change.
#[derive(Debug)]
pub(crate) enum Wait {
    /// Something must change first, such as the free space or the set of running shards.
    Obstacle(Vec<String>),
    /// A step has failed, and will probably succeed in one of the next rounds.
    Retry(Vec<String>),
}

impl From<Vec<String>> for Wait {
    fn from(reasons: Vec<String>) -> Self {
        Self::Retry(reasons)
    }
}

impl From<String> for Wait {
    fn from(reason: String) -> Self {
        Self::Retry(vec![reason])
    }
}

/// Tracks for how long the coordinator has been retrying.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    since: Option<Duration>,
    /// Whether the last round's failure still counts as progress.
    pub(crate) is_within_grace: bool,
}

impl Retries {
    /// Records the result of a round at the monotonic time `now`, and returns its reasons.
    pub(crate) fn record(&mut self, wait: Option<Wait>, now: Duration) -> Vec<String> {
        let is_retry = matches!(wait, Some(Wait::Retry(_)));
        self.since = is_retry.then(|| self.since.unwrap_or(now));
        self.is_within_grace = self.since.is_some_and(|since| now < since + RETRY_GRACE);
        wait.map_or_else(Vec::new, |(Wait::Obstacle(reasons) | Wait::Retry(reasons))| reasons)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_series_of_failures_counts_as_progress() {
        let mut retries = Retries::default();
        let failure = || Some(Wait::from("cannot count".to_owned()));
        for (wait, now, is_within_grace) in [
            (failure(), Duration::ZERO, true),
            (failure(), RETRY_GRACE / 2, true),
            (failure(), RETRY_GRACE, false),
            (None, RETRY_GRACE, false),
            (failure(), RETRY_GRACE, true),
            (Some(Wait::Obstacle(vec!["no space".to_owned()])), RETRY_GRACE, false),
        ] {
            let n_reasons = usize::from(wait.is_some());
            assert_eq!(retries.record(wait, now).len(), n_reasons);
            assert_eq!(retries.is_within_grace, is_within_grace, "{now:?}");
        }
    }
}
