//! Pure. Decides when the operator takes a backup by itself: once the storage settings are new, or
//! whenever else the last backup was not taken with them.

use crd::{ConditionType, KvClusterStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::backup::{has_current_backup, record};
use super::restore::JobStep;
use super::storage::Storage;
use crate::build::jobs;
use crate::observed::{JobState, ObservedJob, ObservedJobs};
use crate::view::ClusterView;

/// Whether backups start only on request. A resumed CronJob makes up for its last run at once,
/// so the pods must be back from hibernation.
pub(crate) fn is_schedule_suspended(view: ClusterView<'_>, stored: &KvClusterStatus) -> bool {
    view.cluster.spec.backup.as_ref().is_none_or(|it| it.suspend || it.schedule.is_none())
        || view.cluster.is_hibernated()
        || stored.condition(ConditionType::Hibernated).is_some()
}

/// Plans the next action on the Job of the first backup. `storage` is unknown while a Secret
/// cannot be read, and `stored` is the status as it was last written.
pub(crate) fn first_backup_step<'a>(
    view: ClusterView<'_>,
    jobs: &'a ObservedJobs,
    storage: Option<&Storage>,
    stored: &KvClusterStatus,
    now: &Time,
) -> JobStep<'a> {
    let name = view.cluster.names().first_backup();
    let existing = jobs.backups.iter().find(|job| job.name == name);
    let Some(backup) = view.cluster.spec.backup.as_ref().filter(|_| !view.is_restoring()) else {
        return existing.map_or(JobStep::Wait, |job| JobStep::Delete(&job.uid));
    };
    let Some((storage, routers)) = storage.zip(jobs.routers) else { return JobStep::Wait };
    let version = storage.version(stored);
    let desired = jobs::first_backup(&view.with_proven_image(), backup, routers, &version);
    let cluster_id = Some(view.cluster.id.to_string());
    let is_own = |job: &&ObservedJob| job.cluster_id == cluster_id && !jobs.is_misdirected(job);
    if let Some(job) = existing {
        let last = stored.backup.as_ref().and_then(|it| it.last_success.as_ref());
        let is_overtaken = |time: &Time| last.is_some_and(|last| last.time > *time);
        let is_obsolete = match &job.state {
            _ if !is_own(&job) || job.storage_tag.as_ref() != Some(&version.tag) => true,
            // Hibernation waits for it, unless it cannot start.
            JobState::Running { .. } => {
                view.cluster.is_hibernated() && job.pod.as_ref().is_some_and(|it| it.cannot_run)
            }
            JobState::Succeeded(success) => is_overtaken(&success.time),
            // It stays until something has changed that may let another attempt succeed.
            JobState::Failed(failure) => {
                is_overtaken(&failure.time)
                    || !jobs::is_current(job, &desired)
                    || job.secrets_hash.as_ref() != Some(&version.secrets_hash)
            }
        };
        return if is_obsolete { JobStep::Delete(&job.uid) } else { JobStep::Wait };
    }
    let own = Vec::from_iter(jobs.backups.iter().filter(is_own));
    let is_due = !has_current_backup(&record(stored, Some(storage), &own, now))
        && !own.iter().any(|job| job.is_active())
        && !is_schedule_suspended(view, stored)
        && view.is_serving();
    if is_due { JobStep::Create(Box::new(desired)) } else { JobStep::Wait }
}

#[cfg(test)]
mod tests;
