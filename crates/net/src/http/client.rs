//! Shell. An HTTP client for internal requests, with timeouts and a limit on response size.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;

use super::connector::Connector;

/// The default limit on the size of a response body.
pub const MAX_RESPONSE_BYTES: usize = 64 << 20;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a request got no response. The request may still have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpError {
    /// The response did not arrive within this time.
    #[error("no response within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// The server could not be reached, the connection failed, or the response was invalid.
    #[error("{0}")]
    Unreachable(String),
}

/// An HTTP client for any number of servers. Clones share a connection pool.
#[derive(Clone, Debug)]
pub struct HttpClient {
    client: Client<Connector, Full<Bytes>>,
    authorization: Option<HeaderValue>,
    max_response_bytes: usize,
}

impl HttpClient {
    /// Creates a client with this timeout for establishing connections.
    #[must_use]
    pub fn new(connect_timeout: Duration) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(Connector(connect_timeout));
        Self { client, authorization: None, max_response_bytes: MAX_RESPONSE_BYTES }
    }

    /// Makes the client send this `Authorization` header with every request.
    #[must_use]
    pub fn with_authorization(self, authorization: HeaderValue) -> Self {
        Self { authorization: Some(authorization), ..self }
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
        let mut request = Request::builder()
            .method(method)
            .uri(url)
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(|error| unreachable(&error))?;
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        let exchange = async {
            let response =
                self.client.request(request).await.map_err(|error| unreachable(&error))?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, self.max_response_bytes).collect().await;
            let body = body.map_err(|error| unreachable(&*error))?.to_bytes();
            Ok(Response::from_parts(head, body))
        };
        let result = tokio::time::timeout(timeout, exchange).await;
        result.unwrap_or(Err(HttpError::Timeout(timeout)))
    }
}

/// Reports the innermost cause, because the outer errors carry no detail.
fn unreachable(mut error: &(dyn std::error::Error + 'static)) -> HttpError {
    while let Some(source) = error.source() {
        error = source;
    }
    if error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse) {
        let cause = "the server does not speak HTTP (is this the Redis port?)";
        return HttpError::Unreachable(cause.to_owned());
    }
    HttpError::Unreachable(error.to_string())
}
