use handoff::OwnershipError;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use shard_api::Change;

use super::*;
use crate::CoordinatorConfig;
use crate::change::{first_document, propose};
use crate::tests::world::{CLUSTER, Fault, World};

const OLD: ClusterVersion = ClusterVersion::V0_5;
const NEW: ClusterVersion = ClusterVersion::V0_6;
const INSTRUCTIONS: PinInstructions = PinInstructions { pin: "pin", unpin: "unpin" };

/// The real planner and shards, with a window that is driven as the operator drives it.
struct Cluster {
    world: World,
    window: RollbackWindow,
    now: Duration,
    release: String,
    pinned: Option<ClusterVersion>,
    is_rolled_out: bool,
}

impl Cluster {
    fn at(version: ClusterVersion, seed: u64) -> Self {
        Self {
            world: World::converged_at(version, seed),
            window: RollbackWindow::new(INSTRUCTIONS, WindowRecord::default()),
            now: Duration::ZERO,
            release: "new".to_owned(),
            pinned: None,
            is_rolled_out: true,
        }
    }

    /// Observes the cluster now, and then as rarely as allowed for so many hours.
    fn run(&mut self, hours: u64) -> VersionStatus {
        let input = UpgradeInput {
            document: &self.world.document,
            shards: self.world.observed.versions(),
            pinned: self.pinned,
            release: &self.release,
            is_rolled_out: self.is_rolled_out,
            is_healthy: self.world.down.is_empty(),
        };
        for _ in 0..hours * HOUR_SECONDS / MAX_GAP.as_secs() {
            self.window.count(&input, self.now);
            self.now += MAX_GAP;
        }
        let upgrade = self.window.observe(&input, self.now);
        self.world.desired.max_version = upgrade.max_version(&upgrade.record);
        upgrade.status
    }

    fn settle(&mut self) -> VersionStatus {
        self.run(0);
        self.world.converge();
        self.run(0)
    }

    fn round(&mut self) {
        self.world.observe();
        self.run(0);
        let plan = self.world.plan();
        self.world.execute(&plan);
    }

    fn has_any_shard_finalized(&self) -> bool {
        self.world.shards.keys().any(|name| self.world.state_of(name).version == NEW)
    }
}

#[test]
fn an_upgrade_is_finalized_after_seven_days_with_a_day_of_warning() {
    let mut cluster = Cluster::at(OLD, 1);
    let status = cluster.run(1);
    assert_eq!(
        status.to_string(),
        "cluster version 0.5: you can roll back to 0.5.0 for another 6 d 23 h of healthy running; \
         pin 0.5 to keep that option, or 0.6 to give it up now"
    );
    assert_eq!(cluster.run(142).stage, UpgradeStage::Open);
    assert_eq!(cluster.run(1).stage, UpgradeStage::Closing);
    cluster.run(23);
    assert_eq!(cluster.settle().seconds_left, Some(HOUR_SECONDS));
    assert_eq!(cluster.run(1).stage, UpgradeStage::Finalizing);
    let status = cluster.settle();
    assert_eq!((status.stage, &*status.oldest_release), (UpgradeStage::Finalized, "0.6.0"));
}

#[test]
fn a_pin_holds_the_version_or_finalizes_it_but_never_lowers_it() {
    let mut cluster = Cluster::at(OLD, 1);
    cluster.pinned = Some(OLD);
    assert_eq!(cluster.run(30 * 24 - 1).stage, UpgradeStage::Pinned);
    assert_eq!(cluster.run(1).stage, UpgradeStage::LongPinned);
    cluster.pinned = None;
    assert_eq!(cluster.settle().seconds_left, Some(WINDOW_SECONDS));
    cluster.pinned = Some(NEW);
    cluster.is_rolled_out = false;
    assert_eq!(cluster.settle().stage, UpgradeStage::AwaitingRollout);
    cluster.is_rolled_out = true;
    assert_eq!(cluster.settle().stage, UpgradeStage::Finalized);
    cluster.pinned = Some(OLD);
    assert_eq!(cluster.settle().stage, UpgradeStage::PinIgnored);
    assert_eq!(cluster.world.document.version(), NEW);
}

#[test]
fn a_shard_of_the_previous_release_resets_the_window() {
    let mut cluster = Cluster::at(OLD, 1);
    cluster.run(100);
    cluster.world.observed.states.get_mut("kv-1").unwrap().ring_format = 16;
    assert_eq!(cluster.run(200).stage, UpgradeStage::AwaitingRollout);
    cluster.world.observed.states.clear();
    assert_eq!(cluster.run(0).stage, UpgradeStage::AwaitingRollout);
    assert_eq!(cluster.settle().seconds_left, Some(WINDOW_SECONDS));
}

#[test]
fn earlier_versions_reach_the_baseline_with_consent_once_every_process_supports_it() {
    for version in ClusterVersion::all().take_while(|version| *version < OLD) {
        let mut cluster = Cluster::at(version, 5);
        cluster.is_rolled_out = false;
        assert_eq!(cluster.settle().current, version.to_string());
        cluster.is_rolled_out = true;
        for pinned in [ClusterVersion::V0_3, ClusterVersion::V0_4] {
            cluster.pinned = Some(pinned);
            let status = cluster.settle();
            assert_eq!(
                (status.current, status.stage),
                (version.to_string(), UpgradeStage::NeedsConsent)
            );
        }
        cluster.pinned = None;
        assert_eq!(cluster.run(200).stage, UpgradeStage::Migrating);
        let world = &mut cluster.world;
        world.observed.states.get_mut("kv-1").unwrap().ring_format = OLD.number() - 1;
        assert!(!world.has_pending_change());
        let refused = propose(None, world.document.upgraded_to(OLD).unwrap(), 1, &world.observed);
        assert!(refused.unwrap_err()[0].contains("kv-1 runs a version that cannot read"));
        world.inject_fault(Fault::Down("kv-1".to_owned()));
        world.observe();
        assert!(!world.has_pending_change());
        world.heal();
        let status = cluster.settle();
        assert_eq!((&*status.current, status.seconds_left), ("0.5", Some(WINDOW_SECONDS)));
    }
}

#[test]
fn a_new_ring_can_have_the_formats_of_the_previous_release() {
    let world = World::new(3, 5);
    for restoring in [false, true] {
        let defaults = CoordinatorConfig::new(CLUSTER, Vec::new());
        let config = CoordinatorConfig { restoring, initial_version: OLD, ..defaults };
        let document = first_document(&config, &world.desired.members, &world.observed).unwrap();
        assert_eq!((document.format, document.restoring), (16, restoring));
    }
}

#[test]
fn a_version_that_one_shard_has_recorded_is_never_withdrawn() {
    for (version, next) in ClusterVersion::all().filter_map(|it| Some((it, it.next()?))) {
        let mut cluster = Cluster::at(version, 5);
        cluster.is_rolled_out = false;
        let world = &mut cluster.world;
        let shard = world.shards["kv-0"].shard().clone();
        world.send(&shard, Change::Ring(world.document.upgraded_to(next).unwrap())).unwrap();
        let lower = RingDocument { epoch: world.document.epoch + 2, ..world.document.clone() };
        let refusal = OwnershipError::VersionLowered { recorded: next };
        assert_eq!(world.send(&shard, Change::Ring(lower)), Err(refusal));
        world.observe();
        assert_eq!(cluster.run(0).oldest_release, next.oldest_release());
        assert_eq!(cluster.settle().current, next.to_string());
    }
}

#[test]
fn no_rollback_is_offered_while_an_unreachable_shard_may_have_finalized() {
    let mut cluster = Cluster::at(OLD, 1);
    cluster.run(7 * 24);
    cluster.world.inject_fault(Fault::Down("kv-0".to_owned()));
    cluster.world.observe();
    cluster.apply(Event::RestartCoordinator);
    cluster.apply(Event::Pin(true));
    let status = cluster.run(1);
    assert_eq!((status.stage, &*status.oldest_release), (UpgradeStage::Finalizing, "0.6.0"));
    cluster.world.heal();
    assert_eq!(cluster.settle().stage, UpgradeStage::Pinned);
}

#[test]
fn superseding_another_proposal_keeps_the_version() {
    for version in ClusterVersion::all() {
        let mut world = World::converged_at(version, 5);
        let shard = world.shards["kv-0"].shard().clone();
        let epoch = world.document.epoch + 1;
        world.send(&shard, Change::Ring(RingDocument { epoch, ..world.document.clone() })).unwrap();
        world.converge();
        assert!(world.document.epoch > epoch);
        assert_eq!(world.document.version(), version);
    }
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Run {
        hours: u64,
    },
    /// Nothing observes the cluster, as while its machine sleeps.
    Freeze {
        hours: u64,
    },
    Scale(usize),
    CrashOrRestartShard,
    Heal,
    RestartCoordinator,
    StartRollout,
    ChangeRelease,
    Pin(bool),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        8 => (1..60_u64).prop_map(|hours| Event::Run { hours }),
        2 => (1..500_u64).prop_map(|hours| Event::Freeze { hours }),
        6 => (1..6_usize).prop_map(Event::Scale),
        4 => Just(Event::CrashOrRestartShard),
        4 => Just(Event::Heal),
        3 => Just(Event::RestartCoordinator),
        1 => Just(Event::StartRollout),
        1 => Just(Event::ChangeRelease),
        1 => any::<bool>().prop_map(Event::Pin),
    ]
}

impl Cluster {
    fn apply(&mut self, event: Event) {
        match event {
            Event::Run { hours } => drop(self.run(hours)),
            Event::Freeze { hours } => self.now += Duration::from_hours(hours),
            Event::Scale(shards) => self.world.scale_to(shards),
            Event::CrashOrRestartShard => self.world.random_fault(),
            Event::Heal => {
                self.world.heal();
                self.is_rolled_out = true;
            }
            Event::RestartCoordinator => {
                self.window = RollbackWindow::new(INSTRUCTIONS, self.window.record.clone());
                self.now = Duration::ZERO;
            }
            Event::StartRollout => self.is_rolled_out = false,
            Event::ChangeRelease => self.release.push('+'),
            Event::Pin(is_pinned) => self.pinned = is_pinned.then_some(OLD),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 32,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// The world also drops requests, and crashes the coordinator in the middle of commits.
    #[test]
    fn no_sequence_of_rescales_crashes_and_restarts_finalizes_early(
        seed: u64,
        events in prop::collection::vec(event(), 20..50),
    ) {
        let mut cluster = Cluster::at(OLD, seed);
        let mut healthy_hours = 0;
        for event in events {
            cluster.apply(event);
            let is_healthy = cluster.is_rolled_out && cluster.world.down.is_empty();
            match event {
                _ if cluster.pinned.is_some() => healthy_hours = 0,
                Event::ChangeRelease => healthy_hours = 0,
                Event::Run { hours } if is_healthy => healthy_hours += hours,
                _ => {}
            }
            cluster.round();
            cluster.round();
            if cluster.has_any_shard_finalized() {
                prop_assert!(is_healthy && healthy_hours >= 7 * 24, "after {healthy_hours} h");
                break;
            }
        }
        for event in [Event::Heal, Event::Pin(false), Event::Run { hours: 7 * 24 }] {
            cluster.apply(event);
        }
        prop_assert_eq!(cluster.settle().stage, UpgradeStage::Finalized);
    }
}
