//! Shell. The data behind the console: `GET /overview`, which the page polls, and `GET /locate`.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use rebalance::Status;
use resp::commands::Role;
use resp::redis::DATABASES;
use ring::KeyHash;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use shard_api::{KeyName, LastBackup};
use shell::clock::{Clock as _, SystemClock};
use tokio::time::{Instant, timeout};

use super::kv::percent_decode;
use super::routes::Routes;
use super::{Administration, Api, HttpError, status};
use crate::console::history::{Event, Sample};
use crate::console::problems::{Certificate, Problem};
use crate::console::ring_layout::{RingLayout, position};
use crate::routing::table::Table;

/// How long all consoles share one response of the coordinator.
const MAX_STATUS_AGE: Duration = Duration::from_millis(500);
/// How long an overview waits for the coordinator before it goes without the status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The name of this machine or pod.
static HOST_NAME: LazyLock<String> = LazyLock::new(|| {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    name.map_or_else(|_| "router".to_owned(), |name| name.trim().to_owned())
});

pub(super) fn routes() -> Routes {
    Routes::default().route(Method::GET, "/overview", Role::Read, overview).route(
        Method::GET,
        "/locate",
        Role::Read,
        locate,
    )
}

/// The expensive parts of the overview, so that their cost does not grow with the open consoles.
#[derive(Default)]
pub(super) struct Cache {
    /// Locked during a refresh, so concurrent requests wait for the same one.
    cluster: tokio::sync::Mutex<Option<(Instant, Arc<Cluster>)>>,
    ring: parking_lot::Mutex<Option<(Arc<Table>, Arc<RingLayout>)>>,
}

impl Cache {
    async fn cluster(&self, api: &Api) -> Arc<Cluster> {
        let mut cached = self.cluster.lock().await;
        if let Some((at, cluster)) = &*cached
            && at.elapsed() < MAX_STATUS_AGE
        {
            return Arc::clone(cluster);
        }
        let status = timeout(STATUS_TIMEOUT, status::cluster_status(api, false));
        let (status, backup) = tokio::join!(status, status::last_backup(api));
        let status = status.ok().and_then(Result::ok);
        let problems = status::problems(api, status.as_ref());
        let cluster = Arc::new(Cluster { status, problems, backup });
        *cached = Some((Instant::now(), Arc::clone(&cluster)));
        cluster
    }

    fn ring(&self, table: Arc<Table>) -> Arc<RingLayout> {
        let mut cached = self.ring.lock();
        cached.take_if(|(known, _)| !Arc::ptr_eq(known, &table));
        let (_, layout) = cached.get_or_insert_with(|| {
            let layout = Arc::new(RingLayout::of(&table));
            (table, layout)
        });
        Arc::clone(layout)
    }
}

/// The part of the overview that comes from other processes.
#[derive(Serialize)]
struct Cluster {
    /// `None` if the coordinator did not respond, which is then one of the problems.
    status: Option<Status>,
    problems: Vec<Problem>,
    backup: Option<LastBackup>,
}

/// The response to `GET /overview`. The page's type declarations describe each field.
#[derive(Serialize)]
struct Overview<'a> {
    now_ms: u64,
    version: &'static str,
    router: Value,
    kubernetes: Value,
    login: Value,
    #[serde(flatten)]
    cluster: &'a Cluster,
    ring: Option<&'a RingLayout>,
    history: Vec<Sample>,
    events: Vec<Event>,
    certificates: Vec<Certificate>,
}

/// What the page already has, and therefore does not need again.
#[derive(Deserialize)]
struct Known {
    /// The version of the ring.
    ring: Option<String>,
    /// The time of the latest sample, in Unix milliseconds.
    #[serde(default)]
    since: u64,
}

async fn overview(
    State(api): State<Api>,
    Extension(role): Extension<Role>,
    known: Result<Query<Known>, QueryRejection>,
) -> Result<Response, HttpError> {
    let Query(known) = known.map_err(|error| {
        invalid_query(format!("{error}; use /overview?ring=VERSION&since=UNIX_MILLISECONDS"))
    })?;
    let inner = &*api.0;
    let cluster = inner.overview.cluster(&api).await;
    let ring = inner.overview.ring(Arc::clone(&inner.tables.borrow()));
    let kubernetes = match &inner.administration {
        Administration::Coordinator(_) => Value::Null,
        #[cfg(feature = "kubernetes")]
        Administration::Kubernetes { cluster, .. } => {
            json!({ "name": cluster.name, "namespace": cluster.namespace })
        }
    };
    let history = inner.metrics.history.lock();
    let overview = Overview {
        now_ms: SystemClock::new().unix_ms(),
        version: env!("CARGO_PKG_VERSION"),
        router: json!({ "id": format!("{:032x}", inner.metrics.run_id), "name": *HOST_NAME }),
        kubernetes,
        login: json!({ "required": inner.accounts.are_required(), "role": role.to_string() }),
        cluster: &cluster,
        ring: (known.ring.as_ref() != Some(&ring.version)).then_some(&*ring),
        history: history.samples_after(known.since),
        events: history.events(),
        certificates: status::certificates(&api),
    };
    Ok(Json(overview).into_response())
}

/// Says where a key belongs, without reading it.
async fn locate(State(api): State<Api>, uri: Uri) -> Result<Json<Value>, HttpError> {
    let (key, database) = key_and_database(uri.query().unwrap_or_default()).ok_or_else(|| {
        invalid_query(format!(
            "use /locate?key=KEY&database=N, with a URL-encoded key and an optional database below \
             {DATABASES}"
        ))
    })?;
    let table = Arc::clone(&api.0.tables.borrow());
    if table.document.is_none() {
        let detail = "the ring is not known yet; try again";
        return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "not ready", detail));
    }
    let hash = KeyHash { database, ..table.key_hash() };
    let (point, ring) = (hash.point(&key), api.0.overview.ring(Arc::clone(&table)));
    let shard = table.claimant(point);
    let tag = hash.tag(&key).map(|tag| KeyName::new(database, tag));
    let tag = tag.map(|tag| if tag.truncated { format!("{}…", tag.key) } else { tag.key });
    Ok(Json(json!({
        "point": point,
        "position": position(point),
        "hash_tag": tag,
        "shard": shard,
        "target": ring.assignment.get(point).filter(|target| Some(target.as_str()) != shard),
    })))
}

/// Parses the query of `GET /locate`. [`Query`] would corrupt a key that is not UTF-8.
fn key_and_database(query: &str) -> Option<(Vec<u8>, u8)> {
    let (mut key, mut database) = (None, 0);
    for parameter in query.split('&') {
        match parameter.split_once('=')? {
            ("key", text) => key = percent_decode(text.replace('+', " ").as_bytes()),
            ("database", text) => database = text.parse().ok().filter(|it| *it < DATABASES)?,
            _ => return None,
        }
    }
    Some((key?, database))
}

fn invalid_query(detail: String) -> HttpError {
    HttpError::new(StatusCode::BAD_REQUEST, "invalid query", detail)
}
