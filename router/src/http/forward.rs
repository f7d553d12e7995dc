//! Shell. Forwards admin requests to the coordinator. On Kubernetes, suggests a kubectl command.

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use net::http::HttpClient;
use rebalance::MemberChange;

use super::routes::{ADMINISTRATION, Routes};
use super::{Administration, Api, HttpError};
#[cfg(feature = "kubernetes")]
use crate::kubernetes;

/// Maximum size of an admin request's body.
const MAX_BODY_BYTES: usize = 64 * 1024;
/// Timeout for connecting to the coordinator.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for the coordinator's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default()
        .route(Method::POST, "/add-shard", ADMINISTRATION, forward)
        .route(Method::POST, "/remove-shard", ADMINISTRATION, forward)
        .route(Method::POST, "/scale", ADMINISTRATION, forward)
        .route(Method::POST, "/balance", ADMINISTRATION, forward)
        .route(Method::POST, "/cancel-balance", ADMINISTRATION, forward)
        .route(Method::POST, "/replication-factor", ADMINISTRATION, forward)
        .route(Method::POST, "/colocate", ADMINISTRATION, forward)
        .route(Method::POST, "/accept-lost-replicas", ADMINISTRATION, forward)
        .route(Method::POST, "/accept-data-loss", ADMINISTRATION, forward)
        .route(Method::POST, "/hash-tags", ADMINISTRATION, forward)
        .route(Method::POST, "/add-server", ADMINISTRATION, forward)
        .route(Method::POST, "/remove-server", ADMINISTRATION, forward)
        .limit_bodies(MAX_BODY_BYTES)
}

/// Forwards a request to the coordinator unchanged, and relays the response.
async fn forward(
    State(api): State<Api>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Result<Response, HttpError> {
    match &api.0.administration {
        Administration::Coordinator(coordinator) => {
            let path = uri.path_and_query().map_or("/", |path| path.as_str());
            let response = call_coordinator(&api, coordinator, method, path, body).await?;
            // The audit log names the shards that join or leave.
            let change = serde_json::from_slice::<MemberChange>(response.body()).ok();
            Ok((change.map(Extension), relay(response)).into_response())
        }
        #[cfg(feature = "kubernetes")]
        Administration::Kubernetes { cluster, observed, .. } => {
            let observed = observed.borrow().clone();
            let detail = kubernetes::advice(cluster, &observed, uri.path(), &body);
            Err(HttpError::new(StatusCode::CONFLICT, "changed with kubectl", detail))
        }
    }
}

/// Sends a request to the coordinator. `path` includes the query.
pub(super) async fn call_coordinator(
    api: &Api,
    coordinator: &str,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<Response<Bytes>, HttpError> {
    let is_change = method == Method::POST;
    let mut client =
        HttpClient::new(CONNECT_TIMEOUT).with_internal_tls(api.0.security.internal.clone());
    if let Some(token) = &api.0.access.token {
        client = client.with_authorization(token.primary().bearer());
    }
    let response =
        client.send(method, &format!("{coordinator}{path}"), body, RESPONSE_TIMEOUT).await;
    response.map_err(|cause| {
        let mut detail = format!(
            "cannot reach the coordinator at {coordinator}: {cause}; keys are still served"
        );
        if is_change {
            detail.push_str("; once it is back, check /status to see if the change was accepted");
        }
        HttpError::new(StatusCode::BAD_GATEWAY, "coordinator unavailable", detail)
    })
}

/// Converts the coordinator's response for the client, dropping all headers but the content type.
pub(super) fn relay(response: Response<Bytes>) -> Response {
    let (head, body) = response.into_parts();
    let format = head.headers.get(header::CONTENT_TYPE).cloned();
    let format = format.unwrap_or_else(|| HeaderValue::from_static("application/octet-stream"));
    let mut response = (head.status, body).into_response();
    response.headers_mut().insert(header::CONTENT_TYPE, format);
    response
}
