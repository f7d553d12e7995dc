//! Shell. JSON request bodies, and `application/problem+json` error responses.

use std::time::Duration;

use axum::Json;
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use shard_api::Problem;

use super::problem::problem_of;
use crate::ownership::ChangeError;

const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// An error response of the admin API.
#[derive(Debug)]
pub(crate) struct ApiError(pub(crate) Problem);

impl ApiError {
    pub(crate) fn new(status: u16, title: &str, detail: impl Into<String>) -> Self {
        Self(Problem { status, title: title.to_owned(), detail: detail.into() })
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        Self(problem_of(&error))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let Self(problem) = self;
        let status = StatusCode::from_u16(problem.status);
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        if status.is_server_error() {
            tracing::warn!(%problem, "admin request failed");
        } else {
            tracing::debug!(%problem, "admin request rejected");
        }
        let content_type = [(header::CONTENT_TYPE, "application/problem+json")];
        (status, content_type, Json(problem)).into_response()
    }
}

/// A JSON request body. The JSON content type is required, which prevents cross-site requests from
/// web pages.
pub(crate) struct Body<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        if !has_json_content_type(request.headers()) {
            let detail = "send JSON, with the header content-type: application/json";
            return Err(ApiError::new(415, "unsupported media type", detail));
        }
        let route = format!("{} {}", request.method(), request.uri().path());
        let body = tokio::time::timeout(BODY_TIMEOUT, Bytes::from_request(request, state));
        let body = body.await.map_err(|_| {
            let seconds = BODY_TIMEOUT.as_secs();
            let detail = format!("the request body did not arrive within {seconds} s; retry");
            ApiError::new(408, "request timeout", detail)
        })?;
        let body = body.map_err(|error| match error.status().as_u16() {
            413 => ApiError::new(
                413,
                "body too large",
                format!("the body exceeds the limit of {route}; nothing was applied"),
            ),
            status => ApiError::new(status, "unreadable body", error.body_text()),
        })?;
        serde_json::from_slice(&body).map(Self).map_err(|error| {
            let detail =
                format!("invalid body for {route}: {error}; run the same release everywhere");
            ApiError::new(400, "malformed request", detail)
        })
    }
}

fn has_json_content_type(headers: &HeaderMap) -> bool {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = value.and_then(|value| value.split(';').next()).unwrap_or_default();
    media_type.trim().eq_ignore_ascii_case("application/json")
}
