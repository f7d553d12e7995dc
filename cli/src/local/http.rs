//! Shell. The HTTP API of a local cluster's coordinator. It serves the hosts, and the router, which
//! forwards administrative requests from the public port.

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
use rebalance::{Change, ChangeError, Coordinator, Preview, Status};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shard_api::{Accepted, CopyPorts, HostAddresses, Membership, PortRequest, Problem, Secret};

use super::MAX_SERVERS;
use super::cluster_file::{check_hosts, check_name};
use super::controller::Controller;
use crate::cluster_api::{CopiesOfEach, GoOnWith, Scale, WhichServers};

/// How long a long poll is held if nothing changes.
const MEMBERSHIP_WAIT: Duration = Duration::from_secs(1);
/// Maximum age of the key counts in a response. It is longer during a rebalance, which counting
/// would slow down.
const COUNT_AGE_IDLE: Duration = Duration::from_secs(1);
const COUNT_AGE_MOVING: Duration = Duration::from_secs(5);
const TOO_FEW: &str = "too few shards";

/// The state that all handlers share.
type Api = Arc<Controller>;

/// A JSON response, or an error response.
type Answer<T> = Result<(StatusCode, Json<T>), Refusal>;

/// Builds the coordinator's routes. All of them require the token, if there is one.
pub(super) fn routes(api: Api, token: Option<Secret>) -> Router {
    Router::new()
        .route("/status", get(status))
        .route("/add-server", post(add_server))
        .route("/remove-server", post(remove_server))
        .route("/scale", post(scale))
        .route("/copies", post(copies))
        .route("/plan", get(plan))
        .route("/membership", get(membership))
        .route("/hosts", post(hosts))
        .route("/replica-ports", post(replica_ports))
        .route("/accept-data-loss", post(accept_data_loss))
        .route("/accept-lost-copies", post(accept_lost_copies))
        .route("/hash-tags", post(add_hash_tags))
        .fallback(async || {
            Refusal::new(
                404,
                "no such path",
                "see /status, /plan, /scale, /copies, /add-server, /remove-server, /hash-tags",
            )
        })
        .method_not_allowed_fallback(async || {
            Refusal::new(
                405,
                "method not allowed",
                "use GET for /status and /plan, POST for changes",
            )
        })
        .layer(from_fn(check_origin))
        .layer(from_fn_with_state(token, check_token))
        .with_state(api)
}

async fn check_token(
    State(token): State<Option<Secret>>,
    request: Request,
    next: Next,
) -> Response {
    let header = request.headers().get(header::AUTHORIZATION);
    let given = header.and_then(|value| shard_api::bearer(value.as_bytes()));
    if token.is_none_or(|token| given.is_some_and(|given| token.is(given))) {
        return next.run(request).await;
    }
    let detail = "this port is for the cluster's own processes; use the router's HTTP port";
    let refusal = Refusal::new(401, "token required", detail);
    ([(header::WWW_AUTHENTICATE, "Bearer")], refusal).into_response()
}

async fn check_origin(request: Request, next: Next) -> Result<Response, Refusal> {
    shard_api::check_origin(request.method(), request.uri(), request.headers()).map_err(Refusal)?;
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
) -> Answer<Status> {
    let query = query.map_err(|error| Refusal::bad_request(error.body_text()))?.0;
    let mut status = api.coordinator.status();
    if query.count {
        let moving = status.rebalance.is_some();
        let age = if moving { COUNT_AGE_MOVING } else { COUNT_AGE_IDLE };
        status = api.coordinator.status_counted(age).await;
    }
    Ok((StatusCode::OK, Json(api.with_replicas(&status))))
}

async fn add_server(State(api): State<Api>, body: Result<Bytes, BytesRejection>) -> Answer<Change> {
    let WhichServers { name, count } = parse(body)?;
    if let Some(name) = &name {
        check_name(name, &api.fleet.cluster().servers)
            .map_err(|why| Refusal::new(400, "invalid name", why))?;
    }
    api.change(|coordinator, servers| {
        let wanted = bounded(servers + count.map_or(1, usize::from))?;
        Ok(match count {
            Some(_) => coordinator.set_replicas(wanted)?,
            None => coordinator.add_server(name.as_deref())?,
        })
    })
}

async fn remove_server(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> Answer<Change> {
    let WhichServers { name, count } = parse(body)?;
    api.keep_hosts(api.fleet.cluster().wanted.len().saturating_sub(count.map_or(1, usize::from)))?;
    api.change(|coordinator, servers| match count.map(|count| servers.checked_sub(count.into())) {
        None => Ok(coordinator.remove_server(name.as_deref())?),
        Some(None | Some(0)) => Err(ChangeError::LastServer.into()),
        Some(Some(replicas)) => Ok(coordinator.set_replicas(replicas)?),
    })
}

async fn scale(State(api): State<Api>, body: Result<Bytes, BytesRejection>) -> Answer<Change> {
    let Scale { servers } = parse_some(&body?, "\"servers\", the number of shards")?;
    api.keep_hosts(servers.into())?;
    api.change(|coordinator, _| Ok(coordinator.set_replicas(bounded(servers.into())?)?))
}

async fn copies(State(api): State<Api>, body: Result<Bytes, BytesRejection>) -> Answer<Accepted> {
    let CopiesOfEach { copies } = parse_some(&body?, "\"copies\", the replication factor")?;
    let copies = super::copies(&copies.to_string()).map_err(Refusal::bad_request)?;
    check_hosts(api.fleet.cluster().wanted.len(), copies)
        .map_err(|why| Refusal::new(409, TOO_FEW, format!("{why}; run `ringkv scale 3` first")))?;
    api.fleet.edit(|cluster| cluster.copies = copies).map_err(not_kept)?;
    Ok((StatusCode::ACCEPTED, Json(Accepted {})))
}

#[derive(Deserialize)]
struct PlanQuery {
    replicas: usize,
}

async fn plan(
    State(api): State<Api>,
    query: Result<Query<PlanQuery>, QueryRejection>,
) -> Answer<Preview> {
    let replicas = query.map_err(|error| {
        let why = error.body_text();
        Refusal::bad_request(format!("{why}; expected a number of shards, as in /plan?replicas=5"))
    })?;
    let replicas = bounded(replicas.0.replicas)?;
    Ok((StatusCode::OK, Json(api.coordinator.preview(replicas).await?)))
}

#[derive(Deserialize)]
struct MembershipQuery {
    /// The generation that the client already has.
    after: Option<u64>,
}

async fn membership(
    State(api): State<Api>,
    query: Result<Query<MembershipQuery>, QueryRejection>,
) -> Answer<Membership> {
    let after = query.map_err(|error| Refusal::bad_request(error.body_text()))?.0.after;
    let mut memberships = api.coordinator.watch_membership();
    let news = memberships.wait_for(|membership| {
        membership.as_ref().is_some_and(|membership| Some(membership.generation) != after)
    });
    // On timeout, respond with the unchanged membership, which serves as a heartbeat.
    let _ = tokio::time::timeout(MEMBERSHIP_WAIT, news).await.is_ok();
    let membership = api.coordinator.watch_membership().borrow().clone();
    match membership {
        Some(membership) => Ok((StatusCode::OK, Json(Membership::clone(&membership)))),
        None => Err(ChangeError::Starting.into()),
    }
}

/// A long poll by which hosts find each other. The body holds the addresses that the host knows.
async fn hosts(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> Answer<HostAddresses> {
    let known: HostAddresses = parse_some(&body?, "the address of each host")?;
    let mut cluster = api.fleet.watch();
    let changed = cluster.wait_for(|cluster| api.fleet.host_addresses(cluster) != known);
    let _ = tokio::time::timeout(MEMBERSHIP_WAIT, changed).await.is_ok();
    Ok((StatusCode::OK, Json(api.fleet.host_addresses(&api.fleet.cluster()))))
}

async fn replica_ports(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> Answer<CopyPorts> {
    let request: PortRequest = parse_some(&body?, "the \"host\" and \"shard\" of a replica")?;
    let ports = api.fleet.allocate_ports(request);
    let ports = ports.map_err(|error| Refusal::new(409, "no ports", format!("{error:#}")))?;
    Ok((StatusCode::OK, Json(ports)))
}

async fn accept_data_loss(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> Answer<Accepted> {
    let server = parse_some(&body?, "the \"name\" and \"incarnation\" that /status reports lost")?;
    api.coordinator.accept_data_loss(server)?;
    Ok((StatusCode::ACCEPTED, Json(Accepted {})))
}

async fn accept_lost_copies(
    State(api): State<Api>,
    body: Result<Bytes, BytesRejection>,
) -> Answer<Accepted> {
    let GoOnWith { name, host } =
        parse_some(&body?, "the \"name\" of a shard and the \"host\" of its surviving replica")?;
    let accepted = api.accept_lost_copies(&name, &host).await;
    accepted.map_err(|error| Refusal::new(409, "not accepted", format!("{name}: {error:#}")))?;
    Ok((StatusCode::ACCEPTED, Json(Accepted {})))
}

async fn add_hash_tags(State(api): State<Api>) -> Answer<Accepted> {
    api.coordinator.add_hash_tags();
    Ok((StatusCode::ACCEPTED, Json(Accepted {})))
}

impl Controller {
    /// Rejects a shard count below the replication factor.
    fn keep_hosts(&self, n_servers: usize) -> Result<(), Refusal> {
        check_hosts(n_servers, self.fleet.cluster().copies).map_err(|why| {
            Refusal::new(409, TOO_FEW, format!("{why}; run `ringkv copies 1` first"))
        })
    }

    /// Applies a change, which is given the current desired shard count. Persists the new desired
    /// shards before responding.
    fn change(
        &self,
        ask: impl FnOnce(&Coordinator, usize) -> Result<Change, Refusal>,
    ) -> Answer<Change> {
        let change = ask(&self.coordinator, self.fleet.cluster().wanted.len())?;
        self.fleet.store_wanted(change.to.clone()).map_err(not_kept)?;
        Ok((StatusCode::ACCEPTED, Json(change)))
    }
}

#[allow(clippy::needless_pass_by_value)]
fn not_kept(error: anyhow::Error) -> Refusal {
    tracing::error!(error = format!("{error:#}"), "cannot persist a change");
    Refusal::new(500, "cannot persist the change", format!("{error:#}"))
}

/// Rejects a shard count that is too large for one machine.
fn bounded(servers: usize) -> Result<usize, Refusal> {
    if servers > MAX_SERVERS {
        let detail = format!("`ringkv local` runs at most {MAX_SERVERS} shards, not {servers}");
        return Err(Refusal::new(400, "too many shards for one machine", detail));
    }
    Ok(servers)
}

/// Parses the body as JSON, regardless of its content type. An empty body selects the defaults.
fn parse(body: Result<Bytes, BytesRejection>) -> Result<WhichServers, Refusal> {
    let body = body?;
    if body.trim_ascii().is_empty() {
        return Ok(WhichServers::default());
    }
    let which: WhichServers = parse_some(&body, "a \"name\" (string) or a \"count\" (number)")?;
    if which.name.is_some() && which.count.is_some() {
        return Err(Refusal::bad_request("specify a name or a count, not both"));
    }
    Ok(which)
}

fn parse_some<T: DeserializeOwned>(body: &[u8], fields: &str) -> Result<T, Refusal> {
    // Require an object, because serde would also accept an array of the fields in order.
    let object: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(&shell::text::decode(body)).map_err(|error| {
            Refusal::bad_request(format!(
                "the body is not a JSON object: {error}; expected {fields}"
            ))
        })?;
    serde_json::from_value(object.into()).map_err(|error| {
        Refusal::bad_request(format!("invalid request body: {error}; expected {fields}"))
    })
}

/// A JSON response.
struct Json<T>(T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        json("application/json", &self.0)
    }
}

/// A rejected request, returned as `application/problem+json` (RFC 9457).
#[derive(Debug)]
pub(super) struct Refusal(Problem);

impl Refusal {
    fn new(status: u16, title: &str, detail: impl Into<String>) -> Self {
        Self(Problem { status, title: title.into(), detail: detail.into() })
    }

    fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(400, "bad request", detail)
    }
}

impl From<ChangeError> for Refusal {
    fn from(error: ChangeError) -> Self {
        let (status, title) = match &error {
            ChangeError::UnknownServer { .. } => (404, "unknown shard"),
            ChangeError::NotLost { .. } => (404, "no such loss"),
            ChangeError::AlreadyMember(_) => (409, "already in the ring"),
            ChangeError::BeingRemoved(_) => (409, "being removed"),
            ChangeError::LastServer => (409, "cannot remove the last shard"),
            ChangeError::Replicas(_) => (400, "invalid number of shards"),
            ChangeError::Document(_) => (400, "invalid ring"),
            ChangeError::Starting => (503, "starting"),
        };
        Self::new(status, title, error.to_string())
    }
}

impl From<BytesRejection> for Refusal {
    fn from(error: BytesRejection) -> Self {
        Self::new(error.status().as_u16(), "unreadable body", error.body_text())
    }
}

impl IntoResponse for Refusal {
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
