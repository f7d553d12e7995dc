//! Shell. An HTTP client for internal requests, with timeouts and a limit on response size.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::{Method, Request, Response};
use hyper_util::client::legacy::Client;

use super::connector::{Connector, Transport};
use super::url::is_https;
use crate::{ClientTls, ConnectError, HANDSHAKE_TIMEOUT, Tls};

/// The default limit on the size of a response body.
pub const MAX_RESPONSE_BYTES: usize = 64 << 20;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

static PROGRAM: OnceLock<HeaderValue> = OnceLock::new();

/// Names this process in the `User-Agent` of all its requests. Only the first valid name counts.
pub fn set_user_agent(name: &str) {
    if let Ok(name) = HeaderValue::from_str(name) {
        PROGRAM.get_or_init(|| name);
    }
}

/// Why a request got no response. The request may still have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpError {
    /// The response did not arrive within this time.
    #[error("no response within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// The server could not be reached, the connection failed, or the response was invalid.
    #[error("{0}")]
    Unreachable(ConnectError),
}

type Pool = Client<Connector, Full<Bytes>>;

/// An HTTP client for any number of servers. Clones share their connection pools.
#[derive(Clone, Debug)]
pub struct HttpClient {
    plaintext: Arc<Pool>,
    internal: Option<(Tls, Arc<Pool>)>,
    https: Option<Arc<Pool>>,
    connect_timeout: Duration,
    authorization: Option<HeaderValue>,
    preference: Option<&'static str>,
    max_response_bytes: usize,
}

impl HttpClient {
    /// Creates a plaintext client with this timeout for establishing TCP connections.
    #[must_use]
    pub fn new(connect_timeout: Duration) -> Self {
        Self {
            plaintext: new_pool(Transport::Plaintext, connect_timeout),
            internal: None,
            https: None,
            connect_timeout,
            authorization: None,
            preference: None,
            max_response_bytes: MAX_RESPONSE_BYTES,
        }
    }

    /// Makes requests for `http://` URLs use TLS whenever the mode says so. Pooled connections
    /// outlive a change of the settings, and new ones use the current certificates.
    #[must_use]
    pub fn with_internal_tls(self, tls: Tls) -> Self {
        let pool = new_pool(Transport::Internal(tls.clone()), self.connect_timeout);
        Self { internal: Some((tls, pool)), ..self }
    }

    /// Enables `https://` URLs.
    #[must_use]
    pub fn with_tls(self, tls: ClientTls) -> Self {
        Self { https: Some(new_pool(Transport::Https(tls), self.connect_timeout)), ..self }
    }

    /// Makes the client send this `Authorization` header with every request.
    #[must_use]
    pub fn with_authorization(self, authorization: HeaderValue) -> Self {
        Self { authorization: Some(authorization), ..self }
    }

    /// Makes the client send this `Prefer` header, which must be visible ASCII, with every request.
    #[must_use]
    pub fn with_preference(self, preference: &'static str) -> Self {
        Self { preference: Some(preference), ..self }
    }

    /// Replaces the default limit on the size of a response body.
    #[must_use]
    pub fn with_max_response_bytes(self, max_response_bytes: usize) -> Self {
        Self { max_response_bytes, ..self }
    }

    /// Sends a request with a JSON or empty body, and reads the whole response, whatever its
    /// status.
    pub async fn send(
        &self,
        method: Method,
        url: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Response<Bytes>, HttpError> {
        let max_bytes = self.max_response_bytes;
        let response = self.send_within(method, url, body, timeout, max_bytes).await?;
        response.ok_or_else(|| other(format_args!("the response exceeds {max_bytes} bytes")))
    }

    /// Like [`Self::send`], but returns `None` as soon as the response's body exceeds `max_bytes`.
    pub async fn send_within(
        &self,
        method: Method,
        url: &str,
        body: Bytes,
        timeout: Duration,
        max_bytes: usize,
    ) -> Result<Option<Response<Bytes>>, HttpError> {
        let exchange = async {
            let (head, body) = self.request(method, url, body).await?.into_parts();
            match Limited::new(body, max_bytes).collect().await {
                Ok(body) => Ok(Some(Response::from_parts(head, body.to_bytes()))),
                Err(error) if error.is::<LengthLimitError>() => Ok(None),
                Err(error) => Err(unreachable(&*error)),
            }
        };
        let result = tokio::time::timeout(timeout, exchange).await;
        result.unwrap_or(Err(HttpError::Timeout(timeout)))
    }

    /// Sends a GET request, and returns the response as soon as its headers arrive. Neither the
    /// timeout nor the size limit applies to its body.
    pub async fn stream(&self, url: &str, timeout: Duration) -> Result<Response<Body>, HttpError> {
        let response = tokio::time::timeout(timeout, self.request(Method::GET, url, Bytes::new()));
        response.await.unwrap_or(Err(HttpError::Timeout(timeout)))
    }

    async fn request(
        &self,
        method: Method,
        url: &str,
        body: Bytes,
    ) -> Result<Response<Body>, HttpError> {
        let mut request = Request::builder()
            .method(method)
            .uri(url)
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(|error| unreachable(&error))?;
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        if let Some(preference) = self.preference {
            request.headers_mut().insert("prefer", HeaderValue::from_static(preference));
        }
        request.headers_mut().extend(PROGRAM.get().map(|name| (USER_AGENT, name.clone())));
        let response = self.pool(url)?.request(request).await;
        Ok(response.map_err(|error| unreachable(&error))?.map(Body::new))
    }

    fn pool(&self, url: &str) -> Result<&Pool, HttpError> {
        if is_https(url) {
            let cause = "https:// is not supported here; use an http:// URL";
            return self.https.as_deref().ok_or_else(|| other(cause));
        }
        match &self.internal {
            Some((tls, pool)) if tls.mode().dials_tls() => Ok(pool),
            _ => Ok(&self.plaintext),
        }
    }
}

/// Runs the connections of a pool as tasks of the current process.
#[derive(Clone)]
struct Executor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        shell::task::spawn(future);
    }
}

fn new_pool(transport: Transport, timeout: Duration) -> Arc<Pool> {
    let mut builder = Client::builder(Executor);
    Arc::new(builder.pool_idle_timeout(IDLE_TIMEOUT).build(Connector { transport, timeout }))
}

/// Reports the innermost cause, because the outer errors carry no detail.
fn unreachable(mut error: &(dyn std::error::Error + 'static)) -> HttpError {
    while let Some(source) = error.source() {
        error = source;
    }
    if error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse) {
        return other("the server does not speak HTTP (is this the Redis port?)");
    }
    match error.downcast_ref::<io::Error>().map(ConnectError::of) {
        // The kernel accepts connections for a hung process, so with TLS this is how it shows.
        Some(ConnectError::HandshakeTimeout) => HttpError::Timeout(HANDSHAKE_TIMEOUT),
        Some(cause) => HttpError::Unreachable(cause),
        None => other(error),
    }
}

fn other(cause: impl std::fmt::Display) -> HttpError {
    HttpError::Unreachable(ConnectError::Other(cause.to_string()))
}
