//! Shell. The operator's HTTP endpoints for health and metrics.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use net::TcpListener;
use shell::drain::DrainToken;

use crate::metrics::Metrics;

const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Serves requests until shutdown. A standby operator is ready, since it can take over. An operator
/// that cannot reach the API server or reconcile a cluster is not ready. It still passes the
/// liveness probe, because a restart would fix neither and would reset the replacement timers.
pub(crate) async fn serve(listener: TcpListener, metrics: Arc<Metrics>, drain: DrainToken) {
    let routes = Router::new()
        .route("/healthz", get(health))
        .route("/readyz", get(readiness))
        .route("/metrics", get(metrics_text))
        .fallback(async || (StatusCode::NOT_FOUND, "see /healthz, /readyz and /metrics\n"))
        .with_state(metrics);
    net::http::serve(listener, routes, net::http::Security::default(), drain.signaled()).await;
}

async fn health(State(metrics): State<Arc<Metrics>>) -> String {
    metrics
        .readiness_error()
        .map_or_else(|| "ok\n".to_owned(), |failure| format!("alive, but {failure}\n"))
}

async fn readiness(State(metrics): State<Arc<Metrics>>) -> (StatusCode, String) {
    match metrics.readiness_error() {
        None => (StatusCode::OK, "ready\n".to_owned()),
        Some(failure) => (StatusCode::SERVICE_UNAVAILABLE, format!("{failure}\n")),
    }
}

async fn metrics_text(State(metrics): State<Arc<Metrics>>) -> Response {
    match metrics.text() {
        Ok(text) => ([(header::CONTENT_TYPE, METRICS_TYPE)], text).into_response(),
        Err(error) => {
            tracing::warn!(error = format!("{error:#}"), "cannot encode the metrics");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}
