//! Shell. The HTTP server: the key-value API, the console, health checks, metrics and admin routes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use anyhow::Context;
use axum::extract::State;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use net::http::Security;
use net::{StdListener, TcpListener};
use resp::Command;
use shard_api::quota::DatabaseLimits;
use shard_api::{HostNames, Problem, ShardClient, UsersFile};
use shell::drain::DrainToken;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use self::routes::{ADMINISTRATION, PIPELINE_PATH, Routes};
use crate::audit::{KeyFilter, Reason};
use crate::console::statistics::Statistics;
use crate::data::Request as DataRequest;
use crate::memory::Account;
use crate::routing::readiness::Readiness;
use crate::routing::table::Table;
use crate::routing::value_limit::ValueLimit;
use crate::state::RouterState;
use crate::{Access, Config, UserLimits};

mod access;
mod archive;
mod audit;
mod body;
mod browser;
pub(crate) mod conditions;
mod console;
mod forward;
pub(crate) mod health;
pub(crate) mod kv;
mod login;
mod overview;
mod pipeline;
mod redaction;
mod routes;
mod snapshots;
mod status;
pub(crate) mod transactions;
pub(crate) mod users;

/// Timeout for a request to a shard's admin API. It exceeds the longest pause of a barrier.
const SHARD_TIMEOUT: Duration = Duration::from_secs(5);

const NO_PATH: &str = "there is nothing at this path; the console is at /, values at /kv/{key}, \
    RESP commands at /pipeline, snapshots at /snapshots, admin routes at /status, /overview, \
    /locate, /plan, /scale, /replication-factor, /add-shard, /remove-shard, /accept-data-loss, \
    /hash-tags, /accept-lost-replicas, and health and metrics at /health, /healthz, /readyz, \
    /metrics; keys are listed at /keys";
const NO_METHOD: &str = "use GET, PUT or DELETE for values, POST to change the cluster, \
    and GET for everything else";

/// State shared by the handlers.
#[derive(Clone)]
pub(crate) struct Api(Arc<Inner>);

struct Inner {
    requests: Vec<mpsc::Sender<DataRequest>>,
    /// Round-robin counter that selects a data thread.
    next_thread: AtomicUsize,
    pipelines: Arc<Semaphore>,
    administration: Administration,
    instance: Option<String>,
    shards: ShardClient,
    router: Arc<RouterState>,
    tables: watch::Receiver<Arc<Table>>,
    overview: overview::Cache,
    health: health::Cache,
    browser: browser::Limits,
    readiness: Readiness,
    access: Access,
    users_file: Option<UsersFile>,
    audited_keys: Option<KeyFilter>,
    audits_logins: bool,
    host_names: HostNames,
    user_clients_max: UserLimits,
    exports_user_names: bool,
    database_bytes_max: DatabaseLimits,
    value_limit: ValueLimit,
    request_bytes_max: usize,
    security: Security,
    memory: status::Memory,
}

/// How admin requests are handled.
pub(crate) enum Administration {
    /// Forward them to the coordinator at `http://host:port`.
    Coordinator(String),
    /// The operator manages this KvCluster, so changes must be made with kubectl.
    #[cfg(feature = "kubernetes")]
    Kubernetes {
        cluster: crd::api::ClusterName,
        observed: watch::Receiver<Arc<crate::kubernetes::ObservedState>>,
        inspector: Arc<crate::kubernetes::Inspector>,
    },
}

impl Api {
    /// Creates the handler state. `requests` holds one channel per data thread.
    pub(crate) fn new(
        requests: Vec<mpsc::Sender<DataRequest>>,
        administration: Administration,
        router: Arc<RouterState>,
        tables: watch::Receiver<Arc<Table>>,
        readiness: Readiness,
        config: &Config,
    ) -> Self {
        Self(Arc::new(Inner {
            requests,
            next_thread: AtomicUsize::new(0),
            pipelines: Arc::new(Semaphore::new(pipeline::MAX_PIPELINES)),
            administration,
            instance: config.instance.clone(),
            shards: ShardClient::new(SHARD_TIMEOUT)
                .with_token(config.access.token.as_ref())
                .with_tls(config.access.tls.clone()),
            router,
            tables,
            overview: overview::Cache::default(),
            health: health::Cache::default(),
            browser: browser::Limits::new(config),
            readiness,
            access: config.access.clone(),
            users_file: config.users.clone(),
            audited_keys: KeyFilter::new(&config.options.audit_keys),
            audits_logins: config.options.audit_logins,
            host_names: login::host_names(config),
            user_clients_max: config.options.max_user_clients.clone(),
            exports_user_names: config.options.metrics_user_names,
            database_bytes_max: config.options.max_database_bytes.clone(),
            memory: status::Memory::new(config),
            value_limit: ValueLimit::of(config),
            request_bytes_max: config.request_bytes_max(),
            security: Security {
                internal: config.access.tls.clone(),
                clients: Some(config.client_tls.clone()),
            },
        }))
    }

    /// The latest statistics of the shards.
    fn statistics(&self) -> Arc<Statistics> {
        self.0.router.metrics.statistics()
    }

    /// Queues a request for the next data thread.
    fn submit(&self, request: DataRequest) -> Result<(), HttpError> {
        let inner = &self.0;
        let next_thread = inner.next_thread.fetch_add(1, Relaxed) % inner.requests.len().max(1);
        let thread = inner.requests.get(next_thread).ok_or_else(stopping)?;
        thread.try_send(request).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => HttpError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "too busy",
                "too many HTTP requests are queued; nothing was applied; try again",
            ),
            mpsc::error::TrySendError::Closed(_) => stopping(),
        })
    }

    /// Executes a command whose reply is short.
    async fn execute_in(&self, database: u8, command: Command) -> Result<Bytes, HttpError> {
        self.execute(database, command).await.map(|(reply, _)| reply)
    }

    /// Executes a command on a data thread. Returns its reply, and the account that holds it.
    async fn execute(&self, database: u8, command: Command) -> Result<(Bytes, Account), HttpError> {
        let (sender, reply) = oneshot::channel();
        self.submit(DataRequest::Command(database, command, sender))?;
        reply.await.map_err(|_| {
            HttpError::new(
                StatusCode::BAD_GATEWAY,
                "outcome unknown",
                "the router stopped before the command completed; it may or may not have been \
                 applied",
            )
        })
    }
}

#[inline]
fn routes() -> Routes {
    kv::routes()
        // A pipeline reaches the reserved databases, and writes while a restore is in progress.
        .route(Method::POST, PIPELINE_PATH, ADMINISTRATION, pipeline::post)
        .merge(status::routes().merge(overview::routes()).merge(browser::routes()).no_store())
        .merge(forward::routes())
        .merge(snapshots::routes())
        .merge(archive::routes())
        .merge(console::routes())
        .public("/health", health::get)
        .public("/healthz", || async { "ok\n" })
        .public("/readyz", ready)
        .public("/metrics", metrics)
}

/// The method and path of every route, and whether it needs a login, for tests.
#[inline]
pub fn route_list() -> Vec<(Method, &'static str, bool)> {
    routes().list
}

/// Serves HTTP until the drain starts, then waits up to `drain_timeout` for requests in progress.
pub(crate) async fn serve(
    listener: StdListener,
    api: Api,
    drain: DrainToken,
    drain_timeout: Duration,
) -> anyhow::Result<()> {
    let listener = TcpListener::from_std(listener).context("register the HTTP listener")?;
    #[cfg(feature = "kubernetes")]
    if let Administration::Kubernetes { inspector, .. } = &api.0.administration {
        tokio::spawn(Arc::clone(inspector).run());
    }
    let security = api.0.security.clone();
    let token_route = shard_api::token_route(api.0.access.token.clone());
    let users_route = shard_api::users_route(api.0.access.token.clone(), api.0.users_file.clone());
    let routes = routes()
        .into_router(api)
        .merge(token_route)
        .merge(users_route)
        .fallback(|| async { HttpError::new(StatusCode::NOT_FOUND, "not found", NO_PATH) })
        .method_not_allowed_fallback(|| async {
            HttpError::new(StatusCode::METHOD_NOT_ALLOWED, "method not allowed", NO_METHOD)
        });
    let drain_signal = drain.clone();
    tokio::select! {
        () = shard_api::serve_with_half_close(listener, routes, security, drain) => Ok(()),
        () = async { drain_signal.signaled().await; tokio::time::sleep(drain_timeout).await } => {
            tracing::warn!("the drain timed out with HTTP requests still pending");
            Ok(())
        }
    }
}

async fn ready(State(api): State<Api>) -> Result<&'static str, HttpError> {
    let table = Arc::clone(&api.0.tables.borrow());
    let not_ready = |detail| HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "not ready", detail);
    api.0.readiness.check(&table).map(|()| "ok\n").map_err(not_ready)
}

async fn metrics(State(api): State<Api>) -> Result<Response, HttpError> {
    let table = Arc::clone(&api.0.tables.borrow());
    let Inner { router, security, .. } = &*api.0;
    let accounts = &router.accounts;
    let clients = router.client_gauges();
    let users = if api.0.exports_user_names { accounts.names() } else { BTreeMap::new() };
    let has_reload_failed = accounts.has_reload_failed();
    let text = router.metrics.encode(&table, clients, security, has_reload_failed, &users);
    let text = text.map_err(|error| {
        HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, "metrics failed", error.to_string())
    })?;
    let format = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    Ok(([(header::CONTENT_TYPE, format)], text).into_response())
}

fn stopping() -> HttpError {
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "stopping", "the router is stopping")
}

/// It is in the extensions of a response if the user's rights forbid the request.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Refused {
    reason: Reason,
    /// The command or key, unless the whole route is forbidden.
    object: Option<String>,
}

/// An error response: problem details, plus the current ETag if a precondition failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HttpError {
    problem: Problem,
    etag: Option<String>,
    /// The reason and the object, if the user's rights forbid the request.
    refused: Option<Box<Refused>>,
}

impl HttpError {
    fn new(status: StatusCode, title: &str, detail: impl Into<String>) -> Self {
        Self { problem: Problem::new(status.as_u16(), title, detail), etag: None, refused: None }
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let refused = self.refused.map(|refused| axum::Extension(*refused));
        (self.etag.map(|etag| [(header::ETAG, etag)]), refused, self.problem).into_response()
    }
}
