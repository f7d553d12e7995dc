//! Shell. Serves `/admin/v1/host`: `GET` long-polls the host's state, and `POST` sends a command.

use std::collections::BTreeMap;

use axum::extract::{Query, State};
use axum::routing::get;
use axum::{Json, Router};
use shard_api::{Accepted, HostOrder, HostState, HostedCopy};
use shell::rng::{OsRng, Rng as _};
use tokio::sync::{mpsc, oneshot, watch};

use crate::admin::long_poll::Known;
use crate::admin::{Body, Refused};
use crate::config::Config;

/// The capacity of the command queue. Further commands are rejected.
const MAX_WAITING: usize = 16;

type Done = oneshot::Sender<Result<(), Refused>>;

/// The state that the HTTP handlers share with the host.
#[derive(Clone)]
pub(super) struct HostApi {
    pub(super) state: watch::Sender<HostState>,
    orders: mpsc::Sender<(HostOrder, Done)>,
}

/// The receiving end of the command queue.
pub(super) struct Orders {
    api: HostApi,
    waiting: mpsc::Receiver<(HostOrder, Done)>,
}

impl HostApi {
    /// Creates the API of a host that has no replicas yet.
    pub(super) fn new(config: &Config) -> (Self, Orders) {
        // Start at a random generation, so that it differs from any that was seen before a restart.
        let (generation, name) = (OsRng.next_u64() >> 16, config.name.clone());
        let state =
            HostState { generation, cluster: config.cluster, name, copies: BTreeMap::new() };
        let (orders, waiting) = mpsc::channel(MAX_WAITING);
        let api = Self { state: watch::Sender::new(state), orders };
        (api.clone(), Orders { api, waiting })
    }

    pub(super) fn routes(&self) -> Router {
        Router::new().route("/admin/v1/host", get(state).post(order)).with_state(self.clone())
    }

    /// The published state of the shard's replica.
    pub(super) fn copy(&self, server: &str) -> Option<HostedCopy> {
        self.state.borrow().copies.get(server).cloned()
    }

    /// Edits the published replicas, and wakes long polls if anything has changed.
    pub(super) fn edit(&self, edit: impl FnOnce(&mut BTreeMap<String, HostedCopy>)) {
        self.state.send_if_modified(|state| {
            let before = state.copies.clone();
            edit(&mut state.copies);
            let is_new = state.copies != before;
            state.generation += u64::from(is_new);
            is_new
        });
    }

    fn enqueue(&self, order: HostOrder) -> oneshot::Receiver<Result<(), Refused>> {
        let (done, outcome) = oneshot::channel();
        // If the queue is full, `done` is dropped, which the handler reports as "busy".
        let _ = self.orders.try_send((order, done));
        outcome
    }
}

impl Orders {
    /// Returns the next command whose sender is still waiting and that was planned for this host
    /// and its current replica. Other commands are rejected.
    pub(super) async fn next(&mut self) -> (HostOrder, Done) {
        while let Some((order, done)) = self.waiting.recv().await {
            let held = self.api.copy(&order.server).map(|copy| copy.identity());
            let fits = order.host == self.api.state.borrow().name && order.seen == held;
            if fits && !done.is_closed() {
                return (order, done);
            }
            let _ = done.send(Err(outdated()));
        }
        std::future::pending().await
    }
}

/// The error for a command that was planned from an outdated state.
pub(super) fn outdated() -> Refused {
    Refused::new(409, "outdated command", "see GET /admin/v1/host, and plan again")
}

async fn state(State(api): State<HostApi>, Query(known): Query<Known>) -> Json<HostState> {
    Json(known.news(&api.state, |state| state.generation).await)
}

async fn order(
    State(api): State<HostApi>,
    Body(order): Body<HostOrder>,
) -> Result<Json<Accepted>, Refused> {
    let busy = |_| Refused::new(429, "busy", "the host is busy or shutting down; retry");
    api.enqueue(order).await.map_err(busy)?.map(|()| Json(Accepted {}))
}

#[cfg(test)]
mod tests {
    use handoff::{ClusterId, Incarnation};
    use shard_api::HostTask;

    use super::*;

    #[tokio::test]
    async fn outdated_commands_and_commands_beyond_the_queue_limit_are_rejected() {
        let (api, mut orders) =
            HostApi::new(&Config::for_directory("kv-0".into(), ClusterId(1), "".into()));
        let order = |host: &str, seen, group| {
            let (host, server, task) = (host.into(), "kv-1".into(), HostTask::Found(group));
            api.enqueue(HostOrder { host, server, seen, task })
        };
        let unfit = [order("kv-9", None, 1), order("kv-0", Some((Incarnation(1), None)), 2)];
        drop(order("kv-0", None, 3));
        let _waiting: Vec<_> = (3..MAX_WAITING).map(|_| order("kv-0", None, 4)).collect();
        order("kv-0", None, 5).await.expect_err("the queue is full");
        assert_eq!(orders.next().await.0.task, HostTask::Found(4));
        for outcome in unfit {
            assert_eq!(outcome.await.unwrap().unwrap_err().0.status, 409);
        }
    }
}
