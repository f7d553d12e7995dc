//! Shell. Tracks whether the API server is reachable, for the readiness probe.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::{Response, StatusCode};
use tokio::time::Instant;

/// The API server counts as unreachable after this long without a usable response. An operator
/// polls the Lease constantly, so it never goes this long without a request.
const SILENT_AFTER: Duration = Duration::from_secs(30);

/// Tracks when the API server last processed a request, even if it rejected it.
#[derive(Debug)]
pub(crate) struct Reach(Mutex<State>);

#[derive(Debug)]
struct State {
    heard: Instant,
    /// The latest failure since then.
    failure: Option<String>,
}

impl Default for Reach {
    fn default() -> Self {
        Self(Mutex::new(State { heard: Instant::now(), failure: None }))
    }
}

impl Reach {
    /// Records the result of a request. Returns false if the API server did not process it.
    pub(crate) fn note<B, E: std::fmt::Display>(&self, result: &Result<Response<B>, E>) -> bool {
        let failure = match result {
            Ok(answer) if got_through(answer.status()) => None,
            Ok(answer) => Some(format!("the last response was {}", answer.status())),
            Err(error) => Some(error.to_string()),
        };
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if failure.is_none() {
            state.heard = Instant::now();
        }
        state.failure = failure;
        state.failure.is_none()
    }

    /// Returns an error message if the API server has been unreachable for too long.
    pub(crate) fn trouble(&self) -> Option<String> {
        self.trouble_at(Instant::now())
    }

    fn trouble_at(&self, now: Instant) -> Option<String> {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let silent = now.saturating_duration_since(state.heard);
        (silent >= SILENT_AFTER).then(|| {
            let why = state.failure.as_deref().unwrap_or("no request received a response");
            format!("the API server has been unreachable for {} s: {why}", silent.as_secs())
        })
    }
}

/// The excluded statuses may come from a load balancer, or from an API server that is unusable.
fn got_through(status: StatusCode) -> bool {
    !status.is_server_error()
        && !matches!(status, StatusCode::UNAUTHORIZED | StatusCode::TOO_MANY_REQUESTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_api_server_is_reported_after_a_delay() {
        let answer = |status: u16| -> Result<Response<()>, &str> {
            Ok(Response::builder().status(status).body(()).unwrap())
        };
        let reach = Reach::default();
        for (status, counts) in
            [(401, false), (429, false), (503, false), (200, true), (403, true), (404, true)]
        {
            assert_eq!(reach.note(&answer(status)), counts, "{status}");
        }
        let heard = Instant::now();
        assert!(!reach.note(&Err::<Response<()>, _>("no answer within 10 s")));
        assert_eq!(reach.trouble_at(heard + SILENT_AFTER / 2), None);
        let trouble = reach.trouble_at(heard + SILENT_AFTER).unwrap();
        assert!(trouble.contains("for 30 s: no answer within 10 s"), "{trouble}");
        assert!(reach.note(&answer(409)) && reach.trouble().is_none());
    }
}
