//! Pure. Detects a hung replica process from the results of polling it.

use std::time::Duration;

use net::http::HttpError;

use crate::ClientError;

/// How long requests to a replica process may keep timing out before it is killed.
pub const MAX_UNRESPONSIVE: Duration = Duration::from_secs(60);

/// Adds up consecutive timeouts. It reads no clock, so a pause of the polling process, such as a
/// suspended machine, counts as one timeout at most.
#[derive(Debug, Default)]
pub struct Watchdog {
    unresponsive: Duration,
}

impl Watchdog {
    /// Records the latest request's error, if any, and returns whether to kill the process.
    ///
    /// Any result other than a timeout resets the watchdog. A replica listens only after it has
    /// recovered its store, so a long recovery appears as refused connections.
    pub fn observe(&mut self, error: Option<&ClientError>) -> bool {
        let before = std::mem::take(&mut self.unresponsive);
        let Some(ClientError::Unreachable { cause: HttpError::Timeout(timeout), .. }) = error
        else {
            return false;
        };
        let total = before.saturating_add(*timeout);
        if total < MAX_UNRESPONSIVE {
            self.unresponsive = total;
        }
        total >= MAX_UNRESPONSIVE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_uninterrupted_timeouts_get_a_replica_killed() {
        let error = |cause| ClientError::Unreachable { address: String::new(), cause };
        let timeout = error(HttpError::Timeout(MAX_UNRESPONSIVE / 3));
        let refused =
            error(HttpError::Unreachable(net::ConnectError::NoServer("connection refused".into())));
        // Returns the indices that cause a kill: `t` is a timeout, `r` a refusal, `.` a response.
        let kills = |results: &str| -> Vec<usize> {
            let mut watchdog = Watchdog::default();
            let kills = results.match_indices(|result| match result {
                't' => watchdog.observe(Some(&timeout)),
                'r' => watchdog.observe(Some(&refused)),
                _ => watchdog.observe(None),
            });
            kills.map(|(index, _)| index).collect()
        };
        assert_eq!(kills(".tttttt"), [3, 6]);
        assert!(kills("tt.tt.ttrtt").is_empty());
        assert!(kills(&"r".repeat(10_000)).is_empty(), "a recovery may take any time");
    }
}
