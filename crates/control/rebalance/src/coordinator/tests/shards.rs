//! Shell. Test support: serves the shards of a `World` over HTTP and stores their ring document.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Json, Response};
use ring::RingDocument;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shard_api::{
    Accepted, Count, CountRequest, Problem, Profile, Request, ShardAddresses, Weights,
};
use tokio::sync::watch;

use crate::coordinator::Coordinator;
use crate::shared::Directory;
use crate::store::{RingStore, RingStoreError};
use crate::tests::world::{CLUSTER, World};
use crate::{ChangeError, CoordinatorConfig};

/// Simulated shards that listen on loopback sockets.
#[derive(Clone)]
pub(super) struct TestCluster {
    world: Arc<Mutex<World>>,
    directory: watch::Sender<BTreeMap<String, ShardAddresses>>,
}

impl TestCluster {
    /// Creates an empty world, with a background task that advances its handoffs.
    pub(super) fn new() -> Self {
        let world = Arc::new(Mutex::new(World::empty(1)));
        let progressing = Arc::downgrade(&world);
        tokio::spawn(async move {
            let mut ticks = tokio::time::interval(Duration::from_millis(1));
            loop {
                ticks.tick().await;
                let Some(world) = progressing.upgrade() else { return };
                let mut world = world.lock().unwrap();
                world.progress();
                world.check_invariants();
            }
        });
        Self { world, directory: watch::Sender::new(BTreeMap::new()) }
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    pub(super) async fn start(&self, name: &str) {
        self.world().start(name);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = listener.local_addr().unwrap().to_string();
        let state = (Arc::clone(&self.world), name.to_owned());
        let app = Router::new().fallback(handle).with_state(state);
        tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
        let (resp, peer) = (format!("{name}:6379"), format!("{name}:7000"));
        self.directory.send_modify(|shards| {
            shards.insert(name.to_owned(), ShardAddresses { resp, http, peer });
        });
    }

    /// Removes a shard's process and volume.
    pub(super) fn remove(&self, name: &str) {
        self.directory.send_modify(|shards| {
            shards.remove(name);
        });
        self.world().shards.remove(name);
    }

    pub(super) fn directory(&self) -> Directory {
        self.directory.subscribe()
    }

    /// Starts a coordinator. `initial` is used only if there is no ring document yet.
    pub(super) async fn coordinator(&self, initial: &[&str]) -> Coordinator {
        self.coordinator_for(initial, false).await
    }

    /// Like [`Self::coordinator`], with a value for [`CoordinatorConfig::restoring`].
    pub(super) async fn coordinator_for(&self, initial: &[&str], restoring: bool) -> Coordinator {
        let initial = initial.iter().map(|name| (*name).to_owned()).collect();
        let config = CoordinatorConfig {
            virtual_nodes: 8,
            restoring,
            poll_moving: Duration::from_millis(3),
            poll_idle: Duration::from_millis(10),
            ..CoordinatorConfig::new(CLUSTER, initial)
        };
        Coordinator::start(config, self.store(), self.directory()).await.unwrap()
    }

    pub(super) fn store(&self) -> WorldStore {
        WorldStore(Arc::clone(&self.world))
    }

    /// Starts the desired shards that are missing, as a supervisor would.
    pub(super) async fn start_desired(&self, coordinator: &Coordinator) {
        let desired = coordinator.watch_desired_shards().borrow().clone();
        for name in desired {
            if !self.directory.borrow().contains_key(&name) {
                self.start(&name).await;
            }
        }
    }

    pub(super) async fn scale(
        &self,
        coordinator: &Coordinator,
        shard_count: usize,
    ) -> Result<(), ChangeError> {
        coordinator.set_shard_count(shard_count)?;
        self.start_desired(coordinator).await;
        Ok(())
    }
}

/// A ring store backed by the world's document.
pub(super) struct WorldStore(Arc<Mutex<World>>);

impl RingStore for WorldStore {
    async fn load(&self) -> Result<Option<RingDocument>, RingStoreError> {
        tokio::task::yield_now().await;
        let world = self.0.lock().unwrap();
        Ok((world.n_commits > 0).then(|| world.document.clone()))
    }

    async fn compare_and_swap(
        &self,
        expected: Option<&RingDocument>,
        next: &RingDocument,
    ) -> Result<(), RingStoreError> {
        if self.load().await?.as_ref() != expected {
            return Err(RingStoreError::Conflict);
        }
        self.0.lock().unwrap().adopt(next.clone());
        Ok(())
    }
}

async fn handle(
    State((world, name)): State<(Arc<Mutex<World>>, String)>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Response {
    tokio::task::yield_now().await;
    if uri.path().ends_with("/count") && world.lock().unwrap().should_drop_count_request() {
        return std::future::pending().await;
    }
    let mut world = world.lock().unwrap();
    let fails_count = world.fails_counts && uri.path().ends_with("/count");
    if fails_count || world.down.contains(&name) || !world.shards.contains_key(&name) {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    }
    let request = uri.path().strip_prefix("/admin/v1/").unwrap_or_default();
    match (method.as_str(), request) {
        ("GET", "state") => json(&world.state_of(&name)),
        ("GET", "ring") => json(&world.shards[&name].ring()),
        ("GET", "profile") => {
            let ring_share = world.shards[&name].owned().ranges().share();
            let bytes = Weights::new(100.0 * world.n_keys * ring_share, Vec::new());
            json(&Profile { ring_share, bytes, is_counted: true, ..Profile::default() })
        }
        ("POST", "count") => {
            let ranges = parse::<CountRequest>(&body).ranges;
            let keys = (ranges.share() * world.n_keys) as u64;
            json(&Count { keys, bytes: 100 * keys, records: keys })
        }
        ("POST", "change") => match world.handle(&name, parse::<Request>(&body)) {
            Ok(()) => json(&Accepted {}),
            Err(error) => {
                let (status, title) = (409, "refused".to_owned());
                let problem = Problem { status, title, detail: error.to_string() };
                (StatusCode::CONFLICT, json(&problem)).into_response()
            }
        },
        (method, other) => panic!("unexpected request {method} {other}"),
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> T {
    serde_json::from_slice(body).unwrap()
}

fn json<T: Serialize>(value: &T) -> Response {
    Json(serde_json::to_value(value).unwrap()).into_response()
}
