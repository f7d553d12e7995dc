mod outages;
mod world;

use k8s_openapi::jiff::Timestamp;
use shard_api::Standing;

use super::*;
use crate::facts::Health;
use crate::obstacle::Obstacle;
use crate::tests::{Case, HOSTNAME, server, volume_on, with_copies};

const AFTER: u64 = 60;

/// A cluster, its healer, and the announcements in its stored status.
struct Bench {
    case: Case,
    healer: Healer,
    announced: Vec<VolumeReplacement>,
    second: u64,
}

/// Three pods with node-bound volumes. `demo-1` is unreachable, and the node `spare` is free.
fn silent() -> Bench {
    let mut case = with_copies(3);
    case.cluster.spec.replace_after_seconds = AFTER.try_into().unwrap();
    for number in 0..3 {
        case.facts.volumes.insert(server(number), volume_on(HOSTNAME, &format!("m{number}")));
    }
    case.add_machine("spare");
    case.copies_on("demo-1", Standing::Away);
    case.facts.copies.answering.remove("demo-1");
    Bench { case, healer: Healer::default(), announced: Vec::new(), second: 0 }
}

/// Like [`silent`], but the node of `demo-1` is unreachable too.
fn dead() -> Bench {
    let mut bench = silent();
    bench.case.machine("m1").health = Health::Unreachable;
    bench
}

impl Bench {
    /// Reconciles once per simulated second, and returns the last decision about `demo-1`.
    fn run(&mut self, seconds: u64) -> String {
        for _ in 0..seconds {
            self.second += 1;
            let now = Duration::from_secs(self.second);
            let wall = Time(Timestamp::UNIX_EPOCH + now);
            self.case.facts.copies.volumes =
                self.case.view(|view| self.healer.observe(&view, &self.announced, now, &wall));
            self.announced = self.status().volume_replacements;
        }
        match self.case.facts.copies.volumes.get("demo-1") {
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
        self.case.facts.copies.groups.get_mut("demo-0").unwrap().copies.leader =
            leader.map(Into::into);
    }
}

#[test]
fn a_deletion_is_announced_for_the_whole_timer() {
    let mut bench = dead();
    assert_eq!([bench.run(1), bench.run(AFTER - 1)], ["at 61", "at 61"]);
    let message = bench.status().condition(crd::ConditionType::Degraded).unwrap().message.clone();
    assert!(message.starts_with("PVC data-demo-1 will be deleted at 1970-01-01T00:01:01Z"));
    let (before, time) = (bench.status(), Time(Timestamp::UNIX_EPOCH));
    let withdrawn = crate::status::without_announcements(before.clone());
    let withdrawn = format!("{:?}", Obstacle::Paused.in_status(&withdrawn, &before, None, &time));
    assert!(withdrawn.contains("PVC data-demo-1 (NodeUnreachable) is kept"), "{withdrawn}");
    assert!(!withdrawn.contains("1970-01-01T00:01:01Z"), "{withdrawn}");
    bench.announced.clear();
    assert_eq!(bench.run(1), "at 61", "the status was not written");
    assert_eq!(bench.run(1), "delete NodeUnreachable");
    bench.case.copies_on("demo-2", Standing::Behind);
    assert_eq!(bench.run(1), "at 61", "a quorum may still need the volume");
}

#[test]
fn a_pvc_is_deleted_only_with_evidence_and_if_a_replacement_helps() {
    fn pending(case: &mut Case) {
        case.pod("demo-1").machine = None;
        case.pod("demo-1").trouble = Some("2 Insufficient memory".to_owned());
    }
    fn without_nodes(case: &mut Case) {
        pending(case);
        case.machines().retain(|name, _| name != "m1" && name != "spare");
    }
    let off = |case: &mut Case| case.machine("m1").health = Health::Unreachable;
    type Change<'a> = &'a dyn Fn(&mut Case);
    let cases: [(&[Change<'_>], &str); 13] = [
        // For example a mistyped image, or a node that has run out of pod addresses.
        (&[], "nothing"),
        (&[&pending, &|it| it.machine("m1").is_cordoned = true], "nothing"),
        (&[&|it| it.machine("m1").health = Health::NotReady], "nothing"),
        (&[&off, &|it| _ = it.facts.copies.answering.insert(server(1), 3)], "nothing"),
        (&[&off, &|it| it.machines().clear()], "nothing"),
        (&[&off, &pending], "delete NodeUnreachable"),
        (&[&off, &|it| it.machine("spare").is_cordoned = true], "keep NoDestination"),
        (&[&off, &|it| _ = it.facts.nodes_with_room.remove("spare")], "keep NoDestination"),
        (
            &[&off, &|it| {
                it.cluster.spec.pvc_retention_policy.when_replaced = PvcRetention::Retain;
            }],
            "keep Policy",
        ),
        (&[&without_nodes], "delete NodeGone"),
        (
            &[&without_nodes, &|it| {
                _ = it.facts.volumes.insert(server(1), volume_on("a.b/location", "a"));
            }],
            "keep NoDestination",
        ),
        (&[&|it| it.claim("demo-1").is_lost = true], "delete VolumeLost"),
        (
            &[&|it| it.facts.volumes.get_mut("demo-1").unwrap().attach_error = Some("gone".into())],
            "delete AttachFailed",
        ),
    ];
    for (number, (changes, expected)) in cases.into_iter().enumerate() {
        let mut bench = silent();
        changes.iter().for_each(|change| change(&mut bench.case));
        assert_eq!(bench.run(AFTER + 1), expected, "case {number}");
    }
}

#[test]
fn the_timer_restarts_when_quorum_returns() {
    let mut bench = dead();
    bench.run(30);
    bench.set_leader(None);
    bench.case.copies_on("demo-2", Standing::Away);
    assert_eq!(bench.run(AFTER), "keep NoQuorum");
    assert!(!bench.healer.is_unsettled(), "an outage is reported at once");
    bench.case.copies_on("demo-2", Standing::Complete);
    assert_eq!(bench.run(1), "keep NoQuorum");
    bench.set_leader(Some("demo-0"));
    assert_eq!(bench.run(AFTER), "at 152");
}

#[test]
fn a_short_election_is_not_reported_and_keeps_the_timer() {
    let mut bench = dead();
    bench.run(1);
    bench.set_leader(None);
    assert_eq!(bench.run(MAX_FAILOVER.as_secs()), "at 61");
    assert!(bench.healer.is_unsettled());
    assert_eq!(bench.run(1), "keep NoQuorum");
    assert!(!bench.healer.is_unsettled());
}

#[test]
fn the_timer_restarts_after_a_gap_or_for_another_pvc() {
    let mut bench = dead();
    bench.run(1);
    bench.second += MAX_GAP.as_secs();
    assert_eq!(bench.run(1), "at 92");
    bench.case.claim("demo-1").uid = "another".to_owned();
    assert_eq!(bench.run(1), "at 93");
}

/// `demo-1` is healthy, but its volume binds it to the node of `demo-0`.
fn crowded() -> Bench {
    let mut bench = silent();
    bench.case.copies_on("demo-1", Standing::Complete);
    bench.case.facts.copies.answering.insert(server(1), 3);
    bench.case.machines().remove("m1");
    bench.case.pod("demo-1").machine = Some("m0".to_owned());
    bench.case.facts.volumes.insert(server(1), volume_on(HOSTNAME, "m0"));
    bench
}

#[test]
fn stale_infrastructure_is_no_evidence_and_restarts_the_timer() {
    for mut bench in [dead(), crowded()] {
        assert_eq!(bench.run(AFTER), "at 61");
        bench.case.facts.is_infrastructure_stale = true;
        assert_eq!(bench.run(1), "nothing");
        let degraded = bench.status().condition(crd::ConditionType::Degraded).unwrap().clone();
        assert!(degraded.message.contains("cannot read Nodes"), "{degraded:?}");
        bench.case.facts.is_infrastructure_stale = false;
        assert_eq!(bench.run(1), "at 122");
    }
}

#[test]
fn attempted_moves_are_kept_while_nodes_cannot_be_read() {
    let mut bench = crowded();
    bench.healer.moved.insert((server(1), "spare".to_owned()));
    bench.case.machines().clear();
    bench.run(1);
    assert_eq!(bench.healer.moved.len(), 1);
}

#[test]
fn an_attempted_move_is_kept_until_its_pod_has_replicas_again() {
    for (is_vacated, n_kept) in [(true, 1), (false, 0)] {
        let mut bench = Bench { case: with_copies(4), ..silent() };
        bench.case.add_machine("spare");
        bench.healer.moved.insert((server(1), "spare".to_owned()));
        for group in bench.case.facts.copies.groups.values_mut().filter(|_| is_vacated) {
            group.wanted = [0, 2, 3].map(server).into();
        }
        bench.run(1);
        assert_eq!(bench.healer.moved.len(), n_kept);
    }
}

#[test]
fn a_node_that_the_scheduler_did_not_choose_costs_no_second_volume() {
    let mut bench = crowded();
    assert_eq!(bench.run(AFTER + 1), "delete SharedMachine");
    let moves = bench.case.view(|view| view.plan().steps[0].moves());
    bench.healer.attempt(bench.case.claim("demo-1"), moves);
    let attempted_moves = bench.healer.attempted_moves();
    bench.healer = Healer::new(&KvClusterStatus { attempted_moves, ..bench.status() });
    bench.case.facts.copies.moved.clone_from(&bench.healer.moved);
    bench.run(1);
    assert_eq!(bench.case.facts.copies.volumes, BTreeMap::new());
}

#[test]
fn a_deletion_with_an_unknown_result_is_retried_until_observed_or_canceled() {
    for is_deleted in [true, false] {
        let mut bench = crowded();
        bench.case.claim("demo-1").uid = "old".to_owned();
        bench.run(AFTER + 1);
        bench.healer.attempt(bench.case.claim("demo-1"), vec![(server(1), "spare".to_owned())]);
        assert_eq!(bench.run(1), "delete SharedMachine");
        assert_eq!(bench.healer.attempted_moves(), ["demo-1/spare"]);
        assert_eq!(bench.healer.moved.len(), 0);

        bench.case.claim("demo-1").is_terminating = is_deleted;
        bench.case.machine("spare").is_cordoned = true;
        bench.run(2);
        assert_eq!(bench.healer.moved.len(), usize::from(is_deleted));
        assert_eq!(bench.healer.attempted_moves().len(), usize::from(is_deleted));
    }
}

#[test]
fn nodes_are_not_measured_for_a_zone_that_cannot_be_left() {
    let mut case = silent().case;
    for node in case.machines().values_mut() {
        node.labels.insert(ZONE.to_owned(), "a".to_owned());
    }
    assert_eq!(case.view(|view| view.possible_destinations().len()), 0);
    case.machine("spare").labels.insert(ZONE.to_owned(), "b".to_owned());
    assert_eq!(case.view(|view| view.possible_destinations().len()), 1);
}

#[test]
fn lag_is_reported_after_a_delay_and_an_unreachable_pod_at_once() {
    let mut bench = Bench { case: with_copies(3), ..silent() };
    bench.run(1);
    bench.case.copies_on("demo-1", Standing::Behind);
    for (seconds, is_hidden) in [(MAX_BRIEF_LAG.as_secs(), true), (1, false)] {
        bench.run(seconds);
        assert_eq!(bench.healer.is_unsettled(), is_hidden);
    }
    let mut bench = silent();
    bench.run(1);
    assert!(!bench.healer.is_unsettled());
}
