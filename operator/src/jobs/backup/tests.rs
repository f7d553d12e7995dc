//! Pure. Tests of the backup status over a series of reconciles.

use handoff::ClusterId;
use kube::runtime::events::EventType;
use serde_json::json;

use super::*;
use crate::events;
use crate::jobs::storage::JobSecrets;
use crate::tests::{at, failed_job, job, succeeded_job};

/// A cluster whose backups are overdue after 100 s.
struct History {
    spec: Backup,
    status: KvClusterStatus,
    problem: Option<&'static str>,
    archive: Option<Archive>,
    /// The reasons of the events so far, with `!` after those of warnings.
    events: Vec<String>,
}

impl History {
    fn new() -> Self {
        let spec = json!({ "location": "/", "schedule": "@daily", "maxAgeSeconds": 100 });
        let cluster_id = Some(ClusterId(7).to_string());
        let status = KvClusterStatus { cluster_id, ..KvClusterStatus::default() };
        Self {
            spec: serde_json::from_value(spec).unwrap(),
            status,
            problem: None,
            archive: None,
            events: vec![],
        }
    }

    fn storage(&self) -> Storage {
        Storage::of(&self.spec.job, &JobSecrets::default(), None)
    }

    fn tag(&self) -> String {
        self.storage().version(&self.status).tag
    }

    /// An archiver with the current storage, whose newest point is from this time.
    fn archiver(&self, newest: Option<i64>) -> Archive {
        Archive { is_observed: true, newest, storage_tags: vec![Some(self.tag())], trouble: None }
    }

    /// Reconciles at this time with Jobs of the current storage. Checks how the condition starts.
    #[track_caller]
    fn expect(&mut self, now: i64, jobs: &[ObservedJob], expected: &str) {
        let tagged =
            |job: &ObservedJob| ObservedJob { storage_tag: Some(self.tag()), ..job.clone() };
        let backups = Backups {
            spec: &self.spec,
            storage: Some(&self.storage()),
            is_idle: false,
            jobs: &Vec::from_iter(jobs.iter().map(tagged)),
            problem: self.problem,
            archive: self.archive.as_ref(),
        };
        let next = with_backups(self.status.clone(), Some(&backups), &self.status, &at(now));
        assert_eq!(with_backups(next.clone(), Some(&backups), &next, &at(now)), next);
        self.events.extend(
            events::between(&self.status, &next, None)
                .into_iter()
                .map(|it| it.reason + if it.type_ == EventType::Warning { "!" } else { "" }),
        );
        self.status = next;
        let found = self.status.condition(BackedUp).unwrap();
        let found = format!("{} {}: {}", found.status, found.reason, found.message);
        assert!(found.starts_with(expected), "{found}");
    }

    /// Reconciles with a recent backup and this restore point. Returns the point in the status.
    #[track_caller]
    fn expect_point(&mut self, now: i64, newest: Option<i64>, expected: &str) -> Option<i64> {
        let healthy = self.archiver(newest);
        self.archive.get_or_insert(healthy).newest = newest;
        self.expect(now, &[succeeded_job(now, None)], expected);
        Some(self.status.backup.clone()?.archive?.restorable_time?.0.as_second())
    }

    fn due_in(&self, now: i64) -> Option<u64> {
        due_in(&self.spec, self.status.backup.as_ref()?, &at(now)).map(|it| it.as_secs())
    }
}

#[test]
fn a_cluster_that_was_never_backed_up_becomes_overdue() {
    let mut history = History::new();
    history.expect(10, &[], "False NoBackupYet");
    history.expect(109, &[], "False NoBackupYet");
    assert_eq!((history.due_in(109), history.due_in(110)), (Some(1), None));
    history.expect(110, &[], "False BackupOverdue");
    assert_eq!(history.events, ["BackupOverdue!"]);
}

#[test]
fn a_success_outlives_its_pod_and_its_job() {
    let (mut history, done) = (History::new(), "True BackupSucceeded: Job job finished backup b2");
    history.expect(20, &[succeeded_job(20, None)], "True BackupSucceeded: Job job finished a");
    history.expect(21, &[succeeded_job(20, Some("b2")), succeeded_job(5, Some("b1"))], done);
    history.expect(22, &[succeeded_job(20, None)], done);
    history.expect(119, &[], done);
    history.spec.suspend = true;
    history.expect(120, &[], "False BackupOverdue: no backup has succeeded in the last 100 s; set");
    assert_eq!(history.events, ["BackupSucceeded", "BackupOverdue!"]);
}

#[test]
fn a_failure_counts_until_a_later_success() {
    let mut history = History::new();
    let jobs = [succeeded_job(1, None), failed_job(2, "denied"), failed_job(3, "full")];
    history.expect(2, &jobs[..2], "False BackupFailed: Job job failed: denied");
    history.expect(3, &jobs, "False BackupFailed: Job job failed: full");
    history.expect(4, &[], "False BackupFailed: Job job failed: full");
    history.expect(5, &[failed_job(3, "full"), succeeded_job(5, None)], "True");
    assert_eq!(json!(history.status.backup).get("lastFailure"), Some(&json!(null)));
    assert_eq!(history.events[1..], ["BackupFailed!", "BackupFailed!", "BackupSucceeded"]);
}

#[test]
fn problems_show_before_a_job_fails() {
    let mut history = History::new();
    let stuck = job(JobState::Running { trouble: Some("it is stuck".to_owned()) });
    let message = "waiting for the first backup; Job job has not finished, and it is stuck";
    history.expect(1, &[stuck], &format!("False NoBackupYet: {message}"));
    history.problem = Some("no Secret");
    history.expect(2, &[succeeded_job(2, None)], "False BackupBlocked: no Secret");
    assert_eq!(history.events, ["BackupSucceeded", "BackupBlocked!"]);
}

#[test]
fn the_jobs_of_an_earlier_cluster_do_not_count() {
    let cluster_id = Some(ClusterId(8).to_string());
    let job = ObservedJob { cluster_id, ..succeeded_job(1, None) };
    History::new().expect(1, &[job], "False NoBackupYet");
}

#[test]
fn removing_the_section_removes_the_status() {
    let mut history = History::new();
    history.expect(1, &[succeeded_job(1, None)], "True");
    let status = with_backups(history.status.clone(), None, &history.status, &at(2));
    assert_eq!(status, History::new().status);
}

#[test]
fn a_warning_shows_in_the_condition_and_the_event() {
    let mut job = succeeded_job(0, Some("b1"));
    let JobState::Succeeded(success) = &mut job.state else { panic!() };
    success.warning = Some("few keys".to_owned());
    let mut history = History::new();
    let message = "Job job finished backup b1 at 1970-01-01T00:00:00Z; warning: few keys";
    history.expect(1, &[job], &format!("True BackupSucceeded: {message}"));
    assert_eq!(history.events, ["BackupSucceeded!"]);
}

#[test]
fn the_newest_point_is_recorded_sparingly_until_the_archiver_stops() {
    let mut history = History::new();
    assert_eq!(history.expect_point(0, None, "False NoBackupYet"), None);
    for (now, newest, recorded) in [(15, 10, 10), (59, 54, 10), (60, 55, 55), (239, 60, 60)] {
        assert_eq!(history.expect_point(now, Some(newest), "True"), Some(recorded));
    }
    let behind = "False ArchiveBehind: the newest restore point is from 1970-01-01T00:01:00Z";
    history.expect_point(240, None, behind);
    assert!(history.events.iter().any(|event| event == "ArchiveBehind!"));

    history.archive = None;
    history.expect(241, &[], "True");
    assert_eq!(json!(history.status.backup).get("archive"), Some(&json!(null)));
    history.expect_point(900, Some(60), "False NoBackupYet");
    history.expect_point(1_080, Some(60), "False ArchiveBehind: there is no restore point yet");
}

#[test]
fn a_crash_of_the_archiver_counts_at_once_and_until_the_next_point() {
    let mut history = History::new();
    let trouble = Some("denied".to_owned());
    history.archive = Some(Archive { trouble, ..history.archiver(None) });
    history.expect_point(0, None, "False ArchiveBehind: there is no restore point yet; denied");
    history.expect_point(20, Some(15), "True");
}

#[test]
fn a_restart_of_the_operator_does_not_change_the_state_of_the_archive() {
    for (newest, expected) in [(500, "True"), (1, "False ArchiveBehind")] {
        let mut history = History::new();
        history.expect_point(0, None, "False NoBackupYet");
        history.expect_point(1, Some(1), "True");
        history.expect_point(500, Some(newest), expected);
        history.archive.as_mut().unwrap().is_observed = false;
        history.expect_point(900, None, expected);
    }
}

#[test]
fn without_a_schedule_only_the_archive_decides() {
    let mut history = History::new();
    history.spec.schedule = None;
    for (now, newest, expected) in [
        (0, None, "False NoBackupYet"),
        (1_000, Some(999), "True BackupSucceeded"),
        (2_000, Some(999), "False ArchiveBehind"),
    ] {
        history.archive = Some(history.archiver(newest));
        history.expect(now, &[], expected);
    }
}

#[test]
fn after_a_change_only_the_points_of_the_new_archiver_count() {
    for schedule in [None, Some("@daily".to_owned())] {
        let mut history = History::new();
        history.spec.schedule = schedule;
        history.expect_point(0, None, "False NoBackupYet");
        history.expect_point(10, Some(9), "True");
        let old = Some(history.tag());
        history.spec.job.location = "/new".to_owned();
        let new = Some(history.tag());
        for (now, tags, newest, expected) in [
            (20, vec![old.clone()], 19, "False NoBackupYet"),
            (30, vec![old, new.clone()], 29, "False NoBackupYet"),
            (40, vec![new.clone()], 39, "False NoBackupYet"),
            (50, vec![new.clone()], 40, "False NoBackupYet"),
            (200, vec![new.clone()], 40, "False ArchiveBehind: there is no restore point yet"),
            (210, vec![new], 209, "True"),
            // The operator of release 0.6.0 has replaced the archiver.
            (220, vec![None], 219, "False"),
        ] {
            history.archive.as_mut().unwrap().storage_tags = tags;
            let point = history.expect_point(now, Some(newest), expected);
            assert_eq!(point, (expected == "True").then_some(newest));
        }
    }
}

#[test]
fn a_hibernated_cluster_stays_backed_up_until_its_storage_changes() {
    let mut history = History::new();
    history.expect(1, &[succeeded_job(1, None)], "True");
    for (location, expected) in [("/", "True"), ("/new", "False")] {
        history.spec.job.location = location.to_owned();
        let (spec, storage, before) = (&history.spec, Some(&history.storage()), &history.status);
        let backups =
            Backups { spec, storage, is_idle: true, jobs: &[], problem: None, archive: None };
        let status = with_sleeping_backups(before.clone(), Some(&backups), before, &at(999));
        assert_eq!(status.condition(BackedUp).unwrap().status, expected);
    }
}
