//! Shell. The HTTP client that subcommands use to query and change a running cluster.

use std::time::Duration;

use anyhow::Context;
use axum::http::{Method, Response};
use bytes::Bytes;
use net::http::{HttpClient, HttpError, base_url};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use shard_api::{Problem, Secret};

use crate::cluster_api::StatusResponse;
use crate::failure::Failure;
use crate::options::ClusterOptions;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// An HTTP client for one cluster.
pub(crate) struct ClusterClient {
    base: String,
    client: HttpClient,
}

impl ClusterClient {
    /// Creates a client for the cluster at `url`, without connecting.
    pub(crate) fn new(url: &str) -> Result<Self, Failure> {
        let base = parse_base(url).map_err(Failure::usage)?;
        Ok(Self { base, client: HttpClient::new(CONNECT_TIMEOUT) })
    }

    /// Creates a client from command line options, including the password if one is given.
    pub(crate) fn from_options(options: &ClusterOptions) -> Result<Self, Failure> {
        let client = Self::new(&options.url)?;
        let Some(path) = &options.password_file else { return Ok(client) };
        let password = Secret::read(path).map_err(Failure::unavailable)?;
        Ok(Self { client: client.client.with_authorization(password.bearer()), ..client })
    }

    pub(crate) fn url(&self) -> &str {
        &self.base
    }

    /// Creates a client for reading and writing the cluster's contents in bulk.
    pub(crate) fn bulk(&self) -> bulk::Cluster {
        bulk::Cluster::new(self.base.clone(), self.client.clone())
    }

    /// Sends a GET request and parses the JSON response.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.request(Method::GET, path, Bytes::new()).await
    }

    /// Fetches the cluster status from `path`.
    pub(crate) async fn status(&self, path: &str) -> Result<StatusResponse, Failure> {
        let json: Value = self.get(path).await?;
        let parsed = StatusResponse::try_from(json);
        parsed.map_err(|error| Failure::other(format!("invalid response from {path}: {error}")))
    }

    /// Sends a POST request and parses the JSON response.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Failure> {
        let body = serde_json::to_vec(body).context("cannot encode the request")?;
        self.request(Method::POST, path, body.into()).await
    }

    /// Whether a GET request for `path` succeeds.
    pub(crate) async fn is_ok(&self, path: &str) -> bool {
        let response = self.send(Method::GET, path, Bytes::new(), PROBE_TIMEOUT).await;
        response.is_ok_and(|response| response.status().is_success())
    }

    async fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, Failure> {
        let response = self.send(method, path, body, REQUEST_TIMEOUT).await?;
        let (status, body) = (response.status(), response.into_body());
        if status.is_success() {
            return serde_json::from_slice(&body).map_err(|error| {
                Failure::other(format!(
                    "invalid response from {}{path} (is this a ringkv cluster?): {error}",
                    self.base
                ))
            });
        }
        Err(match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) if status.as_u16() == 401 => Failure::other(format!(
                "{}: {}; pass the cluster's password with --password-file",
                self.base, problem.title
            )),
            Ok(problem) if status.as_u16() == 503 => Failure::unavailable(problem),
            Ok(problem) => Failure::other(problem),
            Err(_) => Failure::other(format!("{}{path} returned {status}", self.base)),
        })
    }

    /// Sends a request and returns the response, whatever its status code.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Response<Bytes>, Failure> {
        let url = format!("{}{path}", self.base);
        let response = self.client.send(method, &url, body, timeout).await;
        response.map_err(|error| self.unreachable(&error))
    }

    fn unreachable(&self, error: &HttpError) -> Failure {
        Failure::unavailable(format!(
            "no cluster at {}: {error}; start one with `ringkv local`, or check --url",
            self.base
        ))
    }
}

/// Validates the URL and removes its trailing slash.
fn parse_base(url: &str) -> Result<String, String> {
    if url.contains('@') {
        return Err("--url must not contain credentials; use --password-file".to_owned());
    }
    let base = base_url(url).map(str::to_owned);
    base.ok_or_else(|| format!("--url {url}: expected http://host:port"))
}

/// Runs a future to completion on a new single-threaded runtime.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    runtime.block_on(future)
}

#[cfg(test)]
mod tests {
    use super::parse_base;

    #[test]
    fn a_url_is_plain_http_with_a_host() {
        assert_eq!(parse_base("http://localhost:5000/"), Ok("http://localhost:5000".into()));
        for bad in
            ["localhost:5000", "https://localhost", "http://", "", "http://a b", "http://h/?a=b"]
        {
            assert!(parse_base(bad).is_err(), "{bad}");
        }
        assert!(!parse_base("http://user:sesame@host").unwrap_err().contains("sesame"));
    }
}
