//! Shell. A coordinator, driven as the operator would drive it: this module passes it the desired
//! shards, starts their processes, and removes them when the coordinator allows it.

use std::rc::Rc;
use std::time::Duration;

use rebalance::{ClusterState, Coordinator, CoordinatorConfig};
use ring::ClusterVersion;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use super::database::colocated_databases;
use super::directory::DirectoryStore;
use crate::plan::Workload;
use crate::shared::{CLUSTER, Phase, Request, Shared};

/// Interval between attempts to start, and between updates of the desired shards.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const BALANCE_INTERVAL_MS: u128 = 3_000;

/// A task that is aborted when its coordinator stops.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs the coordinator while it is the leader, or until the simulation crashes the host.
pub(crate) async fn run(shared: Rc<Shared>, number: usize) -> turmoil::Result {
    if shared.leader.get() != number {
        return std::future::pending().await;
    }
    let config = config(&shared);
    // A deposed leader keeps running until it finds that it has been superseded.
    while shared.leader.get() == number {
        lead(&shared, number, &config).await;
    }
    std::future::pending().await
}

pub(super) fn config(shared: &Shared) -> CoordinatorConfig {
    let mut config = CoordinatorConfig::new(CLUSTER, shared.desired.borrow().clone());
    config.virtual_nodes = shared.plan.virtual_nodes;
    config.max_version = ClusterVersion::NEWEST;
    config.colocated =
        matches!(shared.workload, Workload::Types | Workload::Cache).then(colocated_databases);
    if is_balanced(shared) {
        config.min_balanced_bytes = 1;
    }
    config
}

/// Whether this run chooses tokens by size, although its shards hold little data. Half of them do.
fn is_balanced(shared: &Shared) -> bool {
    shared.plan.virtual_nodes.is_multiple_of(2)
}

/// Requests a new balance at regular times, until `faults_end_ms` or the start of the final reads.
pub(super) fn request_balance(shared: &Shared, coordinator: &Coordinator) {
    let now_ms = turmoil::sim_elapsed().unwrap_or_default().as_millis();
    if is_balanced(shared)
        && shared.phase.get() == Phase::Workload
        && now_ms < shared.plan.faults_end_ms.into()
        && let Err(error) = coordinator.request_balance((now_ms / BALANCE_INTERVAL_MS).to_string())
    {
        tracing::debug!(%error, "cannot balance yet");
    }
}

/// Starts a coordinator as soon as the directory responds.
pub(super) async fn start(
    shared: &Shared,
    number: usize,
    config: &CoordinatorConfig,
) -> Coordinator {
    shared.log(&format!("coordinator-{number} starts"));
    let coordinator = loop {
        let directory = shared.directory.subscribe();
        match Coordinator::start(config.clone(), DirectoryStore::new(), directory).await {
            Ok(coordinator) => break coordinator,
            Err(error) => tracing::debug!(%error, "the coordinator cannot start yet"),
        }
        sleep(RETRY_INTERVAL).await;
    };
    if shared.leader.get() == number {
        shared.coordinator.replace(Some(coordinator.clone()));
    }
    coordinator
}

/// Runs until another coordinator takes over or replaces the ring document.
async fn lead(shared: &Rc<Shared>, number: usize, config: &CoordinatorConfig) {
    let coordinator = start(shared, number, config).await;
    let _tasks = [
        Task(spawn_local(start_desired(Rc::clone(shared), number, coordinator.clone()))),
        Task(spawn_local(remove_retired(Rc::clone(shared), number, coordinator.clone()))),
    ];
    while coordinator.status().state != ClusterState::Superseded {
        let desired = shared.desired.borrow().clone();
        if let Err(error) = coordinator.set_members(&desired) {
            tracing::debug!(%error, "cannot set the desired shards yet");
        }
        request_balance(shared, &coordinator);
        sleep(RETRY_INTERVAL).await;
    }
}

/// Requests a process for each shard that the coordinator needs.
async fn start_desired(shared: Rc<Shared>, number: usize, coordinator: Coordinator) {
    let mut desired = coordinator.watch_desired_shards();
    loop {
        let names = desired.borrow_and_update().clone();
        queue_request(&shared, number, Request::Start(names));
        if desired.changed().await.is_err() {
            return;
        }
    }
}

/// Requests the removal of the process and volume of each retired shard.
async fn remove_retired(shared: Rc<Shared>, number: usize, coordinator: Coordinator) {
    let mut removable = coordinator.watch_removable();
    loop {
        let names = removable.borrow_and_update().clone();
        for name in names {
            if coordinator.claim_removal(&name) {
                queue_request(&shared, number, Request::Remove(name));
            }
        }
        if removable.changed().await.is_err() {
            return;
        }
    }
}

/// Queues a request only if this coordinator is the leader, as if it were guarded by a lease.
fn queue_request(shared: &Shared, number: usize, request: Request) {
    if shared.leader.get() == number {
        shared.requests.borrow_mut().push(request);
    }
}
