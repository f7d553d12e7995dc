//! Shell. The data behind the console: `GET /overview`, which the page polls, and `GET /locate`.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use resp::Command;
use resp::redis::{DATABASES, SlowCommand};
use ring::KeyHash;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use shard_api::{KeyName, LastBackup};
use shell::clock::{Clock as _, SystemClock};
use tokio::time::timeout;

use super::access::{Need, inspection};
use super::kv::percent_decode;
use super::routes::{Permit, Routes, STATISTICS};
use super::users::{self, UserList};
use super::{Administration, Api, HttpError, health, status};
use crate::audit::RecentEntry;
use crate::console::history::{Event, Sample};
use crate::console::ring_layout::{RingLayout, position};
use crate::health::Certificate;
use crate::routing::table::Table;

/// How long `GET /locate` waits for the type, size and TTL of a key.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The name of this machine or pod.
static HOST_NAME: LazyLock<String> = LazyLock::new(|| {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    name.map_or_else(|_| "router".to_owned(), |name| name.trim().to_owned())
});

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default().route(Method::GET, "/overview", STATISTICS, overview).route(
        Method::GET,
        "/locate",
        |uri| Ok(Lookup::of(uri)?.need()),
        locate,
    )
}

/// The layout of the ring, so that its cost does not grow with the open consoles.
#[derive(Default)]
pub(super) struct Cache {
    ring: parking_lot::Mutex<Option<(Arc<Table>, Arc<RingLayout>)>>,
}

impl Cache {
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

/// The response to `GET /overview`. The page's type declarations describe each field.
#[derive(Serialize)]
struct Overview<'a> {
    now_ms: u64,
    version: &'static str,
    router: Value,
    kubernetes: Value,
    login: Value,
    #[serde(flatten)]
    check: &'a health::Check,
    backup: Option<LastBackup>,
    #[serde(flatten)]
    users: UserList,
    /// `None` unless the user is an admin.
    slow_commands: Option<Vec<Value>>,
    /// This router's latest audit entries. `None` unless the user is an admin.
    audit: Option<Vec<RecentEntry>>,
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
    Extension(permit): Extension<Permit>,
    known: Result<Query<Known>, QueryRejection>,
) -> Result<Response, HttpError> {
    let Query(known) = known.map_err(|error| {
        invalid_query(format!("{error}; use /overview?ring=VERSION&since=UNIX_MILLISECONDS"))
    })?;
    let inner = &*api.0;
    let rights = permit.confirm()?;
    let is_admin = Need::Everything.is_met_by(&rights);
    let role = if rights.has_own_rules() && !is_admin { "custom" } else { rights.role().as_str() };
    let (check, backup, users) = tokio::join!(
        health::check(&api),
        status::last_backup(&api),
        users::list(&api, permit.user.id, &rights)
    );
    let check = check.visible_to(&rights);
    let ring = inner.overview.ring(Arc::clone(&inner.tables.borrow()));
    let kubernetes = match &inner.administration {
        Administration::Coordinator(_) => Value::Null,
        #[cfg(feature = "kubernetes")]
        Administration::Kubernetes { cluster, .. } => {
            json!({ "name": cluster.name, "namespace": cluster.namespace })
        }
    };
    let history = inner.router.metrics.history.lock();
    let overview = Overview {
        now_ms: SystemClock::new().unix_ms(),
        version: env!("CARGO_PKG_VERSION"),
        router: json!({
            "id": format!("{:032x}", inner.router.run_id),
            "name": *HOST_NAME,
            "uptime_ms": inner.memory.started_at.elapsed().as_millis() as u64,
            "clients": inner.router.metrics.clients.load(Relaxed),
            "memory": shard_api::memory_usage(),
            "transactions": status::transactions(&api, &rights),
        }),
        kubernetes,
        login: json!({
            "required": inner.router.accounts.are_required(),
            "role": role,
            "databases": rights.databases(),
            "user": permit.user.name,
            "sees_other_users": users::sees_others(&rights),
        }),
        check: &check,
        backup,
        users,
        slow_commands: is_admin
            .then(|| inner.router.metrics.slow_log.lock().latest().map(describe_slow).collect()),
        audit: is_admin.then(|| inner.router.metrics.audit.recent()),
        ring: (known.ring.as_ref() != Some(&ring.version)).then_some(&*ring),
        history: history.samples_after(known.since),
        events: history.events(),
        certificates: status::certificates(&api),
    };
    Ok(Json(overview).into_response())
}

/// Shows only a command's name and first argument, because the others may be values.
fn describe_slow(slow: &SlowCommand) -> Value {
    let words: Vec<_> = slow.command.args().take(2).map(|word| KeyName::new(0, word).key).collect();
    json!({
        "at_ms": slow.finished_at.as_secs().saturating_mul(1_000),
        "duration_ms": slow.duration.as_secs_f64() * 1_000.0,
        "command": words.join(" "),
        "user": slow.user,
        "database": slow.database,
    })
}

/// The query of `GET /locate`.
struct Lookup {
    key: Vec<u8>,
    database: u8,
    /// Whether to read the key's type, size and TTL, for which the query ends with `&inspect`.
    inspects: bool,
}

impl Lookup {
    fn of(uri: &Uri) -> Result<Self, HttpError> {
        let query = uri.query().unwrap_or_default();
        let inspected = query.strip_suffix("&inspect");
        let (key, database) = key_and_database(inspected.unwrap_or(query)).ok_or_else(|| {
            invalid_query(format!(
                "use /locate?key=KEY&database=N, with a URL-encoded key and an optional database \
                 below {DATABASES}"
            ))
        })?;
        Ok(Self { key, database, inspects: inspected.is_some() })
    }

    fn need(&self) -> Need {
        let mut commands = vec![Command::new(&["INFO"])];
        commands.extend(self.inspects.then(|| inspection(&self.key)).into_iter().flatten());
        Need::Commands(self.database, commands)
    }
}

/// Says where a key belongs.
async fn locate(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    uri: Uri,
) -> Result<Json<Value>, HttpError> {
    let Lookup { key, database, inspects } = Lookup::of(&uri)?;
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
    let mut location = json!({
        "point": point,
        "position": position(point),
        "hash_tag": tag,
        "shard": shard,
        "target": ring.assignment.get(point).filter(|target| Some(target.as_str()) != shard),
    });
    if inspects {
        let contents = timeout(INSPECT_TIMEOUT, inspect(&api, &permit, database, &key)).await;
        location["contents"] = contents.ok().flatten().into();
    }
    Ok(Json(location))
}

/// Reads the type, size and TTL of a key. Returns `None` if its shard does not tell.
async fn inspect(api: &Api, permit: &Permit, database: u8, key: &[u8]) -> Option<Value> {
    let mut contents = json!({});
    for (field, command) in ["type", "bytes", "ttl_ms"].into_iter().zip(inspection(key)) {
        permit.confirm().ok()?;
        let reply = api.execute_in(database, command).await.ok()?;
        contents[field] = match resp::Value::parse(&reply).ok()? {
            resp::Value::Simple(text) => String::from_utf8_lossy(&text).into(),
            resp::Value::Integer(number) if number >= 0 => number.into(),
            resp::Value::Error(_) => return None,
            _ => Value::Null,
        };
    }
    Some(contents)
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
