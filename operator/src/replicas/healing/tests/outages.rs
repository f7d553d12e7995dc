//! Heals a cluster through random outages. Each PVC deletion is checked against the true state of
//! the simulation, and in the end the cluster must be ready with its replicas spread.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crd::{ConditionType, KvClusterStatus, PvcRetention};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestRunner};

use super::world::{NOTICED_AFTER, Power, World};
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
    /// The reasons for which deletions were announced.
    announcements: BTreeSet<String>,
}

impl Run {
    fn new(world: World, policy: PvcRetention) -> Self {
        let mut case = world.case();
        case.cluster.spec.replace_after_seconds = AFTER.try_into().unwrap();
        case.cluster.spec.pvc_retention_policy.when_replaced = policy;
        let (status, last_reachable, deletions, announcements) = Default::default();
        let replicas = ReplicaState::new(&status);
        Self {
            world,
            case,
            replicas,
            status,
            last_outage: 0,
            last_reachable,
            deletions,
            announcements,
        }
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
        let announced = self.status.volume_replacements.iter();
        self.announcements.extend(announced.map(|it| it.reason.clone()));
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
            let is_on = |node: usize| world.nodes[node] == Power::On;
            let is_zone_on = |home| {
                (0..world.nodes.len()).any(|it| world.zone(it) == world.zone(home) && is_on(it))
            };
            if node.map_or_else(|| slot.home.is_none_or(is_zone_on), is_on) {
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
            let is_gone = world.is_node_bound && world.health(slot.home.unwrap()).is_none();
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
    TestRunner::new(Config {
        cases,
        rng_seed,
        failure_persistence: None,
        max_shrink_iters: 20,
        ..Config::default()
    })
}

/// What happens to the nodes of a failed zone, and so to their pods.
#[derive(Clone, Copy, Debug)]
enum Removal {
    Nothing,
    Taint,
    ForceDeletePods,
    DeleteNodeObjects,
}

#[derive(Clone, Debug)]
struct ZoneOutage {
    zone: usize,
    /// The ticks between one node and the next: as they are marked, removed, and return.
    skew: u64,
    removal: Removal,
    /// The ticks from the last node being marked to the removal, to the return, and to the end.
    ticks: [u64; 3],
    restarts_operator: bool,
}

fn zone_outage() -> impl Strategy<Value = ZoneOutage> {
    use Removal::{DeleteNodeObjects, ForceDeletePods, Nothing, Taint};
    let removal = prop::sample::select(vec![Nothing, Taint, ForceDeletePods, DeleteNodeObjects]);
    let ticks = [0..AFTER, 1..5 * AFTER, 1..3 * AFTER];
    (0..4_usize, 0..=7_u64, removal, ticks, prop::bool::weighted(0.3)).prop_map(
        |(zone, skew, removal, ticks, restarts_operator)| ZoneOutage {
            zone,
            skew,
            removal,
            ticks,
            restarts_operator,
        },
    )
}

impl Run {
    fn wait(&mut self, ticks: u64) {
        (0..ticks).for_each(|_| self.tick());
    }

    fn lose_zone(&mut self, outage: &ZoneOutage) {
        let ZoneOutage { zone, skew, removal, ticks: [marked, removed, up], .. } = *outage;
        let n_zones = self.world.n_zones.unwrap();
        let nodes = Vec::from_iter((zone % n_zones..self.world.nodes.len()).step_by(n_zones));
        // The power fails at once, but Kubernetes counts from each node's own heartbeat.
        let mut delay = 0;
        for node in &nodes {
            self.world.nodes[*node] = Power::OffSince(self.world.tick + delay);
            delay += skew;
        }
        self.wait(delay - skew + NOTICED_AFTER + marked);
        for &node in &nodes {
            match removal {
                Removal::Nothing => {}
                Removal::Taint => _ = self.world.out_of_service.insert(node),
                Removal::ForceDeletePods => self.world.remove_pods(node),
                Removal::DeleteNodeObjects => self.world.nodes[node] = Power::Unregistered,
            }
            self.wait(skew);
        }
        if outage.restarts_operator {
            self.inject(Fault::RestartOperator);
        }
        self.wait(removed);
        for node in nodes {
            self.world.out_of_service.remove(&node);
            self.inject(Fault::PowerOn(node));
            self.wait(skew);
        }
        self.wait(up);
    }
}

/// Runs outages of one zone at a time. Returns the reasons of all announcements and all deletions.
fn run_zone_outages(n_zones: usize, n_cases: u32) -> [BTreeSet<String>; 2] {
    let switches = (any::<[bool; 2]>(), prop::bool::weighted(0.9));
    let cases = (3..=9_i32, 2..=3_usize, switches, prop::collection::vec(zone_outage(), 1..3));
    let reasons = std::cell::RefCell::new(<[BTreeSet<String>; 2]>::default());
    let result = runner(n_cases).run(&cases, |(n_pods, n_rows, switches, outages)| {
        let ([is_node_bound, is_limited], are_nodes_readable) = switches;
        let n_pods = n_pods.min(i32::try_from(3 * n_rows).unwrap() + 1);
        let mut world = World::new(n_pods, n_zones * n_rows, is_node_bound);
        world.n_zones = Some(n_zones);
        world.has_memory_limit = is_limited;
        let mut run = Run::new(world, PvcRetention::Delete);
        run.wait(3 * AFTER);
        run.world.are_nodes_readable = are_nodes_readable;
        outages.iter().for_each(|outage| run.lose_zone(outage));
        prop_assert!(are_nodes_readable || run.announcements.is_empty());
        run.world.are_nodes_readable = true;
        prop_assert!(run.converges(), "{:#?}\n{:#?}", run.status, run.world);
        // A volume that is replaced to move a pod back would be announced by now.
        run.wait(AFTER);
        let [announced, deleted] = &mut *reasons.borrow_mut();
        announced.extend(run.announcements);
        deleted.extend(run.deletions.into_iter().map(str::to_owned));
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
    reasons.take()
}

#[test]
fn no_deletion_is_even_announced_during_or_after_the_outage_of_one_of_three_zones() {
    assert_eq!(run_zone_outages(3, 40), [BTreeSet::new(), BTreeSet::new()]);
}

#[test]
fn a_spare_zone_takes_the_pods_of_a_failed_one() {
    let [_, deleted] = run_zone_outages(4, 15);
    assert!(deleted.contains("NodeUnreachable"), "no spare zone was ever used");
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
