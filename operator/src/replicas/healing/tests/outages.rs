//! Heals a cluster through random outages. Each PVC deletion is checked against the true state of
//! the simulation, and in the end the cluster must be ready with its replicas spread.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crd::{ConditionType, KvClusterStatus, PvcRetention};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestRunner};

use super::world::{Power, World};
use crate::observed::NodeHealth;
use crate::plan::Step;
use crate::replicas::state::ReplicaState;
use crate::tests::{Case, pod_name};

/// `replaceAfterSeconds`; a tick is a second.
const AFTER: u64 = 10;
/// How long the cluster may take to converge once the faults have ended.
const MAX_CONVERGENCE: u64 = 20 * AFTER;

#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerOff(usize),
    PowerOn(usize),
    PowerCut,
    DeleteNode(usize),
    AddNode,
    BreakPod(i32),
    RestartOperator,
}

fn fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        3 => (0..8_usize).prop_map(Fault::PowerOff),
        4 => (0..8_usize).prop_map(Fault::PowerOn),
        1 => Just(Fault::PowerCut),
        2 => (0..8_usize).prop_map(Fault::DeleteNode),
        2 => Just(Fault::AddNode),
        1 => (0..3).prop_map(Fault::BreakPod),
        1 => Just(Fault::RestartOperator),
    ]
}

struct Run {
    world: World,
    /// A stable cluster. Each tick overwrites a copy of it with the state of the world.
    case: Case,
    replicas: ReplicaState,
    status: KvClusterStatus,
    /// The last tick at which some shard had no quorum.
    last_outage: u64,
    /// The last tick at which the node of each pod's volume was on.
    last_reachable: BTreeMap<String, u64>,
    /// The reasons for which PVCs were deleted.
    deletions: BTreeSet<&'static str>,
}

impl Run {
    fn new(world: World, policy: PvcRetention) -> Self {
        let mut case = world.case();
        case.cluster.spec.replace_after_seconds = AFTER.try_into().unwrap();
        case.cluster.spec.pvc_retention_policy.when_replaced = policy;
        let (status, last_reachable, deletions) = Default::default();
        let replicas = ReplicaState::new(&status);
        Self { world, case, replicas, status, last_outage: 0, last_reachable, deletions }
    }

    fn inject(&mut self, fault: Fault) {
        // Losing a second disk before the first is replaced needs manual intervention.
        let can_lose = self.is_converged();
        let (nodes, off) = (&mut self.world.nodes, Power::OffSince(self.world.tick));
        let mut switch = |number: usize, to: Power| {
            let number = number % nodes.len();
            if nodes[number] != Power::Deleted && (nodes[number] == Power::On || to == Power::On) {
                nodes[number] = to;
            }
        };
        match fault {
            Fault::PowerOff(node) => switch(node, off),
            Fault::PowerOn(node) => switch(node, Power::On),
            Fault::PowerCut => (0..16).for_each(|node| switch(node, off)),
            Fault::DeleteNode(node) if can_lose => switch(node, Power::Deleted),
            Fault::DeleteNode(_) => {}
            Fault::AddNode => nodes.push(Power::On),
            Fault::BreakPod(pod) => {
                self.world.slots.get_mut(&pod_name(pod)).unwrap().is_broken ^= true;
            }
            Fault::RestartOperator => self.replicas = ReplicaState::new(&self.status),
        }
    }

    /// Advances the world by one second, and runs the pure steps of a reconcile against it.
    fn tick(&mut self) {
        self.world.advance();
        self.record_history();
        let now = Duration::from_secs(self.world.tick);
        let wall = Time(Timestamp::UNIX_EPOCH + now);
        let mut case = self.case.clone();
        self.world.describe(&mut case);
        case.view(|base| {
            let replicas = &mut self.replicas;
            replicas.observe_hosts(self.world.hosts(), base.observed, base.document, now);
            let (placed, commands) = replicas.place_replicas(base, &[], || 1);
            let room = base.observed.nodes_with_room.clone();
            let observed =
                replicas.review_volumes(base.with(&placed), room, &self.status, now, &wall);
            let view = base.with(&observed);
            let plan = view.plan();
            plan.steps.iter().for_each(|step| self.take(step, &wall));
            commands.into_iter().for_each(|command| self.world.execute(command));
            self.status = self.replicas.status(view, &plan, false, self.status.clone(), &wall);
        });
    }

    fn take(&mut self, step: &Step<'_>, wall: &Time) {
        if let Step::DiscardPvc { pod_name, cause, .. } = step {
            self.check_deletion(pod_name, wall);
            self.deletions.insert(cause.reason());
        }
        self.world.execute_step(step);
        self.replicas.healer.tried_moves.extend(step.moves());
    }

    fn record_history(&mut self) {
        let world = &self.world;
        if world.groups().any(|pods| pods.iter().filter(|pod| world.runs(pod)).count() < 2) {
            self.last_outage = world.tick;
        }
        for (pod, slot) in &world.slots {
            let node = if world.is_node_bound { slot.home } else { slot.node };
            if node.is_none_or(|node| world.nodes[node] == Power::On) {
                self.last_reachable.insert(pod.clone(), world.tick);
            }
        }
    }

    /// Checks a PVC deletion against the rule of ADR 22, using the true state of the world.
    fn check_deletion(&self, pod: &str, wall: &Time) {
        let (world, slot) = (&self.world, &self.world.slots[pod]);
        assert_eq!(self.case.cluster.spec.pvc_retention_policy.when_replaced, PvcRetention::Delete);
        let mut announced = self.status.volume_replacements.iter();
        assert!(announced.any(|it| it.claim == format!("data-{pod}") && it.time <= *wall));
        assert!(world.tick > self.last_outage + AFTER, "quorum has only just returned");
        let others =
            |pods: &[&String]| pods.iter().filter(|it| **it != pod && world.runs(it)).count();
        assert!(world.groups().all(|pods| others(&pods) >= 2), "a quorum needs {pod}");

        let is_peer = |other: &String| {
            other != pod
                && world.groups().any(|it| it.contains(&other) && it.iter().any(|it| *it == pod))
        };
        let is_useful = |node| {
            world.health(node) == Some(NodeHealth::Ready) && !world.pods_on(node).any(is_peer)
        };
        let has_destination = (0..world.nodes.len()).any(is_useful);
        if world.tick > self.last_reachable[pod] + AFTER {
            let is_gone = world.is_node_bound && world.nodes[slot.home.unwrap()] == Power::Deleted;
            assert!(is_gone || has_destination, "{pod} has nowhere to go");
            assert!(world.n_zones != Some(3), "{pod} lost its volume, but no zone is spare");
        } else {
            assert!(
                (world.is_node_bound || world.n_zones == Some(4)) && has_destination,
                "{pod} lost a healthy volume needlessly"
            );
            let shares_node = world.pods_on(slot.node.unwrap()).count() > 1;
            assert!(shares_node || world.n_zones == Some(4), "{pod} has its own node");
            // A replica for which no other pod has the memory is rebuilt in place.
            let may_keep_replicas = world.slots.len() == 3 || world.has_memory_limit;
            assert!(may_keep_replicas || slot.replicas.is_empty(), "{pod} was not vacated");
        }
    }

    fn is_spread(&self) -> bool {
        self.world.groups().all(|pods| {
            let nodes = pods.iter().filter_map(|pod| self.world.slots[*pod].node);
            nodes.collect::<BTreeSet<_>>().len() == 3
        })
    }

    fn is_converged(&self) -> bool {
        let is = |of, value| self.status.condition(of).is_some_and(|it| it.status == value);
        is(ConditionType::Ready, "True") && is(ConditionType::Degraded, "False") && self.is_spread()
    }

    fn converges(&mut self) -> bool {
        (0..MAX_CONVERGENCE).any(|_| {
            self.tick();
            self.is_converged()
        })
    }

    /// Ends all faults, and adds nodes until there are three.
    fn repair(&mut self) {
        (0..self.world.nodes.len()).for_each(|node| self.inject(Fault::PowerOn(node)));
        self.world.slots.values_mut().for_each(|slot| slot.is_broken = false);
        while self.world.nodes.iter().filter(|it| **it == Power::On).count() < 3 {
            self.inject(Fault::AddNode);
        }
    }
}

fn runner(cases: u32) -> TestRunner {
    let rng_seed = RngSeed::Fixed(34);
    TestRunner::new(Config { cases, rng_seed, failure_persistence: None, ..Config::default() })
}

#[test]
fn a_zones_outage_costs_no_volume_unless_a_zone_is_spare() {
    let outages = prop::collection::vec((0..4_usize, 1..5 * AFTER, 1..3 * AFTER), 1..4);
    let cases = (3..=7, 3..=4_usize, 2..=3_usize, any::<[bool; 2]>(), outages);
    let reasons = std::cell::RefCell::new(BTreeSet::new());
    let result = runner(30).run(&cases, |(n_pods, n_zones, n_rows, switches, outages)| {
        let [is_node_bound, is_limited] = switches;
        let mut world = World::new(n_pods, n_zones * n_rows, is_node_bound);
        world.n_zones = Some(n_zones);
        world.has_memory_limit = is_limited;
        let mut run = Run::new(world, PvcRetention::Delete);
        (0..3 * AFTER).for_each(|_| run.tick());
        for (zone, ticks_down, ticks_up) in outages {
            (0..n_rows).for_each(|row| run.inject(Fault::PowerOff(row * n_zones + zone % n_zones)));
            (0..ticks_down).for_each(|_| run.tick());
            run.repair();
            (0..ticks_up).for_each(|_| run.tick());
        }
        prop_assert!(run.converges(), "{:#?}\n{:#?}", run.status, run.world);
        prop_assert!(n_zones > 3 || run.deletions.is_empty(), "{:?}", run.deletions);
        reasons.borrow_mut().extend(run.deletions);
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
    assert!(reasons.take().contains("NodeUnreachable"), "no spare zone was ever used");
}

#[test]
fn no_pvc_is_deleted_against_the_rule_and_the_cluster_converges() {
    let faults = prop::collection::vec((fault(), 1..3 * AFTER), 0..10);
    let cases = (3..=5, 1..=4_usize, any::<[bool; 2]>(), prop::bool::weighted(0.9), faults);
    let reasons = std::cell::RefCell::new(BTreeSet::new());
    let result =
        runner(100).run(&cases, |(n_pods, n_nodes, [is_node_bound, is_limited], heals, faults)| {
            let policy = if heals { PvcRetention::Delete } else { PvcRetention::Retain };
            let mut run = Run::new(World::new(n_pods, n_nodes, is_node_bound), policy);
            run.world.has_memory_limit = is_limited;
            (0..AFTER).for_each(|_| run.tick());
            for (fault, ticks) in faults {
                run.inject(fault);
                (0..ticks).for_each(|_| run.tick());
            }
            run.repair();
            prop_assert!(
                run.converges() || !heals && is_node_bound,
                "{:#?}\n{:#?}",
                run.status,
                run.world
            );
            reasons.borrow_mut().extend(run.deletions);
            Ok(())
        });
    result.unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(reasons.take(), ["NodeGone", "NodeUnreachable", "SharedMachine"].into());
}

#[test]
fn a_loss_is_neither_offered_nor_accepted_while_an_unreachable_pod_is_ready() {
    let mut world = World::new(3, 3, true);
    world.advance();
    world.nodes[1..].fill(Power::OffSince(world.tick));
    let mut case = world.case();
    world.describe(&mut case);
    let place = |case: &Case, accepted: &[crd::AcceptedLoss]| {
        case.view(|view| {
            let mut replicas = ReplicaState::new(&KvClusterStatus::default());
            replicas.observe_hosts(world.hosts(), view.observed, view.document, Duration::ZERO);
            let (placed, commands) = replicas.place_replicas(view, accepted, || 9);
            let bootstraps = commands
                .iter()
                .any(|it| matches!(it.operation, shard_api::HostOperation::Bootstrap(_)));
            (placed.replication.groups["demo-0"].loss.clone(), bootstraps)
        })
    };
    let (_, incarnation) = place(&case, &[]).0.unwrap();
    let accepted = [crd::AcceptedLoss { shard: pod_name(0), incarnation }];
    assert!(place(&case, &accepted).1);
    case.pod("demo-1").is_ready = true;
    assert_eq!(place(&case, &accepted), (None, false));
}
