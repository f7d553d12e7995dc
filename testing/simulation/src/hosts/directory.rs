//! Shell. Stands in for the Kubernetes API server: it stores the ring document, updates it by
//! compare-and-swap, and serves the addresses of the shards and hosts.

use std::rc::Rc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::{Method, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use net::http::{HttpClient, Security};
use net::{Sharing, TcpListener, listen};
use rebalance::{RingStore, RingStoreError};
use ring::RingDocument;
use serde::{Deserialize, Serialize};
use shard_api::{HostAddresses, PortRequest, ReplicaPorts, RingMembership};
use tokio::sync::watch;

use super::{HTTP_PORT, any, host_addresses};
use crate::plan::{Host, MACHINES};
use crate::shared::Shared;

pub(crate) const URL: &str = "http://directory:5000";
/// How long a long poll waits for a change.
pub(super) const LONG_POLL: Duration = Duration::from_secs(1);
/// The replicas of each shard listen on four consecutive ports, starting here.
const FIRST_REPLICA_PORT: u16 = 7_000;
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
struct DirectoryState {
    document: watch::Sender<(u64, Option<RingDocument>)>,
    shards: watch::Sender<std::collections::BTreeMap<String, shard_api::ShardAddresses>>,
}

#[derive(Deserialize)]
pub(super) struct After {
    pub(super) after: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Swap {
    expected: Option<RingDocument>,
    next: RingDocument,
}

/// Serves the directory's HTTP API forever.
pub(crate) async fn run(shared: Rc<Shared>) -> turmoil::Result {
    let state =
        DirectoryState { document: shared.document.clone(), shards: shared.directory.clone() };
    let routes = Router::new()
        .route("/membership", get(membership))
        .route("/document", get(load).put(swap))
        .with_state(state)
        .route("/replica-ports", post(replica_ports))
        .route("/hosts", post(hosts))
        .with_state(host_addresses(&shared));
    serve(HTTP_PORT, routes).await
}

async fn serve(port: u16, routes: Router) -> turmoil::Result {
    let listener = TcpListener::from_std(listen(any(port), Sharing::Exclusive)?)?;
    net::http::serve(listener, routes, Security::default(), std::future::pending()).await;
    Ok(())
}

async fn membership(
    State(state): State<DirectoryState>,
    Query(query): Query<After>,
) -> Result<Json<RingMembership>, StatusCode> {
    let mut documents = state.document.subscribe();
    let changed = documents.wait_for(|(generation, _)| Some(*generation) != query.after);
    let _ = tokio::time::timeout(LONG_POLL, changed).await.is_ok();
    let (generation, document) = state.document.borrow().clone();
    let shards = state.shards.borrow().clone();
    let document = document.ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(Json(RingMembership::new(generation, document, shards)))
}

async fn hosts(
    State(hosts): State<HostAddresses>,
    Json(known): Json<HostAddresses>,
) -> Json<HostAddresses> {
    if known == hosts {
        tokio::time::sleep(LONG_POLL).await;
    }
    Json(hosts)
}

async fn replica_ports(Json(request): Json<PortRequest>) -> Result<Json<ReplicaPorts>, StatusCode> {
    let number = (0..MACHINES).find(|number| Host::Shard(*number).name() == request.shard);
    let first = FIRST_REPLICA_PORT + 4 * number.ok_or(StatusCode::CONFLICT)? as u16;
    Ok(Json(ReplicaPorts { resp: first, http: first + 1, peer: first + 2, raft: first + 3 }))
}

async fn load(State(state): State<DirectoryState>) -> Json<Option<RingDocument>> {
    Json(state.document.borrow().1.clone())
}

async fn swap(State(state): State<DirectoryState>, Json(swap): Json<Swap>) -> StatusCode {
    let mut is_swapped = false;
    state.document.send_if_modified(|(generation, document)| {
        is_swapped = *document == swap.expected;
        if is_swapped {
            *generation += 1;
            *document = Some(swap.next);
        }
        is_swapped
    });
    if is_swapped { StatusCode::OK } else { StatusCode::CONFLICT }
}

/// A coordinator's store for the ring document, backed by the directory.
#[derive(Clone)]
pub(crate) struct DirectoryStore(HttpClient);

impl DirectoryStore {
    pub(crate) fn new() -> Self {
        Self(HttpClient::new(TIMEOUT))
    }
}

impl RingStore for DirectoryStore {
    async fn load(&self) -> Result<Option<RingDocument>, RingStoreError> {
        let response = self.0.send(Method::GET, &url(), Bytes::new(), TIMEOUT).await;
        let response = response.map_err(failed)?;
        serde_json::from_slice(response.body()).map_err(failed)
    }

    async fn compare_and_swap(
        &self,
        expected: Option<&RingDocument>,
        next: &RingDocument,
    ) -> Result<(), RingStoreError> {
        let swap = Swap { expected: expected.cloned(), next: next.clone() };
        let body = serde_json::to_vec(&swap).map_err(failed)?.into();
        let response = self.0.send(Method::PUT, &url(), body, TIMEOUT).await;
        match response.map_err(failed)?.status() {
            StatusCode::OK => Ok(()),
            _ => Err(RingStoreError::Conflict),
        }
    }
}

fn url() -> String {
    format!("{URL}/document")
}

fn failed(error: impl std::fmt::Display) -> RingStoreError {
    let error = error.to_string();
    RingStoreError::Io { action: "use", location: URL.to_owned(), error }
}
