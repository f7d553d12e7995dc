use k8s_openapi::jiff::Timestamp;
use rebalance::{Lost, Status};
use shard_api::Standing;

use super::*;
use crate::facts::{Health, PodFacts};
use crate::obstacle::Obstacle;
use crate::tests::{Case, at_rest, incarnation, with_copies};

fn at(second: i64) -> Time {
    Time(Timestamp::from_second(second).expect("a time"))
}

impl Case {
    fn told(&self, before: &KvClusterStatus, now: i64) -> KvClusterStatus {
        self.view(|view| view.status(Pending::default(), before, &at(now)))
    }

    fn stands(&self, phase: &str, others: &[&str]) -> KvClusterStatus {
        self.stands_with(Pending::default(), phase, others)
    }

    /// Checks the phase, and the conditions that differ from those of a stable cluster.
    fn stands_with(&self, pending: Pending, phase: &str, others: &[&str]) -> KvClusterStatus {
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
        let told = self.view(|view| view.status(pending, &before, &at(1)));
        let found = told.conditions.iter().take(expected.len());
        let found = found.map(|one| format!("{}={} {}", one.type_, one.status, one.reason));
        assert_eq!(found.collect::<Vec<_>>(), expected, "{:#?}", told.conditions);
        assert_eq!(told.phase.as_deref(), Some(phase));
        told
    }
}

#[test]
fn a_stable_cluster_is_running() {
    let told = at_rest(2).stands("Running", &[]);
    assert_eq!((told.replicas, told.ready_replicas), (2, 2));
    assert_eq!(told.ready.as_deref(), Some("2/2"));
    let selector = "app.kubernetes.io/component=node,ringkv.dev/cluster=demo";
    assert_eq!(told.selector.as_deref(), Some(selector));
    assert_eq!(told.servers[0].share, "50.0 %");
    assert!(told.conditions.iter().all(|one| one.observed_generation == Some(7)));
}

#[test]
fn unreadable_data_degrades_the_cluster() {
    let mut case = at_rest(2);
    case.ring.servers[1].error = Some("store/engine/1/tables/5 cannot be read".to_owned());
    let told = case.stands("DataUnreadable", &["Degraded=True DataUnreadable"]);
    let message = "demo-1: store/engine/1/tables/5 cannot be read";
    assert_eq!(told.conditions[2].message, message);
    assert!(told.servers[1].ready && told.servers[1].error.is_some());
}

#[test]
fn bootstrapping_is_reported() {
    let mut case = at_rest(2);
    case.document = None;
    case.ring = Status {
        state: ClusterState::Starting,
        reasons: vec!["waiting for demo-1 to answer, to make the first ring".to_owned()],
        ..Status::default()
    };
    let starting = ["Available=False Bootstrapping", "Progressing=True Bootstrapping"];
    case.stands("Bootstrapping", &starting);
    case.pod("demo-1").trouble = Some("no room".to_owned());
    let told = case.told(&KvClusterStatus::default(), 1);
    assert_eq!(told.conditions[1].message, "demo-1 is not running: no room");
}

#[test]
fn scaling_is_reported_with_its_progress() {
    let mut case = at_rest(2);
    case.cluster.spec.replicas = 3;
    case.ring.state = ClusterState::Blocked;
    case.ring.reasons = vec!["demo-2 is to join and is not running yet".to_owned()];
    let joining = ServerStatus { name: "demo-2".to_owned(), ..ServerStatus::default() };
    case.ring.servers.push(joining);
    let scaling = "Progressing=True Scaling";
    case.stands("Scaling", &[scaling]);
    case.ring.state = ClusterState::Moving;
    case.ring.rebalance = Some(Rebalance {
        from: 2,
        to: 3,
        bytes_moved: 30,
        bytes_total: 40,
        ..Rebalance::default()
    });
    let told = case.stands("Scaling 2 to 3", &[scaling, "Rebalancing=True Moving"]);
    assert_eq!(told.rebalance.map(|open| open.progress).as_deref(), Some("75 %"));
}

#[test]
fn a_problem_that_will_not_resolve_itself_is_reported_as_blocked() {
    let blocked = ["Progressing=False Blocked", "Degraded=True Blocked"];
    let mut case = at_rest(2);
    case.ring.state = ClusterState::Blocked;
    case.ring.reasons = vec!["demo-0 would receive 9 bytes and has 1 byte free".to_owned()];
    case.stands("Blocked", &blocked);
    case.cluster.spec.replicas = 3;
    let trouble = Some("it is not scheduled: 0/3 nodes are available".to_owned());
    let pod = PodFacts { trouble, ..PodFacts::default() };
    case.facts.pods.insert("demo-2".to_owned(), pod);
    let told = case.stands("Blocked", &blocked);
    assert!(told.conditions[2].message.contains("0/3 nodes are available"));
}

#[test]
fn an_unreachable_shard_makes_the_cluster_unavailable() {
    let mut case = at_rest(2);
    case.ring.state = ClusterState::Blocked;
    case.ring.servers[1].ready = false;
    case.ring.servers[1].error = Some("no answer in 2000 ms".to_owned());
    let away = ["Available=False ServersUnavailable", "Degraded=True ServersUnavailable"];
    let told = case.stands("ServersUnavailable", &away);
    assert_eq!(told.conditions[0].message, "demo-1 is not serving: no answer in 2000 ms");
    assert_eq!(told.ready.as_deref(), Some("1/2"));
    case.facts.pods.remove("demo-1");
    let told =
        case.stands("ServersUnavailable", &[away[0], away[1], "Progressing=True Restarting"]);
    let message = "demo-1 has no pod; see kubectl events --for statefulset/demo";
    assert_eq!(told.conditions[0].message, message);
}

#[test]
fn a_lost_volume_names_the_remedy() {
    let mut case = at_rest(2);
    case.ring.state = ClusterState::Lost;
    let id = incarnation("demo-1");
    let incarnation = id.parse().expect("an incarnation");
    let server = handoff::Server { name: "demo-1".to_owned(), incarnation };
    case.ring.lost = vec![Lost { server, share: 0.5, ranges: ring::RangeSet::default() }];
    let told = case.stands("DataLost", &["Available=False DataLost", "Degraded=True DataLost"]);
    let remedy = format!("demo --namespace shop --overwrite {ACCEPT_DATA_LOSS}=demo-1/{id}");
    assert!(told.conditions[2].message.contains(&remedy), "{remedy}: {:?}", told.conditions);
}

#[test]
fn pending_pod_updates_and_volume_expansions_are_reported() {
    let case = at_rest(2);
    let pending = Pending { outdated_pods: 1, growing_volumes: 1, is_workload_stale: false };
    case.stands_with(pending, "Rolling", &["Progressing=True Rolling"]);
    let pending = Pending { outdated_pods: 0, growing_volumes: 1, is_workload_stale: false };
    case.stands_with(pending, "GrowingVolumes", &["Progressing=True GrowingVolumes"]);
}

#[test]
fn a_volume_that_cannot_grow_names_both_remedies() {
    let mut case = at_rest(2);
    case.cluster.storage_bytes = 2 << 30;
    case.claim("demo-1").capacity = "1Gi".to_owned();
    case.stands("Running", &[]);
    case.claim("demo-1").resize_error = Some("quota".to_owned());
    let told = case.stands("VolumesCannotGrow", &["Degraded=True VolumesCannotGrow"]);
    let message = &told.conditions[2].message;
    assert!(message.contains("the 1Gi volume of demo-1: quota; allow expansion"), "{message}");
    assert_eq!(told.volume_size.as_deref(), Some("1Gi"));
    // The size has been reverted in the spec, although the PVC still requests more.
    case.claim("demo-1").capacity = "2Gi".to_owned();
    case.stands("Running", &[]);
}

#[test]
fn a_condition_keeps_its_transition_time_while_its_status_is_unchanged() {
    let mut case = at_rest(2);
    let first = case.told(&KvClusterStatus::default(), 1);
    assert_eq!(case.told(&first, 2), first);
    case.facts.routers_available = 0;
    let away = ["Available=False RoutersUnavailable", "Degraded=True RoutersUnavailable"];
    case.stands("RoutersUnavailable", &away);
    let second = case.told(&first, 3).conditions;
    let times: Vec<_> = second.iter().map(|one| one.last_transition_time.clone()).collect();
    assert_eq!(times, [at(3), at(1), at(3), at(1), at(3), at(3)]);
}

#[test]
fn a_reconcile_error_preserves_the_rest_of_the_status() {
    let before = at_rest(2).told(&KvClusterStatus::default(), 1);
    let why = "replicas: 0 is too few";
    for (obstacle, phase, changed) in [
        (Obstacle::Paused, "Paused", &[("Progressing", "False")][..]),
        (
            Obstacle::Invalid(why.to_owned()),
            "InvalidSpec",
            &[("Progressing", "False"), ("Degraded", "True")],
        ),
    ] {
        let told = obstacle.in_status(&before, &before, Some(8), &at(2));
        assert_eq!((told.phase.as_deref(), told.observed_generation), (Some(phase), Some(8)));
        assert_eq!((&told.ready, &told.conditions[0]), (&before.ready, &before.conditions[0]));
        let conditions = &told.conditions[1..=changed.len()];
        let found: Vec<_> = conditions.iter().map(|one| (&*one.type_, &*one.status)).collect();
        assert_eq!(found, changed);
        assert!(conditions.iter().all(|one| one.message == obstacle.to_string()));
    }
}

#[test]
fn missing_and_colocated_replicas_are_named() {
    let mut case = with_copies(3);
    let before = case.told(&KvClusterStatus::default(), 1);
    assert_eq!((before.copies.as_deref(), before.phase.as_deref()), (Some("3/3"), Some("Running")));
    case.copies_on("demo-1", Standing::Filling { percent: 42 });
    case.pod("demo-1").machine = Some("m0".to_owned());
    let told = case.told(&before, 2);
    assert_eq!(told.copies.as_deref(), Some("2/3"));
    for (of, reason, start) in [
        (ConditionType::Available, "AllArcsServed", "all shards"),
        (
            ConditionType::Degraded,
            "CopiesMissing",
            "the replicas of demo-0, demo-1, demo-2 on demo-1 are filling 40 %",
        ),
        (ConditionType::Spread, "SharedMachine", "demo-0, demo-1 share a node"),
    ] {
        let found = told.condition(of).expect("the condition is set");
        assert!(found.reason == reason && found.message.starts_with(start), "{found:?}");
    }
    let message = |case: &Case| {
        case.told(&before, 3)
            .condition(ConditionType::Degraded)
            .expect("the condition is set")
            .message
            .clone()
    };
    case.copies_on("demo-1", Standing::Complete);
    assert!(message(&case).starts_with("demo-0, demo-1 share a node"), "{}", message(&case));
    case.copies_on("demo-2", Standing::Away);
    case.machine("m2").health = Health::Unreachable;
    let away =
        "the replicas of demo-0, demo-1, demo-2 on demo-2 are down because node m2 is unreachable";
    assert_eq!(message(&case), away);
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
    let (mut case, ready) = (with_copies(3), with_copies(3).told(&none, 1));
    assert_eq!(summary(&ready), "Ready=True AsSpecified");
    let rolling = "Ready=False Rolling, Reconciling=True Rolling";
    let stale = Pending { is_workload_stale: true, ..Pending::default() };
    assert_eq!(summary(&case.view(|view| view.status(stale, &ready, &at(2)))), rolling);
    case.facts.are_routers_current = false;
    assert_eq!(summary(&case.told(&ready, 2)), rolling);
    for (obstacle, expected) in [
        (Obstacle::Paused, "Ready=False Paused"),
        (Obstacle::Invalid(String::new()), "Ready=False InvalidSpec, Stalled=True InvalidSpec"),
        (
            Obstacle::Waiting(String::new()),
            "Ready=False Bootstrapping, Reconciling=True Bootstrapping",
        ),
    ] {
        assert_eq!(summary(&obstacle.in_status(&ready, &ready, Some(8), &at(2))), expected);
        assert_eq!(summary(&obstacle.in_status(&none, &none, Some(8), &at(2))), expected);
    }
}

#[test]
fn a_shared_node_is_degraded_until_the_pods_are_observed_on_different_nodes() {
    let mut case = with_copies(3);
    case.pod("demo-1").machine = Some("m0".to_owned());
    let degraded = "Degraded=True SharedMachine";
    let moving = case.stands("SharedMachine", &[degraded, "Progressing=True Restarting"]);
    assert!(summary(&moving).starts_with("Ready=False"));
    case.machine("m1").is_cordoned = true;
    let crowded = case.stands("SharedMachine", &[degraded]);
    assert_eq!(summary(&crowded), "Ready=True AsSpecified");
    for (machine, spread) in [(None, "False"), (Some("m1"), "True")] {
        case.pod("demo-1").machine = machine.map(str::to_owned);
        assert_eq!(case.told(&crowded, 2).condition(ConditionType::Spread).unwrap().status, spread);
    }
}

#[test]
fn an_outage_decides_the_phase_and_names_each_cause_once() {
    let mut case = with_copies(3);
    case.copies_on("demo-1", Standing::Away);
    case.pod("demo-1").trouble = Some("0/3 nodes are available".to_owned());
    case.ring.servers.iter_mut().for_each(|shard| shard.ready = false);
    case.facts.copies.groups.values_mut().for_each(|group| group.copies.leader = None);
    let before = KvClusterStatus::default();
    let status = case.told(&before, 1);
    let message = &status.conditions[0].message;
    assert!(message.starts_with("demo-0, demo-1, demo-2 have no leader: "), "{message}");
    assert_eq!(message.matches("0/3 nodes").count(), 1);
    let failed = Obstacle::Failed(String::new()).in_status(&status, &before, None, &at(1));
    assert_eq!([status.phase, failed.phase], [0; 2].map(|_| Some("ServersUnavailable".to_owned())));
}

#[test]
fn a_cluster_that_continues_from_its_last_replica_stays_degraded() {
    let mut case = with_copies(3);
    let healthy = case.told(&KvClusterStatus::default(), 1);
    case.server("demo-0").ready = false;
    let down = case.told(&healthy, 2);
    case.server("demo-0").ready = true;
    for pod in ["demo-1", "demo-2"] {
        case.copies_on(pod, Standing::Empty);
    }
    case.facts.copies.groups.values_mut().for_each(|group| group.n_voters = 1);
    assert_eq!(case.told(&down, 3).phase.as_deref(), Some("CopiesMissing"));
    assert_eq!(case.told(&healthy, 3).phase.as_deref(), Some("Copying"), "as when raising copies");
}

#[test]
fn a_terminating_pvc_is_reported_with_an_applicable_remedy() {
    let blocked = |case: &Case| case.view(|view| view.blocked()).unwrap_or_default();
    let (mut single, mut case) = (at_rest(3), with_copies(3));
    single.pod("demo-1").machine = Some("m1".to_owned());
    single.claim("demo-1").is_terminating = true;
    assert!(blocked(&single).contains("set spec.copies to 3, or scale down"));
    case.claim("demo-1").is_terminating = true;
    case.copies_on("demo-2", Standing::Empty);
    assert!(blocked(&case).contains("The operator will replace the pod"));
    case.facts.pods.remove("demo-1");
    assert_eq!(blocked(&case), "");
    case.claim("demo-1").finalizers.push("example.com/backup".to_owned());
    assert!(
        blocked(&case).contains("data-demo-1, which is blocked by the finalizers example.com/")
    );
}
