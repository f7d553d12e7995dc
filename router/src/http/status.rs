//! Shell. `GET /status` and `GET /plan`, and the problems, certificates and last backup that the
//! console shows.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode, Uri};
use axum::response::Response;
use axum::{Extension, Json};
use bytes::Bytes;
use rebalance::Status;
use resp::commands::Rights;
use resp::redis::{DATABASES, DiscoveryMode};
use ring::DatabaseSet;
use router_protocol::MARKER_KEY;
use router_protocol::settings::legacy::STANDALONE_KEY;
use serde::{Deserialize, Serialize};
use serde_json::json;
use shard_api::LastBackup;
use shell::clock::{Clock as _, SystemClock};
use tokio::time::Instant;

use self::record::Record;
use super::access::Need;
use super::forward::{call_coordinator, relay};
use super::redaction::{filter_problems, filter_status, is_visible};
use super::routes::{Permit, Routes, STATISTICS};
use super::transactions::TransactionStatus;
use super::users::{self, UserList};
use super::{Administration, Api, HttpError};
use crate::console::databases;
use crate::console::statistics::unreachable;
use crate::health::{
    Certificate, Credentials, Facts, Kind, Marker, Problem, Service, Tracker, Workloads,
};
use crate::{Config, quotas};

mod figures;
mod record;

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default()
        .route(Method::GET, "/status", STATISTICS, status)
        // A plan names keys, also in its warnings.
        .route(Method::GET, "/plan", |_| Ok(Need::AllKeys), plan)
}

/// What the router remembers between requests.
pub(super) struct Memory {
    pub(super) started_at: Instant,
    /// The router's URL for clients on its own machine.
    url: String,
    problems: parking_lot::Mutex<Tracker>,
    backup: Record<LastBackup>,
    marker: Record<Marker>,
    discovery: DiscoveryMode,
    /// Holds `standalone-databases` until the cluster has its record of settings.
    standalone: Record<DatabaseSet>,
}

impl Memory {
    pub(super) fn new(config: &Config) -> Self {
        let scheme = if config.client_tls.mode().accepts_tls() { "https" } else { "http" };
        let url = match config.http_address {
            address if address.ip().is_unspecified() => {
                format!("{scheme}://localhost:{}", address.port())
            }
            address => format!("{scheme}://{address}"),
        };
        Self {
            started_at: Instant::now(),
            url,
            problems: parking_lot::Mutex::default(),
            backup: Record::new(LastBackup::KEY),
            marker: Record::new(MARKER_KEY),
            discovery: config.discovery.mode,
            standalone: Record::new(STANDALONE_KEY).or(DatabaseSet::NONZERO),
        }
    }

    /// Discards the cached records, which may have been overwritten.
    pub(super) fn invalidate_records(&self) {
        self.backup.invalidate();
        self.marker.invalidate();
        self.standalone.invalidate();
    }
}

#[derive(Deserialize)]
struct StatusQuery {
    /// Whether to count the keys of small shards exactly, which is the default.
    count: Option<bool>,
}

#[derive(Serialize)]
struct StatusResponse {
    #[serde(flatten)]
    status: Status,
    problems: Vec<Problem>,
    router: serde_json::Value,
    #[serde(flatten)]
    users: UserList,
}

/// Returns the cluster status, with this router's own measurements added.
async fn status(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    query: Result<Query<StatusQuery>, QueryRejection>,
) -> Result<Json<StatusResponse>, HttpError> {
    let Query(StatusQuery { count }) =
        query.map_err(|error| bad_query(&error, "expected /status or /status?count=false"))?;
    let is_exact = count.unwrap_or(true);
    let mut status = cluster_status(&api, is_exact).await?;
    if is_exact && status.shards.iter().all(|shard| shard.ready) {
        api.0.memory.standalone.invalidate();
    }
    status.standalone_databases = standalone_databases(&api).await;
    let settings = &api.0.router.settings;
    status.json_databases = settings.is_known().then(|| settings.documents());
    status.json_documents = status.json_databases.map(|databases| databases.contains(0));
    let table = Arc::clone(&api.0.tables.borrow());
    let rights = permit.confirm()?;
    let router = json!({
        "ring_epoch": table.ring_epoch,
        "complete": table.is_complete(),
        "write_pause": api.0.router.metrics.write_pauses(),
        "transactions": transactions(&api, &rights),
    });
    let mut problems = problems(&api, Some(&status)).await;
    filter_status(&mut status, &rights);
    filter_problems(&mut problems, &rights);
    let users = users::list(&api, permit.user.id, &rights).await;
    Ok(Json(StatusResponse { status, problems, router, users }))
}

/// Returns the cluster status. With `recount`, small shards count their keys exactly. All other
/// counts come from the shards' views, without a scan.
pub(super) async fn cluster_status(api: &Api, recount: bool) -> Result<Status, HttpError> {
    let mut status = match &api.0.administration {
        Administration::Coordinator(coordinator) => {
            let path = format!("/status?count={recount}");
            let response = call_coordinator(api, coordinator, Method::GET, &path, Bytes::new());
            parse_status(&response.await?)?
        }
        #[cfg(feature = "kubernetes")]
        Administration::Kubernetes { inspector, .. } => inspector.status(recount).await?,
    };
    let statistics = api.statistics();
    figures::add(&mut status, &statistics, recount);
    let mut history = api.0.router.metrics.history.lock();
    status.databases =
        databases::table(&statistics, &history.evictions, &status.colocated_databases);
    history.observe_status(&status);
    Ok(status)
}

/// Returns the databases in which this router refuses CLUSTER, if they are known.
async fn standalone_databases(api: &Api) -> Option<DatabaseSet> {
    let settings = &api.0.router.settings;
    match api.0.memory.discovery {
        DiscoveryMode::Auto => match settings.is_known().then(|| settings.standalone())? {
            Some(list) => Some(list),
            None => api.0.memory.standalone.read(api).await,
        },
        DiscoveryMode::Cluster => Some(DatabaseSet::EMPTY),
        DiscoveryMode::Off => Some((0..DATABASES).collect()),
    }
}

fn parse_status(response: &Response<Bytes>) -> Result<Status, HttpError> {
    let invalid = |error| {
        let detail = format!("the coordinator's status is invalid: {error}");
        HttpError::new(StatusCode::BAD_GATEWAY, "bad status", detail)
    };
    if response.status() == StatusCode::OK {
        return serde_json::from_slice(response.body()).map_err(invalid);
    }
    let problem = serde_json::from_slice(response.body()).map_err(invalid)?;
    Err(HttpError { problem, etag: None, refused: None })
}

async fn plan(State(api): State<Api>, uri: Uri) -> Result<Response, HttpError> {
    match &api.0.administration {
        Administration::Coordinator(coordinator) => {
            let path = format!("/plan?{}", uri.query().unwrap_or_default());
            call_coordinator(&api, coordinator, Method::GET, &path, Bytes::new()).await.map(relay)
        }
        #[cfg(feature = "kubernetes")]
        Administration::Kubernetes { inspector, .. } => {
            let usage = rebalance::PreviewRequest::USAGE;
            let Query(request) = Query::try_from_uri(&uri).map_err(|it| bad_query(&it, usage))?;
            Ok(axum::response::IntoResponse::into_response(Json(inspector.preview(request).await?)))
        }
    }
}

fn bad_query(error: &QueryRejection, usage: &str) -> HttpError {
    let detail = format!("{}; {usage}", error.body_text());
    HttpError::new(StatusCode::BAD_REQUEST, "bad request", detail)
}

#[cfg(feature = "kubernetes")]
impl From<rebalance::ChangeError> for HttpError {
    fn from(error: rebalance::ChangeError) -> Self {
        Self { problem: error.into(), etag: None, refused: None }
    }
}

/// Describes this router's transactions, with the contended keys that the user may read.
pub(super) fn transactions(api: &Api, rights: &Rights) -> TransactionStatus {
    let mut activity = api.0.router.metrics.transactions.lock().clone();
    activity.contended_keys.retain(|key| is_visible(&key.name, rights));
    TransactionStatus::new(activity)
}

/// Returns the most recent successful backup, whether a person or a Job made it.
pub(super) async fn last_backup(api: &Api) -> Option<LastBackup> {
    let reported = match &api.0.administration {
        Administration::Coordinator(_) => None,
        #[cfg(feature = "kubernetes")]
        Administration::Kubernetes { inspector, .. } => inspector.read(|it| it.last_backup()),
    };
    let recorded = api.0.memory.backup.read(api).await;
    reported.into_iter().chain(recorded).max_by_key(|backup| backup.finished_ms)
}

/// Returns the marker of the last import or restore. It is not read during an outage.
async fn marker(api: &Api, status: Option<&Status>) -> Option<Marker> {
    let record = &api.0.memory.marker;
    if !status.is_some_and(|status| status.shards.iter().all(|shard| shard.ready)) {
        return record.last_known().await;
    }
    let marker = record.read(api).await;
    // The end of the operation should show at once, even if it happens through another router.
    if marker.is_some_and(Marker::is_unfinished) {
        record.invalidate();
    }
    marker
}

/// Lists the certificates that this router has loaded.
pub(super) fn certificates(api: &Api) -> Vec<Certificate> {
    let to_ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000);
    let certificates = scopes(api).flat_map(|(scope, tls)| {
        tls.validities().into_iter().map(move |(certificate, validity)| Certificate {
            scope,
            certificate,
            starts_ms: to_ms(validity.not_before),
            expires_ms: to_ms(validity.not_after),
        })
    });
    certificates.collect()
}

fn scopes(api: &Api) -> impl Iterator<Item = (&'static str, &net::Tls)> {
    let clients = api.0.security.clients.iter().map(|tls| ("clients", tls));
    clients.chain([("internal", &api.0.security.internal)])
}

/// Lists the current problems, most severe first. `status` is `None` if it cannot be obtained.
pub(super) async fn problems(api: &Api, status: Option<&Status>) -> Vec<Problem> {
    let marker = marker(api, status).await;
    let (memory, table) = (&api.0.memory, Arc::clone(&api.0.tables.borrow()));
    let facts = Facts {
        status,
        table: &table,
        kubernetes: match &api.0.administration {
            Administration::Coordinator(_) => None,
            #[cfg(feature = "kubernetes")]
            Administration::Kubernetes { inspector, .. } => {
                Some(inspector.read(|it| it.facts(status)))
            }
        },
        credentials: Credentials {
            certificates: certificates(api),
            has_tls_reload_failed: scopes(api).any(|(_, tls)| tls.has_reload_failed()),
            has_users_reload_failed: api.0.router.accounts.has_reload_failed(),
            are_users_missing: api.0.router.accounts.are_users_missing(),
            unknown_limited_users: api.0.router.accounts.unknown(api.0.user_clients_max.names()),
        },
        service: Service {
            not_ready: api.0.readiness.check(&table).err(),
            unreachable: unreachable(&api.statistics(), &table),
            fault_times_ms: api.0.router.metrics.history.lock().fault_times_ms(),
            marker,
            most_contended: api
                .0
                .router
                .metrics
                .transactions
                .lock()
                .contended_keys
                .first()
                .cloned(),
            memory: shard_api::memory_usage(),
            workloads: workloads(api),
            full_databases: full_databases(api),
            closed_databases: api.0.router.settings.closed().to_writes,
        },
        url: &memory.url,
        uptime: memory.started_at.elapsed(),
        now_ms: SystemClock::new().unix_ms(),
    };
    let problems = memory.problems.lock().update(&facts);
    let kinds = problems.iter().map(|problem| problem.kind).collect();
    let earlier = std::mem::replace(&mut *api.0.router.metrics.problems.lock(), kinds);
    // No shard can log these: it knows neither the users' names nor the other shards' data.
    let is_logged = |kind: Kind| kind.names_user() || kind == Kind::DatabaseFull;
    for problem in problems.iter().filter(|it| is_logged(it.kind) && !earlier.contains(&it.kind)) {
        tracing::warn!("{} {}", problem.summary, problem.remedy);
    }
    problems
}

fn full_databases(api: &Api) -> Vec<(u8, u64)> {
    let limits = &api.0.database_bytes_max;
    let full = quotas::full_databases(limits, &api.statistics());
    limits.iter().filter(|(database, _)| full.iter().any(|it| it.database == *database)).collect()
}

fn workloads(api: &Api) -> Workloads {
    let mut workloads =
        Workloads { router: api.0.router.supervisor.workload(), ..Workloads::default() };
    for (name, shard) in api.statistics().iter().filter(|(_, it)| !it.activity.workload.is_empty())
    {
        workloads.shards.insert(name.clone(), shard.activity.workload.clone());
    }
    if !workloads.shards.is_empty() || !workloads.router.is_empty() {
        workloads.user_names = api.0.router.accounts.names();
    }
    workloads
}
