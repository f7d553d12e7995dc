//! Shell. A shard's HTTP server: health, readiness, metrics and the admin API of `shard_api`.

mod body;
pub(crate) mod long_poll;
mod problem;
pub(crate) mod profile;
mod replica;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Query, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use handoff::OwnershipError;
use net::TcpListener;
use prometheus_client::registry::Registry;
use ring::RingDocument;
use router_protocol::workload::{Cancellation, Workload};
use runner::Supervisor;
use shard_api::{
    Accepted, Access, Change, CountRequest, CountResponse, DeltaQuery, HostNames, Problem,
    TagRequest, TagResponse, Token,
};
use shell::drain::DrainToken;
use store::{HybridClock, Store};
use tokio::sync::oneshot;

use crate::executor::{ControlRequest, ControlSender};
use crate::ownership::{ChangeError, Message, Ownership};
use crate::store_work;
pub(crate) use body::{ApiError, Body};
pub(crate) use replica::{ReplicaApi, check_replica_count, serve_follower};

/// Maximum request body size, unless the route sets its own.
const MAX_BODY_BYTES: usize = 2 << 20;
/// Maximum body size of a change. A change may carry a ring document, which remembers removed
/// shards indefinitely.
const MAX_CHANGE_BODY_BYTES: usize = 32 << 20;
/// Maximum size of a body that lists keys. The caller got the keys from an earlier response, so the
/// size limit of responses applies.
const MAX_KEYS_BODY_BYTES: usize = net::http::MAX_RESPONSE_BYTES;

pub(crate) const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PATHS: &str = "see GET /healthz, /readyz, /metrics and /admin/v1/state";

/// State shared by the request handlers.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) ownership: Ownership,
    pub(crate) store: Store,
    pub(crate) clock: HybridClock,
    /// Sends requests to the data thread.
    pub(crate) control: ControlSender,
    pub(crate) supervisor: Arc<Supervisor>,
    pub(crate) registry: Arc<Registry>,
}

/// Serves requests until the drain signal, then finishes those in flight.
pub(crate) async fn serve(
    listener: TcpListener,
    api: Api,
    extra_routes: Router,
    access: Access,
    drain: DrainToken,
) {
    shard_api::serve(listener, routes(api, extra_routes, access.token), access.tls.into(), drain)
        .await;
}

/// Requires the bearer token on `routes`. Without a token, refuses foreign host names instead.
pub(crate) fn require_token<S: Clone + Send + Sync + 'static>(
    token: Option<Token>,
    routes: Router<S>,
) -> Router<S> {
    match token {
        Some(token) => routes.route_layer(from_fn_with_state(token, check_token)),
        None => routes.route_layer(from_fn(check_host)),
    }
}

#[inline]
fn routes(api: Api, extra_routes: Router, token: Option<Token>) -> Router {
    let change = post(change).layer(DefaultBodyLimit::max(MAX_CHANGE_BODY_BYTES));
    let migrate_tags = post(migrate_tags).layer(DefaultBodyLimit::max(MAX_KEYS_BODY_BYTES));
    let administration = Router::new()
        .route("/admin/v1/state", get(state))
        .route("/admin/v1/busy", get(async || Json(shell::busy::is_busy())))
        .route("/admin/v1/workload", get(workload))
        .route("/admin/v1/cancel", post(cancel))
        .route("/admin/v1/ring", get(ring_document))
        .route("/admin/v1/count", post(count))
        .route("/admin/v1/change", change)
        .route("/admin/v1/migrate-tags", migrate_tags)
        .merge(extra_routes.with_state(()));
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .merge(shard_api::token_route(token.clone()))
        .merge(require_token(token, administration))
        .fallback(async || ApiError::new(404, "no such path", PATHS))
        .method_not_allowed_fallback(async || {
            let detail =
                "use GET to read, POST for changes and counts, and DELETE to end a snapshot";
            ApiError::new(405, "method not allowed", detail)
        })
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .with_state(api)
}

async fn check_host(request: Request, next: Next) -> Result<Response, Problem> {
    HostNames::default().check(&request)?;
    Ok(next.run(request).await)
}

async fn check_token(State(token): State<Token>, request: Request, next: Next) -> Response {
    let given = request.headers().get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
    if given.and_then(shard_api::bearer).is_some_and(|given| token.matches(given)) {
        return next.run(request).await;
    }
    let detail = "the admin API requires the header authorization: Bearer <token>, with the token \
                  from --token-file";
    let mut response = ApiError::new(401, "token required", detail).into_response();
    let scheme = HeaderValue::from_static("Bearer");
    response.headers_mut().insert(header::WWW_AUTHENTICATE, scheme);
    response
}

async fn ready(State(api): State<Api>) -> Response {
    match api.ownership.readiness() {
        Ok(()) => "ready\n".into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
    }
}

async fn workload(State(api): State<Api>) -> Json<Workload> {
    Json(api.supervisor.workload())
}

async fn cancel(State(api): State<Api>, Body(cancellation): Body<Cancellation>) -> Json<usize> {
    Json(api.supervisor.cancel(&cancellation))
}

async fn metrics(State(api): State<Api>) -> Response {
    metrics_text(&api.registry)
}

fn metrics_text(registry: &Registry) -> Response {
    ([(header::CONTENT_TYPE, METRICS_TYPE)], encode_metrics(registry)).into_response()
}

/// Encodes the metrics as OpenMetrics text.
pub(crate) fn encode_metrics(registry: &Registry) -> String {
    let mut text = String::new();
    if let Err(error) = prometheus_client::encoding::text::encode(&mut text, registry) {
        tracing::warn!(%error, "cannot encode metrics");
    }
    text
}

async fn state(
    State(api): State<Api>,
    Query(delta): Query<DeltaQuery>,
) -> Result<Response, ApiError> {
    Ok(delta.respond(&api.ownership.request(Message::State).await?))
}

async fn ring_document(State(api): State<Api>) -> Result<Json<RingDocument>, ApiError> {
    let detail = "this shard has no ring document yet; the coordinator sends the first one";
    let document = api.ownership.request(Message::Ring).await?;
    document.map(Json).ok_or_else(|| ApiError::new(404, "no ring document", detail))
}

/// Responds once the change is durable. The change completes even if the client disconnects.
async fn change(
    State(api): State<Api>,
    Body(request): Body<shard_api::Request>,
) -> Result<Json<Accepted>, ApiError> {
    if let Change::Ring(document) = &request.change
        && let Err(error) = document.validate()
    {
        let refusal = OwnershipError::InvalidRing { reason: error.to_string() };
        return Err(ChangeError::from(refusal).into());
    }
    api.ownership.request(|reply| Message::Change(request, reply)).await?;
    Ok(Json(Accepted {}))
}

/// Responds once the migration's writes are durable.
async fn migrate_tags(
    State(api): State<Api>,
    Body(request): Body<TagRequest>,
) -> Result<Json<TagResponse>, ApiError> {
    let (done, response) = oneshot::channel();
    let _ = api.control.send(ControlRequest::MigrateTags { request, done });
    let response = response.await.map_err(|_| ChangeError::Stopping)?;
    let (response, batch) =
        response.map_err(|failure| ChangeError::Failed(failure.into_text().into_owned()))?;
    store_work::durable(&api.store, batch).await;
    Ok(Json(response))
}

async fn count(
    State(api): State<Api>,
    Body(request): Body<CountRequest>,
) -> Result<Json<CountResponse>, ApiError> {
    let CountRequest { ranges, records_max } = request;
    let (now_ms, records_max) = (api.clock.expiry_now(), records_max.unwrap_or(u64::MAX));
    let counted = store_work::run(move || api.store.count_chunk(&ranges, now_ms, records_max));
    let counted = counted.await.map_err(|error| ChangeError::Failed(error.to_string()))?;
    Ok(Json(counted))
}
