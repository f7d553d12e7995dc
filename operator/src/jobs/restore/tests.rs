//! Pure. Tests of the restore's steps and conditions.

mod check;

use crd::ConditionType::{self, Ready, Stalled};
use kube::ResourceExt as _;
use kube::runtime::events::EventType;
use serde_json::json;

use super::*;
use crate::observed::{JobPod, SPEC_HASH};
use crate::status::Pending;
use crate::tests::{Case, at, failed_job, job, stable_cluster, succeeded_job};

/// A cluster whose ring was created for a restore, and is ready for the Job.
fn restoring() -> (Case, ObservedJobs) {
    let mut case = stable_cluster(2);
    let restore = json!({ "location": "/", "volumeClaim": "saved" });
    case.cluster.spec.restore = serde_json::from_value(restore).unwrap();
    case.document.as_mut().unwrap().restoring = true;
    (case, ObservedJobs { routers: Some([10, 96, 0, 7].into()), ..ObservedJobs::default() })
}

fn step<'a>(case: &Case, jobs: &'a ObservedJobs) -> JobStep<'a> {
    case.view(|view| view.restore_step(jobs, &KvClusterStatus::default(), &at(1_000)))
}

fn next_status(
    case: &Case,
    jobs: &ObservedJobs,
    problem: Option<&str>,
    before: &KvClusterStatus,
) -> KvClusterStatus {
    let next = |before: &KvClusterStatus, now: Time| {
        case.view(|view| {
            let status = view.status(Pending::default(), before, &now);
            view.with_restore(status, jobs, problem, before, &now)
        })
    };
    let status = next(before, at(1));
    assert_eq!(next(&status, at(2)), status, "an unchanged cluster needs no write");
    status
}

fn status(case: &Case, jobs: &ObservedJobs) -> KvClusterStatus {
    next_status(case, jobs, None, &KvClusterStatus::default())
}

#[track_caller]
fn assert_condition(status: &KvClusterStatus, of: ConditionType, expected: &str) {
    let found =
        status.condition(of).map(|it| format!("{} {}: {}", it.status, it.reason, it.message));
    assert!(found.as_deref().unwrap_or("absent").starts_with(expected), "{of:?}: {found:?}");
}

#[test]
fn a_migration_comes_before_the_restore() {
    let (mut case, jobs) = restoring();
    assert!(matches!(step(&case, &jobs), JobStep::Create(_)));
    case.observed.verdict = crate::verdict::Verdict::Migrating;
    assert_eq!(step(&case, &jobs), JobStep::Wait);
}

#[test]
fn a_cluster_is_neither_ready_nor_backed_up_until_its_job_has_succeeded() {
    let (mut case, mut jobs) = restoring();
    for found in
        [None, Some(job(JobState::Running { trouble: None })), Some(succeeded_job(1, None))]
    {
        jobs.restore = found;
        let status = status(&case, &jobs);
        for of in [Ready, Available, Restored] {
            assert_condition(&status, of, "False Restoring");
        }
        assert_condition(&status, Degraded, "False");
        assert_eq!(status.phase.as_deref(), Some("Restoring"));
        assert!(!case.view(|view| view.may_back_up()));
    }

    jobs.restore = Some(succeeded_job(1, Some("b1")));
    assert_eq!(step(&case, &jobs), JobStep::Wait, "the result is not stored yet");
    let stored = status(&case, &jobs);
    assert_eq!(case.view(|view| view.restore_step(&jobs, &stored, &at(1))), JobStep::Finish);

    case.document.as_mut().unwrap().restoring = false;
    assert_eq!(step(&case, &jobs), JobStep::Delete("1"));
    jobs.restore = None;
    assert_eq!(step(&case, &jobs), JobStep::Wait);
    let status = next_status(&case, &jobs, None, &stored);
    assert_condition(&status, Restored, "True RestoreSucceeded: restored backup b1");
    assert_condition(&status, Ready, "True");
    assert!(case.view(|view| view.may_back_up()));
    case.document = None;
    assert!(!case.view(|view| view.may_back_up()));
}

#[test]
fn the_job_starts_once_the_cluster_can_take_writes() {
    let (mut case, jobs) = restoring();
    assert!(matches!(step(&case, &jobs), JobStep::Create(_)));
    case.shard_status("demo-1").ready = false;
    assert_eq!(step(&case, &jobs), JobStep::Wait);
    assert_condition(&status(&case, &jobs), Available, "False ServersUnavailable");
    (case.shard_status("demo-1").ready, case.observed.routers_available) = (true, 0);
    assert_eq!(step(&case, &jobs), JobStep::Wait);
}

#[test]
fn a_failed_job_stays_until_the_spec_changes() {
    let (mut case, mut jobs) = restoring();
    let JobStep::Create(created) = step(&case, &jobs) else { panic!("no Job") };
    let spec_hash = created.object.annotations().get(SPEC_HASH).cloned();
    jobs.restore = Some(ObservedJob { spec_hash, ..failed_job(1, "wrong key") });
    assert_eq!(step(&case, &jobs), JobStep::Wait);
    let message = "RestoreFailed: Job demo-restore failed: wrong key. To try again";
    assert_condition(&status(&case, &jobs), Stalled, &format!("True {message}"));
    assert_condition(&status(&case, &jobs), Restored, &format!("False {message}"));
    case.cluster.spec.restore.as_mut().unwrap().id = "another".to_owned();
    assert_eq!(step(&case, &jobs), JobStep::Delete("1"));
}

#[test]
fn a_missing_secret_blocks_without_stalling() {
    let (case, jobs) = restoring();
    let status = next_status(&case, &jobs, Some("no Secret"), &KvClusterStatus::default());
    assert_condition(&status, Degraded, "True RestoreBlocked: no Secret");
    assert_condition(&status, Stalled, "absent");
}

#[test]
fn neither_removing_the_section_nor_an_earlier_job_ends_a_restore() {
    let (mut case, mut jobs) = restoring();
    let stored =
        status(&case, &ObservedJobs { restore: Some(succeeded_job(1, None)), ..jobs.clone() });
    jobs.restore = Some(ObservedJob { cluster_id: Some("8".repeat(32)), ..succeeded_job(1, None) });
    assert_eq!(case.view(|view| view.restore_step(&jobs, &stored, &at(1))), JobStep::Delete("1"));
    assert_eq!(next_status(&case, &jobs, None, &stored).restore, None);

    (case.cluster.spec.restore, jobs.restore) = (None, None);
    assert_eq!(step(&case, &jobs), JobStep::Wait);
    assert_condition(&status(&case, &jobs), Ready, "False RestoreFailed: the volumes hold");
}

#[test]
fn an_existing_cluster_is_never_restored() {
    let (mut case, jobs) = restoring();
    case.document.as_mut().unwrap().restoring = false;
    assert_eq!(step(&case, &jobs), JobStep::Wait);
    let ignored = status(&case, &jobs);
    assert_condition(&ignored, Restored, "False RestoreIgnored");
    assert!(!ignored.condition(Restored).unwrap().message.contains("delete"));
    assert_condition(&ignored, Ready, "True");
    case.cluster.spec.restore = None;
    assert_condition(&next_status(&case, &jobs, None, &ignored), Restored, "absent");
}

/// The Job that the next step creates.
fn created(case: &Case, jobs: &ObservedJobs) -> ObservedJob {
    let JobStep::Create(created) = step(case, jobs) else { panic!("no Job") };
    let spec_hash = created.object.annotations().get(SPEC_HASH).cloned();
    ObservedJob { spec_hash, ..job(JobState::Running { trouble: None }) }
}

#[test]
fn a_job_whose_pod_never_ends_is_replaced() {
    let (case, mut jobs) = restoring();
    let job = created(&case, &jobs);
    for (deadline, expected) in [(None, JobStep::Wait), (Some(1), JobStep::Delete("1"))] {
        let pod = JobPod { node_name: Some("dead".to_owned()), deadline, ..JobPod::default() };
        jobs.restore = Some(ObservedJob { pod: Some(pod), ..job.clone() });
        assert_eq!(step(&case, &jobs), expected);
    }
}

#[test]
fn a_copied_job_that_reached_the_original_cluster_does_not_end_a_restore() {
    let (case, mut jobs) = restoring();
    let routers = Some([10, 96, 0, 8].into());
    jobs.restore = Some(ObservedJob { routers, ..succeeded_job(1, Some("b1")) });
    assert_eq!(status(&case, &jobs).restore, None);
    assert_eq!(step(&case, &jobs), JobStep::Delete("1"));
}

#[test]
fn a_cluster_without_a_backup_is_ready_and_says_that_it_started_empty() {
    let (mut case, mut jobs) = restoring();
    let JobState::Succeeded(success) = succeeded_job(1, None).state else { panic!() };
    jobs.restore = Some(job(JobState::Succeeded(SucceededJob { keys: Some(0), ..success })));
    let stored = status(&case, &jobs);
    case.document.as_mut().unwrap().restoring = false;
    let status = next_status(&case, &jobs, None, &stored);
    assert_condition(&status, Restored, "False NoBackupFound");
    assert_condition(&status, Ready, "True");
    let events = crate::events::between(&stored, &status, None);
    assert!(events.iter().any(|it| it.reason == "NoBackupFound" && it.type_ == EventType::Warning));
}

#[test]
fn the_databases_of_the_backup_are_colocated_unless_the_spec_disagrees() {
    let (mut case, mut jobs) = restoring();
    let queue = DatabaseSet::from_iter([2]);
    jobs.restore = Some(ObservedJob { to_colocate: Some(queue), ..created(&case, &jobs) });
    case.cluster.spec.colocated_databases = Some(Vec::new());
    assert_eq!(case.view(|view| view.desired_colocation(&jobs)), Some(DatabaseSet::EMPTY));

    case.cluster.spec.colocated_databases = None;
    assert_eq!(case.view(|view| view.desired_colocation(&jobs)), Some(queue));
    assert_eq!(step(&case, &jobs), JobStep::Wait);
    let document = case.document.as_mut().unwrap();
    document.colocated_databases = queue;
    document.closed_databases = queue;
    assert_eq!(step(&case, &jobs), JobStep::Delete("1"));
    jobs.restore = None;
    assert_eq!(step(&case, &jobs), JobStep::Wait);
    case.document.as_mut().unwrap().closed_databases = DatabaseSet::EMPTY;
    assert!(matches!(step(&case, &jobs), JobStep::Create(_)));
}
