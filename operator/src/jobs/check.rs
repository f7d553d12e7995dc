//! Pure. Keeps a new cluster from starting empty, or from older data, over its own backups.
//!
//! Its ring starts as a restoring one, and a Job looks into `backup.location`. A restoring ring
//! may be opened without a restore only while the status has `StartedEmpty`, which shows that no
//! restore has written to it.

use crd::{ConditionType, JobSettings, KvClusterStatus, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use ring::ClusterVersion;

use super::restore::JobStep;
use crate::build::{Manifest, jobs};
use crate::condition::ConditionState;
use crate::observed::{JobState, ObservedJob, ObservedJobs};
use crate::view::ClusterView;

impl ClusterView<'_> {
    /// Whether the ring is closed to clients, although no restore has been asked for.
    pub(super) fn is_starting_empty(&self, status: &KvClusterStatus) -> bool {
        self.is_restoring()
            && self.cluster.spec.restore.is_none()
            && status.condition(ConditionType::StartedEmpty).is_some()
    }

    /// The storage that must hold no data of this cluster before the cluster may go on.
    pub(crate) fn storage_to_check(&self, status: &KvClusterStatus) -> Option<&JobSettings> {
        let is_needed = self.is_restoring() && self.cluster.restores_latest_elsewhere()
            || self.is_starting_empty(status) && !self.cluster.must_accept_empty_start();
        // The image of an earlier release cannot run the check.
        let is_possible =
            self.ring.shard_versions.is_none_or(|it| it.supported >= ClusterVersion::V0_6);
        Some(&self.cluster.spec.backup.as_ref().filter(|_| is_needed && is_possible)?.job)
    }

    /// Plans the next action on the check's Job. One that has passed stays as the record of that.
    pub(crate) fn check_step<'a>(
        &self,
        jobs: &'a ObservedJobs,
        stored: &KvClusterStatus,
        now: &Time,
    ) -> JobStep<'a> {
        if self.document.is_none() {
            return JobStep::Wait;
        }
        self.job_step(jobs.check.as_ref(), self.desired_check(jobs, stored), true, now)
    }

    /// Whether the check has passed with the current settings, or is not needed.
    pub(super) fn is_cleared(&self, jobs: &ObservedJobs, status: &KvClusterStatus) -> bool {
        let has_passed = |job: &ObservedJob| matches!(job.state, JobState::Succeeded(_));
        self.storage_to_check(status).is_none()
            || self.current_check(jobs, status).is_some_and(has_passed)
    }

    /// Says what a cluster without a restore is waiting for.
    pub(super) fn empty_start(
        &self,
        jobs: &ObservedJobs,
        status: &KvClusterStatus,
        problem: Option<&str>,
    ) -> ConditionState {
        let started = status.condition(ConditionType::StartedEmpty);
        if let Some(started) = started.filter(|_| self.cluster.must_accept_empty_start()) {
            return ConditionState::no(reason::DATA_LOST, &started.message);
        }
        self.unfinished_check(jobs, status, problem)
            .unwrap_or_else(|| ConditionState::no(reason::RESTORING, "opening the empty cluster"))
    }

    /// Describes the check, unless the cluster [is cleared](Self::is_cleared).
    pub(super) fn unfinished_check(
        &self,
        jobs: &ObservedJobs,
        status: &KvClusterStatus,
        problem: Option<&str>,
    ) -> Option<ConditionState> {
        self.storage_to_check(status)?;
        let (name, namespace) = (jobs::check_name(self.cluster.names()), &self.cluster.namespace);
        let waiting = |message: String| ConditionState::no(reason::RESTORING, message);
        Some(match (self.current_check(jobs, status).map(|job| &job.state), problem) {
            (Some(JobState::Succeeded(_)), _) => return None,
            (_, Some(problem)) => ConditionState::no(reason::RESTORE_BLOCKED, problem),
            (Some(JobState::Failed(failed)), _) => {
                let choices = match self.cluster.spec.restore {
                    None => "to restore its backups, set spec.restore; to start empty, set",
                    Some(_) => {
                        "to restore its backups, remove spec.restore.location and the other \
                         storage fields there; otherwise set spec.restore.id, a time in \
                         spec.restore.at, or"
                    }
                };
                let message = format!(
                    "spec.backup.location has data of this cluster, or cannot be read: {choices} \
                     another spec.backup.location. To look again, run: kubectl delete job {name} \
                     --namespace {namespace}. The Job reported: {}",
                    failed.message
                );
                ConditionState::no(reason::RESTORE_BLOCKED, message)
            }
            (Some(JobState::Running { trouble }), _) => {
                let trouble = trouble.as_ref().map(|it| format!(", and {it}")).unwrap_or_default();
                waiting(format!(
                    "Job {name} is looking for earlier data in spec.backup.location{trouble}"
                ))
            }
            (None, _) => waiting("waiting for the shards and routers".to_owned()),
        })
    }

    fn desired_check(&self, jobs: &ObservedJobs, status: &KvClusterStatus) -> Option<Manifest> {
        Some(jobs::check(self.cluster, self.storage_to_check(status)?, jobs.routers?))
    }

    /// The check's Job, unless it was created for other settings or for another cluster.
    fn current_check<'a>(
        &self,
        jobs: &'a ObservedJobs,
        status: &KvClusterStatus,
    ) -> Option<&'a ObservedJob> {
        let desired = self.desired_check(jobs, status)?;
        jobs.check.as_ref().filter(|job| jobs::is_current(job, &desired))
    }
}
