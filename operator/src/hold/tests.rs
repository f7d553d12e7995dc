//! Pure. Tests of the check before a rollout, on a model of the workloads that it controls.

use std::time::Duration;

use crd::ConditionType::{self, Available, Ready, Stalled, UpgradeHeld};
use crd::KvClusterStatus;
use proptest::prelude::*;
use rebalance::ShardVersions;
use serde_json::json;

use super::*;
use crate::build::workloads;
use crate::observed::ObservedStatefulSet;
use crate::status::Pending;
use crate::tests::{Case as State, at, stable_cluster};
use crate::upgrade::{stored_record, stored_window};
use crate::validate::tests::valid;
use crate::{events, hibernation};

const V0_4: ClusterVersion = ClusterVersion::V0_4;
const V0_5: ClusterVersion = ClusterVersion::V0_5;
const N_PODS: i32 = 2;
/// More reconciles than any upgrade needs.
const MAX_ROUNDS: usize = 12;
/// The images and cluster versions that upgrades start from.
const STARTS: [(&str, ClusterVersion); 3] = [("0.4.0", V0_4), ("0.5.0", V0_4), ("0.5.0", V0_5)];

fn supported_by(image: &str) -> ClusterVersion {
    match image {
        "0.4.0" => V0_4,
        "0.5.0" => V0_5,
        _ => ClusterVersion::NEWEST,
    }
}

/// A cluster of an earlier operator, which this one has just taken over.
struct World {
    state: State,
    stored: KvClusterStatus,
    has_bad_secret: bool,
}

impl World {
    fn new(image: &str, version: ClusterVersion) -> Self {
        let mut state = stable_cluster(N_PODS);
        let stated = json!({
            "auth": { "usersSecret": "mine" }, "copies": 1, "router": { "pipelineOrder": "strict" },
        });
        state.cluster = valid(&stated);
        (state.cluster.spec.replicas, state.cluster.spec.image) = (N_PODS, Some("new".to_owned()));
        state.observed.stateful_set.as_mut().unwrap().image = Some(image.to_owned());
        let mut world = Self { state, stored: KvClusterStatus::default(), has_bad_secret: false };
        world.set_version(version);
        world.replace_pods();
        world.state.ring.shard_versions = None;
        world
    }

    fn set(&self) -> &ObservedStatefulSet {
        self.state.observed.stateful_set.as_ref().unwrap()
    }

    fn image(&self) -> &str {
        self.set().image.as_deref().unwrap()
    }

    fn version(&self) -> ClusterVersion {
        self.state.cluster.stored_version.unwrap()
    }

    fn set_version(&mut self, version: ClusterVersion) {
        self.state.cluster.stored_version = Some(version);
        self.state.document.as_mut().unwrap().format = version.number();
    }

    fn want(&mut self, image: &str) {
        self.state.cluster.spec.image = Some(image.to_owned());
        self.state.cluster.is_image_specified = true;
    }

    /// Makes the pods match the StatefulSet, and lets the coordinator poll them.
    fn replace_pods(&mut self) {
        let (image, n_pods) = (self.set().image.clone(), self.set().replicas);
        let mut pods = stable_cluster(N_PODS).observed.pods;
        pods.retain(|_, _| n_pods > 0);
        pods.values_mut().for_each(|pod| pod.image.clone_from(&image));
        let versions =
            ShardVersions { recorded: self.version(), supported: supported_by(self.image()) };
        self.state.ring.shard_versions = (n_pods > 0).then_some(versions);
        self.state.observed.images = pods.values().filter_map(|pod| pod.image.clone()).collect();
        self.state.observed.pods = pods;
    }

    fn check(&self) -> Check<'_> {
        let State { cluster, observed, ring, .. } = &self.state;
        Check { cluster, observed, ring, stored: &self.stored }
    }

    fn decide(&self) -> (Verdict, ValidCluster) {
        let users = Data::from([("users".to_owned(), b"# Users\nann".to_vec())]);
        let is_found = self.has_bad_secret && self.check().is_upgrade();
        self.check().decide(&BTreeMap::from_iter(is_found.then(|| ("mine".to_owned(), users))))
    }

    /// Applies the StatefulSet and writes the status, which is all that the next one starts from.
    fn reconcile(&mut self) -> Verdict {
        let (verdict, cluster) = self.decide();
        let mut state = State { cluster, ..self.state.clone() };
        let (before, now) = (&self.stored, &at(1));
        let mut n_pods = 0;
        let status = if state.cluster.is_hibernated() {
            state.view(|view| hibernation::stopped_status(view, 0, before, now))
        } else {
            n_pods = state.view(|view| view.plan().n_pods);
            let mut window = stored_window(before);
            state.observed.upgrade =
                state.view(|view| Some(window.observe(&view.upgrade_input()?, Duration::ZERO)));
            state.view(|view| view.status(Pending::default(), before, now))
        };
        let record = stored_record(before);
        self.stored = verdict.report(status, &state.cluster, before, now);

        let manifest = workloads(&state.cluster, &state.observed, n_pods, n_pods).remove(0);
        let applied = ObservedStatefulSet::of(&manifest.object.try_parse().unwrap());
        let (update_revision, is_same) =
            (self.set().update_revision.clone(), applied.image == self.set().image);
        self.state.observed.stateful_set = Some(ObservedStatefulSet { update_revision, ..applied });
        if !is_same {
            self.state.observed.pods.values_mut().for_each(|pod| pod.revision.clear());
        }
        let allowed = state.observed.upgrade.map(|upgrade| upgrade.max_version(&record));
        let supported = self.state.ring.shard_versions.map(|versions| versions.supported);
        if let Some(version) = allowed.min(supported).filter(|it| is_same && *it >= V0_5) {
            self.set_version(version.max(self.version()));
        }
        verdict
    }

    /// Reconciles while the pods follow. Returns the distinct verdicts.
    fn settle(&mut self) -> Vec<Verdict> {
        let round = |_| {
            let verdict = self.reconcile();
            self.replace_pods();
            verdict
        };
        let mut verdicts = Vec::from_iter((0..MAX_ROUNDS).map(round));
        verdicts.dedup();
        verdicts
    }

    fn condition(&self, of: ConditionType) -> String {
        let found = self.stored.condition(of);
        found.map_or_else(String::new, |it| format!("{} {}: {}", it.status, it.reason, it.message))
    }
}

fn held_at(version: ClusterVersion) -> Verdict {
    Verdict::Held(vec![Case::OldClusterVersion(version)])
}

fn command(patch: &str) -> String {
    format!("`kubectl patch kvcluster demo --namespace shop --type merge --patch '{patch}'`")
}

#[test]
fn an_old_version_is_held_and_scaled_until_its_owner_decides() {
    for pin in [None, Some(V0_4)] {
        let mut world = World::new("0.5.0", V0_4);
        world.state.cluster.pinned_version = pin;
        world.state.cluster.spec.replicas = 3;
        assert_eq!(world.settle(), [held_at(V0_4)]);
        assert_eq!((world.image(), world.version(), world.set().replicas), ("0.5.0", V0_4, 3));
        let held = world.condition(UpgradeHeld);
        assert!(held.starts_with("True OldClusterVersion"), "{held}");
        for patch in [r#"{"spec":{"image":"0.5.0"}}"#, r#"{"spec":{"clusterVersion":"0.5"}}"#] {
            assert!(held.contains(&command(patch)), "{held}");
        }
        let events = events::between(&KvClusterStatus::default(), &world.stored, None);
        let event = events.iter().find(|it| it.reason == "OldClusterVersion").unwrap();
        assert!(held.ends_with(event.note.as_deref().unwrap()));

        world.want("0.5.0");
        assert_eq!(world.settle(), [Verdict::Proceed]);
        assert_eq!((world.condition(UpgradeHeld), world.version()), (String::new(), V0_4));
    }
}

#[test]
fn a_held_cluster_is_ready_unless_its_spec_names_the_image() {
    let mut world = World::new("0.5.0", V0_4);
    world.settle();
    assert!(world.condition(Ready).starts_with("True"), "{}", world.condition(Ready));
    world.want("new");
    assert_eq!(world.settle(), [held_at(V0_4)]);
    assert!(world.condition(Stalled).starts_with("True OldClusterVersion"));
}

#[test]
fn with_consent_the_previous_release_finalizes_and_older_ones_stop() {
    use Verdict::{AwaitingHealth, Finalizing, Migrating, Proceed, Stopping};
    for (image, expected) in [
        ("0.5.0", &[AwaitingHealth, Finalizing, Proceed][..]),
        ("0.4.0", &[AwaitingHealth, Stopping, Migrating, Proceed]),
    ] {
        let mut world = World::new(image, V0_4);
        world.state.cluster.pinned_version = Some(V0_5);
        assert_eq!(world.settle(), expected);
        assert_eq!((world.image(), world.version(), world.set().replicas), ("new", V0_5, N_PODS));
        assert!(expected.iter().all(|it| it.delays_restore() == (*it != Proceed)));
    }
}

#[test]
fn older_pods_stop_only_if_the_migration_can_finish_or_none_can_run() {
    let mut world = World::new("0.4.0", V0_4);
    world.settle();
    world.state.cluster.pinned_version = Some(V0_5);
    world.state.shard_status("demo-1").ready = false;
    assert_eq!(world.reconcile(), Verdict::AwaitingHealth);
    world.state.observed.pods.values_mut().for_each(|pod| pod.failure = Some("crash".to_owned()));
    assert_eq!(world.reconcile(), Verdict::Stopping);
    // The last router is still draining.
    world.state.observed.pods.clear();
    assert_eq!((world.reconcile(), world.image()), (Verdict::Stopping, "0.4.0"));
}

#[test]
fn an_unreadable_secret_holds_the_upgrade_but_not_a_rollback() {
    let mut world = World::new("0.5.0", V0_5);
    world.has_bad_secret = true;
    world.settle();
    let held = world.condition(UpgradeHeld);
    assert!(held.starts_with("True UnreadableSecret") && held.contains("mine (line 2"), "{held}");
    assert!(world.image() == "0.5.0" && world.decide().1.runs_earlier_release());

    // Neither the first pod nor the last has been replaced when the Secret breaks again.
    world.has_bad_secret = false;
    world.reconcile();
    world.has_bad_secret = true;
    assert_eq!((world.reconcile(), world.image()), (Verdict::Proceed, "new"));
    assert_eq!(world.settle(), [Verdict::Proceed]);
    for image in ["newer", "0.5.0"] {
        world.want(image);
        assert_eq!((world.settle(), world.image()), (vec![Verdict::Proceed], image));
    }
    world.want("new");
    assert!(matches!(world.settle()[..], [Verdict::Held(_)]), "the next attempt is checked again");
}

#[test]
fn changed_defaults_hold_a_cluster_also_while_it_hibernates() {
    for is_hibernated in [false, true] {
        let mut world = World::new("0.5.0", V0_5);
        let cluster = &mut world.state.cluster;
        (cluster.spec.auth, cluster.is_login_stated) = (None, false);
        cluster.spec.hibernated = Some(is_hibernated);
        let open = || Verdict::Held(vec![Case::Unstated(vec![Choice::Anonymous])]);
        assert_eq!((world.settle(), world.image()), (vec![open()], "0.5.0"));
        let held = world.condition(UpgradeHeld);
        assert!(held.starts_with("True DefaultsChanged"), "{held}");
        for patch in [r#"{"spec":{"allowAnonymous":true}}"#, r#"{"spec":{"auth":{}}}"#] {
            assert!(held.contains(&command(patch)), "{held}");
        }
        world.want("0.5.0");
        assert_eq!(world.settle(), [Verdict::Proceed]);
        world.want("new");
        world.state.cluster.is_login_stated = true;
        assert_eq!((world.settle(), world.image()), (vec![Verdict::Proceed], "new"));

        // An earlier CRD has pruned the field, while the image has stayed.
        world.state.cluster.is_login_stated = false;
        assert_eq!((world.settle(), world.image()), (vec![open()], "new"));
    }
}

#[test]
fn a_default_password_has_to_be_stated_while_an_earlier_operator_could_remove_it() {
    let mut world = World::new("new", V0_5);
    world.settle();
    world.state.cluster.is_login_stated = false;
    assert_eq!(world.settle(), [Verdict::Held(vec![Case::Unstated(vec![Choice::Password])])]);
    world.set_version(ClusterVersion::NEWEST);
    assert_eq!(world.settle(), [Verdict::Proceed]);
}

#[test]
fn a_cluster_may_return_to_the_image_that_its_pods_still_run() {
    let mut world = World::new("0.5.0", V0_4);
    world.state.observed.stateful_set.as_mut().unwrap().image = Some("mistyped".to_owned());
    world.want("0.5.0");
    assert_eq!((world.reconcile(), world.image()), (Verdict::Proceed, "0.5.0"));
    assert!(world.decide().1.runs_earlier_release());
}

#[test]
fn the_image_outlasts_hibernation_and_the_workloads() {
    let mut world = World::new("0.4.0", V0_4);
    world.state.cluster.spec.hibernated = Some(true);
    assert_eq!(world.settle(), [held_at(V0_4)]);
    assert!(world.condition(UpgradeHeld).starts_with("True"));
    world.state.cluster.pinned_version = Some(V0_5);
    assert_eq!((world.settle(), world.image()), (vec![Verdict::AwaitingStart], "0.4.0"));
    (world.state.cluster.pinned_version, world.state.cluster.spec.hibernated) = (None, None);
    assert_eq!((world.settle(), world.set().replicas), (vec![held_at(V0_4)], N_PODS));

    world.state.observed.stateful_set = None;
    assert_eq!(world.decide().1.spec.image.unwrap(), "0.4.0");
}

#[test]
fn adopted_workloads_keep_their_image_until_the_ring_is_rebuilt() {
    let mut world = World::new("0.5.0", V0_4);
    world.state.cluster.stored_version = None;
    let (verdict, cluster) = world.decide();
    assert_eq!((verdict, &*cluster.spec.image.unwrap()), (Verdict::AwaitingStart, "0.5.0"));
    world.state.observed.pods.values_mut().for_each(|pod| pod.failure = Some("pull".to_owned()));
    assert_eq!(world.decide().0, Verdict::Proceed, "such pods never build a ring");
}

#[test]
fn retained_volumes_of_an_old_version_stay_unchanged_until_their_owner_decides() {
    let retained = || {
        let mut world = World::new("new", V0_4);
        assert_eq!(world.settle().pop(), Some(Verdict::NeedsConsent(V0_4)));
        let available = world.condition(Available);
        assert!(available.starts_with("False OldClusterVersion"), "{available}");
        assert!(available.contains(&command(r#"{"spec":{"clusterVersion":"0.5"}}"#)));
        assert_eq!(world.version(), V0_4);
        world
    };
    let mut world = retained();
    world.state.cluster.pinned_version = Some(V0_5);
    assert_eq!(world.settle(), [Verdict::Migrating, Verdict::Proceed]);

    let mut world = retained();
    world.want("0.5.0");
    assert_eq!(world.settle().last(), Some(&Verdict::Proceed));
    assert_eq!((world.image(), world.version(), world.set().replicas), ("0.5.0", V0_4, N_PODS));
}

#[test]
fn a_new_cluster_with_an_old_pin_is_refused_unless_it_names_an_image() {
    let refusal = |spec| {
        let (cluster, observed) = (&valid(&spec), &ObservedState::default());
        let (ring, stored) = (&rebalance::Status::default(), &KvClusterStatus::default());
        Check { cluster, observed, ring, stored }.refusal()
    };
    let message = refusal(json!({ "clusterVersion": "0.4" })).unwrap();
    assert!(message.contains(&command(r#"{"spec":{"clusterVersion":"0.5"}}"#)), "{message}");
    assert_eq!(refusal(json!({ "clusterVersion": "0.4", "image": "0.5.0", "auth": {} })), None);
    assert_eq!(refusal(json!({ "clusterVersion": "0.5", "allowAnonymous": true })), None);
    assert_eq!(refusal(json!({ "clusterVersion": "0.6" })), None);
    let message = refusal(json!({ "clusterVersion": "0.5" })).unwrap();
    assert!(message.contains(&command(r#"{"spec":{"auth":{}}}"#)), "{message}");

    let mut world = World::new("new", V0_5);
    world.state.cluster.pinned_version = Some(V0_4);
    assert_eq!(world.check().refusal(), None, "a pin that is ignored changes nothing");
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Reconcile,
    PodsFollow,
    OperatorRestarts,
    Pin(Option<ClusterVersion>),
    Hibernate(bool),
    BadSecret(bool),
}

fn event() -> impl Strategy<Value = Event> {
    let pins = prop::sample::select(vec![None, Some(V0_4), Some(V0_5)]);
    prop_oneof![
        6 => Just(Event::Reconcile),
        3 => Just(Event::PodsFollow),
        1 => Just(Event::OperatorRestarts),
        1 => pins.prop_map(Event::Pin),
        1 => any::<bool>().prop_map(Event::Hibernate),
        1 => any::<bool>().prop_map(Event::BadSecret),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn no_history_upgrades_without_a_decision_or_fails_to_finish(
        (image, version) in prop::sample::select(&STARTS[..]),
        events in prop::collection::vec(event(), 0..40),
    ) {
        let mut world = World::new(image, version);
        for event in events {
            let (was_new, version) = (world.image() == "new", world.version());
            match event {
                Event::Reconcile => drop(world.reconcile()),
                Event::PodsFollow => world.replace_pods(),
                Event::OperatorRestarts => world.state.ring.shard_versions = None,
                Event::Pin(pin) => world.state.cluster.pinned_version = pin,
                Event::Hibernate(it) => world.state.cluster.spec.hibernated = Some(it),
                Event::BadSecret(it) => world.has_bad_secret = it,
            }
            let has_consent = world.state.cluster.pinned_version == Some(V0_5);
            prop_assert!(world.version() == version || has_consent);
            prop_assert!(world.image() == "new" || !was_new, "the image was reverted");
            if world.image() == "new" && !was_new {
                prop_assert!(!world.has_bad_secret);
                let has_stopped = world.state.observed.pods.is_empty();
                prop_assert!(version == V0_5 || has_consent && has_stopped);
            }
        }
        world.has_bad_secret = false;
        world.state.cluster.pinned_version = Some(V0_5);
        world.state.cluster.spec.hibernated = None;
        prop_assert_eq!(world.settle().pop(), Some(Verdict::Proceed));
        prop_assert_eq!((world.image(), world.version()), ("new", V0_5));
        prop_assert_eq!(world.set().replicas, N_PODS);
    }
}
