//! Pure. Tests of the first backup and of `BackedUp`, over a series of reconciles.

use crd::{Backup, FailedJob, SucceededJob};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;
use crate::jobs::backup::{Backups, with_backups};
use crate::jobs::storage::JobSecrets;
use crate::observed::JobPod;
use crate::tests::{Case, at, job, stable_cluster};

const FIRST: &str = "demo-backup-first";
const WAITING: &str = "False NoBackupYet";

/// A cluster with its Secrets, Jobs and stored status.
struct World {
    case: Case,
    key: u8,
    password: u8,
    jobs: ObservedJobs,
    status: KvClusterStatus,
    now: i64,
    /// How many Jobs the operator has created.
    n_created: u32,
}

impl World {
    fn new() -> Self {
        let mut case = stable_cluster(1);
        let backup = json!({ "location": "s3://a", "schedule": "@daily" });
        case.cluster.spec.backup = serde_json::from_value(backup).unwrap();
        let cluster_id = Some(case.cluster.id.to_string());
        let status = KvClusterStatus { cluster_id, ..KvClusterStatus::default() };
        let jobs = ObservedJobs { routers: Some([10, 96, 0, 7].into()), ..ObservedJobs::default() };
        Self { case, key: 0, password: 0, jobs, status, now: 0, n_created: 0 }
    }

    fn backed_up() -> Self {
        let mut world = Self::new();
        world.expect(1, WAITING);
        world.finish(true);
        world.expect(1, "True");
        world
    }

    fn spec(&mut self) -> &mut Backup {
        self.case.cluster.spec.backup.as_mut().unwrap()
    }

    fn storage(&self) -> Option<Storage> {
        let secret = |name: &str, value| {
            let data = Some([(name.to_owned(), ByteString(vec![value]))].into());
            Some(Secret { data, ..Secret::default() })
        };
        let secrets = JobSecrets {
            credentials: secret("AWS_SECRET_ACCESS_KEY", self.password),
            encryption_key: secret("key", self.key),
            ca: None,
        };
        Some(Storage::of(&self.case.cluster.spec.backup.as_ref()?.job, &secrets, None))
    }

    /// Acts on the Jobs, as an operator does that ends before it writes the status.
    fn act(&mut self) {
        self.now += 1;
        let (jobs, storage, now) = (self.jobs.clone(), self.storage(), at(self.now));
        let tag = storage.as_ref().map(|it| it.version(&self.status).tag);
        let step = self.case.view(|view| {
            let stays =
                |job: &_| view.reason_to_abandon(job, &jobs, tag.as_deref(), &now).is_none();
            self.jobs.backups.retain(stays);
            super::first_backup_step(view, &jobs, storage.as_ref(), &self.status, &now)
        });
        match step {
            JobStep::Create(manifest) => {
                self.n_created += 1;
                let mut object = json!(manifest.object);
                object["metadata"]["uid"] = json!(self.now.to_string());
                let created = ObservedJob::of(&serde_json::from_value(object).unwrap(), [].iter());
                self.jobs.backups.push(created);
            }
            JobStep::Delete(uid) => self.jobs.backups.retain(|job| job.uid != uid),
            JobStep::Wait | JobStep::Finish => {}
        }
    }

    /// Returns the condition.
    fn reconcile(&mut self) -> String {
        self.act();
        let storage = self.storage();
        let backups = self.case.cluster.spec.backup.as_ref().map(|spec| Backups {
            spec,
            storage: storage.as_ref(),
            is_idle: self.case.cluster.is_hibernated(),
            jobs: &self.jobs.backups,
            problem: None,
            archive: None,
        });
        self.status =
            with_backups(self.status.clone(), backups.as_ref(), &self.status, &at(self.now));
        let found = self.status.condition(ConditionType::BackedUp);
        found.map_or(String::new(), |it| format!("{} {}: {}", it.status, it.reason, it.message))
    }

    /// Reconciles until nothing is left to do. The condition must start with `expected` throughout.
    #[track_caller]
    fn expect(&mut self, n_created: u32, expected: &str) {
        for _ in 0..4 {
            let found = self.reconcile();
            assert!(found.starts_with(expected), "{found}");
        }
        assert_eq!(self.n_created, n_created);
    }

    /// Starts a Job from the CronJob. That of release 0.6.0 has no tag.
    fn start_scheduled(&mut self, is_tagged: bool) {
        self.now += 1;
        let storage_tag =
            self.storage().filter(|_| is_tagged).map(|it| it.version(&self.status).tag);
        let (uid, running) = (self.now.to_string(), job(JobState::Running { trouble: None }));
        self.jobs.backups.push(ObservedJob { uid, storage_tag, ..running });
    }

    /// Ends the oldest running Job, and returns its UID.
    fn finish(&mut self, succeeds: bool) -> Option<String> {
        self.now += 1;
        let running = self.jobs.backups.iter_mut().find(|job| job.is_active())?;
        let (job, time) = (running.name.clone(), at(self.now));
        let (id, keys, bytes, warning) = (None, None, None, None);
        running.state = match succeeds {
            true => JobState::Succeeded(SucceededJob { job, time, id, keys, bytes, warning }),
            false => JobState::Failed(FailedJob { job, time, message: "denied".to_owned() }),
        };
        Some(running.uid.clone())
    }

    fn job_names(&self) -> Vec<&str> {
        self.jobs.backups.iter().map(|job| &*job.name).collect()
    }
}

#[test]
fn another_location_or_key_is_not_backed_up_until_a_new_job_has_finished() {
    let changes: [fn(&mut World); 3] = [
        |world| world.spec().job.location = "s3://b".to_owned(),
        |world| world.key = 1,
        |world| world.key = 0,
    ];
    let mut world = World::backed_up();
    for (change, n_created) in changes.into_iter().zip(2..) {
        change(&mut world);
        world
            .expect(n_created, "False NoBackupYet: waiting for a backup with the current location");
        world.finish(true);
        world.expect(n_created, "True BackupSucceeded: Job demo-backup-first finished");
    }
}

#[test]
fn other_changes_need_no_backup() {
    let mut world = World::backed_up();
    world.password = 1;
    world.spec().keep_last = Some(1);
    world.expect(1, "True");
    world.jobs.backups.clear();
    world.expect(1, "True");
}

#[test]
fn a_change_replaces_the_running_jobs() {
    let mut world = World::new();
    world.expect(1, WAITING);
    world.start_scheduled(true);
    world.key = 1;
    world.expect(2, WAITING);
    assert_eq!(world.job_names(), [FIRST]);
}

#[test]
fn a_job_that_ends_after_a_change_does_not_count() {
    for succeeds in [true, false] {
        let mut world = World::backed_up();
        world.start_scheduled(true);
        world.key = 1;
        world.finish(succeeds);
        world.expect(2, WAITING);
    }
}

#[test]
fn a_scheduled_job_makes_the_first_one_unnecessary() {
    let mut world = World::new();
    world.start_scheduled(true);
    world.expect(0, WAITING);
    world.finish(true);
    world.expect(0, "True");

    let mut world = World::backed_up();
    world.start_scheduled(true);
    world.finish(true);
    world.expect(1, "True");
    assert_eq!(world.job_names(), ["job"]);
}

#[test]
fn a_failed_first_backup_is_repeated_once_its_cause_may_be_gone() {
    let remedies: [fn(&mut World); 3] = [
        |world| world.password += 1,
        |world| world.spec().job.deadline_seconds += 1,
        |world| world.jobs.backups.clear(),
    ];
    let (mut world, failed) = (World::new(), "False BackupFailed: Job demo-backup-first failed");
    world.expect(1, WAITING);
    for (remedy, n_created) in remedies.into_iter().zip(1..) {
        world.finish(false);
        world.expect(n_created, failed);
        remedy(&mut world);
        world.expect(n_created + 1, failed);
    }
    world.finish(false);
    world.expect(4, failed);
    world.spec().job.location = "s3://b".to_owned();
    world.expect(5, WAITING);
}

#[test]
fn a_suspended_schedule_starts_nothing_and_reports_a_change_as_a_fault() {
    let mut world = World::new();
    world.spec().suspend = true;
    world.expect(0, "False NoBackupYet: waiting for the first backup; set spec.backup.suspend");
    world.start_scheduled(true);
    world.finish(true);
    world.expect(0, "True");
    world.key = 1;
    world.expect(0, "False BackupBlocked");
    world.spec().suspend = false;
    world.expect(1, WAITING);
}

#[test]
fn only_a_cluster_that_serves_its_data_is_backed_up() {
    let obstacles: [fn(&mut World); 6] = [
        |world| world.case.document = None,
        |world| world.case.document.as_mut().unwrap().restoring = true,
        |world| world.case.observed.routers_available = 0,
        |world| world.case.shard_status("demo-0").ready = false,
        |world| world.case.cluster.spec.hibernated = Some(true),
        |world| world.spec().schedule = None,
    ];
    for obstacle in obstacles {
        let mut world = World::new();
        let serving = world.case.clone();
        obstacle(&mut world);
        world.expect(0, WAITING);
        world.case = serving;
        world.expect(1, WAITING);
    }
}

#[test]
fn the_job_goes_with_the_section_and_does_not_stay_pending_in_hibernation() {
    let mut world = World::backed_up();
    world.case.cluster.spec.backup = None;
    world.expect(1, "");
    assert_eq!(world.job_names(), [""; 0]);

    let mut world = World::new();
    world.expect(1, WAITING);
    world.case.cluster.spec.hibernated = Some(true);
    for (cannot_run, n_jobs) in [(false, 1), (true, 0)] {
        world.jobs.backups[0].pod = Some(JobPod { cannot_run, ..JobPod::default() });
        world.expect(1, WAITING);
        assert_eq!(world.jobs.backups.len(), n_jobs);
    }
}

#[test]
fn an_operator_that_restarts_before_it_writes_the_status_keeps_its_job() {
    let mut world = World::backed_up();
    world.key = 1;
    (0..4).for_each(|_| world.act());
    world.finish(true);
    world.expect(2, "True");
}

#[test]
fn a_backup_of_release_0_6_0_may_have_had_other_settings() {
    // A rollback erases the record of the storage only if it also reverts the CRD.
    for is_erased in [true, false] {
        let mut world = World::backed_up();
        world.start_scheduled(false);
        world.finish(true);
        world.status.backup.as_mut().unwrap().storage.take_if(|_| is_erased);
        world.start_scheduled(false);
        world.expect(1, WAITING);
        assert!(world.status.backup.as_ref().unwrap().last_success.is_some());
        world.finish(true);
        world.expect(2, WAITING);
        world.finish(true);
        world.expect(2, "True");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(32)
    })]

    /// A Job uses the key that the Secret has when the Job ends, as a last attempt would.
    #[test]
    fn backed_up_means_that_the_newest_backup_has_the_current_key(
        events in prop::collection::vec(0..8_u8, 0..24),
    ) {
        let (mut world, mut newest_key) = (World::new(), None);
        for event in events {
            match event {
                0 => world.key ^= 1,
                1 => world.start_scheduled(true),
                2 => drop(world.finish(false)),
                3 | 4 => newest_key = world.finish(true).map(|_| world.key).or(newest_key),
                5 => world.act(),
                _ => {}
            }
            // The operator cannot notice a change that is reverted before it looks.
            if event == 0 || event > 5 {
                let is_backed_up = world.reconcile().starts_with("True");
                prop_assert!(!is_backed_up || newest_key == Some(world.key));
            }
        }
        world.password += 1;
        for _ in 0..4 {
            world.reconcile();
            while world.finish(true).is_some() {
                newest_key = Some(world.key);
            }
        }
        prop_assert!(has_current_backup(world.status.backup.as_ref().unwrap()));
        prop_assert_eq!(newest_key, Some(world.key));
    }
}
