//! Pure. Decides how the restore of a new cluster proceeds, and adds that to the status.
//!
//! The ring document says whether a cluster is restoring, so that state is on every volume and
//! outlives the KvCluster. Once a restore has been asked for, only the success of its Job ends that
//! state; changing the spec does not.

use crd::ConditionType::{Available, Degraded, Progressing, Restored, StartedEmpty};
use crd::{KvClusterStatus, SucceededJob, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use ring::DatabaseSet;

use crate::build::{Manifest, jobs};
use crate::condition::{ConditionState, summarize};
use crate::observed::{JobState, ObservedJob, ObservedJobs};
use crate::view::ClusterView;

/// Advised only while the ring is restoring, which means that no client has been served.
const START_OVER: &str = "delete the KvCluster and its PVCs";

/// The next action on a Job that the operator creates itself.
#[derive(Debug, PartialEq)]
pub(crate) enum JobStep<'a> {
    Wait,
    Create(Box<Manifest>),
    /// Delete the Job with this UID, because it is outdated, stranded or no longer needed.
    Delete(&'a str),
    /// Open the cluster to clients.
    Finish,
}

impl ClusterView<'_> {
    /// Whether the cluster may hold only part of the backup that it was created from.
    pub(crate) fn is_restoring(&self) -> bool {
        self.document.is_some_and(ring::RingDocument::is_restoring)
    }

    /// Whether scheduled backups may run. A backup of a cluster that is still waiting for its data
    /// would become the latest one.
    pub(crate) fn may_back_up(&self) -> bool {
        self.is_bootstrapped() && !self.is_restoring()
    }

    /// The databases to colocate, or `None` to keep the current ones. If the spec does not say, a
    /// cluster that is being restored takes those of its backup.
    pub(crate) fn desired_colocation(&self, jobs: &ObservedJobs) -> Option<DatabaseSet> {
        self.cluster.colocated().or_else(|| {
            let document = self.document.filter(|it| it.is_restoring())?;
            Some(document.colocated_databases | self.own_job(jobs)?.to_colocate?)
        })
    }

    /// Plans the next action. `stored` is the status as it was last written.
    pub(crate) fn restore_step<'a>(
        &self,
        jobs: &'a ObservedJobs,
        stored: &KvClusterStatus,
        now: &Time,
    ) -> JobStep<'a> {
        if let Some(job) = jobs.restore.as_ref().filter(|job| jobs.is_misdirected(job)) {
            return JobStep::Delete(&job.uid);
        }
        let Some(document) = self.document else { return JobStep::Wait };
        if self.is_starting_empty(stored) {
            // It is left over from an earlier cluster with the same ID.
            if let Some(job) = &jobs.restore {
                return JobStep::Delete(&job.uid);
            }
            let may_open = self.is_bootstrapped()
                && !self.cluster.must_accept_empty_start()
                && self.is_cleared(jobs, stored);
            return if may_open { JobStep::Finish } else { JobStep::Wait };
        }
        // The Job is deleted after the restore, so the status must have its result by then.
        if let Some(success) = self.success(jobs).filter(|_| self.is_restoring()) {
            let is_stored = stored.restore.as_ref().is_some_and(|it| it.time == success.time);
            return if is_stored { JobStep::Finish } else { JobStep::Wait };
        }
        let restore = self.cluster.spec.restore.as_ref().filter(|_| self.is_restoring());
        let colocated = document.colocated_databases;
        let desired = restore
            .zip(jobs.routers)
            .map(|(it, at)| jobs::restore(self.cluster, it, at, colocated));
        let is_colocating = self.cluster.colocated().is_some_and(|it| it != colocated)
            && self.ring.colocation_refusals.is_empty();
        // The status must stop saying that the ring is empty before anything is written.
        let may_create = !is_colocating
            && document.closed_databases.is_empty()
            && stored.condition(StartedEmpty).is_none()
            && self.is_cleared(jobs, stored);
        self.job_step(jobs.restore.as_ref(), desired, may_create, now)
    }

    /// Whether a Job that starts now can reach all shards.
    pub(super) fn is_serving(&self) -> bool {
        self.is_bootstrapped()
            && !self.observed.verdict.delays_restore()
            && self.observed.routers_available > 0
            && self.ring.shards.iter().all(|shard| shard.ready)
    }

    /// Plans how to get from the `existing` Job to the `desired` one.
    pub(super) fn job_step<'a>(
        &self,
        existing: Option<&'a ObservedJob>,
        desired: Option<Manifest>,
        may_create: bool,
        now: &Time,
    ) -> JobStep<'a> {
        match (existing, desired) {
            (Some(job), Some(it))
                if jobs::is_current(job, &it) && !self.is_restore_stranded(job, now) =>
            {
                JobStep::Wait
            }
            (Some(job), _) => JobStep::Delete(&job.uid),
            (None, Some(it)) if self.is_serving() && may_create => JobStep::Create(Box::new(it)),
            (None, _) => JobStep::Wait,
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
        let state = if self.is_starting_empty(&status) {
            let state = self.empty_start(jobs, &status, problem);
            hold_back(&mut status, &state, before, now);
            return summarize(status, before, now);
        } else if self.is_restoring() {
            status.restore = self.success(jobs).cloned();
            let check = self.unfinished_check(jobs, &status, problem);
            let check = check.filter(|_| self.own_job(jobs).is_none());
            let state = check.unwrap_or_else(|| self.unfinished_restore(jobs, problem));
            hold_back(&mut status, &state, before, now);
            state
        } else if let Some(success) = &status.restore {
            finished_restore(success)
        } else if self.cluster.spec.restore.is_none() {
            status.conditions.retain(|it| it.type_ != Restored.as_str());
            return status;
        } else if self.document.is_none() {
            ConditionState::no(reason::RESTORING, "waiting for the ring")
        } else {
            let message = "spec.restore applies only to a new cluster, and this one keeps its \
                data; no action is needed";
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
                     again, with ifExists if there is no backup yet, or {START_OVER}"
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

fn finished_restore(success: &SucceededJob) -> ConditionState {
    let time = success.time.0;
    let mut message = match (&success.id, success.keys) {
        (Some(id), _) => format!("restored backup {id} at {time}"),
        (None, None) => format!("the restore Job succeeded at {time}, but its result is unknown"),
        (None, Some(_)) => {
            let message = format!(
                "the cluster started empty at {time}, because the location held no backup; if you \
                 expected one, check spec.restore.location, or else spec.backup.location"
            );
            return ConditionState::no(reason::NO_BACKUP_FOUND, message);
        }
    };
    message.extend(success.warning.as_ref().map(|it| format!("; warning: {it}")));
    ConditionState::yes(reason::RESTORE_SUCCEEDED, message)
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
