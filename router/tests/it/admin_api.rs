//! A fake of the admin API of an unreplicated storage pod.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Json;
use axum::body::Bytes;
use axum::extract::State;
use axum::routing::{get, post};
use crd::names::STORAGE_HTTP_PORT;
use net::Tls;
use ring::{Ring, RingDocument};
use serde_json::json;
use shard_api::{Count, CountRequest, Profile, ShardState};
use tokio::runtime::Handle;

use crate::proxy::Proxy;
use crate::servers::serve_at;

/// The number of keys on the whole ring. Each has ten bytes.
pub(crate) const KEYS: u64 = 1_000_000;

#[derive(Clone)]
pub(crate) struct AdminApi(Arc<Mutex<Script>>);

pub(crate) struct Script {
    pub(crate) state: ShardState,
    /// While set, requests for the state get no response.
    pub(crate) hangs: bool,
    /// The record limit of each count request so far.
    pub(crate) counts: Vec<Option<u64>>,
}

impl AdminApi {
    /// Serves the state of a shard that owns what the document assigns to it.
    pub(crate) fn start(background: &Handle, proxy: &Proxy, document: &RingDocument) -> Self {
        let shard = &proxy.shard.id;
        let state = json!({
            "cluster": document.cluster,
            "server": shard,
            "term": 7, "ring_epoch": document.epoch, "highest_epoch": document.epoch,
            "admitted": true, "granted": true, "disk_free_bytes": u64::MAX,
            "owned": [], "given": [], "fences": [], "handoffs": [], "peers": { "kv-0": "a:1" },
        });
        let mut state: ShardState = serde_json::from_value(state).expect("a state");
        let assignment = Ring::from_document(document).expect("a ring").assignment();
        let owned = assignment.ranges_where(|owner| *owner == shard.name);
        state.owned = owned.iter().map(|range| (range, 1)).collect();
        let api = Self(Arc::new(Mutex::new(Script { state, hangs: false, counts: Vec::new() })));
        let routes = axum::Router::new()
            .route("/admin/v1/state", get(report))
            .route("/admin/v1/count", post(count))
            .route("/admin/v1/profile", get(async || Json(Profile::default())))
            .with_state(api.clone());
        let address = SocketAddr::new(proxy.address.ip(), STORAGE_HTTP_PORT);
        serve_at(background, address, routes, Tls::default());
        api
    }

    pub(crate) fn script(&self) -> MutexGuard<'_, Script> {
        self.0.lock().expect("no test panicked with the lock")
    }
}

async fn report(State(api): State<AdminApi>) -> Json<ShardState> {
    if api.script().hangs {
        std::future::pending::<()>().await;
    }
    Json(api.script().state.clone())
}

async fn count(State(api): State<AdminApi>, body: Bytes) -> Json<Count> {
    let request: CountRequest = serde_json::from_slice(&body).expect("a request");
    api.script().counts.push(request.records_max);
    let keys = (request.ranges.share() * KEYS as f64).round() as u64;
    Json(Count { keys, bytes: 10 * keys, records: keys })
}
