//! Pure. Derives `status.backup` and the `BackedUp` condition from the Jobs and the archive.
//!
//! A CronJob keeps only its last few Jobs, so each status starts from the previous one. Backups do
//! not affect `Ready`: a cluster whose backups fail still serves.

use std::time::Duration;

use crd::ConditionType::BackedUp;
use crd::{Backup, BackupStatus, KvClusterStatus, SucceededJob, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::archive::Archive;
use super::storage::{Storage, tag};
use crate::condition::ConditionState;
use crate::observed::{JobState, ObservedJob};

/// What is known about the backups of a cluster that has `spec.backup`.
pub(crate) struct Backups<'a> {
    pub(crate) spec: &'a Backup,
    /// Unknown while a Secret cannot be read.
    pub(crate) storage: Option<&'a Storage>,
    /// Whether the cluster is paused or hibernated, so that the operator starts no backup.
    pub(crate) is_idle: bool,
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
    let mut record = record(before, backups.storage, &jobs, now);
    let (previous, storage_tag) = (record.archive.take(), record.storage.as_ref().map(tag));
    record.archive = backups.archive.map(|it| it.record(previous, storage_tag.as_deref(), now));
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

/// Like [`with_backups`], for a hibernated cluster. No backup is due while nothing can be written,
/// so only other storage settings change the condition.
pub(crate) fn with_sleeping_backups(
    status: KvClusterStatus,
    backups: Option<&Backups<'_>>,
    before: &KvClusterStatus,
    now: &Time,
) -> KvClusterStatus {
    let known = before.backup.as_ref().and_then(|it| it.storage.as_ref());
    if backups.is_none_or(|it| it.storage.is_some_and(|it| Some(&it.record(before)) != known)) {
        return with_backups(status, backups, before, now);
    }
    let backup = status.backup.map(|it| BackupStatus { archive: None, ..it });
    KvClusterStatus { backup, ..status }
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

/// Whether the last backup was taken with the current storage settings. An earlier one is not
/// enough, because a restore takes the newest.
pub(super) fn has_current_backup(record: &BackupStatus) -> bool {
    let backup_time = record.storage.as_ref().and_then(|it| it.backup_time.as_ref());
    record.last_success.as_ref().is_some_and(|last| Some(&last.time) == backup_time)
}

/// Adds the `storage`, if it is known, and the cluster's finished Jobs to the record in `before`.
pub(super) fn record(
    before: &KvClusterStatus,
    storage: Option<&Storage>,
    jobs: &[&ObservedJob],
    now: &Time,
) -> BackupStatus {
    let mut record = before.backup.clone().unwrap_or_else(|| BackupStatus {
        enabled_time: now.clone(),
        storage: None,
        last_success: None,
        last_failure: None,
        archive: None,
    });
    let BackupStatus { storage: known, last_success, last_failure, archive, .. } = &mut record;
    if let Some(next) = storage.map(|it| it.record(before))
        && known.as_ref() != Some(&next)
    {
        (*known, *last_failure, *archive) = (Some(next), None, None);
    }
    let current_tag = known.as_ref().map(tag);
    // A Job's result disappears with its pod, so it never replaces what is recorded for that time.
    let rank = |it: &SucceededJob| (it.time.0, it.id.is_some());
    for job in jobs {
        match &job.state {
            JobState::Succeeded(it) => {
                if let Some(known) = known.as_mut().filter(|_| job.storage_tag == current_tag) {
                    known.backup_time = known.backup_time.take().max(Some(it.time.clone()));
                }
                if last_success.as_ref().map(rank) < Some(rank(it)) {
                    *last_success = Some(it.clone());
                }
            }
            // A failure with earlier settings says nothing about the current ones.
            JobState::Failed(_) if job.storage_tag.is_some() && job.storage_tag != current_tag => {}
            JobState::Failed(it) if last_failure.as_ref().is_none_or(|old| old.time < it.time) => {
                *last_failure = Some(it.clone());
            }
            JobState::Failed(_) | JobState::Running { .. } => {}
        }
    }
    last_failure.take_if(|it| last_success.as_ref().is_some_and(|last| last.time >= it.time));
    record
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
        let current = record.last_success.as_ref().filter(|_| has_current_backup(record));
        let Some(SucceededJob { job, time, id, warning, .. }) = current else {
            return self.missing_backup(record);
        };
        let backup = id.as_ref().map_or("a backup".to_owned(), |id| format!("backup {id}"));
        let mut message = format!("Job {job} finished {backup} at {}", time.0);
        message.extend(warning.as_ref().map(|it| format!("; warning: {it}")));
        ConditionState::yes(reason::BACKUP_SUCCEEDED, message)
    }

    /// Describes a cluster that has no backup with its current storage settings.
    fn missing_backup(&self, record: &BackupStatus) -> ConditionState {
        let mut message = match record.last_success {
            None => "waiting for the first backup".to_owned(),
            Some(_) => "waiting for a backup with the current location and key".to_owned(),
        };
        let obstacle = match (self.is_idle, self.spec.suspend) {
            (true, _) => "none starts while the cluster is paused or hibernated",
            (false, true) => "set spec.backup.suspend to false, or run `kubectl ringkv backup`",
            (false, false) => return ConditionState::no(reason::NO_BACKUP_YET, message),
        };
        message = format!("{message}; {obstacle}");
        // A cluster that has lost its protection must set off an alert before it is overdue.
        let has_changed = record.storage.as_ref().is_some_and(|it| it.revision > 1);
        match has_changed && record.last_success.is_some() {
            true => ConditionState::no(reason::BACKUP_BLOCKED, message),
            false => ConditionState::no(reason::NO_BACKUP_YET, message),
        }
    }
}

#[cfg(test)]
mod tests;
