//! Shell. One reconcile of one cluster. [`Reconcile::run`] lists its steps in order.

mod act;
pub(crate) mod context;
mod jobs;
mod observe;
mod report;
mod security;

use std::sync::Arc;
use std::time::Duration;

use crd::KvClusterStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::Resource as _;
use kube::runtime::controller::Action;
use kube::runtime::events::Event;
use rebalance::Rebalance;
use shell::clock::since_boot;

use self::context::{ClusterMemory, Context, name_of};
use crate::build::objects;
use crate::error::ReconcileError;
use crate::events;
use crate::kubernetes::apply::apply;
use crate::kubernetes::watches::Cluster;
use crate::replicas::hosting::new_group_id;
use crate::security::credentials;
use crate::view::View;

/// The delay before the next reconcile if the observed state turned out to be outdated.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The delay before the next reconcile while replicas wait for a timer or for a node.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The delay before the next reconcile if it depends on a user's Secrets, which are not watched.
const BLOCKED_INTERVAL: Duration = Duration::from_secs(15);
/// The deadline of a reconcile. Writing the status afterwards has its own deadline of the same
/// length, so that it can report a reconcile that timed out.
const MAX_RECONCILE: Duration = Duration::from_secs(60);

/// One reconcile in progress.
struct Reconcile<'a> {
    context: &'a Context,
    object: &'a Cluster,
    memory: &'a mut ClusterMemory,
}

/// The result of a reconcile that ran all of its steps.
struct Reconciled {
    status: KvClusterStatus,
    last_rebalance: Option<Rebalance>,
    /// When to reconcile again even if nothing changes.
    requeue: Option<Duration>,
    /// The first request that failed. It did not prevent the others.
    error: Option<ReconcileError>,
}

/// Moves a cluster towards its desired state, and reports its status.
///
/// # Errors
/// A step failed, and the reconcile should be retried with backoff.
pub(crate) async fn reconcile(
    object: Arc<Cluster>,
    context: Arc<Context>,
) -> Result<Action, ReconcileError> {
    let mut memory = context.take_memory(&object);
    if object.meta().deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let mut reconcile = Reconcile { context: &context, object: &object, memory: &mut memory };
    let result = within(MAX_RECONCILE, Box::pin(reconcile.run())).await;
    let result = within(MAX_RECONCILE, Box::pin(reconcile.report_status(result))).await;
    memory.failures = if result.is_ok() { 0 } else { memory.failures.saturating_add(1) };
    context.memories().insert(name_of(&object), memory);
    Ok(result?.map_or_else(Action::await_change, Action::requeue))
}

impl Reconcile<'_> {
    /// Runs the steps. Each one reads the results of earlier steps without changing them.
    async fn run(&mut self) -> Result<Reconciled, ReconcileError> {
        let Context { client, config, watched, .. } = self.context;

        // Observe Kubernetes and validate the spec.
        let resource = self.active_resource()?;
        let (id, observed) = self.observe_kubernetes(resource).await?;
        let cluster = self.validate(resource, id, &observed)?;

        // Write the Secrets, which needs no pod.
        Box::pin(self.secure(resource, &cluster)).await?;
        let token = credentials::ensure(client, watched, &cluster).await?;

        // Observe the hosts (storage pods) and the ring. A failure drops `hosting`, which
        // restarts the replacement timers.
        let mut hosting = self.observe_hosts(resource, &cluster, &observed, &token).await;
        let cluster = self.resolve_replication_factor(cluster, &hosting).await?;
        let coordinator =
            self.run_coordinator(resource, &cluster, &observed, &hosting, token).await?;
        let accepted = self.accept_losses(resource, &coordinator).await;
        let (ring, document) = (coordinator.status(), self.memory.document());
        let base = View {
            cluster: &cluster,
            observed: &observed,
            document: document.as_ref(),
            ring: &ring,
        };

        // Place replicas (pure), and measure the free capacity of the nodes they might move to.
        let (placed, commands) = hosting.replicas.place_replicas(base, &accepted, new_group_id);
        let placed = base.with(&placed);
        self.publish(events::of_last_replicas(placed.observed, &accepted)).await;
        let (room, valid_since) = self.measure_capacity(&placed, &mut hosting.capacity).await;

        // Decide on volumes, plan, and build the objects (all pure).
        let before = self.stored_status();
        let reviewed = hosting.replicas.review_volumes(placed, room, &before, since_boot(), &now());
        let view = base.with(&reviewed);
        let plan = view.plan();
        let manifests = objects(&cluster, view.observed, plan.n_pods, &config.own_namespace);

        // Act on the ring, the objects, the hosts, and single pods and PVCs.
        act::update_ring(&coordinator, &view, &plan);
        let applied = apply(client, watched, &mut self.memory.written, manifests).await;
        let has_commands = hosting.send(view.observed, commands, applied.lacks_access).await;
        self.publish(events::of_scaling(view.observed, &plan, applied.is_stateful_set_written))
            .await;
        let executed =
            self.execute_steps(&cluster, &plan, &mut hosting.replicas.healer, valid_since).await;

        // Derive the status (pure) and the metrics.
        let is_stale = applied.is_workload_stale || applied.has_conflict;
        let status = hosting.replicas.status(view, &plan, is_stale, self.stored_status(), &now());
        self.context.metrics.replication.set(&name_of(self.object), &view);
        let poll = (has_commands || hosting.replicas.is_waiting(view)).then_some(POLL_INTERVAL);
        self.memory.hosting = Some(hosting);

        // Act on the backup CronJob and the restore Job, and add the restore to the status.
        let (status, is_blocked) = self.run_jobs(view, &coordinator, status).await;
        let poll = poll.or(is_blocked.then_some(BLOCKED_INTERVAL));
        Ok(Reconciled {
            status,
            last_rebalance: ring.last_rebalance.clone(),
            requeue: (applied.has_conflict || executed.needs_retry).then_some(RETRY_DELAY).or(poll),
            error: applied.error.or(executed.error),
        })
    }

    /// The status as it was last written, without the ring document.
    fn stored_status(&self) -> KvClusterStatus {
        let watched = || self.object.0.as_ref().ok()?.status.clone();
        let stored = self.memory.last_status.clone().or_else(watched).unwrap_or_default();
        KvClusterStatus { ring: None, ..stored }
    }

    /// Logs these events, and publishes them on the resource.
    async fn publish(&self, events: impl IntoIterator<Item = Event>) {
        for event in events {
            let (name, reason) = (name_of(self.object), &event.reason);
            tracing::info!(%name, reason, "{}", event.note.as_deref().unwrap_or_default());
            let resource = self.object.object_ref(&());
            if let Err(error) = self.context.recorder.publish(&event, &resource).await {
                tracing::debug!(%error, "cannot publish an event");
            }
        }
    }
}

/// Abandons work that misses its deadline. That is as safe as a crash of the operator.
async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, ReconcileError>>,
) -> Result<T, ReconcileError> {
    tokio::time::timeout(limit, work)
        .await
        .unwrap_or(Err(ReconcileError::TimedOut(limit.as_secs())))
}

/// The current time, in whole seconds as conditions store it.
fn now() -> Time {
    let now = Timestamp::now();
    Time(Timestamp::from_second(now.as_second()).unwrap_or(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reconcile_that_hangs_fails() {
        let result: Result<(), _> = within(Duration::ZERO, std::future::pending()).await;
        assert_eq!(result, Err(ReconcileError::TimedOut(0)));
    }
}
