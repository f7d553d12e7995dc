//! Shell. Tracks whether the API server is reachable, for the readiness probe.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::{Response, StatusCode};
use tokio::time::Instant;

/// The API server counts as unreachable after this long without a usable response. An operator
/// polls the Lease constantly, so it never goes this long without a request.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(30);

/// Tracks when the API server last processed a request, even if it rejected it.
#[derive(Debug)]
pub(crate) struct Reachability(Mutex<State>);

#[derive(Debug)]
struct State {
    last_success: Instant,
    /// The latest failure since then.
    failure: Option<String>,
}

impl Default for Reachability {
    fn default() -> Self {
        Self(Mutex::new(State { last_success: Instant::now(), failure: None }))
    }
}

impl Reachability {
    /// Records the result of a request. Returns false if the API server did not process it.
    pub(crate) fn record<B, E: std::fmt::Display>(&self, result: &Result<Response<B>, E>) -> bool {
        let failure = match result {
            Ok(response) if was_processed(response.status()) => None,
            Ok(response) => Some(format!("the last response was {}", response.status())),
            Err(error) => Some(error.to_string()),
        };
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if failure.is_none() {
            state.last_success = Instant::now();
        }
        state.failure = failure;
        state.failure.is_none()
    }

    /// Returns an error message if the API server has been unreachable for too long.
    pub(crate) fn readiness_error(&self) -> Option<String> {
        self.readiness_error_at(Instant::now())
    }

    fn readiness_error_at(&self, now: Instant) -> Option<String> {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let elapsed = now.saturating_duration_since(state.last_success);
        (elapsed >= UNREACHABLE_AFTER).then(|| {
            let why = state.failure.as_deref().unwrap_or("no request received a response");
            format!("the API server has been unreachable for {} s: {why}", elapsed.as_secs())
        })
    }
}

/// A 5xx, 401 or 429 may come from a load balancer, or from an API server that is unusable.
fn was_processed(status: StatusCode) -> bool {
    !status.is_server_error()
        && !matches!(status, StatusCode::UNAUTHORIZED | StatusCode::TOO_MANY_REQUESTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_api_server_is_reported_after_a_delay() {
        let response = |status: u16| -> Result<Response<()>, &str> {
            Ok(Response::builder().status(status).body(()).unwrap())
        };
        let reachability = Reachability::default();
        for (status, counts) in
            [(401, false), (429, false), (503, false), (200, true), (403, true), (404, true)]
        {
            assert_eq!(reachability.record(&response(status)), counts, "{status}");
        }
        let last_success = Instant::now();
        assert!(!reachability.record(&Err::<Response<()>, _>("no answer within 10 s")));
        assert_eq!(reachability.readiness_error_at(last_success + UNREACHABLE_AFTER / 2), None);
        let message = reachability.readiness_error_at(last_success + UNREACHABLE_AFTER).unwrap();
        assert!(message.contains("for 30 s: no answer within 10 s"), "{message}");
        assert!(reachability.record(&response(409)) && reachability.readiness_error().is_none());
    }
}
