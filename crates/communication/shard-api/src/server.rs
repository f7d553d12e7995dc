//! Shell. Serves an HTTP API that rejects cross-origin changes and sends RFC 9457 error bodies.

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use net::TcpListener;
use net::http::Security;
use serde::Deserialize;
use shell::drain::DrainToken;

use crate::delta::{Polled, Revision, Tag};
use crate::{KEYS_HEADER, NEXT_HEADER, OFFSET_HEADER, Problem, SnapshotPage, check_origin};

/// Runs [`net::http::serve`] behind [`check_origin`] until the drain starts.
pub async fn serve(listener: TcpListener, routes: Router, security: Security, drain: DrainToken) {
    let routes = routes.layer(from_fn(reject_cross_origin));
    net::http::serve(listener, routes, security, drain.signaled()).await;
}

/// Like [`serve`], but executes a received request even if its client has disconnected.
pub async fn serve_with_half_close(
    listener: TcpListener,
    routes: Router,
    security: Security,
    drain: DrainToken,
) {
    let routes = routes.layer(from_fn(reject_cross_origin));
    net::http::serve_with_half_close(listener, routes, security, drain.signaled()).await;
}

async fn reject_cross_origin(request: Request, next: Next) -> Result<Response, Problem> {
    check_origin(request.method(), request.uri(), request.headers())?;
    Ok(next.run(request).await)
}

/// The query parameter with which a poller asks only for [changes](crate::delta).
#[derive(Debug, Deserialize)]
pub struct DeltaQuery {
    known: Option<String>,
}

impl DeltaQuery {
    /// Responds with the parts of `value` that the poller lacks. Without a valid tag, that is all.
    pub fn respond(&self, value: &impl Polled) -> Response {
        let known = self.known.as_ref().and_then(|text| Tag::parse(text.as_bytes()));
        match Revision::of(value) {
            Ok(revision) => {
                let body = revision.reply(known.unwrap_or_default());
                ([(header::CONTENT_TYPE, "application/json")], body).into_response()
            }
            Err(error) => Problem::new(500, "cannot serialize", error.to_string()).into_response(),
        }
    }
}

/// Encodes the problem as `application/problem+json` (RFC 9457).
impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status);
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut body = serde_json::to_vec(&self).unwrap_or_default();
        body.push(b'\n');
        let content_type = [(header::CONTENT_TYPE, "application/problem+json")];
        let is_transient = status == StatusCode::SERVICE_UNAVAILABLE;
        let retry_after = is_transient.then_some([(header::RETRY_AFTER, "1")]);
        (status, content_type, retry_after, body).into_response()
    }
}

/// Sends the fragment as the body, and the other fields as headers.
impl IntoResponse for SnapshotPage {
    fn into_response(self) -> Response {
        let next = self.next.map(|point| [(NEXT_HEADER, point.to_string())]);
        let offset =
            (self.next_offset > 0).then(|| [(OFFSET_HEADER, self.next_offset.to_string())]);
        ([(KEYS_HEADER, self.n_keys.to_string())], next, offset, self.fragment).into_response()
    }
}
