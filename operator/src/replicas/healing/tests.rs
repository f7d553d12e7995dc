mod classes;
mod outages;
mod world;
mod zones;

use k8s_openapi::jiff::Timestamp;
use shard_api::SyncState;

use super::*;
use crate::error::ReconcileError;
use crate::observed::NodeHealth;
use crate::tests::{Case, HOSTNAME, pod_name, replicated_cluster, volume_on};

const AFTER: u64 = 60;

/// A cluster, its healer, and the announcements in its stored status.
struct Fixture {
    case: Case,
    healer: Healer,
    announced: Vec<VolumeReplacement>,
    second: u64,
}

/// Three pods with node-bound volumes. `demo-1` is unreachable, and the node `spare` is free.
fn unreachable_pod() -> Fixture {
    let mut case = replicated_cluster(3);
    case.cluster.spec.replace_after_seconds = AFTER.try_into().unwrap();
    for number in 0..3 {
        case.observed.volumes.insert(pod_name(number), volume_on(HOSTNAME, &format!("m{number}")));
    }
    case.add_node("spare");
    case.set_replicas_on("demo-1", SyncState::Unreachable);
    case.observed.replication.reachable.remove("demo-1");
    Fixture { case, healer: Healer::default(), announced: Vec::new(), second: 0 }
}

/// Like [`unreachable_pod`], but the node of `demo-1` is unreachable too.
fn unreachable_node() -> Fixture {
    let mut fixture = unreachable_pod();
    fixture.case.node("m1").health = NodeHealth::Unreachable;
    fixture
}

impl Fixture {
    /// Reconciles once per simulated second, and returns the last decision about `demo-1`.
    fn run(&mut self, seconds: u64) -> String {
        for _ in 0..seconds {
            self.second += 1;
            let now = Duration::from_secs(self.second);
            let wall = Time(Timestamp::UNIX_EPOCH + now);
            self.case.observed.replication.volume_decisions =
                self.case.view(|view| self.healer.observe(&view, &self.announced, now, &wall));
            self.announced = self.status().volume_replacements;
        }
        match self.case.observed.replication.volume_decisions.get("demo-1") {
            None => "nothing".to_owned(),
            Some(VolumeDecision::Keep(_, why)) => format!("keep {why:?}"),
            Some(VolumeDecision::Schedule(_, time)) => format!("at {}", time.0.as_second()),
            Some(VolumeDecision::Delete(cause, _)) => format!("delete {}", cause.reason()),
        }
    }

    fn status(&self) -> crd::KvClusterStatus {
        let (pending, before) = Default::default();
        self.case.view(|view| view.status(pending, &before, &Time(Timestamp::UNIX_EPOCH)))
    }

    fn set_leader(&mut self, leader: Option<&str>) {
        self.case.observed.replication.groups.get_mut("demo-0").unwrap().status.leader =
            leader.map(Into::into);
    }
}

#[test]
fn an_unscheduled_pod_is_replaced_once_its_pvc_is_gone() {
    let mut case = unreachable_pod().case;
    case.pod("demo-1").node_name = None;
    assert!(case.steps().is_empty());
    case.observed.pvcs.remove("demo-1");
    assert_eq!(case.steps(), ["replace unschedulable pod demo-1"]);
}

#[test]
fn a_deletion_is_announced_for_the_whole_timer() {
    let mut fixture = unreachable_node();
    assert_eq!([fixture.run(1), fixture.run(AFTER - 1)], ["at 61", "at 61"]);
    let message = fixture.status().condition(crd::ConditionType::Degraded).unwrap().message.clone();
    assert!(message.starts_with("PVC data-demo-1 will be deleted at 1970-01-01T00:01:01Z"));
    let (before, time) = (fixture.status(), Time(Timestamp::UNIX_EPOCH));
    let withdrawn = crate::status::without_announcements(before.clone());
    let withdrawn =
        format!("{:?}", ReconcileError::Paused.apply_to_status(&withdrawn, &before, None, &time));
    assert!(withdrawn.contains("PVC data-demo-1 (NodeUnreachable) is kept"), "{withdrawn}");
    assert!(!withdrawn.contains("1970-01-01T00:01:01Z"), "{withdrawn}");
    fixture.announced.clear();
    assert_eq!(fixture.run(1), "at 61", "must not delete before the announcement is stored");
    assert_eq!(fixture.run(1), "delete NodeUnreachable");
    fixture.case.set_replicas_on("demo-2", SyncState::Lagging);
    assert_eq!(fixture.run(1), "at 61", "a quorum may still need the volume");
}

#[test]
fn a_pvc_is_deleted_only_with_evidence_and_if_a_replacement_helps() {
    fn pending(case: &mut Case) {
        case.pod("demo-1").node_name = None;
        case.pod("demo-1").failure = Some("2 Insufficient memory".to_owned());
    }
    fn without_nodes(case: &mut Case) {
        pending(case);
        case.nodes().retain(|name, _| name != "m1" && name != "spare");
    }
    let off = |case: &mut Case| case.node("m1").health = NodeHealth::Unreachable;
    type Change<'a> = &'a dyn Fn(&mut Case);
    let cases: [(&[Change<'_>], &str); 13] = [
        // For example a mistyped image, or a node that has run out of pod addresses.
        (&[], "nothing"),
        (&[&pending, &|it| it.node("m1").is_cordoned = true], "nothing"),
        (&[&|it| it.node("m1").health = NodeHealth::NotReady], "nothing"),
        (&[&off, &|it| _ = it.observed.replication.reachable.insert(pod_name(1), 3)], "nothing"),
        (&[&off, &|it| it.nodes().clear()], "nothing"),
        (&[&off, &pending], "delete NodeUnreachable"),
        (&[&off, &|it| it.node("spare").is_cordoned = true], "keep NoDestination"),
        (&[&off, &|it| _ = it.observed.nodes_with_room.remove("spare")], "keep NoDestination"),
        (
            &[&off, &|it| {
                it.cluster.spec.pvc_retention_policy.when_replaced = PvcRetention::Retain;
            }],
            "keep Policy",
        ),
        (&[&without_nodes], "delete NodeGone"),
        (
            &[&without_nodes, &|it| {
                _ = it.observed.volumes.insert(pod_name(1), volume_on("a.b/location", "a"));
            }],
            "keep NoDestination",
        ),
        (&[&|it| it.pvc("demo-1").is_lost = true], "delete VolumeLost"),
        (
            &[&|it| {
                it.observed.volumes.get_mut("demo-1").unwrap().attach_error = Some("gone".into());
            }],
            "delete AttachFailed",
        ),
    ];
    for (number, (changes, expected)) in cases.into_iter().enumerate() {
        let mut fixture = unreachable_pod();
        changes.iter().for_each(|change| change(&mut fixture.case));
        assert_eq!(fixture.run(AFTER + 1), expected, "case {number}");
    }
}

#[test]
fn pods_that_reject_the_operators_certificate_keep_their_volumes() {
    for (mut fixture, expected) in
        [(unreachable_pod(), "nothing"), (unreachable_node(), "keep NoQuorum")]
    {
        // A failed handshake looks like a pod that does not respond.
        for ordinal in 0..3 {
            fixture.case.set_replicas_on(&pod_name(ordinal), SyncState::Unreachable);
        }
        fixture.case.observed.replication.reachable.clear();
        fixture.set_leader(None);
        assert_eq!(fixture.run(2 * AFTER), expected);
    }
}

#[test]
fn deleting_a_pvc_is_not_advised_without_a_quorum_or_a_ring() {
    let mut fixture = unreachable_node();
    fixture.case.cluster.spec.pvc_retention_policy.when_replaced = PvcRetention::Retain;
    fixture.set_leader(None);
    fixture.case.set_replicas_on("demo-2", SyncState::Unreachable);
    assert_eq!(fixture.run(1), "keep NoQuorum");
    fixture.case.document = None;
    assert_eq!(fixture.run(1), "keep NoRing");
}

#[test]
fn the_timer_restarts_when_quorum_returns() {
    let mut fixture = unreachable_node();
    fixture.run(30);
    fixture.set_leader(None);
    fixture.case.set_replicas_on("demo-2", SyncState::Unreachable);
    assert_eq!(fixture.run(AFTER), "keep NoQuorum");
    assert!(!fixture.healer.is_unsettled(), "an outage is reported at once");
    fixture.case.set_replicas_on("demo-2", SyncState::InSync);
    assert_eq!(fixture.run(1), "keep NoQuorum");
    fixture.set_leader(Some("demo-0"));
    assert_eq!(fixture.run(AFTER), "at 152");
}

#[test]
fn a_short_election_is_not_reported_and_keeps_the_timer() {
    let mut fixture = unreachable_node();
    fixture.run(1);
    fixture.set_leader(None);
    assert_eq!(fixture.run(MAX_FAILOVER.as_secs()), "at 61");
    assert!(fixture.healer.is_unsettled());
    assert_eq!(fixture.run(1), "keep NoQuorum");
    assert!(!fixture.healer.is_unsettled());
}

#[test]
fn the_timer_restarts_after_a_gap_or_for_another_pvc() {
    let mut fixture = unreachable_node();
    fixture.run(1);
    fixture.second += MAX_GAP.as_secs();
    assert_eq!(fixture.run(1), "at 92");
    fixture.case.pvc("demo-1").uid = "another".to_owned();
    assert_eq!(fixture.run(1), "at 93");
}

/// `demo-1` is healthy, but its volume binds it to the node of `demo-0`.
fn colocated() -> Fixture {
    let mut fixture = unreachable_pod();
    fixture.case.set_replicas_on("demo-1", SyncState::InSync);
    fixture.case.observed.replication.reachable.insert(pod_name(1), 3);
    fixture.case.nodes().remove("m1");
    fixture.case.pod("demo-1").node_name = Some("m0".to_owned());
    fixture.case.observed.volumes.insert(pod_name(1), volume_on(HOSTNAME, "m0"));
    fixture
}

#[test]
fn stale_infrastructure_is_no_evidence_and_restarts_the_timer() {
    for mut fixture in [unreachable_node(), colocated()] {
        assert_eq!(fixture.run(AFTER), "at 61");
        fixture.case.observed.is_infrastructure_stale = true;
        assert_eq!(fixture.run(1), "nothing");
        let degraded = fixture.status().condition(crd::ConditionType::Degraded).unwrap().clone();
        assert!(degraded.message.contains("cannot read Nodes"), "{degraded:?}");
        fixture.case.observed.is_infrastructure_stale = false;
        assert_eq!(fixture.run(1), "at 122");
    }
}

#[test]
fn attempted_moves_are_kept_while_nodes_cannot_be_read() {
    let mut fixture = colocated();
    fixture.healer.tried_moves.insert((pod_name(1), "spare".to_owned()));
    fixture.case.nodes().clear();
    fixture.run(1);
    assert_eq!(fixture.healer.tried_moves.len(), 1);
}

#[test]
fn an_attempted_move_is_kept_until_its_pod_has_replicas_again() {
    for (is_vacated, n_kept) in [(true, 1), (false, 0)] {
        let mut fixture = Fixture { case: replicated_cluster(4), ..unreachable_pod() };
        fixture.case.add_node("spare");
        fixture.healer.tried_moves.insert((pod_name(1), "spare".to_owned()));
        for group in fixture.case.observed.replication.groups.values_mut().filter(|_| is_vacated) {
            group.desired_hosts = [0, 2, 3].map(pod_name).into();
        }
        fixture.run(1);
        assert_eq!(fixture.healer.tried_moves.len(), n_kept);
    }
}

#[test]
fn a_failed_move_does_not_delete_a_second_pvc() {
    let mut fixture = colocated();
    assert_eq!(fixture.run(AFTER + 1), "delete SharedMachine");
    let moves = fixture.case.view(|view| view.plan().steps[0].moves());
    fixture.healer.attempt(fixture.case.pvc("demo-1"), moves);
    let attempted_moves = fixture.healer.attempted_moves();
    fixture.healer = Healer::new(&KvClusterStatus { attempted_moves, ..fixture.status() });
    fixture.case.observed.replication.tried_moves.clone_from(&fixture.healer.tried_moves);
    fixture.run(1);
    assert_eq!(fixture.case.observed.replication.volume_decisions, BTreeMap::new());
}

#[test]
fn a_deletion_with_an_unknown_result_is_retried_until_observed_or_canceled() {
    for is_deleted in [true, false] {
        let mut fixture = colocated();
        fixture.case.pvc("demo-1").uid = "old".to_owned();
        fixture.run(AFTER + 1);
        fixture.healer.attempt(fixture.case.pvc("demo-1"), vec![(pod_name(1), "spare".to_owned())]);
        assert_eq!(fixture.run(1), "delete SharedMachine");
        assert_eq!(fixture.healer.attempted_moves(), ["demo-1/spare"]);
        assert_eq!(fixture.healer.tried_moves.len(), 0);

        fixture.case.pvc("demo-1").is_terminating = is_deleted;
        fixture.case.node("spare").is_cordoned = true;
        fixture.run(2);
        assert_eq!(fixture.healer.tried_moves.len(), usize::from(is_deleted));
        assert_eq!(fixture.healer.attempted_moves().len(), usize::from(is_deleted));
    }
}

#[test]
fn pods_that_share_a_zone_have_possible_destinations_only_in_a_free_zone() {
    let mut case = unreachable_pod().case;
    for node in case.nodes().values_mut() {
        node.labels.insert(ZONE.to_owned(), "a".to_owned());
    }
    assert_eq!(case.view(|view| view.possible_destinations().len()), 0);
    case.node("spare").labels.insert(ZONE.to_owned(), "b".to_owned());
    assert_eq!(case.view(|view| view.possible_destinations().len()), 1);
}

#[test]
fn lag_is_reported_after_a_delay_and_an_unreachable_pod_at_once() {
    let mut fixture = Fixture { case: replicated_cluster(3), ..unreachable_pod() };
    fixture.run(1);
    fixture.case.set_replicas_on("demo-1", SyncState::Lagging);
    for (seconds, is_hidden) in [(MAX_BRIEF_LAG.as_secs(), true), (1, false)] {
        fixture.run(seconds);
        assert_eq!(fixture.healer.is_unsettled(), is_hidden);
    }
    let mut fixture = unreachable_pod();
    fixture.run(1);
    assert!(!fixture.healer.is_unsettled());
}
