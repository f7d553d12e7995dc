//! Shell. The HTTP API of a local cluster's coordinator. Its clients are the hosts and the router.
//! The router forwards administrative requests from the public port.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, QueryRejection};
use axum::extract::{Query, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use rebalance::{
    CANCEL_BALANCE, ChangeError, Coordinator, MemberChange, Preview, PreviewRequest, Status,
};
use ring::DatabaseSet;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shard_api::{
    Accepted, DeltaQuery, HostAddresses, HostNames, PortRequest, Problem, ReplicaPorts, Token,
};
use shell::rng::{OsRng, Rng as _};

use super::MAX_SHARDS;
use super::cluster_file::{check_hosts, check_name};
use super::controller::Controller;
use crate::cluster_api::{
    AcceptLostReplicasRequest, BalanceResponse, ReplicationRequest, ScaleRequest, ShardSelector,
};

/// How long a long poll is held if nothing changes.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request waits for a colocation. The router waits longer for the response.
const MAX_COLOCATION_TIME: Duration = Duration::from_secs(25);
const TOO_FEW: &str = "too few servers";

/// The state that all handlers share.
type Api = Arc<Controller>;

type ApiResult<T> = Result<(StatusCode, Json<T>), ApiError>;

/// Builds the coordinator's routes. All of them require the token. Without one, they refuse
/// foreign host names instead.
pub(super) fn routes(api: Api, token: Option<Token>) -> Router {
    Router::new()
        .route("/status", get(status))
        .route("/add-shard", post(add_shard))
        .route("/remove-shard", post(remove_shard))
        .route("/scale", post(scale))
        .route("/balance", post(balance))
        .route("/cancel-balance", post(cancel_balance))
        .route("/replication-factor", post(set_replication_factor))
        .route("/colocate", post(colocate))
        .route("/plan", get(plan))
        .route("/membership", get(membership))
        .route("/hosts", post(hosts))
        .route("/replica-ports", post(replica_ports))
        .route("/accept-data-loss", post(accept_data_loss))
        .route("/accept-lost-replicas", post(accept_lost_replicas))
        .route("/hash-tags", post(confirm_hash_tags))
        .route("/add-server", post(add_shard))
        .route("/remove-server", post(remove_shard))
        .fallback(async || {
            ApiError::new(
                404,
                "no such path",
                "see /status, /plan, /scale, /balance, /replication-factor, /add-shard, \
                 /remove-shard, /hash-tags",
            )
        })
        .method_not_allowed_fallback(async || {
            ApiError::new(
                405,
                "method not allowed",
                "use GET for /status and /plan, POST for changes",
            )
        })
        .layer(from_fn(check_origin))
        .layer(from_fn_with_state(token, check_token))
        .with_state(api)
}

async fn check_token(State(token): State<Option<Token>>, request: Request, next: Next) -> Response {
    if token.is_none()
        && let Err(problem) = HostNames::default().check(&request)
    {
        return problem.into_response();
    }
    let header = request.headers().get(header::AUTHORIZATION);
    let given = header.and_then(|value| shard_api::bearer(value.as_bytes()));
    if token.is_none_or(|token| given.is_some_and(|given| token.matches(given))) {
        return next.run(request).await;
    }
    let detail = "this port is for the cluster's own processes; use the router's HTTP port";
    let error = ApiError::new(401, "token required", detail);
    ([(header::WWW_AUTHENTICATE, "Bearer")], error).into_response()
}

async fn check_origin(request: Request, next: Next) -> Result<Response, ApiError> {
    shard_api::check_origin(request.method(), request.uri(), request.headers())
        .map_err(ApiError)?;
    Ok(next.run(request).await)
}

#[derive(Deserialize)]
struct StatusQuery {
    /// Whether to refresh the key counts.
    #[serde(default = "yes")]
    count: bool,
}

const fn yes() -> bool {
    true
}

async fn status(
    State(api): State<Api>,
    query: Result<Query<StatusQuery>, QueryRejection>,
) -> ApiResult<Status> {
    let query = query.map_err(|error| ApiError::bad_request(error.body_text()))?.0;
    let mut status = api.coordinator.status();
    if query.count {
        status = api.coordinator.status_counted(status.max_count_age()).await;
    }
    Ok((StatusCode::OK, Json(api.with_replicas(&status))))
}

async fn add_shard(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> ApiResult<MemberChange> {
    let ShardSelector { name, count } = parse_selector(body)?;
    if let Some(name) = &name {
        check_name(name, &api.fleet.cluster().hosts)
            .map_err(|reason| ApiError::new(400, "impossible name", reason))?;
    }
    api.change(|coordinator, shards| {
        let desired = check_max_shards(shards + count.map_or(1, usize::from))?;
        Ok(match count {
            Some(_) => coordinator.set_shard_count(desired)?,
            None => coordinator.add_shard(name.as_deref())?,
        })
    })
}

async fn remove_shard(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> ApiResult<MemberChange> {
    let ShardSelector { name, count } = parse_selector(body)?;
    api.check_shard_count(
        api.fleet.cluster().desired.len().saturating_sub(count.map_or(1, usize::from)),
    )?;
    api.change(|coordinator, shards| match count.map(|count| shards.checked_sub(count.into())) {
        None => Ok(coordinator.remove_shard(name.as_deref())?),
        Some(None | Some(0)) => Err(ChangeError::LastShard.into()),
        Some(Some(desired)) => Ok(coordinator.set_shard_count(desired)?),
    })
}

async fn scale(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> ApiResult<MemberChange> {
    let ScaleRequest { shards, force } = parse_json(&body?, "\"shards\", the number of shards")?;
    api.check_shard_count(shards.into())?;
    api.change(|coordinator, _| {
        let shard_count = check_max_shards(shards.into())?;
        coordinator.force_scale_in(force.then_some(shard_count));
        Ok(coordinator.set_shard_count(shard_count)?)
    })
}

/// Joins a request that is still waiting, so that neither replaces the other.
async fn balance(State(api): State<Api>) -> ApiResult<BalanceResponse> {
    let new_id = || format!("{:016x}", OsRng.next_u64());
    let pending = api.coordinator.pending_balance().filter(|id| !id.starts_with(CANCEL_BALANCE));
    let request = pending.unwrap_or_else(new_id);
    api.coordinator.request_balance(request.clone())?;
    Ok((StatusCode::ACCEPTED, Json(BalanceResponse { request })))
}

async fn cancel_balance(State(api): State<Api>) -> ApiResult<BalanceResponse> {
    let request = format!("{CANCEL_BALANCE}-{:016x}", OsRng.next_u64());
    api.coordinator.request_balance(request.clone())?;
    Ok((StatusCode::ACCEPTED, Json(BalanceResponse { request })))
}

async fn set_replication_factor(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> ApiResult<Accepted> {
    let ReplicationRequest { replication_factor } =
        parse_json(&body?, "\"replication_factor\", the replication factor")?;
    let factor = super::replication_factor(&replication_factor.to_string())
        .map_err(ApiError::bad_request)?;
    check_hosts(api.fleet.cluster().desired.len(), factor).map_err(|reason| {
        ApiError::new(409, TOO_FEW, format!("{reason}; run `ringkv scale 3` first"))
    })?;
    api.fleet.edit(|cluster| cluster.replication_factor = factor).map_err(persist_error)?;
    Ok((StatusCode::ACCEPTED, Json(Accepted {})))
}

#[derive(Deserialize)]
struct ColocationRequest {
    databases: DatabaseSet,
}

/// Colocates empty databases, as a restore asks. A request that fails is withdrawn.
async fn colocate(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> ApiResult<Accepted> {
    let ColocationRequest { databases } = parse_json(&body?, "\"databases\", a list of numbers")?;
    let request = |all: DatabaseSet| {
        api.fleet.edit(|cluster| cluster.colocated_databases = all).map_err(persist_error)?;
        api.coordinator.set_colocated(Some(all));
        Ok::<_, ApiError>(())
    };
    let before = api.fleet.cluster().colocated_databases;
    request(before | databases)?;
    let mut statuses = api.coordinator.watch_status();
    let done = statuses.wait_for(|status| {
        let colocated = status.colocated_databases.iter().map(|it| it.database).collect();
        (databases - colocated).is_empty() && !status.is_colocation_pending
    });
    if tokio::time::timeout(MAX_COLOCATION_TIME, done).await.is_ok_and(|done| done.is_ok()) {
        return Ok((StatusCode::OK, Json(Accepted {})));
    }
    request(api.fleet.cluster().colocated_databases - (databases - before))?;
    let detail = "a database has keys, or the cluster is rebalancing; see `ringkv status`";
    Err(ApiError::new(409, "not colocated", detail))
}

async fn plan(
    State(api): State<Api>,
    query: Result<Query<PreviewRequest>, QueryRejection>,
) -> ApiResult<Preview> {
    let Query(request) = query.map_err(|error| {
        ApiError::bad_request(format!("{}; {}", error.body_text(), PreviewRequest::USAGE))
    })?;
    request.shards.map(check_max_shards).transpose()?;
    let mut preview = api.coordinator.preview(request).await?;
    preview.refused.extend(api.check_shard_count(preview.to).err().map(|it| it.0.detail));
    Ok((StatusCode::OK, Json(preview)))
}

#[derive(Deserialize)]
struct MembershipQuery {
    /// The generation that the client already has.
    after: Option<u64>,
}

async fn membership(
    State(api): State<Api>,
    query: Result<Query<MembershipQuery>, QueryRejection>,
    Query(delta): Query<DeltaQuery>,
) -> Result<Response, ApiError> {
    let after = query.map_err(|error| ApiError::bad_request(error.body_text()))?.0.after;
    // Shards also read the membership, but only routers wait for changes.
    if after.is_some() {
        api.routers.record();
    }
    let mut memberships = api.coordinator.watch_membership();
    let changed = memberships.wait_for(|membership| {
        membership.as_ref().is_some_and(|membership| Some(membership.generation) != after)
    });
    // On timeout, respond with the unchanged membership, which serves as a heartbeat.
    let _ = tokio::time::timeout(LONG_POLL_TIMEOUT, changed).await.is_ok();
    let membership = api.coordinator.watch_membership().borrow().clone();
    match membership {
        Some(membership) => Ok(delta.respond(&*membership)),
        None => Err(ChangeError::Starting.into()),
    }
}

/// A long poll by which hosts find each other. The body holds the addresses that the caller knows,
/// and the response waits until the current ones differ.
async fn hosts(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> ApiResult<HostAddresses> {
    let known: HostAddresses = parse_json(&body?, "the address of each host")?;
    let mut cluster = api.fleet.watch();
    let changed = cluster.wait_for(|cluster| api.fleet.host_addresses(cluster) != known);
    let _ = tokio::time::timeout(LONG_POLL_TIMEOUT, changed).await.is_ok();
    Ok((StatusCode::OK, Json(api.fleet.host_addresses(&api.fleet.cluster()))))
}

async fn replica_ports(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> ApiResult<ReplicaPorts> {
    let request: PortRequest = parse_json(&body?, "the \"host\" and \"shard\" of a replica")?;
    let ports = api.fleet.allocate_ports(request);
    let ports = ports.map_err(|error| ApiError::new(409, "no ports", format!("{error:#}")))?;
    Ok((StatusCode::OK, Json(ports)))
}

async fn accept_data_loss(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> ApiResult<Accepted> {
    let shard = parse_json(&body?, "the \"name\" and \"incarnation\" that /status reports lost")?;
    api.coordinator.accept_data_loss(shard)?;
    Ok((StatusCode::ACCEPTED, Json(Accepted {})))
}

async fn accept_lost_replicas(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> ApiResult<Accepted> {
    let AcceptLostReplicasRequest { name, host } =
        parse_json(&body?, "the \"name\" of a shard and the \"host\" of its surviving replica")?;
    let accepted = api.accept_lost_replicas(&name, &host).await;
    accepted.map_err(|error| ApiError::new(409, "not accepted", format!("{name}: {error:#}")))?;
    Ok((StatusCode::ACCEPTED, Json(Accepted {})))
}

/// Every cluster that serves clients has hash tags.
async fn confirm_hash_tags() -> ApiResult<Accepted> {
    Ok((StatusCode::ACCEPTED, Json(Accepted {})))
}

impl Controller {
    /// Rejects a shard count below the replication factor.
    fn check_shard_count(&self, n_shards: usize) -> Result<(), ApiError> {
        check_hosts(n_shards, self.fleet.cluster().replication_factor).map_err(|reason| {
            ApiError::new(
                409,
                TOO_FEW,
                format!("{reason}; run `ringkv replication-factor 1` first"),
            )
        })
    }

    /// Calls `apply` with the coordinator and the current number of desired shards. Persists the
    /// new desired shards before responding.
    fn change(
        &self,
        apply: impl FnOnce(&Coordinator, usize) -> Result<MemberChange, ApiError>,
    ) -> ApiResult<MemberChange> {
        let change = apply(&self.coordinator, self.fleet.cluster().desired.len())?;
        self.fleet.store_desired(change.to.clone()).map_err(persist_error)?;
        Ok((StatusCode::ACCEPTED, Json(change)))
    }
}

#[allow(clippy::needless_pass_by_value)]
fn persist_error(error: anyhow::Error) -> ApiError {
    tracing::error!(error = format!("{error:#}"), "cannot persist a change");
    ApiError::new(500, "the change could not be kept", format!("{error:#}"))
}

/// Rejects a shard count that is too large for one machine.
fn check_max_shards(shards: usize) -> Result<usize, ApiError> {
    if shards > MAX_SHARDS {
        let detail = format!("`ringkv local` runs at most {MAX_SHARDS} shards, not {shards}");
        return Err(ApiError::new(400, "too many servers for one machine", detail));
    }
    Ok(shards)
}

/// Parses the body as JSON, regardless of its content type. An empty body selects the defaults.
fn parse_selector(body: Result<Bytes, BytesRejection>) -> Result<ShardSelector, ApiError> {
    let body = body?;
    if body.trim_ascii().is_empty() {
        return Ok(ShardSelector::default());
    }
    let selector: ShardSelector = parse_json(&body, "a \"name\" (string) or a \"count\" (number)")?;
    if selector.name.is_some() && selector.count.is_some() {
        return Err(ApiError::bad_request("specify a name or a count, not both"));
    }
    Ok(selector)
}

fn parse_json<T: DeserializeOwned>(body: &[u8], fields: &str) -> Result<T, ApiError> {
    let text = shell::text::decode(body)
        .map_err(|error| ApiError::bad_request(format!("invalid request body: {error}")))?;
    // Require an object, because serde would also accept an array of the fields in order.
    let object: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(&text).map_err(|error| {
            ApiError::bad_request(format!(
                "the body is not a JSON object: {error}; expected {fields}"
            ))
        })?;
    serde_json::from_value(object.into()).map_err(|error| {
        ApiError::bad_request(format!("invalid request body: {error}; expected {fields}"))
    })
}

struct Json<T>(T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        json("application/json", &self.0)
    }
}

/// A rejected request, returned as `application/problem+json` (RFC 9457).
#[derive(Debug)]
pub(super) struct ApiError(Problem);

impl ApiError {
    fn new(status: u16, title: &str, detail: impl Into<String>) -> Self {
        Self(Problem { status, title: title.into(), detail: detail.into() })
    }

    fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(400, "bad request", detail)
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        Self(error.into())
    }
}

impl From<BytesRejection> for ApiError {
    fn from(error: BytesRejection) -> Self {
        Self::new(error.status().as_u16(), "unreadable body", error.body_text())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.status).unwrap_or(StatusCode::BAD_REQUEST);
        (status, json("application/problem+json", &self.0)).into_response()
    }
}

fn json(content_type: &'static str, document: &impl Serialize) -> Response {
    match serde_json::to_vec(document) {
        Ok(mut body) => {
            body.push(b'\n');
            ([(header::CONTENT_TYPE, content_type)], body).into_response()
        }
        Err(error) => {
            tracing::error!(%error, "cannot serialize a response");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

#[cfg(test)]
mod tests;
