use rebalance::{LostVolume, Status};
use shard_api::SyncState;
use shard_api::health::{Kind, Outage};

use super::*;
use crate::error::ReconcileError;
use crate::observed::{NodeHealth, ObservedPod};
use crate::tests::{Case, at, incarnation, replicated_cluster, stable_cluster};

impl Case {
    fn status(&self, before: &KvClusterStatus, now: i64) -> KvClusterStatus {
        self.view(|view| view.status(Pending::default(), before, &at(now)))
    }

    fn assert_status(&self, phase: &str, others: &[&str]) -> KvClusterStatus {
        self.assert_status_with(Pending::default(), phase, others)
    }

    /// Checks the phase, and the conditions that differ from those of a stable cluster.
    fn assert_status_with(
        &self,
        pending: Pending,
        phase: &str,
        others: &[&str],
    ) -> KvClusterStatus {
        let mut expected = [
            "Available=True AllArcsServed",
            "Progressing=False AsSpecified",
            "Degraded=False AsSpecified",
            "Rebalancing=False AtRest",
        ];
        for one in &mut expected {
            let of = one.split('=').next().unwrap_or_default();
            *one = others.iter().find(|other| other.starts_with(of)).unwrap_or(one);
        }
        let before = KvClusterStatus::default();
        let status = self.view(|view| view.status(pending, &before, &at(1)));
        let found = status.conditions.iter().take(expected.len());
        let found = found.map(|one| format!("{}={} {}", one.type_, one.status, one.reason));
        assert_eq!(found.collect::<Vec<_>>(), expected, "{:#?}", status.conditions);
        assert_eq!(status.phase.as_deref(), Some(phase));
        status
    }
}

#[test]
fn a_refused_token_is_reported_instead_of_its_symptoms() {
    let mut case = replicated_cluster(3);
    case.ring.shards[1].ready = false;
    case.pod("demo-1").is_running = true;
    case.observed.replication.refusals.insert("demo-1".to_owned(), shard_api::Refusal::Token);
    let status = case.status(&KvClusterStatus::default(), 1);
    for of in [ConditionType::Available, ConditionType::Degraded, ConditionType::Ready] {
        let condition = status.condition(of).unwrap();
        assert_eq!(condition.reason, reason::ACCESS_REFUSED);
        assert!(condition.message.starts_with("demo-1 refuses the cluster token."));
    }
}

#[test]
fn a_stable_cluster_is_running() {
    let status = stable_cluster(2).assert_status("Running", &[]);
    assert_eq!((status.replicas, status.ready_replicas), (2, 2));
    assert_eq!(status.ready.as_deref(), Some("2/2"));
    let selector = "app.kubernetes.io/component=node,ringkv.dev/cluster=demo";
    assert_eq!(status.selector.as_deref(), Some(selector));
    assert_eq!(status.servers[0].share, "50.0 %");
    assert!(status.conditions.iter().all(|one| one.observed_generation == Some(7)));
}

#[test]
fn unreadable_data_degrades_the_cluster() {
    let mut case = stable_cluster(2);
    case.ring.shards[1].error = Some("store/engine/1/tables/5 cannot be read".to_owned());
    let status = case.assert_status("DataUnreadable", &["Degraded=True DataUnreadable"]);
    let message = "demo-1: store/engine/1/tables/5 cannot be read";
    assert_eq!(status.conditions[2].message, message);
    assert!(status.servers[1].ready && status.servers[1].error.is_some());
}

#[test]
fn a_cluster_whose_routers_refuse_commands_is_not_ready() {
    let mut case = stable_cluster(2);
    case.observed.findings.warning = Some("almost full".to_owned());
    assert_eq!(case.assert_status("Running", &[]).conditions[2].message, "almost full");
    case.observed.findings.outage = Some(Outage { kind: Kind::DiskFull, message: "full".into() });
    let status =
        case.assert_status("DiskFull", &["Available=False DiskFull", "Degraded=True DiskFull"]);
    let ready = status.condition(ConditionType::Ready).unwrap();
    assert_eq!([&ready.status, &ready.message], ["False", "full"]);
}

#[test]
fn bootstrapping_is_reported() {
    let mut case = stable_cluster(2);
    case.document = None;
    case.ring = Status {
        state: ClusterState::Starting,
        reasons: vec!["waiting for demo-1 before creating the ring".to_owned()],
        ..Status::default()
    };
    let starting = ["Available=False Bootstrapping", "Progressing=True Bootstrapping"];
    case.assert_status("Bootstrapping", &starting);
    case.pod("demo-1").failure = Some("no room".to_owned());
    let status = case.status(&KvClusterStatus::default(), 1);
    assert_eq!(status.conditions[1].message, "demo-1 is not running: no room");
}

#[test]
fn scaling_is_reported_with_its_progress() {
    let mut case = stable_cluster(2);
    case.cluster.spec.replicas = 3;
    case.ring.state = ClusterState::Blocked;
    case.ring.reasons = vec!["waiting for demo-2 to start so that it can join".to_owned()];
    let joining = ShardStatus { name: "demo-2".to_owned(), ..ShardStatus::default() };
    case.ring.shards.push(joining);
    let scaling = "Progressing=True Scaling";
    case.assert_status("Scaling", &[scaling]);
    case.ring.state = ClusterState::Moving;
    case.ring.rebalance = Some(Rebalance {
        from: 2,
        to: 3,
        bytes_moved: 30,
        bytes_total: 40,
        ..Rebalance::default()
    });
    let status = case.assert_status("Scaling 2 to 3", &[scaling, "Rebalancing=True Moving"]);
    assert_eq!(status.rebalance.map(|open| open.progress).as_deref(), Some("75 %"));
}

#[test]
fn a_problem_that_will_not_resolve_itself_is_reported_as_blocked() {
    let blocked = ["Progressing=False Blocked", "Degraded=True Blocked"];
    let mut case = stable_cluster(2);
    case.ring.state = ClusterState::Blocked;
    case.ring.reasons = vec!["demo-0 would receive 9 bytes and has 1 byte free".to_owned()];
    case.assert_status("Blocked", &blocked);
    case.cluster.spec.replicas = 3;
    let failure = Some("it is not scheduled: 0/3 nodes are available".to_owned());
    let pod = ObservedPod { failure, ..ObservedPod::default() };
    case.observed.pods.insert("demo-2".to_owned(), pod);
    let status = case.assert_status("Blocked", &blocked);
    assert!(status.conditions[2].message.contains("0/3 nodes are available"));
}

#[test]
fn an_unreachable_shard_makes_the_cluster_unavailable() {
    let mut case = stable_cluster(2);
    case.ring.state = ClusterState::Blocked;
    case.ring.shards[1].ready = false;
    case.ring.shards[1].error = Some("no answer in 2000 ms".to_owned());
    let unavailable = ["Available=False ServersUnavailable", "Degraded=True ServersUnavailable"];
    let status = case.assert_status("ServersUnavailable", &unavailable);
    assert_eq!(status.conditions[0].message, "demo-1 is not serving: no answer in 2000 ms");
    assert_eq!(status.ready.as_deref(), Some("1/2"));
    case.observed.pods.remove("demo-1");
    let status = case.assert_status(
        "ServersUnavailable",
        &[unavailable[0], unavailable[1], "Progressing=True Restarting"],
    );
    let message = "demo-1 has no pod; see kubectl events --for statefulset/demo";
    assert_eq!(status.conditions[0].message, message);
}

#[test]
fn a_lost_volume_names_the_remedy() {
    let mut case = stable_cluster(2);
    case.ring.state = ClusterState::Lost;
    let id = incarnation("demo-1");
    let incarnation = id.parse().expect("an incarnation");
    let shard = handoff::Shard { name: "demo-1".to_owned(), incarnation };
    case.ring.lost = vec![LostVolume { shard, share: 0.5, ranges: ring::RangeSet::default() }];
    let backup = serde_json::json!({ "location": "/", "volumeClaim": "a", "continuous": true });
    case.cluster.spec.backup = serde_json::from_value(backup).unwrap();
    let message = case.report(|it| it.describe_data_loss()).unwrap();
    assert!(message.contains("restore demo --namespace shop --shard demo-1 --at "), "{message}");
    case.cluster.spec.backup = None;
    let status =
        case.assert_status("DataLost", &["Available=False DataLost", "Degraded=True DataLost"]);
    let remedy = format!("demo --namespace shop --overwrite {ACCEPT_DATA_LOSS}=demo-1/{id}");
    assert!(status.conditions[2].message.contains(&remedy), "{remedy}: {:?}", status.conditions);
}

#[test]
fn pending_pod_updates_and_volume_expansions_are_reported() {
    let case = stable_cluster(2);
    let pending = Pending { outdated_pods: 1, growing_volumes: 1, ..Pending::default() };
    case.assert_status_with(pending, "Rolling", &["Progressing=True Rolling"]);
    let pending = Pending { outdated_pods: 0, growing_volumes: 1, ..Pending::default() };
    case.assert_status_with(pending, "GrowingVolumes", &["Progressing=True GrowingVolumes"]);
}

#[test]
fn an_update_that_waits_for_a_backup_says_so() {
    let mut case = stable_cluster(2);
    case.shard_status("demo-0").has_open_snapshot = true;
    let pending = Pending { outdated_pods: 1, growing_volumes: 0, ..Pending::default() };
    let status = case.assert_status_with(pending, "Rolling", &["Progressing=True Rolling"]);
    assert!(status.conditions.iter().any(|it| it.message.contains("waiting for a backup")));
}

#[test]
fn a_volume_that_cannot_grow_names_both_remedies() {
    let mut case = stable_cluster(2);
    case.cluster.storage_bytes = 2 << 30;
    case.pvc("demo-0").capacity = "2Gi".to_owned();
    case.pvc("demo-1").capacity = "1Gi".to_owned();
    case.assert_status("Running", &[]);
    case.pvc("demo-1").resize_error = Some("quota".to_owned());
    let status = case.assert_status("VolumesCannotGrow", &["Degraded=True VolumesCannotGrow"]);
    let message = &status.conditions[2].message;
    assert!(message.contains("the 1Gi volume of demo-1: quota; allow expansion"), "{message}");
    assert_eq!(status.volume_size.as_deref(), Some("1Gi"));
    // The size has been reverted in the spec, although the PVC still requests more.
    case.pvc("demo-1").capacity = "2Gi".to_owned();
    case.assert_status("Running", &[]);
}

#[test]
fn an_expansion_that_makes_no_progress_is_reported_after_five_minutes() {
    let mut case = stable_cluster(2);
    case.cluster.storage_bytes = 2 << 30;
    case.pvc("demo-1").capacity = "1Gi".to_owned();
    case.pvc("demo-1").pending_resize = Some(("FileSystemResizePending".to_owned(), 0));
    let degraded = |second| case.status(&KvClusterStatus::default(), second).conditions.remove(2);
    assert_eq!(degraded(299).status, "False");
    let message = degraded(300).message;
    assert!(message.contains("demo-1 has not grown for 5 minutes"), "{message}");
}

#[test]
fn a_condition_keeps_its_transition_time_while_its_status_is_unchanged() {
    let mut case = stable_cluster(2);
    let first = case.status(&KvClusterStatus::default(), 1);
    assert_eq!(case.status(&first, 2), first);
    case.observed.routers_available = 0;
    let unavailable = ["Available=False RoutersUnavailable", "Degraded=True RoutersUnavailable"];
    case.assert_status("RoutersUnavailable", &unavailable);
    let second = case.status(&first, 3).conditions;
    let times: Vec<_> = second.iter().map(|one| one.last_transition_time.clone()).collect();
    assert_eq!(times, [at(3), at(1), at(3), at(1), at(3), at(3)]);
}

#[test]
fn a_reconcile_error_preserves_the_rest_of_the_status() {
    let before = stable_cluster(2).status(&KvClusterStatus::default(), 1);
    let why = "replicas: 0 is too few";
    for (error, phase, changed) in [
        (ReconcileError::Paused, "Paused", &[("Progressing", "False")][..]),
        (
            ReconcileError::InvalidSpec(why.to_owned()),
            "InvalidSpec",
            &[("Progressing", "False"), ("Degraded", "True")],
        ),
    ] {
        let status = error.apply_to_status(&before, &before, Some(8), &at(2));
        assert_eq!((status.phase.as_deref(), status.observed_generation), (Some(phase), Some(8)));
        assert_eq!((&status.ready, &status.conditions[0]), (&before.ready, &before.conditions[0]));
        let conditions = &status.conditions[1..=changed.len()];
        let found: Vec<_> = conditions.iter().map(|one| (&*one.type_, &*one.status)).collect();
        assert_eq!(found, changed);
        assert!(conditions.iter().all(|one| one.message == error.to_string()));
    }
}

#[test]
fn missing_and_colocated_replicas_are_named() {
    let mut case = replicated_cluster(3);
    let before = case.status(&KvClusterStatus::default(), 1);
    assert_eq!((before.copies.as_deref(), before.phase.as_deref()), (Some("3/3"), Some("Running")));
    case.set_replicas_on("demo-1", SyncState::CatchingUp { percent: 42 });
    case.pod("demo-1").node_name = Some("m0".to_owned());
    let status = case.status(&before, 2);
    assert_eq!(status.copies.as_deref(), Some("2/3"));
    for (of, reason, start) in [
        (ConditionType::Available, "AllArcsServed", "all shards"),
        (
            ConditionType::Degraded,
            "CopiesMissing",
            "the replicas of demo-0, demo-1, demo-2 on demo-1 are catching up (40%)",
        ),
        (ConditionType::Spread, "SharedMachine", "demo-0, demo-1 share a node"),
    ] {
        let found = status.condition(of).expect("the condition is set");
        assert!(found.reason == reason && found.message.starts_with(start), "{found:?}");
    }
    let message = |case: &Case| {
        case.status(&before, 3)
            .condition(ConditionType::Degraded)
            .expect("the condition is set")
            .message
            .clone()
    };
    assert_eq!(status.servers[0].copies["demo-1"], "Filling 40 %");
    case.set_replicas_on("demo-1", SyncState::Lagging);
    assert!(message(&case).ends_with("on demo-1 are lagging"), "{}", message(&case));
    case.set_replicas_on("demo-1", SyncState::Unreachable);
    assert!(message(&case).ends_with("on demo-1 are unreachable"), "{}", message(&case));
    case.set_replicas_on("demo-1", SyncState::InSync);
    assert!(message(&case).starts_with("demo-0, demo-1 share a node"), "{}", message(&case));
    case.set_replicas_on("demo-2", SyncState::Unreachable);
    case.node("m2").health = NodeHealth::Unreachable;
    let unavailable =
        "the replicas of demo-0, demo-1, demo-2 on demo-2 are down because node m2 is unreachable";
    assert_eq!(message(&case), unavailable);
}

/// The conditions that kstatus reads.
fn summary(status: &KvClusterStatus) -> String {
    let read = [ConditionType::Ready, ConditionType::Reconciling, ConditionType::Stalled];
    let found = read.into_iter().filter_map(|of| status.condition(of));
    let found = found.map(|it| format!("{}={} {}", it.type_, it.status, it.reason));
    found.collect::<Vec<_>>().join(", ")
}

#[test]
fn ready_is_true_only_in_the_desired_state() {
    let none = KvClusterStatus::default();
    let (mut case, ready) = (replicated_cluster(3), replicated_cluster(3).status(&none, 1));
    assert_eq!(summary(&ready), "Ready=True AsSpecified");
    let rolling = "Ready=False Rolling, Reconciling=True Rolling";
    let stale = Pending { is_workload_stale: true, ..Pending::default() };
    assert_eq!(summary(&case.view(|view| view.status(stale, &ready, &at(2)))), rolling);
    case.observed.are_routers_current = false;
    assert_eq!(summary(&case.status(&ready, 2)), rolling);
    for (error, expected) in [
        (ReconcileError::Paused, "Ready=False Paused"),
        (
            ReconcileError::InvalidSpec(String::new()),
            "Ready=False InvalidSpec, Stalled=True InvalidSpec",
        ),
        (
            ReconcileError::Waiting(String::new()),
            "Ready=False Bootstrapping, Reconciling=True Bootstrapping",
        ),
    ] {
        assert_eq!(summary(&error.apply_to_status(&ready, &ready, Some(8), &at(2))), expected);
        assert_eq!(summary(&error.apply_to_status(&none, &none, Some(8), &at(2))), expected);
    }
}

#[test]
fn a_shared_node_is_degraded_until_the_pods_are_observed_on_different_nodes() {
    let mut case = replicated_cluster(3);
    case.pod("demo-1").node_name = Some("m0".to_owned());
    let degraded = "Degraded=True SharedMachine";
    let moving = case.assert_status("SharedMachine", &[degraded, "Progressing=True Restarting"]);
    assert!(summary(&moving).starts_with("Ready=False"));
    case.node("m1").is_cordoned = true;
    let colocated = case.assert_status("SharedMachine", &[degraded]);
    assert_eq!(summary(&colocated), "Ready=True AsSpecified");
    for (node, spread) in [(None, "False"), (Some("m1"), "True")] {
        case.pod("demo-1").node_name = node.map(str::to_owned);
        assert_eq!(
            case.status(&colocated, 2).condition(ConditionType::Spread).unwrap().status,
            spread
        );
    }
}

#[test]
fn an_outage_decides_the_phase_and_names_each_cause_once() {
    let mut case = replicated_cluster(3);
    case.set_replicas_on("demo-1", SyncState::Unreachable);
    case.pod("demo-1").failure = Some("0/3 nodes are available".to_owned());
    case.ring.shards.iter_mut().for_each(|shard| shard.ready = false);
    case.observed.replication.groups.values_mut().for_each(|group| group.status.leader = None);
    let before = KvClusterStatus::default();
    let status = case.status(&before, 1);
    let message = &status.conditions[0].message;
    assert!(message.starts_with("demo-0, demo-1, demo-2 have no leader: "), "{message}");
    assert_eq!(message.matches("0/3 nodes").count(), 1);
    let failed =
        ReconcileError::Failed(String::new()).apply_to_status(&status, &before, None, &at(1));
    assert_eq!([status.phase, failed.phase], [0; 2].map(|_| Some("ServersUnavailable".to_owned())));
}

#[test]
fn a_cluster_that_continues_from_its_last_replica_stays_degraded() {
    let mut case = replicated_cluster(3);
    let healthy = case.status(&KvClusterStatus::default(), 1);
    case.shard_status("demo-0").ready = false;
    let down = case.status(&healthy, 2);
    case.shard_status("demo-0").ready = true;
    for pod in ["demo-1", "demo-2"] {
        case.set_replicas_on(pod, SyncState::Empty);
    }
    case.observed.replication.groups.values_mut().for_each(|group| group.n_voters = 1);
    assert_eq!(case.status(&down, 3).phase.as_deref(), Some("CopiesMissing"));
    assert_eq!(
        case.status(&healthy, 3).phase.as_deref(),
        Some("Copying"),
        "as when raising the replication factor"
    );
}

#[test]
fn a_terminating_pvc_is_reported_with_an_applicable_remedy() {
    let blocked = |case: &Case| case.report(|it| it.blocking_problem()).unwrap_or_default();
    let (mut single, mut case) = (stable_cluster(3), replicated_cluster(3));
    single.pod("demo-1").node_name = Some("m1".to_owned());
    single.pvc("demo-1").is_terminating = true;
    assert!(blocked(&single).contains("set spec.copies to 3, or scale down"));
    single.cluster.spec.replicas = 2;
    assert!(blocked(&single).contains("set spec.replicas and spec.copies to 3, or"));
    case.pvc("demo-1").is_terminating = true;
    case.set_replicas_on("demo-2", SyncState::Empty);
    assert!(blocked(&case).contains("The operator will replace the pod"));
    case.observed.pods.remove("demo-1");
    assert_eq!(blocked(&case), "");
    case.pvc("demo-1").finalizers.push("example.com/backup".to_owned());
    assert!(
        blocked(&case).contains("data-demo-1, which is blocked by the finalizers example.com/")
    );
}

#[test]
fn a_pod_that_is_about_to_lose_its_pvc_is_reported_as_restarting() {
    let mut case = replicated_cluster(3);
    case.assert_status("Running", &[]);
    case.pvc("demo-1").is_terminating = true;
    case.assert_status("Restarting", &["Progressing=True Restarting"]);
}

#[test]
fn colocation_is_reported_while_pending_refused_and_done() {
    let colocated = |status: &KvClusterStatus| {
        let condition = status.condition(ConditionType::Colocated)?;
        Some(format!("{} {}", condition.status, condition.reason))
    };
    let mut case = stable_cluster(2);
    case.observed.images = case.cluster.spec.image.iter().cloned().collect();
    assert_eq!(colocated(&case.assert_status("Running", &[])), None);

    case.cluster.spec.colocated_databases = Some(vec![2]);
    let status = case.assert_status("Colocating", &["Progressing=True Colocating"]);
    assert_eq!(colocated(&status).unwrap(), "False Colocating");

    case.ring.colocation_refusals = vec!["not empty".to_owned()];
    let status = case.assert_status("ColocationRefused", &["Degraded=True ColocationRefused"]);
    assert_eq!(colocated(&status).unwrap(), "False ColocationRefused");
    assert_eq!(status.condition(ConditionType::Ready).unwrap().message, "not empty");

    let shard = Some("demo-1".to_owned());
    case.document.as_mut().unwrap().colocated_databases = case.cluster.colocated().unwrap();
    case.ring.colocated_databases =
        vec![rebalance::ColocatedDatabase { database: 2, shard: shard.clone() }];
    let status = case.assert_status("Running", &[]);
    assert_eq!(colocated(&status).unwrap(), "True AsSpecified");
    assert_eq!(status.colocated_databases, [crd::ColocatedDatabase { database: 2, shard }]);
}
