//! Shell. The last phase of a reconcile: derives the status, writes it if it has changed, and
//! publishes events.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use crd::api::ClusterName;
use crd::{ConditionType, KvCluster, KvClusterStatus};
use futures_util::FutureExt as _;
use kube::Resource as _;
use kube::api::{Patch, PatchParams};
use rebalance::{Rebalance, RollbackWindow, UpgradeStage};
use serde_json::{Value, json};
use shard_api::LeaderChangeCause;

use super::act::Outcome;
use super::context::{name_of, revision_of};
use super::decide::Decisions;
use super::{BLOCKED_INTERVAL, POLL_INTERVAL, RETRY_DELAY, Reconcile, Report, now, within};
use crate::error::ReconcileError;
use crate::error::api::is_conflict_or_gone;
use crate::events;
use crate::hibernation::{is_stopped, with_transition};
use crate::jobs::archive::{Archive, poll_in};
use crate::jobs::backup::{Backups, due_in, with_backups, with_sleeping_backups};
use crate::jobs::storage::Storage;
use crate::kubernetes::watches::{Cluster, api};
use crate::replicas::hosting::Hosting;
use crate::status::{rebalance_status, without_announcements};
use crate::upgrade::settings::with_erased;
use crate::upgrade::stage_of;

/// The delay before the next reconcile if it depends on events or quotas, which are not watched.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(5);

/// The delay before the next check of the volumes' usage, which triggers no reconcile.
const USAGE_INTERVAL: Duration = Duration::from_secs(10);

/// Leaves time to write the status of a reconcile that has timed out on the same requests.
const MAX_STORAGE_READ: Duration = Duration::from_secs(10);

/// The status fields that are written only by compare-and-swap.
const SWAPPED_FIELDS: [&str; 2] = ["operatorNamespace", "ring"];
/// All other status fields.
static FIELDS: LazyLock<Vec<String>> = LazyLock::new(|| {
    KvClusterStatus::field_names()
        .into_iter()
        .filter(|field| !SWAPPED_FIELDS.contains(&&**field))
        .collect()
});
/// The status fields that are written even if the reconcile fails.
const FIELDS_ON_FAILURE: [&str; 9] = [
    "observedGeneration",
    "operatorVersion",
    "phase",
    "conditions",
    "operation",
    "volumeReplacements",
    "replicaRemoval",
    "backup",
    "tls",
];

impl Reconcile<'_> {
    /// Derives the status, and updates the replication metrics. `obstacle` says why a hibernated
    /// cluster still runs.
    pub(super) fn report(
        &self,
        decisions: &Decisions<'_>,
        outcome: Outcome,
        hosting: &Hosting,
        obstacle: Option<&str>,
    ) -> Report {
        let Decisions { view, plan, .. } = decisions;
        let Outcome { has_commands, is_workload_stale, needs_retry, error } = outcome;
        let replicas = &hosting.replicas;
        let status = replicas.status(*view, plan, is_workload_stale, self.stored_status(), &now());
        let status = with_transition(status, obstacle, &self.stored_status(), &now());
        let status =
            view.observed.verdict.report(status, view.cluster, &self.stored_status(), &now());
        let has_deadline = status.autoscaler_resume_time.is_some()
            || status.selector.as_deref() == Some("")
            || status.operation.is_some()
            || status.condition(ConditionType::Hibernated).is_some();
        self.context.metrics.replication.set(&name_of(self.object), view);
        // The end of an operation admits the next step.
        let has_ended = view.observed.replaced_pod.is_some()
            && status.operation.as_ref().is_none_or(|operation| operation.pod.is_none());
        let requeue = if needs_retry || has_ended {
            Some(RETRY_DELAY)
        } else if has_commands || replicas.is_waiting(*view) {
            Some(POLL_INTERVAL)
        } else if view.observed.rollout.restart_refusal.is_some()
            || view.observed.rollout.is_router_draining
            || view.is_pod_missing()
            || has_deadline
        {
            Some(REFUSAL_INTERVAL)
        } else if view.cluster.max_storage_bytes.is_some()
            || view.observed.pvcs.values().any(|pvc| pvc.pending_resize.is_some())
        {
            Some(USAGE_INTERVAL)
        } else if !view.observed.revoked_tokens.is_empty()
            || !view.observed.crowded_pods().is_empty()
        {
            // No event tells when these warnings expire, or when a free node can take a pod.
            Some(BLOCKED_INTERVAL)
        } else {
            stage_of(&status)
                .is_some_and(UpgradeStage::is_timed)
                .then_some(RollbackWindow::INTERVAL)
        };
        let causes = view.observed.replication.groups.iter().filter_map(|(shard, group)| {
            Some((shard.clone(), group.status.leader_change.as_ref()?.cause))
        });
        Report {
            status,
            leader_change_causes: causes.collect(),
            last_rebalance: view.ring.last_rebalance.clone(),
            requeue,
            error,
        }
    }

    /// Writes the report, or the error that prevented one. Returns when to reconcile again.
    pub(super) async fn write_report(
        &mut self,
        result: Result<Report, ReconcileError>,
    ) -> Result<Option<Duration>, ReconcileError> {
        let (before, generation) = (self.stored_status(), self.object.meta().generation);
        let fields = match &result {
            Ok(_) => FIELDS.iter().map(String::as_str).collect(),
            Err(_) => FIELDS_ON_FAILURE.to_vec(),
        };
        let Report { status, leader_change_causes, last_rebalance, requeue, error } = result
            .unwrap_or_else(|error| Report {
                status: without_announcements(before.clone()),
                leader_change_causes: BTreeMap::new(),
                last_rebalance: None,
                requeue: None,
                error: Some(error),
            });
        let next = match &error {
            Some(error) => error.apply_to_status(&status, &before, generation, &now()),
            None => status,
        };
        let storage = Box::pin(self.backup_storage()).await;
        let (next, due_in) = self.report_backups(next, storage.as_ref(), &before);
        let (next, check_in) = self.report_security(next, &before);
        let resource = self.object.0.as_ref().ok();
        let live_version =
            resource.and_then(|resource| resource.status.as_ref()?.operator_version.as_ref());
        let next = match resource.zip(self.memory.erased_settings.take()) {
            Some((resource, erased)) => with_erased(next, &erased, resource, &before, &now()),
            // Writing it now could hide an erasure that has not been recorded.
            None => KvClusterStatus { operator_version: live_version.cloned(), ..next },
        };
        if let Some(resource) = resource.filter(|it| !it.spec.paused && !is_asleep(it, &next)) {
            self.context.metrics.status.set(&name_of(self.object), resource.spec.replicas, &next);
        }
        let requeue = [requeue, due_in, check_in].into_iter().flatten().min();
        // The CRD of an earlier release may have pruned what was written.
        let is_pruned = live_version != next.operator_version.as_ref();
        let is_stored = (next == before && !is_pruned) || self.write_status(&next, &fields).await?;
        if is_stored {
            self.publish_changes(&before, &next, &leader_change_causes, last_rebalance).await;
            let is_timeout = matches!(error, Some(ReconcileError::TimedOut(_)));
            if next.observed_generation == generation && !is_timeout {
                let (name, revision) = (name_of(self.object), revision_of(self.object));
                self.context.metrics.backlog().reconciled(name, revision);
            }
        }
        match error {
            None | Some(ReconcileError::Paused | ReconcileError::InvalidSpec(_)) if is_stored => {
                Ok(requeue)
            }
            None | Some(ReconcileError::Paused | ReconcileError::InvalidSpec(_)) => {
                Ok(Some(RETRY_DELAY))
            }
            Some(error) => Err(error),
        }
    }

    /// The storage settings of `spec.backup`. A reconcile that ends early has not read them.
    async fn backup_storage(&mut self) -> Option<Result<Storage, ReconcileError>> {
        if let Some(storage) = self.memory.backup_storage.take() {
            return Some(storage);
        }
        let backup = self.object.0.as_ref().ok()?.spec.backup.as_ref()?;
        let namespace = name_of(self.object).namespace;
        Some(within(MAX_STORAGE_READ, self.read_storage(&namespace, backup)).await)
    }

    /// Adds the backups to the status and the metrics, and returns when to check them again. The
    /// CronJob also runs while the cluster is paused or a reconcile fails, and so does this.
    fn report_backups(
        &self,
        status: KvClusterStatus,
        storage: Option<&Result<Storage, ReconcileError>>,
        before: &KvClusterStatus,
    ) -> (KvClusterStatus, Option<Duration>) {
        let Ok(resource) = &self.object.0 else { return (status, None) };
        let (cluster, spec) = (name_of(self.object), resource.spec.backup.as_ref());
        // No event tells of a new key in a Secret.
        let check_in = spec.map(|_| BLOCKED_INTERVAL);
        let unreadable = storage.and_then(|it| it.as_ref().err()).map(ToString::to_string);
        let storage = storage.and_then(|it| it.as_ref().ok());
        let (problem, now) = (self.memory.backup_problem.as_ref().or(unreadable.as_ref()), now());
        let is_idle = resource.spec.paused || resource.spec.hibernated == Some(true);
        let problem = problem.map(String::as_str);
        let backups =
            spec.map(|spec| Backups { spec, storage, is_idle, jobs: &[], problem, archive: None });
        if is_asleep(resource, &status) && is_stopped(before) {
            self.context.metrics.backup.forget(&cluster);
            return (with_sleeping_backups(status, backups.as_ref(), before, &now), check_in);
        }
        let watched = &self.context.watched;
        let jobs = match spec {
            Some(_) if watched.synced.clone().now_or_never().is_none() => {
                return (status, Some(RETRY_DELAY));
            }
            Some(_) => {
                let jobs = watched.jobs(&cluster.namespace, &cluster.name);
                let own = jobs.backups.iter().filter(|job| !jobs.is_misdirected(job));
                own.chain(&self.memory.abandoned_backup).cloned().collect()
            }
            None => Vec::new(),
        };
        let is_monitored = spec.is_some_and(|it| it.is_continuous()) && !resource.spec.paused;
        let archive = is_monitored.then(|| self.archive(&cluster, before)).flatten();
        let backups = backups.map(|it| Backups { jobs: &jobs, archive: archive.as_ref(), ..it });
        let status = with_backups(status, backups.as_ref(), before, &now);
        self.context.metrics.backup.set(&cluster, spec, &status);
        let due_in = spec.zip(status.backup.as_ref()).and_then(|(spec, it)| due_in(spec, it, &now));
        let poll_in =
            status.backup.as_ref().and_then(|it| Some(poll_in(it.archive.as_ref()?, &now)));
        (status, [due_in, poll_in, check_in].into_iter().flatten().min())
    }

    /// Returns `None` during a restore, and until a coordinator first polls the shards.
    fn archive(&self, cluster: &ClusterName, before: &KvClusterStatus) -> Option<Archive> {
        let Some(running) = &self.memory.coordinator else {
            // A reconcile that fails early must not silence the alert.
            return before.backup.as_ref()?.archive.as_ref().map(|_| Archive::default());
        };
        let ring = running.coordinator.status();
        let jobs = self.context.watched.jobs(&cluster.namespace, &cluster.name);
        let is_restoring = self.memory.document().is_some_and(|it| it.is_restoring());
        (!is_restoring).then(|| Archive::of(&ring, &jobs))
    }

    /// Writes `status.attemptedMoves` if it has changed. Returns false if it was not stored.
    pub(super) async fn store_moves(
        &mut self,
        attempted_moves: Vec<String>,
    ) -> Result<bool, ReconcileError> {
        let before = self.stored_status();
        let next = KvClusterStatus { attempted_moves, ..before.clone() };
        Ok(next == before || self.write_status(&next, &["attemptedMoves"]).await?)
    }

    /// Writes these fields of the status. Returns false if the resource has been deleted or
    /// recreated, or if the API server gave up after too many conflicting writes.
    async fn write_status(
        &mut self,
        status: &KvClusterStatus,
        fields: &[&str],
    ) -> Result<bool, ReconcileError> {
        // An absent field becomes null, which removes it in a merge patch.
        let mut all = json!(status);
        let fields: Value = fields.iter().map(|field| (*field, all[*field].take())).collect();
        let patch = json!({ "metadata": { "uid": self.object.meta().uid }, "status": fields });
        let ClusterName { namespace, name } = name_of(self.object);
        let clusters = api::<Cluster>(&self.context.client, Some(&namespace));
        match clusters.patch_status(&name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(_) => self.memory.last_status = Some(status.clone()),
            Err(error) if is_conflict_or_gone(&error) => return Ok(false),
            Err(error) => return Err(ReconcileError::context("update the status")(error)),
        }
        Ok(true)
    }

    async fn publish_changes(
        &mut self,
        before: &KvClusterStatus,
        next: &KvClusterStatus,
        causes: &BTreeMap<String, LeaderChangeCause>,
        last_rebalance: Option<Rebalance>,
    ) {
        let changes = events::of_leader_changes(before, next, causes);
        self.context.metrics.replication.count_leader_changes(&name_of(self.object), changes.len());
        self.publish(changes).await;
        let end = last_rebalance.as_ref().map(|it| (it.epoch, it.duration_ms));
        let ended = last_rebalance.filter(|_| end != self.memory.last_rebalance_end);
        let ended = ended.as_ref().map(rebalance_status);
        self.publish(events::between(before, next, ended.as_ref())).await;
        self.memory.last_rebalance_end = end.or(self.memory.last_rebalance_end);
    }
}

/// Whether the cluster is down on purpose. One that fails to wake up must set off the alerts.
fn is_asleep(resource: &KvCluster, status: &KvClusterStatus) -> bool {
    resource.spec.hibernated == Some(true) && is_stopped(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_status_field_of_the_crd_is_written_except_the_ring() {
        let schema = &json!(crd::definition())["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let declared = schema["properties"]["status"]["properties"].as_object().unwrap();
        let omitted: Vec<_> = declared.keys().filter(|field| !FIELDS.contains(field)).collect();
        assert_eq!(omitted, ["operatorNamespace", "ring"]);
    }
}
