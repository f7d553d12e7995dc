use capacity::Volume;
use rebalance::{Rebalance, ShardRole};
use shard_api::SyncState;

use super::*;
use crate::error::ReconcileError;
use crate::events;
use crate::hibernation::stopped_status;
use crate::status::without_announcements;
use crate::tests::{Case, at, pod_name, replicated_cluster, stable_cluster};

/// A cluster, and its stored status.
#[derive(Clone)]
struct Run {
    case: Case,
    status: KvClusterStatus,
    volumes: Option<Volumes>,
}

impl Run {
    fn new(case: Case) -> Self {
        let mut status = KvClusterStatus::default();
        case.reconcile(&mut status, 0);
        Self { case, status, volumes: Some(Volumes::new()) }
    }

    /// Reconciles a spec with this size and factor. Returns the factor that applies, the number of
    /// members that the ring is asked for, and the events about the factor.
    fn reconcile(&mut self, replicas: i32, factor: usize, second: i64) -> String {
        let (case, before) = (&mut self.case, self.status.clone());
        (case.cluster.spec.replicas, case.cluster.replication_factor) = (replicas, factor);
        let has_groups = !case.observed.replication.groups.is_empty();
        let delay = FactorDelay::of(
            &case.cluster,
            case.document.as_ref(),
            has_groups,
            self.volumes.clone(),
            &before,
            &at(second),
        );
        let factor = delay.as_ref().map_or(factor, FactorDelay::factor);
        (case.cluster.replication_factor, case.observed.factor_delay) = (factor, delay);
        case.observed.replication.groups.values_mut().for_each(|it| it.status.desired = factor);
        case.reconcile(&mut self.status, second);
        let mut parts = vec![format!("{factor} x {}", case.view(|it| it.plan().members.len()))];
        let reasons = events::between(&before, &self.status, None).into_iter().map(|it| it.reason);
        parts.extend(reasons.filter(|reason| reason.starts_with("Replica")));
        parts.join(" ")
    }

    fn fail(&mut self, error: &ReconcileError) {
        let withdrawn = without_announcements(self.status.clone());
        self.status = error.apply_to_status(&withdrawn, &self.status, None, &at(100));
    }

    fn message(&self, of: ConditionType) -> &str {
        &self.status.condition(of).unwrap().message
    }
}

#[test]
fn replicas_are_deleted_only_after_a_full_notice() {
    let mut run = Run::new(replicated_cluster(3));
    assert_eq!(run.reconcile(3, 1, 10), "3 x 3 ReplicaRemovalScheduled");
    assert!(run.message(ConditionType::Ready).contains("deleted at 1970-01-01T00:10:10Z"));
    assert_eq!(run.status.condition(ConditionType::Degraded).unwrap().status, "False");
    assert_eq!(run.reconcile(3, 1, 609), "3 x 3");

    let mut reverted = run.clone();
    assert_eq!(reverted.reconcile(3, 3, 609), "3 x 3 ReplicationFactorKept");
    assert_eq!(reverted.status.phase.as_deref(), Some("Running"));
    assert_eq!(reverted.reconcile(3, 1, 610), "3 x 3 ReplicaRemovalScheduled");

    let changes: [fn(&mut Run); 3] = [
        |run| run.status.replica_removal = None,
        |run| run.status = without_announcements(run.status.clone()),
        |run| run.case.cluster.spec.replace_after_seconds = 10,
    ];
    for change in changes {
        let mut restarted = run.clone();
        change(&mut restarted);
        assert_eq!(restarted.reconcile(3, 1, 610), "3 x 3 ReplicaRemovalScheduled");
    }

    assert_eq!(run.reconcile(3, 1, 610), "1 x 3 ReplicationFactorLowered");
    assert_eq!(run.reconcile(3, 1, 611), "1 x 3");
}

#[test]
fn a_new_cluster_gets_a_notice_only_if_its_volumes_have_replicas() {
    for (case, expected) in
        [(stable_cluster(3), "1 x 3"), (replicated_cluster(3), "3 x 3 ReplicaRemovalScheduled")]
    {
        assert_eq!(
            Run { case, status: KvClusterStatus::default(), volumes: None }.reconcile(3, 1, 1),
            expected
        );
    }
}

#[test]
fn the_factor_is_lowered_before_a_scale_in_and_raised_after_a_scale_out() {
    let mut run = Run::new(replicated_cluster(5));
    assert_eq!(run.reconcile(2, 1, 1), "1 x 5 ReplicationFactorLowered");
    assert!(run.message(ConditionType::Ready).starts_with("scaling to 2 shards starts once"));
    assert_eq!(run.clone().reconcile(3, 3, 2), "3 x 3 ReplicationFactorRaised");
    run.case.observed.replication.groups.clear();
    assert_eq!(run.reconcile(2, 1, 2), "1 x 2");
    run.case = stable_cluster(2);
    assert_eq!(run.reconcile(2, 1, 3), "1 x 2");
    assert_eq!(run.status.phase.as_deref(), Some("Running"));

    assert_eq!(run.reconcile(3, 3, 4), "1 x 3");
    run.case.add_shard("demo-2", ShardRole::Joining);
    assert_eq!(run.reconcile(3, 3, 5), "1 x 3");
    run.case = stable_cluster(3);
    run.case.ring.rebalance = Some(Rebalance { from: 2, to: 3, ..Rebalance::default() });
    assert_eq!([run.reconcile(3, 3, 6), run.reconcile(3, 3, 7)], ["1 x 3", "1 x 3"]);
    run.case.ring.rebalance = None;
    assert_eq!(run.reconcile(3, 3, 8), "1 x 3");
    assert_eq!(run.status.condition(ConditionType::Ready).unwrap().status, "False");
    assert_eq!(run.reconcile(3, 3, 9), "3 x 3 ReplicationFactorRaised");
    run.case = replicated_cluster(3);
    assert_eq!(run.reconcile(3, 3, 10), "3 x 3");
    assert_eq!(run.status.phase.as_deref(), Some("Running"));
}

#[test]
fn a_scale_in_does_not_wait_for_a_factor_that_cannot_be_lowered() {
    let obstacles: [fn(&mut Case); 4] = [
        |case| _ = case.observed.replication.reachable.remove("demo-4"),
        |case| case.pvc("demo-4").is_terminating = true,
        |case| case.observed.replication.rejections.push("demo-4 is full".to_owned()),
        |case| case.cluster.is_scale_in_forced = true,
    ];
    for obstacle in obstacles {
        let mut run = Run::new(replicated_cluster(5));
        obstacle(&mut run.case);
        assert_eq!(run.reconcile(2, 1, 1), "1 x 2 ReplicationFactorLowered");
    }
}

#[test]
fn a_raise_that_does_not_fit_waits_and_says_so() {
    let mut run = Run::new(stable_cluster(3));
    assert_eq!(run.reconcile(3, 3, 1), "3 x 3 ReplicationFactorRaised");
    run.case = replicated_cluster(3);
    for (number, group) in (0..).zip(run.case.observed.replication.groups.values_mut()) {
        group.status.hosts = [(pod_name(number), SyncState::InSync)].into();
        (group.status.in_sync, group.status.settled, group.n_voters) = (1, false, 1);
        group.shortage = Some("no room".to_owned());
    }
    for (second, phase) in [(600, "Copying"), (601, "Blocked")] {
        assert_eq!(run.reconcile(3, 3, second), "3 x 3");
        assert_eq!(run.status.phase.as_deref(), Some(phase));
        let message = run.message(ConditionType::Ready);
        assert_eq!(message, "creating three replicas of each shard: no room");
    }
}

#[test]
fn a_shard_may_restart_briefly_when_its_factor_changes() {
    for (case, factor) in [(stable_cluster(3), 3), (replicated_cluster(3), 1)] {
        let mut run = Run::new(case);
        run.case.observed.replication.reachable = (0..3).map(|it| (pod_name(it), 1)).collect();
        run.reconcile(3, factor, 0);
        run.case.observed.replication.groups.clear();
        run.case.shard_status("demo-0").ready = false;
        let mut crashed = run.clone();
        crashed.case.observed.replication.reachable.remove("demo-0");
        let is_degraded = |run: &mut Run, second| {
            run.reconcile(3, factor, second);
            run.status.condition(ConditionType::Degraded).unwrap().status == "True"
        };
        assert!(is_degraded(&mut crashed, 600));
        assert_eq!([600, 629, 630].map(|it| is_degraded(&mut run, it)), [false, false, true]);
    }
}

#[test]
fn the_replicas_are_kept_while_the_scale_in_would_not_fit_without_them() {
    let with_shards_of = |n_bytes| {
        let mut run = Run::new(replicated_cluster(8));
        let volume = |number| {
            let stores = (0..3).map(|it| (pod_name((number + it) % 8), n_bytes)).collect();
            (pod_name(number), Volume { stores, ..Volume::with_room(1_000) })
        };
        run.volumes = Some((0..8).map(volume).collect());
        run
    };
    assert_eq!(with_shards_of(212).reconcile(2, 1, 1), "1 x 8 ReplicationFactorLowered");
    for mut run in [with_shards_of(213), Run { volumes: None, ..with_shards_of(0) }] {
        assert_eq!(run.reconcile(2, 1, 1), "3 x 8");
        assert_eq!(run.status.fault(), Some("Blocked"));
        assert!(run.message(ConditionType::Ready).ends_with("force-scale-in=2"));
        assert_eq!(run.clone().reconcile(8, 3, 2), "3 x 8");
        run.case.pod("demo-7").is_ready = false;
        assert_eq!(run.reconcile(2, 1, 2), "3 x 8");
        run.case.cluster.is_scale_in_forced = true;
        assert_eq!(run.reconcile(2, 1, 3), "1 x 2 ReplicationFactorLowered");
    }
}

#[test]
fn lowering_the_factor_is_degraded_if_a_pod_is_down_or_it_does_not_end() {
    for (n_pods, remedy) in [(5, ""), (2, "force-scale-in=2")] {
        let mut run = Run::new(replicated_cluster(5));
        run.reconcile(if n_pods == 5 { 5 } else { 4 }, 1, 0);
        run.case.observed.replication.groups.values_mut().for_each(|it| it.status.settled = false);
        assert_eq!(run.reconcile(n_pods, 1, 600), "1 x 5 ReplicationFactorLowered");
        let fault = |mut run: Run, second| {
            run.reconcile(n_pods, 1, second);
            (run.status.fault().unwrap_or("").to_owned(), run)
        };
        assert_eq!(fault(run.clone(), 1_199).0, "");
        let (reason, overdue) = fault(run.clone(), 1_200);
        assert_eq!(reason, "Blocked");
        assert!(overdue.message(ConditionType::Ready).ends_with(remedy));
        run.case.observed.replication.reachable.remove("demo-1");
        assert_eq!(fault(run, 601).0, "CopiesMissing");
    }
}

#[test]
fn a_raise_is_not_degraded_by_another_change_or_a_failed_reconcile() {
    for (n_pods, revision) in [(6, crate::tests::REVISION), (3, "old")] {
        let mut run = Run::new(stable_cluster(3));
        let mut switching = stable_cluster(3);
        switching.observed.replication.reachable = (0..3).map(|it| (pod_name(it), 1)).collect();
        switching.shard_status("demo-0").ready = false;
        let mut copying = replicated_cluster(3);
        for group in copying.observed.replication.groups.values_mut() {
            (group.status.in_sync, group.status.settled, group.n_voters) = (1, false, 1);
        }
        for (second, case) in (1..).zip([switching, copying]) {
            run.case = case;
            run.case.pod("demo-2").revision = revision.to_owned();
            run.reconcile(n_pods, 3, second);
            assert_eq!(run.status.fault(), None, "{n_pods} {second}");
        }
        run.fail(&ReconcileError::TimedOut(1));
        assert_eq!(run.status.fault(), Some("ReconcileFailed"));
        run.reconcile(n_pods, 3, 101);
        assert_eq!(run.status.fault(), None);
    }
}

#[test]
fn an_interrupted_notice_is_not_reported_as_canceled() {
    let mut run = Run::new(replicated_cluster(3));
    run.reconcile(3, 1, 10);
    let failed = [ReconcileError::Paused, ReconcileError::TimedOut(1)].map(|error| {
        let mut run = run.clone();
        run.fail(&error);
        run.status
    });
    let stopped = [0, 1].map(|n| run.case.view(|it| stopped_status(it, n, &run.status, &at(11))));
    for after in failed.iter().chain(&stopped) {
        let events = events::between(&run.status, after, None);
        assert!(events.iter().all(|it| it.reason != "ReplicationFactorKept"), "{after:?}");
    }
}
