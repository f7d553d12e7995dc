use std::time::Duration;

use crd::KvClusterStatus;

use super::*;
use crate::events;
use crate::observed::{NodeHealth, ReplacementCause, ZONE};
use crate::replicas::state::ReplicaState;
use crate::tests::{Case, at, pod_name, replicated_cluster, stable_cluster};

/// Updates `status`, and returns the reasons of `Progressing` and `Degraded`.
fn advance(case: &Case, status: &mut KvClusterStatus, second: i64) -> String {
    case.reconcile(status, second);
    let reason = |of| &status.condition(of).unwrap().reason;
    format!("{} {}", reason(ConditionType::Progressing), reason(ConditionType::Degraded))
}

/// The status of a cluster that became ready at second 0.
fn ready(case: &Case) -> KvClusterStatus {
    let mut status = KvClusterStatus::default();
    assert_eq!(advance(case, &mut status, 0), "AsSpecified AsSpecified");
    status
}

fn kind(status: &KvClusterStatus) -> Option<Kind> {
    status.operation.as_ref().map(|operation| operation.kind)
}

/// The states of a cluster while a pod is replaced: terminating, missing, unscheduled, catching up.
fn stages(case: &Case, name: &str) -> [Case; 4] {
    let mut starting = case.clone();
    starting.pod(name).revision = crate::tests::REVISION.to_owned();
    (starting.pod(name).is_ready, starting.pod(name).changed_at) = (false, 1_000);
    starting.observed.replication.volume_decisions.clear();
    starting.pvc(name).is_terminating = false;
    starting.set_replicas_on(name, SyncState::Unreachable);
    starting.shard_status(name).ready = !case.observed.replication.groups.is_empty();
    let [mut terminating, mut missing, mut unscheduled] = [(); 3].map(|()| starting.clone());
    terminating.pod(name).is_terminating = true;
    terminating.pvc(name).is_terminating = case.observed.pvcs[name].is_terminating;
    missing.observed.pods.remove(name);
    unscheduled.pod(name).node_name = None;
    starting.set_replicas_on(name, SyncState::Lagging);
    [terminating, missing, unscheduled, starting]
}

/// Checks that every stage of a pod's replacement belongs to one operation, and is not degraded.
fn assert_routine(case: &Case, name: &str, status: &mut KvClusterStatus, expected: Kind) {
    for (number, stage) in stages(case, name).iter().enumerate() {
        let reasons = advance(stage, status, 1_001);
        let is_routine = reasons.ends_with(" AsSpecified") && !reasons.starts_with("Blocked");
        assert!(is_routine, "stage {number}: {:#?}", status.conditions);
        let operation = status.operation.as_ref().unwrap();
        assert_eq!((operation.kind, operation.pod.as_deref()), (expected, Some(name)));
    }
}

#[test]
fn a_drain_is_routine_until_it_lasts_too_long() {
    for (mut case, fault) in [
        (replicated_cluster(3), "Copying CopiesMissing"),
        (stable_cluster(3), "Blocked ServersUnavailable"),
    ] {
        case.pod("demo-1").node_name = Some("m1".to_owned());
        let (healthy, mut status) = (case.clone(), ready(&case));
        case.add_node("m1").is_cordoned = true;
        assert_routine(&case, "demo-1", &mut status, Kind::Drain);
        let [.., mut unschedulable, _] = stages(&case, "demo-1");
        unschedulable.pod("demo-1").failure = Some("its node is cordoned".to_owned());
        assert_eq!(advance(&unschedulable, &mut status, 1_600), "Restarting AsSpecified");

        let mut overdue = status.clone();
        for second in [1_601, 1_602] {
            assert_eq!(advance(&unschedulable, &mut overdue, second), fault);
        }
        let before = status.clone();
        assert_eq!(advance(&healthy, &mut status, 1_600), "AsSpecified AsSpecified");
        assert_eq!(status.operation, None);
        let event = events::between(&before, &status, None).remove(0);
        assert_eq!(
            [event.reason, event.note.unwrap()],
            ["OperationFinished", "Drain of pod demo-1"]
        );
    }
}

#[test]
fn a_fault_during_a_drain_is_reported_at_once() {
    let mut case = replicated_cluster(3);
    let mut status = ready(&case);
    case.node("m1").is_cordoned = true;
    assert_routine(&case, "demo-1", &mut status, Kind::Drain);
    let faults: [fn(&mut Case); 8] = [
        |case| _ = case.observed.replication.reachable.remove("demo-2"),
        |case| _ = case.observed.replication.failing_pods.insert(pod_name(2)),
        |case| case.pod("demo-2").is_ready = false,
        |case| _ = case.observed.pods.remove("demo-2"),
        |case| case.pod("demo-1").failure = Some("it keeps exiting".to_owned()),
        |case| case.node("m1").health = NodeHealth::Unreachable,
        |case| case.set_replicas_on("demo-1", SyncState::Diverged),
        |case| case.observed.rollout.failed_create = Some("no quota".to_owned()),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let ([.., mut case], mut status) = (stages(&case, "demo-1"), status.clone());
        fault(&mut case);
        case.reconcile(&mut status, 1_002);
        assert_eq!(status.condition(ConditionType::Degraded).unwrap().status, "True", "{number}");
    }
}

#[test]
fn deleting_a_pod_that_has_failed_does_not_hide_the_fault() {
    let mut case = replicated_cluster(3);
    let mut status = ready(&case);
    case.set_replicas_on("demo-1", SyncState::Unreachable);
    case.pod("demo-1").is_ready = false;
    assert_eq!(advance(&case, &mut status, 1), "Copying CopiesMissing");
    for stage in stages(&case, "demo-1") {
        assert_eq!(advance(&stage, &mut status, 1_001), "Copying CopiesMissing");
    }
}

#[test]
fn a_pod_that_was_replaced_between_two_reconciles_is_routine() {
    let case = replicated_cluster(3);
    let [.., starting] = stages(&case, "demo-1");
    assert_eq!(advance(&starting, &mut ready(&case), 1_001), "Restarting AsSpecified");
    let (mut busy, mut status) = (case.clone(), ready(&case));
    busy.observed.are_routers_current = false;
    advance(&busy, &mut status, 1);
    assert_eq!(advance(&starting, &mut status, 1_001), "Restarting AsSpecified");
}

#[test]
fn a_move_by_the_operator_is_routine() {
    let mut case = replicated_cluster(3);
    let mut status = ready(&case);
    case.pod("demo-1").node_name = Some("m0".to_owned());
    assert_eq!(advance(&case, &mut status, 1_000), "Restarting SharedMachine");
    assert_routine(&replicated_cluster(3), "demo-1", &mut status, Kind::MovePod);
}

#[test]
fn an_update_during_a_scale_in_is_routine() {
    let mut case = replicated_cluster(4);
    let mut status = ready(&case);
    case.cluster.spec.replicas = 3;
    case.pod("demo-2").revision = "old".to_owned();
    assert_eq!(advance(&case, &mut status, 1_000), "Rolling AsSpecified");
    assert_routine(&case, "demo-2", &mut status, Kind::UpdatePods);
}

#[test]
fn an_announced_replacement_of_a_healthy_volume_is_routine() {
    let mut case = replicated_cluster(3);
    let mut status = ready(&case);
    let decision = VolumeDecision::Delete(ReplacementCause::SharedZone(Vec::new()), at(1_000));
    case.observed.replication.volume_decisions.insert(pod_name(1), decision);
    assert_eq!(advance(&case, &mut status, 1_000), "Restarting AsSpecified");
    case.pvc("demo-1").is_terminating = true;
    assert_routine(&case, "demo-1", &mut status, Kind::ReplaceVolume);
}

#[test]
fn a_failure_to_create_a_pod_counts_only_if_the_pod_stays_missing() {
    let mut replicas = ReplicaState::new(&KvClusterStatus::default());
    let [_, mut case, ..] = stages(&replicated_cluster(3), "demo-1");
    for (second, is_terminating, expected) in [
        (0, true, false),
        (20, true, false),
        (21, false, false),
        (30, false, false),
        (31, false, true),
    ] {
        case.pvc("demo-1").is_terminating = is_terminating;
        let found = case.view(|view| replicas.is_pod_overdue(view, Duration::from_secs(second)));
        assert_eq!(found, expected, "{second}");
    }
}

#[test]
fn a_change_of_voters_keeps_the_cluster_ready_unless_it_lasts() {
    let mut case = replicated_cluster(3);
    let mut status = ready(&case);
    case.observed.replication.groups.get_mut("demo-0").unwrap().status.settled = false;
    for (second, expected) in [
        (1_000, "AsSpecified AsSpecified"),
        (1_029, "AsSpecified AsSpecified"),
        (1_030, "Copying AsSpecified"),
        (1_600, "Blocked Blocked"),
    ] {
        assert_eq!(advance(&case, &mut status, second), expected);
        assert_eq!(kind(&status), Some(Kind::ChangeMembership));
        let is_ready = status.condition(ConditionType::Ready).unwrap().status == "True";
        assert_eq!(is_ready, second < 1_030);
    }
}

#[test]
fn the_stored_operation_only_delays_the_restart_of_another_pod() {
    let mut case = replicated_cluster(3);
    let mut status = ready(&case);
    case.pod("demo-2").revision = "old".to_owned();
    advance(&case, &mut status, 1_000);
    case.pod("demo-2").revision = crate::tests::REVISION.to_owned();
    case.pod("demo-1").revision = "old".to_owned();
    assert_eq!(case.steps(), ["replace pod demo-1"], "without the record");
    case.observed.replaced_pod = Some(pod_name(2));
    assert_eq!(case.steps(), [""; 0]);
    for expected in [None, Some(pod_name(1))] {
        assert_eq!(advance(&case, &mut status, 1_001), "Rolling AsSpecified");
        assert_eq!(status.operation.clone().unwrap().pod, expected);
    }
}

#[test]
fn the_first_advice_during_a_zones_outage_is_to_wait() {
    let mut case = replicated_cluster(3);
    let mut status = ready(&case);
    for (node, zone) in [("m0", "a"), ("m1", "b"), ("m2", "c"), ("spare", "b")] {
        case.add_node(node).labels.insert(ZONE.to_owned(), zone.to_owned());
    }
    case.set_replicas_on("demo-1", SyncState::Unreachable);
    case.observed.replication.groups.get_mut("demo-0").unwrap().shortage = Some("grow".to_owned());
    for (node, is_zone_down) in [("m1", false), ("spare", true)] {
        case.node(node).health = NodeHealth::Unreachable;
        case.reconcile(&mut status, 1);
        let message = &status.condition(ConditionType::Ready).unwrap().message;
        assert_eq!(message.starts_with("zone b is down. Wait for it"), is_zone_down, "{message}");
        assert_eq!(message.ends_with("grow"), !is_zone_down, "{message}");
    }
}

#[test]
fn a_new_cluster_is_bootstrapping_until_it_is_available_or_overdue() {
    let mut case = replicated_cluster(3);
    let mut status = KvClusterStatus::default();
    let document = case.document.take();
    assert_eq!(advance(&case, &mut status, 0), "Bootstrapping AsSpecified");
    case.document = document;
    case.observed.routers_available = 0;
    assert_eq!(advance(&case, &mut status, 599), "Bootstrapping AsSpecified");
    assert_eq!(advance(&case, &mut status.clone(), 600), "AsSpecified RoutersUnavailable");

    case.observed.routers_available = 1;
    assert_eq!(advance(&case, &mut status, 599), "AsSpecified AsSpecified");
    case.observed.routers_available = 0;
    assert_eq!(advance(&case, &mut status, 599), "AsSpecified RoutersUnavailable");
}

#[test]
fn the_replicas_of_a_new_cluster_may_start_late() {
    let mut case = replicated_cluster(3);
    let mut status = KvClusterStatus::default();
    let document = case.document.take();
    advance(&case, &mut status, 0);
    case.set_replicas_on("demo-2", SyncState::Unreachable);
    assert_eq!(advance(&case, &mut status, 1), "Bootstrapping AsSpecified");
    case.document = document;
    assert_eq!(advance(&case, &mut status, 599), "Bootstrapping AsSpecified");
    assert_eq!(advance(&case, &mut status.clone(), 600), "Copying CopiesMissing");
    advance(&replicated_cluster(3), &mut status, 599);
    assert_eq!(advance(&case, &mut status, 599), "Copying CopiesMissing");
}

#[test]
fn a_fault_before_the_first_restart_of_an_update_is_not_routine() {
    let mut case = replicated_cluster(3);
    let mut status = KvClusterStatus::default();
    case.pod("demo-0").revision = "old".to_owned();
    case.shard_status("demo-0").has_open_snapshot = true;
    assert_eq!(advance(&case, &mut status, 9_000), "Rolling AsSpecified");
    case.set_replicas_on("demo-1", SyncState::Unreachable);
    assert_eq!(advance(&case, &mut status, 9_001), "Restarting CopiesMissing");
}

#[test]
fn a_health_issue_during_an_update_is_routine_unless_it_lasts() {
    let mut case = replicated_cluster(3);
    let mut status = KvClusterStatus::default();
    case.pod("demo-0").revision = "old".to_owned();
    assert_eq!(advance(&case, &mut status, 0), "Rolling AsSpecified");

    let mut case = replicated_cluster(3);
    case.pod("demo-0").changed_at = 1;
    for group in case.observed.replication.groups.values_mut() {
        group.health_issues.insert("demo-1".to_owned(), "it is stopping".to_owned());
    }
    assert_eq!(advance(&case, &mut status, 120), "Rolling AsSpecified");
    assert_eq!(advance(&case, &mut status, 121), "AsSpecified CopiesMissing");
}

#[test]
fn telling_the_shards_a_new_leaders_address_is_not_scaling() {
    let mut case = replicated_cluster(3);
    let mut status = KvClusterStatus::default();
    case.ring.state = rebalance::ClusterState::Moving;
    assert_eq!(advance(&case, &mut status, 0), "AsSpecified AsSpecified");
    case.ring.is_balance_pending = true;
    assert_eq!(advance(&case, &mut status, 0), "Scaling AsSpecified");
}

#[test]
fn an_update_is_rolling_until_its_last_pod_is_in_sync_unless_something_fails() {
    let mut case = replicated_cluster(3);
    let mut status = KvClusterStatus::default();
    case.pod("demo-0").revision = "old".to_owned();
    assert_eq!(advance(&case, &mut status, 0), "Rolling AsSpecified");
    let mut failed = case.clone();
    failed.node("m1").health = NodeHealth::Unreachable;
    failed.set_replicas_on("demo-1", SyncState::Unreachable);
    assert_eq!(advance(&failed, &mut status.clone(), 1), "Restarting CopiesMissing");

    let mut case = replicated_cluster(3);
    case.pod("demo-0").changed_at = 1;
    case.set_replicas_on("demo-0", SyncState::Lagging);
    assert_eq!(advance(&case, &mut status, 1), "Rolling AsSpecified");
    assert_eq!((status.phase.as_deref(), status.in_sync_copies), (Some("Rolling"), Some(2)));
    let mut crashing = case.clone();
    crashing.pod("demo-0").failure = Some("it keeps exiting".to_owned());
    assert_eq!(advance(&crashing, &mut status.clone(), 2), "Copying CopiesMissing");
    let mut second_fault = case.clone();
    second_fault.pod("demo-1").is_ready = false;
    assert_eq!(advance(&second_fault, &mut status.clone(), 2), "Copying CopiesMissing");
    let mut elsewhere = replicated_cluster(3);
    elsewhere.pod("demo-0").changed_at = 1;
    elsewhere.set_replicas_on("demo-1", SyncState::Unreachable);
    assert_eq!(advance(&elsewhere, &mut status.clone(), 120), "Rolling AsSpecified");
    assert_eq!(advance(&elsewhere, &mut status.clone(), 121), "Copying CopiesMissing");
    assert_eq!(advance(&case, &mut status, 599), "Rolling AsSpecified");
    assert_eq!(advance(&case, &mut status.clone(), 600), "Copying CopiesMissing");
    assert_eq!(advance(&replicated_cluster(3), &mut status, 601), "AsSpecified AsSpecified");
}

#[test]
fn a_drain_may_follow_another_as_soon_as_its_pod_is_back() {
    for mut case in [replicated_cluster(3), stable_cluster(3)] {
        let mut status = ready(&case);
        assert_routine(&case, "demo-1", &mut status, Kind::RestartPod);
        (case.pod("demo-1").changed_at, case.pod("demo-1").is_running) = (1_000, true);
        assert_routine(&case, "demo-2", &mut status, Kind::RestartPod);
    }
    let case = replicated_cluster(3);
    let mut status = ready(&case);
    assert_routine(&case, "demo-1", &mut status, Kind::RestartPod);
    let [.., mut catching_up] = stages(&case, "demo-1");
    catching_up.pod("demo-1").is_ready = true;
    let [too_early, ..] = stages(&catching_up, "demo-2");
    assert_eq!(advance(&too_early, &mut status, 1_002), "Copying CopiesMissing");
}

#[test]
fn a_long_replacement_is_routine_while_it_makes_progress() {
    let case = replicated_cluster(3);
    let mut status = ready(&case);
    assert_routine(&case, "demo-1", &mut status, Kind::RestartPod);
    let [.., mut copying] = stages(&case, "demo-1");
    copying.observed.replication.advancing_pods.insert(pod_name(1));
    assert_eq!(advance(&copying, &mut status, 9_000), "Restarting AsSpecified");
    copying.observed.replication.advancing_pods.clear();
    assert_eq!(advance(&copying, &mut status, 9_001), "Copying CopiesMissing");
}
