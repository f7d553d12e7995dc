//! Pure. Tests of a new cluster that may have data in its backups, or should have had it on its
//! volumes.

use crd::{ACCEPT_DATA_LOSS, KvCluster};
use handoff::ClusterId;
use ring::ClusterVersion;

use super::*;
use crate::validate::validate;

/// A cluster with `backup`, whose restoring ring has just been created.
struct NewCluster {
    case: Case,
    jobs: ObservedJobs,
    stored: KvClusterStatus,
}

impl NewCluster {
    fn new() -> Self {
        let (mut case, jobs) = restoring();
        let backup = json!({ "location": "/new", "volumeClaim": "saved", "schedule": "@daily" });
        case.cluster.spec.backup = serde_json::from_value(backup).unwrap();
        case.cluster.spec.restore = None;
        case.cluster.uid = case.cluster.id.to_string();
        case.document.as_mut().unwrap().term = 1;
        Self { case, jobs, stored: KvClusterStatus::default() }
    }

    /// Stores the next status, and restarts the operator.
    fn report(&mut self) -> &KvClusterStatus {
        self.stored = next_status(&self.case, &self.jobs, None, &self.stored);
        self.case.document.as_mut().unwrap().term += 1;
        &self.stored
    }

    fn step(&self) -> JobStep<'_> {
        self.case.view(|view| view.restore_step(&self.jobs, &self.stored, &at(1)))
    }

    fn check_step(&self) -> JobStep<'_> {
        self.case.view(|view| view.check_step(&self.jobs, &self.stored, &at(1)))
    }

    /// Creates the check's Job, which ends like `outcome`.
    fn run_check(&mut self, outcome: ObservedJob) {
        self.jobs.check = None;
        self.report();
        assert_eq!(self.step(), JobStep::Wait);
        let JobStep::Create(created) = self.check_step() else { panic!("no Job") };
        let location = &self.case.cluster.spec.backup.as_ref().unwrap().job.location;
        let text = json!(created.object).to_string();
        assert!(text.contains("--fail-if-exists") && text.contains(location), "{text}");
        let spec_hash = created.object.annotations().get(SPEC_HASH).cloned();
        self.jobs.check = Some(ObservedJob { spec_hash, ..outcome });
        self.report();
    }

    fn blocked() -> Self {
        let mut cluster = Self::new();
        cluster.run_check(failed_job(1, "it has backup b1"));
        assert_eq!((cluster.step(), cluster.check_step()), (JobStep::Wait, JobStep::Wait));
        cluster
    }

    fn set_restore(&mut self, restore: serde_json::Value) {
        self.case.cluster.spec.restore = serde_json::from_value(restore).unwrap();
    }

    fn open(&mut self) -> &KvClusterStatus {
        assert_eq!(self.step(), JobStep::Finish);
        self.case.document.as_mut().unwrap().restoring = false;
        self.report()
    }
}

#[test]
fn a_passed_check_opens_the_cluster_and_leaves_no_trace() {
    let mut cluster = NewCluster::new();
    assert_condition(cluster.report(), Ready, "False Restoring");
    let events = crate::events::between(&KvClusterStatus::default(), &cluster.stored, None);
    assert!(events.iter().all(|it| it.type_ == EventType::Normal), "nothing is wrong");
    cluster.run_check(succeeded_job(1, None));
    let status = cluster.open();
    assert_condition(status, Ready, "True");
    assert_condition(status, Restored, "absent");
    assert_condition(status, StartedEmpty, "absent");
    assert_eq!(status.restore, None);
    assert_eq!(cluster.check_step(), JobStep::Delete("1"));
}

#[test]
fn another_location_or_no_backup_unblocks_the_cluster() {
    let mut cluster = NewCluster::blocked();
    assert_condition(&cluster.stored, Ready, "False RestoreBlocked: spec.backup.location has data");
    cluster.case.cluster.spec.backup.as_mut().unwrap().job.location = "/other".to_owned();
    assert_eq!(cluster.check_step(), JobStep::Delete("1"));
    cluster.run_check(succeeded_job(1, None));
    assert_eq!(cluster.step(), JobStep::Finish);
    cluster.case.cluster.spec.backup.as_mut().unwrap().job.location = "/new".to_owned();
    assert_eq!(cluster.step(), JobStep::Wait, "another location has passed");
    cluster.case.cluster.spec.backup = None;
    assert_condition(cluster.open(), Ready, "True");
}

#[test]
fn a_restore_unblocks_the_cluster_and_cannot_be_taken_back() {
    let mut cluster = NewCluster::blocked();
    cluster.set_restore(json!({ "location": "/new/", "volumeClaim": "saved" }));
    assert_eq!(cluster.step(), JobStep::Wait, "the status still says that the ring is empty");
    cluster.report();
    assert!(matches!(cluster.step(), JobStep::Create(_)));
    assert_eq!(cluster.check_step(), JobStep::Delete("1"));

    cluster.set_restore(json!(null));
    cluster.jobs.check = None;
    // The second time, the KvCluster is recreated.
    for stored in [cluster.stored.clone(), KvClusterStatus::default()] {
        cluster.stored = stored;
        assert_condition(cluster.report(), Ready, "False RestoreFailed: the volumes hold");
        assert_eq!((cluster.step(), cluster.check_step()), (JobStep::Wait, JobStep::Wait));
    }
}

#[test]
fn an_earlier_image_starts_without_the_check() {
    let mut cluster = NewCluster::new();
    let (recorded, supported) = (ClusterVersion::V0_5, ClusterVersion::V0_5);
    cluster.case.ring.shard_versions = Some(rebalance::ShardVersions { recorded, supported });
    cluster.report();
    assert_eq!((cluster.step(), cluster.check_step()), (JobStep::Finish, JobStep::Wait));
}

#[test]
fn the_latest_state_of_another_location_waits_for_the_check() {
    let mut cluster = NewCluster::new();
    let from_old = |field: &str, value: &str| {
        let mut restore = json!({ "location": "/old", "volumeClaim": "saved", "ifExists": true });
        restore[field] = json!(value);
        restore
    };
    for field in ["id", "at"] {
        cluster.set_restore(from_old(field, "latest"));
        cluster.run_check(failed_job(1, "it has backup b1"));
        assert_condition(&cluster.stored, Restored, "False RestoreBlocked: spec.backup.location");
        assert_eq!(cluster.step(), JobStep::Wait);
    }
    cluster.set_restore(from_old("id", "b0"));
    assert!(matches!(cluster.step(), JobStep::Create(_)));

    cluster.set_restore(from_old("at", "latest"));
    cluster.run_check(succeeded_job(1, None));
    assert!(matches!(cluster.step(), JobStep::Create(_)));
    cluster.case.document.as_mut().unwrap().restoring = false;
    let warning = "False AsSpecified: spec.restore.location differs";
    assert_condition(cluster.report(), Degraded, warning);
}

#[test]
fn empty_volumes_wait_for_the_annotation_or_a_restore() {
    let on_empty_volumes = || {
        let mut cluster = NewCluster::new();
        cluster.case.cluster.uid = ClusterId(8).to_string();
        assert_condition(cluster.report(), Stalled, "True DataLost: the PVCs");
        assert_eq!((cluster.step(), cluster.check_step()), (JobStep::Wait, JobStep::Wait));
        cluster
    };
    let mut cluster = on_empty_volumes();
    let message = &cluster.stored.condition(Stalled).unwrap().message;
    let advised = message.split_once(&format!("{ACCEPT_DATA_LOSS}=")).unwrap().1;
    let is_accepted_by = |uid: u128| {
        let annotations = json!({ ACCEPT_DATA_LOSS: advised });
        let uid = ClusterId(uid).to_string();
        let metadata = json!({ "name": "demo", "uid": uid, "annotations": annotations });
        let spec = cluster.case.cluster.spec.clone();
        let metadata = serde_json::from_value(metadata).unwrap();
        let resource = KvCluster { metadata, spec, status: None };
        validate(&resource, ClusterId(7), "image").unwrap().is_empty_start_accepted
    };
    assert!(is_accepted_by(8) && !is_accepted_by(9));
    cluster.case.cluster.is_empty_start_accepted = true;
    cluster.run_check(succeeded_job(1, None));
    assert_condition(cluster.open(), StartedEmpty, "True EmptyVolumes");

    let mut cluster = on_empty_volumes();
    cluster.set_restore(json!({ "location": "/new", "volumeClaim": "saved" }));
    assert_condition(cluster.report(), StartedEmpty, "absent");
    assert!(matches!(cluster.step(), JobStep::Create(_)));
}
