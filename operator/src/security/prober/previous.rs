//! Shell. Tries the operator's login on a router of release 0.6.0 or earlier, which cannot report
//! its users file.

use std::net::SocketAddr;

use crd::names::OPERATOR_USER;
use http::{Method, StatusCode};
use net::http::HttpClient;
use shard_api::Secret;

use super::MAX_WAIT;

/// Whether the router accepts this password. Every release serves the route from memory.
pub(super) async fn accepts_login(
    client: HttpClient,
    address: SocketAddr,
    password: &Secret,
) -> bool {
    let client = client.with_authorization(password.basic(OPERATOR_USER));
    let url = format!("http://{address}/locate?key=a");
    let response = client.send(Method::GET, &url, Vec::new().into(), MAX_WAIT).await;
    let refusals = [StatusCode::UNAUTHORIZED, StatusCode::SERVICE_UNAVAILABLE];
    response.is_ok_and(|it| !refusals.contains(&it.status()))
}
