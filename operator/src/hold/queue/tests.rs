//! Pure. Tests of the turns that clusters take after an upgrade of the operator.

use crd::ConditionType::Ready;
use proptest::prelude::*;
use ring::ClusterVersion;

use super::*;
use crate::status::Pending;
use crate::tests::{Case, at, stable_cluster};

const DUE: Stage = Stage::Due { is_spec_new: false };
const ROLLING: Stage = Stage::Rolling { n_outdated: 2 };
const START: Duration = Duration::ZERO;

fn name(number: usize) -> ClusterName {
    ClusterName { namespace: "shop".to_owned(), name: number.to_string() }
}

/// A queue in which cluster 0 rolls, and cluster 1 waits.
fn busy_queue() -> Queue {
    let mut queue = Queue::new(START);
    queue.expect(BTreeSet::new());
    assert!(!queue.must_wait(&name(0), ROLLING, 1, START));
    assert!(queue.must_wait(&name(1), DUE, 1, START));
    queue
}

/// A ready cluster on the image `old`, under an operator whose image is `new`.
fn outdated_cluster() -> Case {
    let mut case = stable_cluster(2);
    case.cluster.spec.image = Some("new".to_owned());
    case.cluster.stored_version = Some(ClusterVersion::NEWEST);
    case.observed.stateful_set.as_mut().unwrap().image = Some("old".to_owned());
    case.observed.pods.values_mut().for_each(|pod| pod.image = Some("old".to_owned()));
    case.observed.images.insert("old".to_owned());
    case
}

fn check<T>(case: &Case, inspect: impl FnOnce(Check<'_>) -> T) -> T {
    let Case { cluster, observed, ring, .. } = case;
    let observed_generation = outdated_cluster().cluster.generation;
    let stored = &KvClusterStatus { observed_generation, ..KvClusterStatus::default() };
    inspect(Check { cluster, observed, ring, stored })
}

#[test]
fn only_a_serving_cluster_that_follows_the_operators_image_needs_a_turn() {
    let given = |it: &mut Case| {
        let set = it.observed.stateful_set.as_mut().unwrap();
        (set.image, set.update_revision) = (Some("new".to_owned()), None);
    };
    let replaced = |it: &mut Case| {
        it.observed.pods.values_mut().for_each(|pod| pod.image = Some("new".to_owned()));
    };
    type Change<'a> = &'a dyn Fn(&mut Case);
    let cases: [(&[Change<'_>], Stage); 8] = [
        (&[], DUE),
        (&[&|it| it.cluster.generation = Some(99)], Stage::Due { is_spec_new: true }),
        (&[&|it| it.cluster.is_image_specified = true], Stage::Idle),
        (&[&|it| it.cluster.spec.hibernated = Some(true)], Stage::Idle),
        (&[&|it| it.observed.pods.clear()], Stage::Idle),
        (&[&given], ROLLING),
        (&[&given, &replaced, &|it| it.pod("demo-0").is_ready = false], Stage::Starting),
        (&[&given, &replaced], Stage::Idle),
    ];
    for (number, (changes, expected)) in cases.into_iter().enumerate() {
        let mut case = outdated_cluster();
        changes.iter().for_each(|change| change(&mut case));
        assert_eq!(check(&case, |it| it.stage(&Verdict::Proceed)), expected, "case {number}");
    }
    assert_eq!(check(&outdated_cluster(), |it| it.stage(&Verdict::Held(Vec::new()))), Stage::Idle);
}

#[test]
fn a_waiting_cluster_keeps_its_image_stays_ready_and_says_why() {
    let mut case = outdated_cluster();
    let mut cluster = case.cluster.clone();
    let verdict = check(&case, |it| it.postpone(&mut cluster));
    assert_eq!(cluster.spec.image.as_deref(), Some("old"));
    case.cluster = cluster;
    let before = KvClusterStatus::default();
    let status = case.view(|view| view.status(Pending::default(), &before, &at(1)));
    let status = verdict.report(status, &case.cluster, &before, &at(1));
    assert_eq!(status.condition(Progressing).unwrap().reason, UPGRADE_QUEUED);
    assert_eq!(status.condition(Ready).unwrap().status, "True");
}

#[test]
fn a_turn_ends_when_the_rollout_finishes_stalls_or_is_abandoned() {
    let ends: [fn(&mut Queue); 3] = [
        |queue| _ = queue.must_wait(&name(0), Stage::Idle, 1, START),
        |queue| queue.release(&name(0)),
        |queue| queue.forget(&name(0)),
    ];
    for end in ends {
        let mut queue = busy_queue();
        end(&mut queue);
        assert!(!queue.must_wait(&name(1), DUE, 1, START));
    }
    for (stage, must_wait) in [(ROLLING, false), (Stage::Rolling { n_outdated: 1 }, true)] {
        let mut queue = busy_queue();
        queue.must_wait(&name(0), stage, 1, MAX_STALL / 2);
        assert_eq!(queue.must_wait(&name(1), DUE, 1, MAX_STALL), must_wait);
    }
}

#[test]
fn an_owners_change_of_the_image_does_not_wait_but_scaling_does_not_jump_the_queue() {
    let (mut queue, changed) = (busy_queue(), Stage::Due { is_spec_new: true });
    assert!(queue.must_wait(&name(1), changed, 1, START));
    assert!(!queue.must_wait(&name(2), changed, 1, START));
    assert!(!queue.must_wait(&name(2), DUE, 1, START), "the cache may lag behind the new image");
}

#[test]
fn a_cluster_that_is_never_reconciled_delays_the_others_only_briefly() {
    let mut queue = Queue::new(START);
    queue.expect([name(0), name(1)].into());
    assert!(queue.must_wait(&name(1), DUE, 1, START));
    assert!(!queue.must_wait(&name(1), DUE, 1, MAX_ROLL_CALL));
}

proptest! {
    /// An event reconciles the cluster of that number, or else restarts the operator.
    #[test]
    fn the_limit_holds_across_restarts_and_every_cluster_is_upgraded(
        limit in 1..=3_usize,
        events in prop::collection::vec(0..6_usize, 0..60),
    ) {
        let restart = || {
            let mut queue = Queue::new(START);
            queue.expect((0..5).map(name).collect());
            queue
        };
        let (mut queue, mut stages) = (restart(), [DUE; 5]);
        for number in events.into_iter().chain((0..5).cycle().take(150)) {
            let Some(stage) = stages.get_mut(number) else {
                queue = restart();
                continue;
            };
            *stage = match (*stage, queue.must_wait(&name(number), *stage, limit, START)) {
                (waiting, true) => waiting,
                (Stage::Due { .. }, _) => ROLLING,
                (Stage::Rolling { .. }, _) => Stage::Starting,
                (Stage::Starting | Stage::Idle, _) => Stage::Idle,
            };
            let rolling = stages.iter().filter(|it| ![DUE, Stage::Idle].contains(it));
            prop_assert!(rolling.count() <= limit, "{stages:?}");
        }
        prop_assert_eq!(stages, [Stage::Idle; 5]);
    }
}
