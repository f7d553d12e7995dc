//! Pure. Decides how the restore of a new cluster proceeds, and adds that to the status.
//!
//! The ring document says whether a cluster is restoring, so that state is on every volume and
//! outlives the KvCluster. Only the success of the restore Job ends it; changing the spec does not.

use crd::ConditionType::{Available, Degraded, Progressing, Restored};
use crd::{KvClusterStatus, SucceededJob, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use crate::build::{Manifest, jobs};
use crate::condition::{ConditionState, summarize};
use crate::observed::{JobState, ObservedJob, ObservedJobs, SPEC_HASH};
use crate::view::View;

const START_OVER: &str = "delete the KvCluster and its PVCs";

/// The next action on a restore.
#[derive(Debug, PartialEq)]
pub(crate) enum RestoreStep<'a> {
    Wait,
    Create(Box<Manifest>),
    /// Delete the Job with this UID, because it is outdated, stranded or no longer needed.
    Delete(&'a str),
    /// Open the cluster to clients.
    Finish,
}

impl View<'_> {
    /// Whether the cluster may hold only part of the backup that it was created from.
    pub(crate) fn is_restoring(&self) -> bool {
        self.document.is_some_and(ring::RingDocument::is_restoring)
    }

    /// Whether scheduled backups may run. A backup of a cluster that is still waiting for its data
    /// would become the latest one.
    pub(crate) fn may_back_up(&self) -> bool {
        self.is_bootstrapped() && !self.is_restoring()
    }

    /// Plans the next action. `stored` is the status as it was last written.
    pub(crate) fn restore_step<'a>(
        &self,
        jobs: &'a ObservedJobs,
        stored: &KvClusterStatus,
        now: &Time,
    ) -> RestoreStep<'a> {
        if let Some(job) = jobs.restore.as_ref().filter(|job| jobs.is_misdirected(job)) {
            return RestoreStep::Delete(&job.uid);
        }
        if self.document.is_none() {
            return RestoreStep::Wait;
        }
        // The Job is deleted after the restore, so the status must have its result by then.
        if let Some(success) = self.success(jobs).filter(|_| self.is_restoring()) {
            let is_stored = stored.restore.as_ref().is_some_and(|it| it.time == success.time);
            return if is_stored { RestoreStep::Finish } else { RestoreStep::Wait };
        }
        let restore = self.cluster.spec.restore.as_ref().filter(|_| self.is_restoring());
        let desired = restore.zip(jobs.routers).map(|(it, at)| jobs::restore(self.cluster, it, at));
        let is_serving = self.is_bootstrapped()
            && self.observed.routers_available > 0
            && self.ring.shards.iter().all(|shard| shard.ready);
        match (&jobs.restore, desired) {
            (Some(job), Some(it))
                if job.spec_hash.as_ref() == it.object.annotations().get(SPEC_HASH)
                    && !self.is_restore_stranded(job, now) =>
            {
                RestoreStep::Wait
            }
            (Some(job), _) => RestoreStep::Delete(&job.uid),
            (None, Some(desired)) if is_serving => RestoreStep::Create(Box::new(desired)),
            (None, _) => RestoreStep::Wait,
        }
    }

    /// Adds `status.restore` and the `Restored` condition. An unfinished restore also makes the
    /// cluster unavailable. `problem` says why the Job cannot be created or started.
    pub(crate) fn with_restore(
        &self,
        mut status: KvClusterStatus,
        jobs: &ObservedJobs,
        problem: Option<&str>,
        before: &KvClusterStatus,
        now: &Time,
    ) -> KvClusterStatus {
        let state = if self.is_restoring() {
            status.restore = self.success(jobs).cloned();
            let state = self.unfinished_restore(jobs, problem);
            hold_back(&mut status, &state, before, now);
            state
        } else if let Some(SucceededJob { id, time, .. }) = &status.restore {
            let backup = id.as_ref().map_or("a backup".to_owned(), |id| format!("backup {id}"));
            ConditionState::yes(
                reason::RESTORE_SUCCEEDED,
                format!("restored {backup} at {}", time.0),
            )
        } else if self.cluster.spec.restore.is_none() {
            status.conditions.retain(|it| it.type_ != Restored.as_str());
            return status;
        } else if self.document.is_none() {
            ConditionState::no(reason::RESTORING, "waiting for the ring")
        } else {
            let message = format!(
                "spec.restore applies only to a new cluster, and this one keeps its data; to \
                 replace that data with the backup, {START_OVER}"
            );
            ConditionState::no(reason::RESTORE_IGNORED, message)
        };
        state.set(Restored, &mut status, before, now);
        summarize(status, before, now)
    }

    /// The restore Job, unless it belongs to an earlier cluster, or to the original of a copy.
    fn own_job<'a>(&self, jobs: &'a ObservedJobs) -> Option<&'a ObservedJob> {
        let job = jobs.restore.as_ref().filter(|job| !jobs.is_misdirected(job));
        job.filter(|job| job.cluster_id == Some(self.cluster.id.to_string()))
    }

    fn success<'a>(&self, jobs: &'a ObservedJobs) -> Option<&'a SucceededJob> {
        let JobState::Succeeded(success) = &self.own_job(jobs)?.state else { return None };
        Some(success)
    }

    fn unfinished_restore(&self, jobs: &ObservedJobs, problem: Option<&str>) -> ConditionState {
        let (name, namespace) = (self.cluster.names().restore(), &self.cluster.namespace);
        let restoring = |message: String| ConditionState::no(reason::RESTORING, message);
        match (self.own_job(jobs).map(|job| &job.state), problem) {
            (Some(JobState::Succeeded(_)), _) => restoring(format!("Job {name} has succeeded")),
            _ if self.cluster.spec.restore.is_none() => {
                let message = format!(
                    "the volumes hold an unfinished restore, but spec.restore is not set; set it \
                     again, or {START_OVER}"
                );
                ConditionState::no(reason::RESTORE_FAILED, message)
            }
            (_, Some(problem)) => ConditionState::no(reason::RESTORE_BLOCKED, problem),
            (Some(JobState::Failed(failed)), _) => {
                let message = format!(
                    "Job {name} failed: {}. To try again, correct spec.restore, or fix the cause \
                     and run: kubectl delete job {name} --namespace {namespace}. To start over, \
                     {START_OVER}",
                    failed.message
                );
                ConditionState::no(reason::RESTORE_FAILED, message)
            }
            (Some(JobState::Running { trouble: Some(trouble) }), _) => {
                restoring(format!("Job {name} has not finished, and {trouble}"))
            }
            (Some(JobState::Running { trouble: None }), _) => {
                restoring(format!("Job {name} is restoring the backup; its log shows the progress"))
            }
            (None, _) => restoring("waiting for the shards and routers".to_owned()),
        }
    }
}

/// Shows an unfinished restore in the conditions that report nothing worse.
fn hold_back(
    status: &mut KvClusterStatus,
    restore: &ConditionState,
    before: &KvClusterStatus,
    now: &Time,
) {
    let is_stuck = restore.reason != reason::RESTORING;
    let healthy = [reason::ALL_ARCS_SERVED, reason::AS_SPECIFIED, reason::SHARED_MACHINE];
    let changes = [(Available, false), (Progressing, !is_stuck)];
    for (of, is_true) in changes.into_iter().chain(is_stuck.then_some((Degraded, true))) {
        if status.condition(of).is_none_or(|it| healthy.contains(&&*it.reason)) {
            let (reason, message) = (restore.reason, restore.message.clone());
            ConditionState { is_true, reason, message }.set(of, status, before, now);
        }
    }
}

#[cfg(test)]
mod tests;
