//! Shell. The HTTP client that subcommands use to query and change a running cluster.

use std::env;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use axum::http::{HeaderValue, Method, Response};
use bytes::Bytes;
use net::http::{HttpClient, base_url, is_https};
use net::{Scope, Tls};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use shard_api::{Problem, Secret};

use crate::cluster_api::StatusResponse;
use crate::failure::Failure;
use crate::options::{ClusterOptions, DEFAULT_TLS_URL, DEFAULT_URL};

/// Set in pods, where it makes an `http://` URL use the cluster's internal TLS settings.
const INTERNAL_TLS_VARIABLE: &str = "RINGKV_INTERNAL_TLS_DIR";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// An HTTP client for one cluster.
pub(crate) struct ClusterClient {
    base: String,
    client: HttpClient,
}

impl ClusterClient {
    /// Creates a plaintext client without credentials for the cluster at `url`, without connecting.
    pub(crate) fn new(url: &str) -> Result<Self, Failure> {
        let base = parse_base(url).map_err(Failure::usage)?;
        Ok(Self { base, client: HttpClient::new(CONNECT_TIMEOUT) })
    }

    /// Creates a client with the credentials and TLS settings from command line options.
    pub(crate) fn from_options(options: &ClusterOptions) -> Result<Self, Failure> {
        let Self { base, mut client } = Self::new(&url_of(options).map_err(Failure::usage)?)?;
        if is_https(&base) {
            client = client.with_tls(options.tls.load()?);
        } else if let Some(dir) = env::var_os(INTERNAL_TLS_VARIABLE).filter(|it| !it.is_empty()) {
            let tls = Tls::watch(Path::new(&dir), Scope::Internal).map_err(|error| {
                Failure::unavailable(format!("{INTERNAL_TLS_VARIABLE}: {error}"))
            })?;
            client = client.with_internal_tls(tls);
        }
        if let Some(path) = &options.password_file {
            let password = Secret::read(path).map_err(Failure::unavailable)?;
            client = client.with_authorization(match &options.user {
                Some(user) => basic_authorization(user, &password)?,
                None => password.bearer(),
            });
        }
        Ok(Self { base, client })
    }

    /// Creates a client for reading and writing the cluster's contents in bulk.
    pub(crate) fn bulk(&self) -> bulk::Cluster {
        bulk::Cluster::new(self.base.clone(), self.client.clone())
    }

    /// Adds `--url` to the `ringkv` commands that `text` suggests between backticks. Without it,
    /// they would act on the cluster at the default URL.
    pub(crate) fn address_commands(&self, text: &str) -> String {
        let needs_url = |part: &str| {
            let command = part.strip_prefix("ringkv ").and_then(|it| it.split(' ').next());
            command.is_some_and(|it| !["local", "certs"].contains(&it))
                && !["ringkv import", "ringkv restore"].contains(&part)
                && !part.contains(" --url ")
                && !part.contains('\n')
                && self.base != DEFAULT_URL
        };
        let parts = text.split('`').map(|part| match needs_url(part) {
            true => format!("{part} --url {}", self.base),
            false => part.to_owned(),
        });
        parts.collect::<Vec<_>>().join("`")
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
            Ok(problem) => match bulk::Error::access_denied(&self.base, &problem) {
                Some(error) => error.into(),
                None if status.as_u16() == 503 => Failure::unavailable(problem),
                // The detail explains a refused change. Its fixed title may call shards "servers".
                None if matches!(status.as_u16(), 400 | 409) => {
                    Failure::other(self.address_commands(&problem.detail))
                }
                None => Failure::other(problem),
            },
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
        response.map_err(|cause| bulk::Error::Unreachable { url: self.base.clone(), cause }.into())
    }
}

/// The URL to connect to. A TLS option is never ignored, because the user relies on it.
fn url_of(options: &ClusterOptions) -> Result<String, String> {
    match (&options.url, options.tls.any_given()) {
        (Some(address), option) if !address.contains("://") => {
            let scheme = if option.is_some() { "https" } else { "http" };
            let address = address.trim_end_matches('/');
            match address.rsplit_once(':').map(|(_, port)| port.parse::<u16>()) {
                Some(Ok(_)) => Ok(format!("{scheme}://{address}")),
                _ => Err("--url: expected HOST:PORT, or an http:// or https:// URL".to_owned()),
            }
        }
        (Some(url), Some(option)) if !is_https(&parse_base(url)?) => {
            Err(format!("--{option} has no effect without TLS; use an https:// URL"))
        }
        (Some(url), _) => Ok(url.clone()),
        (None, Some(_)) => Ok(DEFAULT_TLS_URL.to_owned()),
        (None, None) => Ok(DEFAULT_URL.to_owned()),
    }
}

/// The `Authorization` header of a named user.
pub(crate) fn basic_authorization(user: &str, password: &Secret) -> Result<HeaderValue, Failure> {
    if user.contains(':') {
        return Err(Failure::usage(
            "--user takes only a name; put the password in --password-file",
        ));
    }
    Ok(password.basic(user))
}

/// Validates the URL and removes its trailing slash.
fn parse_base(url: &str) -> Result<String, String> {
    if url.contains('@') {
        return Err("--url must not contain credentials; use --user and --password-file".to_owned());
    }
    let base = base_url(url).map(str::to_owned);
    base.ok_or_else(|| format!("--url {url}: expected http://host:port or https://host:port"))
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
    use super::*;
    use crate::options::tls::TlsOptions;

    #[test]
    fn suggested_commands_name_the_cluster_unless_it_is_the_default_one() {
        let text = "see `ringkv local`, or run `ringkv replication-factor 1` first";
        let addressed = |url| ClusterClient::new(url).unwrap().address_commands(text);
        assert_eq!(addressed(DEFAULT_URL), text);
        assert_eq!(addressed("http://kv:1"), text.replace(" 1`", " 1 --url http://kv:1`"));
    }

    #[test]
    fn a_tls_option_changes_the_default_url_and_contradicts_plaintext() {
        let url = |url: Option<&str>, ca_file: Option<&str>| {
            let tls = TlsOptions { ca_file: ca_file.map(Into::into), ..TlsOptions::default() };
            let url = url.map(Into::into);
            url_of(&ClusterOptions { url, password_file: None, user: None, tls })
        };
        assert_eq!(url(None, None), Ok("http://localhost:5000".into()));
        assert_eq!(url(None, Some("ca")), Ok("https://localhost:5000".into()));
        assert_eq!(url(Some("https://kv"), Some("ca")), Ok("https://kv".into()));
        assert!(url(Some(DEFAULT_URL), Some("ca")).unwrap_err().contains("--ca-file"));
        assert_eq!(url(Some("kv:7"), None), Ok("http://kv:7".into()));
        assert_eq!(url(Some("[::1]:7/"), Some("ca")), Ok("https://[::1]:7".into()));
        for bad in ["rediss://kv", "5000", "https:/kv"] {
            assert!(url(Some(bad), Some("ca")).unwrap_err().contains("expected "), "{bad}");
        }
    }

    #[test]
    fn a_url_has_a_scheme_and_a_host() {
        assert_eq!(parse_base("http://localhost:5000/"), Ok("http://localhost:5000".into()));
        for bad in
            ["localhost:5000", "rediss://localhost", "http://", "", "http://a b", "http://h/?a=b"]
        {
            assert!(parse_base(bad).is_err(), "{bad}");
        }
        assert!(!parse_base("http://user:sesame@host").unwrap_err().contains("sesame"));
    }

    #[test]
    fn a_cluster_that_hangs_is_not_reported_as_missing() {
        // The kernel completes connections to a listener that never accepts, as to a paused one.
        let hung = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = ClusterClient::new(&format!("http://{}", hung.local_addr().unwrap())).unwrap();
        let request = client.send(Method::GET, "/status", Bytes::new(), Duration::from_millis(10));
        let failure = block_on(request).unwrap_err();
        assert_eq!(failure.code(), shell::exit::UNAVAILABLE);
        let text = failure.to_string();
        assert!(text.contains("does not respond") && !text.contains("ringkv local"), "{text}");
    }
}
