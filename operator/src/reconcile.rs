//! Shell. One reconcile of one cluster. [`Reconcile::run`] lists its phases in order.

mod act;
mod claim;
mod connections;
pub(crate) mod context;
mod credentials;
mod decide;
mod hibernate;
mod hold;
mod jobs;
mod observe;
mod report;
mod retention;
mod security;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crd::{ConditionType, KvClusterStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::Resource as _;
use kube::runtime::controller::Action;
use kube::runtime::events::Event;
use rebalance::Rebalance;
use shard_api::LeaderChangeCause;

use self::claim::{Claim, DECLINED_INTERVAL};
use self::context::{ClusterMemory, Context, name_of};
use crate::error::ReconcileError;
use crate::hibernation;
use crate::kubernetes::watches::Cluster;
use crate::verdict::Verdict;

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

/// What a reconcile has to report.
struct Report {
    status: KvClusterStatus,
    /// Why the leader of each shard last changed.
    leader_change_causes: BTreeMap<String, LeaderChangeCause>,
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
        context.infrastructure.upgrades().release(&name_of(&object));
        return Ok(Action::await_change());
    }
    let mut reconcile = Reconcile { context: &context, object: &object, memory: &mut memory };
    let result = match within(MAX_RECONCILE, Box::pin(reconcile.claim())).await {
        Ok(Claim::Held) => reconcile.run_and_report().await,
        Ok(Claim::Won(claimed)) => {
            Reconcile { context: &context, object: &claimed, memory: &mut memory }
                .run_and_report()
                .await
        }
        Ok(Claim::Outdated) => Ok(Some(RETRY_DELAY)),
        Ok(Claim::Foreign(_)) => {
            context.infrastructure.upgrades().release(&name_of(&object));
            Ok(Some(DECLINED_INTERVAL))
        }
        Err(error) => Err(error),
    };
    memory.failures = if result.is_ok() { 0 } else { memory.failures.saturating_add(1) };
    context.memories().insert(name_of(&object), memory);
    Ok(result?.map_or_else(Action::await_change, Action::requeue))
}

impl Reconcile<'_> {
    /// Runs the phases, and writes their outcome. Returns when to reconcile again.
    async fn run_and_report(&mut self) -> Result<Option<Duration>, ReconcileError> {
        let result = within(MAX_RECONCILE, Box::pin(self.run())).await;
        if matches!(result, Err(ReconcileError::Paused | ReconcileError::InvalidSpec(_))) {
            self.context.infrastructure.upgrades().release(&name_of(self.object));
        }
        within(MAX_RECONCILE, Box::pin(self.write_report(result))).await
    }

    /// Runs the phases. A failure drops `hosting`, which restarts the replacement timers.
    async fn run(&mut self) -> Result<Report, ReconcileError> {
        let mut objects = Box::pin(self.observe_objects()).await?;
        let mut obstacle = None;
        if objects.cluster.is_hibernated() {
            let mut jobs =
                self.context.watched.jobs(&objects.cluster.namespace, &objects.cluster.name);
            // A restore starts again after a migration, so there is no point in waiting for it.
            jobs.restore.take_if(|_| objects.observed.verdict == Verdict::Stopping);
            obstacle = hibernation::obstacle(&objects.observed, &jobs);
            if obstacle.is_none() {
                return Ok(Box::pin(self.hibernate(objects)).await);
            }
        }
        let blocker = objects.blocker.take();
        let are_secrets_usable = blocker.is_none();
        let (mut observation, coordinator, mut hosting) =
            Box::pin(self.observe_processes(objects)).await?;
        let decisions = self.decide(&mut observation, &mut hosting, are_secrets_usable).await;
        let outcome = match blocker {
            None => self.act(&decisions, &coordinator, &mut hosting).await,
            Some(error) => {
                self.act_on_running_pods(&decisions, &coordinator, &mut hosting, error).await
            }
        };
        let report = self.report(&decisions, outcome, &hosting, obstacle.as_deref());
        self.memory.hosting = Some(hosting);

        // These come last, so that a request that hangs there leaves the timers running.
        if are_secrets_usable {
            Box::pin(self.maintain_connection_secrets(decisions.view.cluster)).await;
        }
        Ok(Box::pin(self.run_jobs(decisions.view, &coordinator, report)).await)
    }

    /// The status as it was last written, without the ring document.
    fn stored_status(&self) -> KvClusterStatus {
        let watched = || self.object.0.as_ref().ok()?.status.clone();
        let stored = self.memory.last_status.clone().or_else(watched).unwrap_or_default();
        KvClusterStatus { ring: None, ..stored }
    }

    /// Whether an earlier reconcile got as far as creating pods.
    fn has_run(&self) -> bool {
        self.stored_status().condition(ConditionType::Available).is_some()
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
