//! Tests of each path through the state machine.

mod confined_users;
mod credentials;
mod interleavings;
mod users;
mod world;

use crd::names::Component;
use crd::{
    ACTIVATE_CLIENT_CA, ConditionType, KvClusterStatus, PREPARE_CLIENT_CA, REPLACE_INTERNAL_CA,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use tls::{CA_FILE, Files, KEY_FILE};

use self::world::{INTERNAL_NAME, START, World, allowing_plaintext, certificate_secret};
use super::authority::{Ca, DAY};
use super::rollout::MAX_PROPAGATION;
use super::supplied::MAX_SUPPLIED_BYTES;
use super::*;
use crate::events;
use crate::metrics::Metrics;
use crate::observed::Activity;

const NEW_CA: [&str; 3] = [
    "trusting a new internal CA",
    "issuing a new internal certificate",
    "dropping the old internal CA",
];

fn secured() -> World {
    World::running(json!({ "tls": {} }))
}

fn modes(world: &World) -> [Mode; 2] {
    [Kind::Internal, Kind::Clients].map(|kind| world.files(kind).mode)
}

#[test]
fn a_cluster_without_tls_gets_two_secrets_and_its_pods_are_never_asked() {
    let mut world = World::running(json!({}));
    world.answers.clear();
    let off = Data::from([("mode".to_owned(), b"off".to_vec())]);
    assert_eq!(world.stored, [(Kind::Internal, off.clone()), (Kind::Clients, off)].into());
    let decision = world.decide();
    assert!(decision.progress.to_ask.is_empty() && decision.summary.status.is_none());
}

#[test]
fn a_new_cluster_starts_at_require() {
    let mut world = World::new(json!({ "tls": { "clients": { "dnsNames": ["*.example.com"] } } }));
    world.reconcile();
    assert_eq!(modes(&world), [Mode::Require; 2]);
    let names = ["demo", "demo.shop.svc", "demo.shop.svc.cluster.local", "::1", "a.example.com"];
    let files = world.files(Kind::Clients);
    let files = Files { ca: world.stored[&Kind::PublishedCas][CA_FILE].clone(), ..files };
    tls::check(&files, Scope::Clients, &names.map(str::to_owned), START - 3_600).unwrap();
    let expires_at = world.decide().summary.status.unwrap().expires_at.unwrap();
    assert_eq!(expires_at.0.as_second(), START + 365 * DAY);
}

#[test]
fn a_running_cluster_switches_one_mode_at_a_time() {
    let mut world = World::running(json!({}));
    let mut switch = |spec| {
        world.spec = spec;
        let steps = world.settle().into_iter();
        let modes = steps.map(|it| it.replace("switching ", "").replace(" to the mode", ""));
        (modes.collect::<Vec<_>>().join(" / "), world.condition())
    };
    let (steps, condition) = switch(json!({ "tls": {} }));
    let on = "internal TLS accept; issuing a new internal certificate; TLS for clients accept / \
              internal TLS use / internal TLS require; TLS for clients require";
    assert_eq!((&*steps, &*condition), (on, "Required: every connection uses TLS"));
    assert!(switch(allowing_plaintext()).1.starts_with("PlaintextAllowed"));
    let off = "internal TLS use; TLS for clients off / internal TLS accept / internal TLS off";
    assert_eq!(switch(json!({})), (off.to_owned(), String::new()));
}

#[test]
fn renewal_does_not_wait_for_a_blocked_step() {
    let mut world = secured();
    world.request(REPLACE_INTERNAL_CA, "1");
    assert_eq!(world.settle_without(1), NEW_CA[..1]);
    world.assert_condition("trusting a new internal CA: waiting for demo-1 (no answer yet)");
    world.now += 121 * DAY;
    assert!(world.settle_without(1).is_empty());
    world.now += DAY;
    let renewal = "issuing a new internal certificate; updating the routers' certificates";
    assert_eq!(world.settle_without(1), [renewal]);
    assert_eq!(world.check_connections(), Ok(()));
    assert_eq!(world.settle(), NEW_CA[1..]);
}

#[test]
fn certificates_are_renewed_on_request_and_when_their_settings_change() {
    let mut world = secured();
    let changes = |world: &mut World| {
        let before = world.stored.clone();
        world.settle();
        [Kind::Internal, Kind::Clients, Kind::PublishedCas]
            .map(|it| world.stored[&it] != before[&it])
    };
    world.request(RENEW_CERTIFICATES, "1");
    assert_eq!(changes(&mut world), [true, true, false]);
    world.requests.clear();
    assert_eq!(changes(&mut world), [false; 3]);
    world.spec["tls"]["validityDays"] = json!(1);
    assert_eq!(changes(&mut world), [true, true, false]);
    world.spec["tls"]["clients"] = json!({ "dnsNames": ["192.0.2.7"] });
    assert_eq!(changes(&mut world), [false, true, false]);
}

#[test]
fn an_old_internal_ca_is_replaced_and_an_old_client_ca_is_reported() {
    let mut world = World::running(json!({ "tls": { "validityDays": 1095 } }));
    world.now += 2_400 * DAY;
    world.settle();
    world.now += 40 * DAY;
    assert_eq!(world.settle(), NEW_CA);
    world.now = START + 3_650 * DAY - 60;
    world.settle();
    world.assert_condition("ClientCaExpiring");
}

#[test]
fn a_cluster_whose_certificates_have_all_expired_recovers_without_waiting() {
    for days in [400, 4_000] {
        let mut world = secured();
        world.now += days * DAY;
        world.answers.clear();
        world.reconcile();
        for (kind, scope) in [(Kind::Internal, Scope::Internal), (Kind::Clients, Scope::Clients)] {
            tls::check(&world.files(kind), scope, &[], world.now).unwrap();
        }
        world.settle();
        world.assert_condition("Required");
    }
}

#[test]
fn the_client_ca_changes_in_two_requests() {
    let mut world = secured();
    let before = world.files(Kind::Clients);
    world.request(PREPARE_CLIENT_CA, "1");
    world.request(ACTIVATE_CLIENT_CA, "another");
    world.settle();
    assert_eq!((world.n_cas(Kind::PublishedCas), world.files(Kind::Clients)), (2, before.clone()));
    world.request(ACTIVATE_CLIENT_CA, "1");
    world.settle_without(2);
    assert_eq!(world.n_cas(Kind::PublishedCas), 2, "the router has not switched yet");
    world.settle();
    assert_eq!(world.stored[&Kind::PublishedCas][CA_FILE], world.files(Kind::Clients).ca);
    assert_ne!(world.files(Kind::Clients).ca, before.ca);
}

#[test]
fn a_lost_record_replaces_the_internal_ca_and_asks_about_the_client_ca() {
    let mut world = secured();
    [PREPARE_CLIENT_CA, ACTIVATE_CLIENT_CA].into_iter().for_each(|it| world.request(it, "1"));
    world.settle();
    let clients = world.files(Kind::Clients);
    world.stored.remove(&Kind::Record);
    assert!(world.settle().join("; ").ends_with(&NEW_CA[1..].join("; ")));
    assert_eq!((world.n_cas(Kind::PublishedCas), world.files(Kind::Clients)), (2, clients));
    world.assert_condition(&format!("{ACTIVATE_CLIENT_CA}=lost-{START}"));
    world.request(ACTIVATE_CLIENT_CA, &format!("lost-{START}"));
    world.settle();
    world.assert_condition("Required");
}

#[test]
fn deleted_or_edited_secrets_never_lower_the_mode() {
    let mut world = secured();
    let before = world.stored.clone();
    world.stored.remove(&Kind::Clients);
    world.stored.get_mut(&Kind::Internal).unwrap().insert("mode".to_owned(), b"off".to_vec());
    assert_eq!(world.settle(), ["restoring a Secret that was deleted or edited"]);
    assert!(world.stored == before);
    (world.stored, world.answers) = Default::default();
    world.reconcile();
    assert_eq!(modes(&world), [Mode::Require; 2], "according to the status");
    (world.stored, world.last_mode) = (Secrets::new(), Mode::Off);
    world.peers[0].secrets.push("demo-internal-tls".to_owned());
    assert_eq!((world.reconcile().progress.to_ask.len(), world.stored.len()), (1, 0));
    world.answer(0);
    world.reconcile();
    assert_eq!(modes(&world), [Mode::Require; 2], "according to a pod");
}

#[test]
fn a_supplied_secret_with_a_new_ca_takes_three_steps() {
    let mut world = secured();
    world.spec["tls"]["internal"] = json!({ "secretName": "mine" });
    let installed = "installing the supplied internal certificate";
    for _ in 0..2 {
        let ca = Ca::generate("company", START).unwrap();
        for expected in [&[NEW_CA[0], installed, NEW_CA[2]][..], &[installed]] {
            let secret = certificate_secret(&ca, INTERNAL_NAME, 90, START);
            world.supplied.insert("mine".to_owned(), secret);
            assert_eq!(world.settle(), expected);
        }
    }
    world.spec = json!({ "tls": {} });
    assert_eq!(world.settle(), NEW_CA);
}

#[test]
fn a_certificate_that_was_stored_in_another_encoding_stays_in_use() {
    let mut world = World::new(json!({ "tls": { "internal": { "secretName": "mine" } } }));
    let ca = Ca::generate("company", START).unwrap();
    world.supplied.insert("mine".to_owned(), certificate_secret(&ca, INTERNAL_NAME, 90, START));
    world.start();
    let before = world.files(Kind::Internal);
    for (_, key) in world.stored.values_mut().flatten().filter(|(name, _)| name.ends_with(KEY_FILE))
    {
        *key = key.iter().flat_map(|byte| [*byte, 0]).collect();
    }
    world.supplied.clear();
    world.settle();
    assert_eq!((world.files(Kind::Internal), world.decide().blocker), (before, None));
}

#[test]
fn a_broken_secret_never_reaches_a_pod() {
    let ca = Ca::generate("company", START - 100 * DAY).unwrap();
    let clients = json!({ "secretName": "mine", "dnsNames": [INTERNAL_NAME] });
    for tls in [json!({ "internal": { "secretName": "mine" } }), json!({ "clients": clients })] {
        let mut world = World::new(json!({ "tls": tls }));
        let blocker = world.reconcile().blocker.unwrap();
        assert!(blocker.ends_with("secretName) does not exist; create it"), "{blocker}");
        assert!(world.stored.values().all(|it| it.get("mode").is_none_or(|it| it == b"require")));
        let good = certificate_secret(&ca, INTERNAL_NAME, 90, START);
        world.supplied.insert("mine".to_owned(), good.clone());
        world.start();
        world.assert_condition("Required");
        let before = world.stored.clone();
        let other = certificate_secret(&ca, "other.shop.ringkv.internal", 90, START);
        let with =
            |key: &str, value: Vec<u8>| good.clone().into_iter().chain([(key.into(), value)]);
        let foreign = Ca::generate("other", START).unwrap().certificate.to_pem();
        for broken in [
            with(KEY_FILE, other[KEY_FILE].clone()).collect(),
            with(CA_FILE, foreign.into()).collect(),
            with(CA_FILE, [&good[CA_FILE][..], &[b'\n'; MAX_SUPPLIED_BYTES]].concat()).collect(),
            certificate_secret(&ca, INTERNAL_NAME, 1, START - 2 * DAY),
            Data::new(),
            other.clone(),
        ] {
            world.supplied.insert("mine".to_owned(), broken);
            assert!(world.reconcile().blocker.is_none() && world.stored == before);
            world.assert_condition("InvalidSecret: Secret mine (spec.tls.");
        }
    }
}

#[test]
fn client_certificates_stay_mandatory_while_their_secret_is_broken() {
    let mut world = World::running(json!({}));
    world.spec = json!({ "tls": { "clients": { "clientCaSecret": "callers" } } });
    world.settle();
    assert_eq!(modes(&world), [Mode::Require, Mode::Off]);
    let ca = Ca::generate("callers", START).unwrap().certificate.to_pem().into_bytes();
    for value in [ca.clone(), b"garbage".to_vec()] {
        world.supplied.insert("callers".to_owned(), [(CA_FILE.to_owned(), value)].into());
        world.settle();
        assert_eq!(world.files(Kind::Clients).client_ca, ca);
    }
    world.assert_condition("Secret callers (spec.tls.clients.clientCaSecret) is invalid");
}

#[test]
fn a_pod_that_cannot_answer_blocks_only_while_it_may_run_with_old_files() {
    let serving = Activity::Serving(([127, 0, 0, 1], 1).into());
    for (component, activity, deadline, expected) in [
        (Component::Storage, Activity::Failing, None, [false, false]),
        (Component::Storage, Activity::Opaque, None, [true, false]),
        (Component::Archiver, Activity::Opaque, None, [false, false]),
        (Component::Backup, Activity::Opaque, None, [true, false]),
        (Component::Backup, Activity::Opaque, Some(START - 1), [false, false]),
        (Component::Router, serving, Some(START + 60), [true, false]),
        (Component::Router, serving, None, [true, true]),
    ] {
        let mut world = World::running(json!({}));
        let peer = world.add("late", component);
        (peer.activity, peer.deadline) = (activity, deadline);
        world.spec = allowing_plaintext();
        let is_blocked = [0, MAX_PROPAGATION].map(|delay| {
            world.now += delay;
            world.settle_without(3);
            modes(&world)[0] == Mode::Accept
        });
        assert_eq!(is_blocked, expected, "{component:?} {activity:?}");
    }
}

#[test]
fn the_routers_keep_the_last_valid_users() {
    let mut world = World::new(json!({ "auth": { "usersSecret": "mine" } }));
    assert!(world.reconcile().blocker.is_some() && !world.stored.contains_key(&Kind::Users));
    let users = |text: &str| Data::from([("users".to_owned(), text.into())]);
    let good = users("app write a-long-password\n");
    world.supplied.insert("mine".to_owned(), good);
    world.start();
    world.supplied.insert("mine".to_owned(), users("app wizard a-long-password\n"));
    let condition = world.reconcile().summary.users.unwrap();
    assert!(!condition.is_true && condition.message.contains("line 1"), "{condition:?}");
    let good = world.stored[&Kind::Users].clone();
    assert_eq!(confined_users::given(&world), "app write a-long-password\n");
    world.spec = json!({});
    world.peers[2].secrets.push("demo-router-users".to_owned());
    world.reconcile();
    assert_eq!(world.stored[&Kind::Users], good);
    world.peers[2].secrets.clear();
    world.reconcile();
    assert_eq!(world.stored[&Kind::Users], users("# No users.\n"));
}

#[test]
fn the_first_format_of_the_record_is_read_and_written_unchanged() {
    let mut world = secured();
    let ca = Ca::generate("fixture", START).unwrap();
    let pair = json!({ "certificate": ca.certificate.to_pem(), "key": json!(ca)["key"] });
    let state = json!({
        "rollout": { "step": "trusting a new internal CA", "since": START },
        "handled": { RENEW_CERTIFICATES: "1" },
        "internalCas": [pair], "unconfirmedCas": pair["certificate"], "internalProfile": "365",
        "clientCa": pair, "nextClientCa": ["token", pair], "clientProfile": "365 demo",
        "isClientSupplied": true, "publishedCas": pair["certificate"],
    });
    assert_eq!(json!(serde_json::from_value::<record::State>(state.clone()).unwrap()), state);
    let keys = world.stored.remove(&Kind::Record).unwrap().into_keys().collect::<Vec<_>>();
    let expected = "clients.ca.crt clients.mode clients.tls.crt clients.tls.key internal.ca.crt \
                    internal.mode internal.tls.crt internal.tls.key state.json";
    assert_eq!(keys.join(" "), expected);
}

#[test]
fn a_problem_appears_in_the_status_the_metrics_and_one_event() {
    let (mut world, metrics, now) = (secured(), Metrics::new(), Time(Timestamp::UNIX_EPOCH));
    world.spec["tls"]["internal"] = json!({ "secretName": "mine" });
    let (summary, cluster) = (world.reconcile().summary, "shop/demo".parse().unwrap());
    metrics.tls.set(&cluster, &summary);
    let text = metrics.text().unwrap();
    let expiry = format!("scope=\"internal\",certificate=\"leaf\"}} {}\n", START + 365 * DAY);
    assert!(text.contains(&expiry) && text.contains("tls_pending{kvcluster=\"shop/demo\"} 1\n"));
    metrics.tls.forget(&cluster);
    assert!(!metrics.text().unwrap().contains("shop/demo"));

    let before = KvClusterStatus::default();
    let status = with_security(before.clone(), Some(summary), &before, &now);
    let reasons = |before| events::between(before, &status, None).into_iter().map(|it| it.reason);
    assert!(reasons(&before).eq([reason::INVALID_SECRET]) && reasons(&status).count() == 0);
    assert_eq!(with_security(status.clone(), None, &status, &now), status);
}

#[test]
fn a_cluster_is_not_ready_until_its_security_settings_are_in_force() {
    let now = crate::tests::at(1);
    let healthy = crate::tests::stable_cluster(3)
        .view(|view| view.status(Default::default(), &KvClusterStatus::default(), &now));
    let report = |summary, of| {
        let status = with_security(healthy.clone(), Some(summary), &healthy, &now);
        status.condition(of).map(|it| format!("{} {}", it.status, it.reason)).unwrap()
    };
    let invalid = ["False InvalidSecret"; 2];
    for (spec, [at_first, in_the_end]) in [
        (json!({ "tls": {} }), ["False Securing", "True AsSpecified"]),
        (json!({ "tls": { "clients": { "secretName": "typo" } } }), invalid),
        (json!({ "tls": { "clients": { "clientCaSecret": "typo" } } }), invalid),
        (json!({ "tls": { "internal": { "secretName": "typo" } } }), invalid),
        (json!({ "auth": { "usersSecret": "typo" } }), invalid),
    ] {
        let mut world = World::running(json!({}));
        world.spec = spec;
        assert_eq!(report(world.reconcile().summary, ConditionType::Ready), at_first);
        world.settle();
        assert_eq!(report(world.reconcile().summary, ConditionType::Ready), in_the_end);
    }
    let locked = Summary { lockout: Some("it is empty".to_owned()), ..Summary::default() };
    assert_eq!(report(locked, ConditionType::Available), "False InvalidSecret");
}

#[test]
fn removing_auth_causes_a_warning() {
    let mut peers = World::running(json!({})).peers;
    let before = KvClusterStatus { observed_generation: Some(-1), ..KvClusterStatus::default() };
    let warns = |spec, peers: &[Peer]| {
        events::of_auth(&crate::validate::tests::valid(&spec), peers, &before).is_some()
    };
    assert!(!warns(json!({}), &peers));
    peers[2].secrets.push("demo-router-users".to_owned());
    assert!(warns(json!({}), &peers) && !warns(json!({ "auth": {} }), &peers));
}
