//! Shell. Checks the cluster's health, on request and in the background, and serves `GET /health`.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use rebalance::Status;
use resp::commands::Rights;
use serde::Serialize;
use shard_api::health::{Health, Kind, Problem};
use shell::drain::DrainToken;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::access::Need;
use super::redaction::{filter_problems, filter_status};
use super::{Api, status};

/// How long all requests share one check, so that its cost does not grow with their number.
const MAX_CHECK_AGE: Duration = Duration::from_millis(500);
/// How long a check waits for the coordinator before it goes without the status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a health check.
#[derive(Clone, Serialize)]
pub(super) struct Check {
    /// `None` if the coordinator did not respond, which is then one of the problems.
    status: Option<Status>,
    problems: Vec<Problem>,
}

impl Check {
    /// The part of the check that a user may see.
    pub(super) fn visible_to(mut self: Arc<Self>, rights: &Rights) -> Arc<Self> {
        if !Need::Everything.is_met_by(rights) {
            let Self { status, problems } = Arc::make_mut(&mut self);
            if let Some(status) = status {
                filter_status(status, rights);
            }
            filter_problems(problems, rights);
        }
        self
    }
}

/// The latest check. It is locked during the next one, so concurrent requests wait for that.
#[derive(Default)]
pub(super) struct Cache(Mutex<Option<(Instant, Arc<Check>)>>);

impl Cache {
    /// Returns `None` if the latest check has reached that age already.
    async fn time_until_older_than(&self, age: Duration) -> Option<Duration> {
        let elapsed = self.0.lock().await.as_ref()?.0.elapsed();
        age.checked_sub(elapsed).filter(|remaining| !remaining.is_zero())
    }
}

/// Returns a recent check.
pub(super) async fn check(api: &Api) -> Arc<Check> {
    let mut cached = api.0.health.0.lock().await;
    if let Some((at, check)) = &*cached
        && at.elapsed() < MAX_CHECK_AGE
        && !has_become_ready(api, check)
    {
        return Arc::clone(check);
    }
    let status = timeout(STATUS_TIMEOUT, status::cluster_status(api, false)).await;
    let status = status.ok().and_then(Result::ok);
    let problems = status::problems(api, status.as_ref()).await;
    let check = Arc::new(Check { status, problems });
    *cached = Some((Instant::now(), Arc::clone(&check)));
    check
}

/// Whether a check contradicts `/readyz`, for which clients wait before they ask.
fn has_become_ready(api: &Api, check: &Check) -> bool {
    check.problems.iter().any(|problem| problem.kind == Kind::NotReady)
        && api.0.readiness.check(&api.0.tables.borrow()).is_ok()
}

/// Keeps checking, so that the metrics are current and a single request sees how long a problem has
/// lasted. Returns when the drain starts.
pub(crate) async fn monitor(api: Api, interval: Duration, drain: DrainToken) {
    let round = async || {
        check(&api).await;
        sleep(interval).await;
        // A check polls every shard, so one that a request has caused postpones the next.
        while let Some(remaining) = api.0.health.time_until_older_than(interval).await {
            sleep(remaining).await;
        }
        Some(())
    };
    while drain.until_signaled(round()).await.is_some() {}
}

pub(super) async fn get(State(api): State<Api>) -> Response {
    let health = Health::of(&check(&api).await.problems);
    let status = if health.healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, [(header::CACHE_CONTROL, "no-store")], Json(health)).into_response()
}
