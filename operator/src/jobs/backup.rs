//! Pure. Derives `status.backup` and the `BackedUp` condition from the Jobs and the archive.
//!
//! A CronJob keeps only its last few Jobs, so each status starts from the previous one. Backups do
//! not affect `Ready`: a cluster whose backups fail still serves.

use std::time::Duration;

use crd::ConditionType::BackedUp;
use crd::{Backup, BackupStatus, KvClusterStatus, SucceededJob, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::archive::Archive;
use crate::condition::ConditionState;
use crate::observed::{JobState, ObservedJob};

/// What is known about the backups of a cluster that has `spec.backup`.
pub(crate) struct Backups<'a> {
    pub(crate) spec: &'a Backup,
    pub(crate) jobs: &'a [ObservedJob],
    /// Why the CronJob cannot run as specified.
    pub(crate) problem: Option<&'a str>,
    pub(crate) archive: Option<&'a Archive>,
}

/// Returns `status` with its backup parts updated, or without them if there are no `backups`.
pub(crate) fn with_backups(
    mut status: KvClusterStatus,
    backups: Option<&Backups<'_>>,
    before: &KvClusterStatus,
    now: &Time,
) -> KvClusterStatus {
    status.conditions.retain(|it| it.type_ != BackedUp.as_str());
    status.backup = None;
    let Some(backups) = backups else { return status };
    let jobs = backups.jobs.iter().filter(|job| job.cluster_id == status.cluster_id);
    let jobs: Vec<&ObservedJob> = jobs.collect();
    let mut record = record(before.backup.clone(), &jobs, now);
    record.archive = backups.archive.map(|archive| archive.record(record.archive.take(), now));
    let mut state = backups.condition(&record, now);
    // A fault of the Jobs comes first, because their alert follows the reason.
    if state.is_true || state.reason == reason::NO_BACKUP_YET {
        let was_behind =
            before.condition(BackedUp).is_some_and(|it| it.reason == reason::ARCHIVE_BEHIND);
        let archive = backups.archive.zip(record.archive.as_ref());
        state = archive.and_then(|(it, record)| it.fault(record, was_behind, now)).unwrap_or(state);
    }
    for job in jobs {
        if let JobState::Running { trouble: Some(trouble) } = &job.state {
            state.message += &format!("; Job {} has not finished, and {trouble}", job.name);
        }
    }
    state.set(BackedUp, &mut status, before, now);
    KvClusterStatus { backup: Some(record), ..status }
}

/// The Unix time, in seconds, at which the cluster is overdue unless another backup succeeds.
/// Without a schedule, a restore point counts as one, and nothing is due unless those are expected.
pub(crate) fn due_at(spec: &Backup, record: &BackupStatus) -> Option<i64> {
    let since = match (&spec.schedule, &record.archive) {
        (Some(_), _) => record.last_success.as_ref().map_or(&record.enabled_time, |it| &it.time),
        (None, Some(archive)) => archive.restorable_time.as_ref().unwrap_or(&archive.enabled_time),
        (None, None) => return None,
    };
    Some(since.0.as_second().saturating_add(spec.max_age_seconds.into()))
}

/// The time until the cluster is overdue, or `None` if it already is or never will be.
pub(crate) fn due_in(spec: &Backup, record: &BackupStatus, now: &Time) -> Option<Duration> {
    let seconds = u64::try_from(due_at(spec, record)?.saturating_sub(now.0.as_second())).ok()?;
    (seconds > 0).then(|| Duration::from_secs(seconds))
}

/// Adds the finished Jobs to the previous record.
fn record(previous: Option<BackupStatus>, jobs: &[&ObservedJob], now: &Time) -> BackupStatus {
    let first = BackupStatus {
        enabled_time: now.clone(),
        last_success: None,
        last_failure: None,
        archive: None,
    };
    let BackupStatus { enabled_time, mut last_success, mut last_failure, archive } =
        previous.unwrap_or(first);
    // A Job's result disappears with its pod, so it never replaces what is recorded for that time.
    let rank = |it: &SucceededJob| (it.time.0, it.id.is_some());
    for job in jobs {
        match &job.state {
            JobState::Succeeded(it) if last_success.as_ref().map(rank) < Some(rank(it)) => {
                last_success = Some(it.clone());
            }
            JobState::Failed(it) if last_failure.as_ref().is_none_or(|old| old.time < it.time) => {
                last_failure = Some(it.clone());
            }
            _ => {}
        }
    }
    last_failure.take_if(|it| last_success.as_ref().is_some_and(|last| last.time >= it.time));
    BackupStatus { enabled_time, last_success, last_failure, archive }
}

impl Backups<'_> {
    fn condition(&self, record: &BackupStatus, now: &Time) -> ConditionState {
        if let Some(problem) = self.problem {
            return ConditionState::no(reason::BACKUP_BLOCKED, problem);
        }
        // No later run would clear the failure of a backup on request.
        if self.spec.schedule.is_none() {
            return match record.archive.as_ref().and_then(|it| it.restorable_time.as_ref()) {
                Some(_) => ConditionState::yes(reason::BACKUP_SUCCEEDED, "the archive is current"),
                None => ConditionState::no(reason::NO_BACKUP_YET, "no restore point is known"),
            };
        }
        if let Some(failed) = &record.last_failure {
            let message = format!("Job {} failed: {}", failed.job, failed.message);
            return ConditionState::no(reason::BACKUP_FAILED, message);
        }
        if due_in(self.spec, record, now).is_none() {
            let remedy = match self.spec.suspend {
                true => "set spec.backup.suspend to false",
                false => "check the CronJob, and that maxAgeSeconds suits the schedule",
            };
            let seconds = self.spec.max_age_seconds;
            let message = format!("no backup has succeeded in the last {seconds} s; {remedy}");
            return ConditionState::no(reason::BACKUP_OVERDUE, message);
        }
        let Some(SucceededJob { job, time, id, warning, .. }) = &record.last_success else {
            return ConditionState::no(reason::NO_BACKUP_YET, "waiting for the first backup");
        };
        let backup = id.as_ref().map_or("a backup".to_owned(), |id| format!("backup {id}"));
        let mut message = format!("Job {job} finished {backup} at {}", time.0);
        message.extend(warning.as_ref().map(|it| format!("; warning: {it}")));
        ConditionState::yes(reason::BACKUP_SUCCEEDED, message)
    }
}

#[cfg(test)]
mod tests;
