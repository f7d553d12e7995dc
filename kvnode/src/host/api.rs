//! Shell. Serves `/admin/v1/host`: `GET` long-polls the host's state, and `POST` sends a command.

use std::collections::BTreeMap;

use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use shard_api::{Accepted, DeltaQuery, HostCommand, HostState, HostedReplica, RouterContact};
use shell::rng::{OsRng, Rng as _};
use tokio::sync::{mpsc, oneshot, watch};

use super::volume::replica_dir;
use crate::admin::long_poll::LongPollQuery;
use crate::admin::{ApiError, Body};
use crate::config::Config;
use crate::control::STORE_DIR;
use crate::volume_meter;

/// The capacity of the command queue. Further commands are rejected.
const MAX_QUEUED_COMMANDS: usize = 16;

type ResultSender = oneshot::Sender<Result<(), ApiError>>;

/// The state that the HTTP handlers share with the host.
#[derive(Clone)]
pub(super) struct HostApi {
    pub(super) state: watch::Sender<HostState>,
    pub(super) routers: RouterContact,
    commands: mpsc::Sender<(HostCommand, ResultSender)>,
}

pub(super) struct CommandQueue {
    api: HostApi,
    receiver: mpsc::Receiver<(HostCommand, ResultSender)>,
}

impl HostApi {
    /// Creates the API of a host that has no replicas yet.
    pub(super) fn new(config: &Config) -> (Self, CommandQueue) {
        // Start at a random generation, so that it differs from any that was seen before a restart.
        let (generation, name) = (OsRng.next_u64() >> 16, config.name.clone());
        let state = HostState {
            generation,
            cluster: config.cluster,
            name,
            replicas: BTreeMap::new(),
            volume: None,
        };
        let (commands, receiver) = mpsc::channel(MAX_QUEUED_COMMANDS);
        let api =
            Self { state: watch::Sender::new(state), routers: RouterContact::default(), commands };
        (api.clone(), CommandQueue { api, receiver })
    }

    #[inline]
    pub(super) fn routes(&self) -> Router {
        Router::new().route("/admin/v1/host", get(state).post(command)).with_state(self.clone())
    }

    /// The published state of the shard's replica.
    pub(super) fn replica(&self, shard: &str) -> Option<HostedReplica> {
        self.state.borrow().replicas.get(shard).cloned()
    }

    /// Edits the published replicas, and wakes long polls if anything has changed.
    pub(super) fn edit(&self, edit: impl FnOnce(&mut BTreeMap<String, HostedReplica>)) {
        self.state.send_if_modified(|state| {
            let before = state.replicas.clone();
            edit(&mut state.replicas);
            let has_changed = state.replicas != before;
            state.generation += u64::from(has_changed);
            has_changed
        });
    }

    /// Keeps measuring the volume. Long polls are not woken, as they end within a second anyway.
    pub(super) async fn measure_volume(self, config: &Config) -> ! {
        let store = |shard: &String| (shard.clone(), replica_dir(config, shard).join(STORE_DIR));
        let stores = || self.state.borrow().replicas.keys().map(store).collect();
        let publish = |mut volume: capacity::Volume| {
            let ids = self.process_ids();
            volume.memory = volume.memory.map(|own| shard_api::memory_with_children(own, &ids));
            self.state.send_if_modified(|state| {
                state.volume = Some(volume);
                false
            });
        };
        volume_meter::watch(config, stores, publish).await
    }

    /// The processes of the replicas that are running.
    fn process_ids(&self) -> Vec<u32> {
        let state = self.state.borrow();
        state.replicas.values().filter_map(|replica| replica.state.as_ref()?.process_id).collect()
    }

    fn enqueue(&self, command: HostCommand) -> oneshot::Receiver<Result<(), ApiError>> {
        let (done, outcome) = oneshot::channel();
        // If the queue is full, `done` is dropped, which the handler reports as "busy".
        let _ = self.commands.try_send((command, done));
        outcome
    }
}

impl CommandQueue {
    /// Returns the next valid command, and rejects the others. A command is valid if it was planned
    /// for this host and its current replica, and its sender is still waiting.
    pub(super) async fn next(&mut self) -> (HostCommand, ResultSender) {
        while let Some((command, done)) = self.receiver.recv().await {
            let current = self.api.replica(&command.shard).map(|replica| replica.identity());
            let is_current =
                command.host == self.api.state.borrow().name && command.expected == current;
            if is_current && !done.is_closed() {
                return (command, done);
            }
            let _ = done.send(Err(outdated()));
        }
        std::future::pending().await
    }
}

/// The error for a command that was planned from an outdated state.
pub(super) fn outdated() -> ApiError {
    ApiError::new(409, "outdated order", "see GET /admin/v1/host, and plan again")
}

#[derive(Deserialize)]
struct PollerQuery {
    #[serde(default, rename = "router")]
    is_router: bool,
}

async fn state(
    State(api): State<HostApi>,
    Query(known): Query<LongPollQuery>,
    Query(poller): Query<PollerQuery>,
    Query(delta): Query<DeltaQuery>,
) -> Response {
    if poller.is_router {
        api.routers.record();
    }
    delta.respond(&known.wait_for_change(&api.state, |state| state.generation).await)
}

async fn command(
    State(api): State<HostApi>,
    Body(command): Body<HostCommand>,
) -> Result<Json<Accepted>, ApiError> {
    let busy = |_| ApiError::new(429, "busy", "the host is busy or shutting down; retry");
    api.enqueue(command).await.map_err(busy)?.map(|()| Json(Accepted {}))
}

#[cfg(test)]
mod tests {
    use handoff::{ClusterId, Incarnation};
    use shard_api::HostOperation;

    use super::*;

    #[tokio::test]
    async fn outdated_commands_and_commands_beyond_the_queue_limit_are_rejected() {
        let (api, mut commands) =
            HostApi::new(&Config::for_directory("kv-0".into(), ClusterId(1), "".into()));
        let command = |host: &str, expected, group| {
            let (host, shard, operation) =
                (host.into(), "kv-1".into(), HostOperation::Bootstrap(group));
            api.enqueue(HostCommand { host, shard, expected, operation })
        };
        let stale = [command("kv-9", None, 1), command("kv-0", Some((Incarnation(1), None)), 2)];
        drop(command("kv-0", None, 3));
        let _queued: Vec<_> = (3..MAX_QUEUED_COMMANDS).map(|_| command("kv-0", None, 4)).collect();
        command("kv-0", None, 5).await.expect_err("the queue is full");
        assert_eq!(commands.next().await.0.operation, HostOperation::Bootstrap(4));
        for outcome in stale {
            assert_eq!(outcome.await.unwrap().unwrap_err().0.status, 409);
        }
    }
}
