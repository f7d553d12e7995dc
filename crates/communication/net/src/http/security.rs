//! Shell. Applies the TLS settings to an HTTP server's connections and requests.

use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, CONTENT_TYPE};
use hyper::{Method, Request, StatusCode};
use prometheus_client::registry::Registry;
use tls::{Reports, Scope};
use tokio::sync::OwnedSemaphorePermit;
use tower::ServiceExt as _;

use crate::security::register_metrics;
use crate::{Refused, Stream, TcpStream, Tls};

/// The title of the problem with which a server refuses a plaintext request.
pub const TLS_REQUIRED_TITLE: &str = "TLS required";
const REPORTS_PATH: &str = "/tls";
/// These stay open to plaintext, for probes, for scrapers, and for an operator that has to repair
/// expired certificates.
const PLAINTEXT_PATHS: [&str; 5] = ["/health", "/healthz", "/readyz", "/metrics", REPORTS_PATH];

/// The TLS settings of an HTTP server. The default is plaintext.
///
/// `GET /tls` returns the [reports](Self::reports), unless the server's routes answer it.
#[derive(Clone, Debug, Default)]
pub struct Security {
    /// The settings for the cluster's own processes.
    pub internal: Tls,
    /// The settings for clients, on a router. They decide whether plaintext is allowed, and apply
    /// to every handshake that does not ask for the internal name.
    pub clients: Option<Tls>,
}

impl From<Tls> for Security {
    fn from(internal: Tls) -> Self {
        Self { internal, clients: None }
    }
}

impl Security {
    /// Describes the settings that are in use.
    pub fn reports(&self) -> Reports {
        let clients = self.clients.as_ref().and_then(Tls::report);
        Reports { internal: self.internal.report(), clients }
    }

    /// Registers the TLS metrics of both scopes.
    pub fn register_metrics(&self, registry: &mut Registry) {
        let mut scopes = vec![(Scope::Internal, self.internal.clone())];
        scopes.extend(self.clients.clone().map(|clients| (Scope::Clients, clients)));
        register_metrics(registry, scopes);
    }

    /// Accepts plaintext in every mode, because [`Self::respond`] checks each request.
    pub(super) async fn accept(
        &self,
        socket: TcpStream,
        permit: &mut OwnedSemaphorePermit,
    ) -> Option<Stream> {
        let internal = Some(&self.internal);
        match self.default_scope().accept_either(internal, socket.into(), Some(permit)).await {
            Ok(stream) | Err(Refused::Plaintext(stream)) => Some(stream),
            Err(Refused::Failed) => None,
        }
    }

    /// The name in a client's certificate. An internal certificate names no client.
    pub(super) fn client_name(&self, stream: &Stream) -> Option<String> {
        let Stream::Tls(encrypted) = stream else { return None };
        let is_internal =
            self.clients.is_none() || self.internal.has_internal_name(encrypted.server_name());
        if is_internal { None } else { stream.peer_name() }
    }

    pub(super) async fn respond(
        &self,
        routes: &Router,
        request: Request<Incoming>,
        is_tls: bool,
    ) -> Result<Response, !> {
        let path = request.uri().path();
        let is_allowed = is_tls
            || self.default_scope().mode().accepts_plaintext()
            || PLAINTEXT_PATHS.contains(&path);
        if !is_allowed {
            return Ok(self.tls_required());
        }
        let wants_reports = path == REPORTS_PATH && request.method() == Method::GET;
        let response = routes.clone().oneshot(request).await?;
        if wants_reports && !response.status().is_success() {
            return Ok(Json(self.reports()).into_response());
        }
        Ok(response)
    }

    /// The response to a refused plaintext request, as an RFC 9457 problem.
    fn tls_required(&self) -> Response {
        let detail = match self.clients {
            Some(_) => "this port requires TLS; use an https:// URL",
            None => "this port requires the cluster's internal TLS; set RINGKV_INTERNAL_TLS_DIR",
        };
        let body =
            format!(r#"{{"status":400,"title":"{TLS_REQUIRED_TITLE}","detail":"{detail}"}}"#);
        let headers = [(CONTENT_TYPE, "application/problem+json"), (CONNECTION, "close")];
        (StatusCode::BAD_REQUEST, headers, body + "\n").into_response()
    }

    fn default_scope(&self) -> &Tls {
        self.clients.as_ref().unwrap_or(&self.internal)
    }
}
