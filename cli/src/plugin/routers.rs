//! Shell. Reaches one of a cluster's routers, and switches to another if that one goes away.

use std::net::SocketAddr;
use std::time::Duration;

use axum::http::{Method, Response, StatusCode};
use bytes::Bytes;
use crd::names::{Component, ROUTER_HTTP_PORT};
use net::http::{HttpClient, HttpError};
use serde::de::DeserializeOwned;
use shard_api::Problem;
use tokio::sync::Mutex;

use super::cluster::Cluster;
use super::forward::Forward;
use super::login::{Login, LoginOptions};
use super::resource;
use crate::cluster_client::basic_authorization;
use crate::failure::Failure;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Leaves the shards time to count their keys.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Forwards a local port to a running router, other than `failed` if possible.
pub(super) async fn forward(
    cluster: &Cluster,
    port: u16,
    failed: Option<&str>,
) -> Result<Forward, Failure> {
    let selector = format!("--selector={}", cluster.names().selector_text(Component::Router));
    let kubectl = &cluster.kubectl;
    let pods = kubectl.list(&["pods", &selector]).await?;
    let Some(first) = resource::choose_router(&pods, failed) else {
        let pods = kubectl.command_line(&format!("get pods {selector}"));
        return Err(Failure::unavailable(format!("no router is running; see `{pods}`")));
    };
    // A pod on a dead node looks ready for a while.
    match (Forward::open(kubectl, first, port).await, resource::choose_router(&pods, Some(first))) {
        (Err(_), Some(second)) if second != first => Forward::open(kubectl, second, port).await,
        (result, _) => result,
    }
}

/// A client for the HTTP API of a cluster's routers.
pub(super) struct Routers {
    cluster: Cluster,
    client: HttpClient,
    scheme: &'static str,
    link: Mutex<Link>,
}

enum Link {
    /// Holds the name of the router that failed last.
    Closed(Option<String>),
    Open(Box<Forward>),
}

impl Routers {
    /// Gathers the credentials, without connecting.
    pub(super) async fn new(cluster: &Cluster, login: &LoginOptions) -> Result<Self, Failure> {
        let Login { user, password, tls, .. } = &login.resolve(cluster).await?;
        let (mut client, mut scheme) = (HttpClient::new(CONNECT_TIMEOUT), "http");
        if let Some(tls) = tls {
            (client, scheme) = (client.with_tls(tls.load()?), "https");
        }
        if let Some(password) = password {
            client = client.with_authorization(match user {
                Some(user) => basic_authorization(user, password)?,
                None => password.bearer(),
            });
        }
        Ok(Self { cluster: cluster.clone(), client, scheme, link: Mutex::new(Link::Closed(None)) })
    }

    /// Sends a GET request and parses the JSON response.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        let response = self.send(path, REQUEST_TIMEOUT).await?;
        let (status, body) = (response.status(), response.body());
        if status.is_success() {
            let invalid = |error| Failure::other(format!("invalid response from {path}: {error}"));
            return serde_json::from_slice(body).map_err(invalid);
        }
        let problem = serde_json::from_slice::<Problem>(body);
        let problem = problem.map_or_else(|_| status.to_string(), |it| it.to_string());
        Err(match status {
            StatusCode::UNAUTHORIZED => Failure::other(
                "the router refused the login; check --user and --password-file, and allow two \
                 minutes for a changed Secret to take effect",
            ),
            StatusCode::FORBIDDEN => Failure::other(format!(
                "{problem}; pass --user, or get permission to read Secret {}, which the plugin \
                 uses by default",
                self.cluster.names().operator_login_secret()
            )),
            StatusCode::NOT_FOUND | StatusCode::CONFLICT => Failure::other(format!(
                "the routers do not serve {path}; upgrade the cluster to the plugin's version"
            )),
            StatusCode::SERVICE_UNAVAILABLE => Failure::unavailable(problem),
            _ => Failure::other(problem),
        })
    }

    /// Sends a GET request, and returns the response whatever its status. If there is none within
    /// `limit`, tries once more through a new port-forward.
    pub(super) async fn send(
        &self,
        path: &str,
        limit: Duration,
    ) -> Result<Response<Bytes>, Failure> {
        let mut may_retry = true;
        loop {
            let address = self.address().await?;
            let url = format!("{}://{address}{path}", self.scheme);
            let cause = match self.client.send(Method::GET, &url, Bytes::new(), limit).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            self.close(address).await;
            if !std::mem::take(&mut may_retry) {
                let remedy = match &cause {
                    HttpError::Unreachable(cause) => bulk::tls_remedy(cause, "--"),
                    HttpError::Timeout(_) => None,
                };
                let remedy = remedy.as_deref().unwrap_or("check the routers' logs");
                return Err(Failure::unavailable(format!("no router responds: {cause}; {remedy}")));
            }
        }
    }

    async fn address(&self) -> Result<SocketAddr, Failure> {
        let mut link = self.link.lock().await;
        let failed = match &mut *link {
            Link::Open(forward) => match forward.is_open() {
                true => return Ok(forward.address),
                false => Some(forward.pod.clone()),
            },
            Link::Closed(failed) => failed.clone(),
        };
        let forward = Box::pin(forward(&self.cluster, ROUTER_HTTP_PORT, failed.as_deref())).await?;
        let address = forward.address;
        *link = Link::Open(Box::new(forward));
        Ok(address)
    }

    /// Ends the port-forward at `address`, unless a concurrent request has already replaced it.
    async fn close(&self, address: SocketAddr) {
        let mut link = self.link.lock().await;
        if let Link::Open(forward) = &*link
            && forward.address == address
        {
            *link = Link::Closed(Some(forward.pod.clone()));
        }
    }
}
