//! Pure. Decides how to end a Job's pod that an injected sidecar keeps running. Until it ends, the
//! Job does not retry, and its CronJob skips every run.

use crd::KvClusterStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::observed::{JobState, LingeringPod, ObservedJob, ObservedJobs};

/// How long a sidecar gets to send its logs and exit, and the kubectl plugin to read the result.
const GRACE_SECONDS: i64 = 15;

#[derive(Debug, PartialEq)]
pub(crate) enum SidecarStep<'a> {
    /// Let the deadline of this pod expire. Unlike a deleted pod, it keeps its error and its log.
    FailPod(&'a str),
    /// Delete a Job that has succeeded. Ending only its pod could count as a failure.
    DeleteJob,
}

/// Plans the next action on `job`. `stored` is the status as it was last written.
pub(crate) fn sidecar_step<'a>(
    job: &'a ObservedJob,
    jobs: &ObservedJobs,
    stored: &KvClusterStatus,
    now: &Time,
) -> Option<SidecarStep<'a>> {
    let LingeringPod { name, since } = job.lingering.as_ref()?;
    if now.0.as_second() < since.0.as_second() + GRACE_SECONDS {
        return None;
    }
    let JobState::Succeeded(success) = &job.state else { return Some(SidecarStep::FailPod(name)) };
    let is_own = job.cluster_id == stored.cluster_id && !jobs.is_misdirected(job);
    let record = stored.backup.as_ref().filter(|_| is_own);
    let awaits_record = record
        .is_some_and(|it| it.last_success.as_ref().is_none_or(|last| last.time < success.time));
    // The restore deletes its own Job, once it has opened the cluster.
    (jobs.backups.contains(job) && !awaits_record).then_some(SidecarStep::DeleteJob)
}

#[cfg(test)]
mod tests {
    use crd::BackupStatus;

    use super::*;
    use crate::tests::{at, job, succeeded_job};

    fn lingering(job: ObservedJob) -> ObservedJob {
        ObservedJob {
            lingering: Some(LingeringPod { name: "pod".to_owned(), since: at(0) }),
            ..job
        }
    }

    #[test]
    fn a_failed_attempt_ends_after_the_grace_period() {
        let job = lingering(job(JobState::Running { trouble: None }));
        let step = |now| {
            sidecar_step(&job, &ObservedJobs::default(), &KvClusterStatus::default(), &at(now))
        };
        assert_eq!(step(GRACE_SECONDS - 1), None);
        assert_eq!(step(GRACE_SECONDS), Some(SidecarStep::FailPod("pod")));
    }

    #[test]
    fn a_successful_backup_is_deleted_once_the_status_has_its_result() {
        let job = lingering(succeeded_job(0, Some("b1")));
        let JobState::Succeeded(success) = &job.state else { panic!() };
        let step = |jobs: &ObservedJobs, last_success| {
            let backup = Some(BackupStatus {
                enabled_time: at(0),
                storage: None,
                last_success,
                last_failure: None,
                archive: None,
            });
            let cluster_id = job.cluster_id.clone();
            let stored = KvClusterStatus { cluster_id, backup, ..KvClusterStatus::default() };
            sidecar_step(&job, jobs, &stored, &at(GRACE_SECONDS))
        };
        let backup = ObservedJobs { backups: vec![job.clone()], ..ObservedJobs::default() };
        assert_eq!(step(&backup, None), None);
        assert_eq!(step(&backup, Some(success.clone())), Some(SidecarStep::DeleteJob));
        let restore = ObservedJobs { restore: Some(job.clone()), ..ObservedJobs::default() };
        assert_eq!(step(&restore, Some(success.clone())), None);
    }
}
