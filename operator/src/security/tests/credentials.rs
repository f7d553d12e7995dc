//! Restoring and rotating the token and the generated password.

use serde_json::json;
use shard_api::{Secret, Tokens};
use shell::rng::{OsRng, Rng as _};

use super::world::{START, World};
use crate::security::generated::{Credentials, Sources};
use crate::security::rollout::MAX_PROPAGATION;
use crate::security::rotation::Rotation;
use crate::security::{Kind, Lag, Secrets};
use crate::validate::tests::valid;

fn random() -> Secret {
    Secret::new(OsRng.next_u128().to_string().as_bytes()).unwrap()
}

/// Updates the Secrets. Returns the credentials and the reasons of the events.
fn reconcile(stored: &mut Secrets, remembered: Option<&Credentials>) -> (Credentials, Vec<String>) {
    let cluster = &valid(&json!({ "auth": {} }));
    let (credentials, events) =
        Sources { cluster, stored, remembered, has_run: true }.recover(random);
    *stored = credentials.secrets(stored);
    (credentials, events.into_iter().map(|it| it.reason).collect())
}

#[test]
fn deleted_or_emptied_secrets_are_restored() {
    let mut original = Secrets::new();
    let (credentials, reasons) = reconcile(&mut original, None);
    assert_eq!(reasons, ["SecretGenerated"; 2]);
    for kind in Kind::CREDENTIALS {
        let mut deleted = original.clone();
        deleted.remove(&kind);
        let mut emptied = original.clone();
        emptied.get_mut(&kind).unwrap().values_mut().for_each(Vec::clear);
        for mut stored in [deleted, emptied] {
            let (_, reasons) = reconcile(&mut stored, None);
            assert_eq!(stored, original, "{kind:?}");
            assert_eq!(reasons.concat(), if kind == Kind::Saved { "" } else { "SecretRestored" });
        }
    }
    let mut stored = Secrets::new();
    assert_eq!(reconcile(&mut stored, Some(&credentials)).1, ["SecretRestored"; 2]);
    assert_eq!(stored, original);
}

#[test]
fn an_edited_value_is_left_as_it_is_and_saved() {
    for (kind, key) in [(Kind::Token, "token"), (Kind::Password, "password")] {
        let mut stored = Secrets::new();
        let (before, _) = reconcile(&mut stored, None);
        stored.insert(kind, [key, "other"].map(|it| (it.to_owned(), b"mine\n".to_vec())).into());
        let edited = stored[&kind].clone();
        assert!(reconcile(&mut stored, Some(&before)).1.is_empty());
        assert_eq!(stored[&kind], edited);
        assert_eq!(stored[&Kind::Saved][key], b"mine");
    }
}

#[test]
fn values_that_are_not_text_stay_while_an_earlier_release_uses_them() {
    let mut cluster = valid(&json!({ "auth": {} }));
    cluster.supported_version = None;
    let token = ("token".to_owned(), b"caf\xe9\nnext".to_vec());
    let password = ("password".to_owned(), b"s\xe9same".to_vec());
    let stored = &Secrets::from([
        (Kind::Token, [token.clone()].into()),
        (Kind::Password, [password.clone()].into()),
        (Kind::Saved, [token, password].into()),
    ]);
    let sources = Sources { cluster: &cluster, stored, remembered: None, has_run: true };
    let (credentials, events) = sources.recover(random);
    assert_eq!(credentials.tokens.primary.reveal(), b"caf\xe9");
    assert_eq!((&credentials.secrets(stored), events.len()), (stored, 0));

    let utf16 = |key: &str| [(key.to_owned(), b"a\0b\0".to_vec())].into();
    let stored =
        &Secrets::from([(Kind::Token, utf16("token")), (Kind::Password, utf16("password"))]);
    let (credentials, events) = Sources { stored, ..sources }.recover(random);
    assert_eq!((credentials.tokens.primary.reveal(), events.len()), (&b"ab"[..], 0));
    assert_eq!(credentials.password.unwrap().reveal(), b"ab");
}

#[test]
fn each_step_of_a_rotation_is_compatible_and_survives_a_deletion_and_a_restart() {
    let accepts = |to: &Tokens, from: &Tokens| to.role_of(from.primary.reveal()).is_some();
    let mut stored = Secrets::new();
    let (mut credentials, _) = reconcile(&mut stored, None);
    let first = credentials.tokens.clone();
    for step in [json!("acceptNew"), json!("presentNew"), json!("refuseOld"), json!(null)] {
        let before = credentials.tokens.clone();
        let Credentials { tokens, rotation, .. } = &mut credentials;
        assert!(rotation.is_pending("1"));
        assert_eq!(rotation.advance(tokens, "1", &[], random(), START).is_none(), step.is_null());
        assert!(accepts(tokens, &before) && accepts(&before, tokens));
        assert_eq!(json!(rotation), json!({ "request": "1", "step": step, "since": START }));
        stored = credentials.secrets(&stored);
        stored.remove(&Kind::Token);
        assert_eq!(reconcile(&mut stored, None).0, credentials);
    }
    assert!(!accepts(&credentials.tokens, &first));
    assert_eq!(["", "1", "2"].map(|it| credentials.rotation.is_pending(it)), [false, false, true]);
}

#[test]
fn a_rotation_waits_for_each_pod_that_may_run_with_other_tokens() {
    let mut peer = World::running(json!({})).peers.remove(0);
    for (lag, deadline, expected) in [
        (Lag::Stale, None, [true, true]),
        (Lag::Silent, None, [true, true]),
        (Lag::Silent, Some(START + 60), [true, false]),
        (Lag::Opaque, None, [true, false]),
    ] {
        peer.deadline = deadline;
        let waits = [START, START + MAX_PROPAGATION].map(|now| {
            let mut rotation = Rotation::default();
            let mut tokens = Tokens::from(random());
            rotation.advance(&mut tokens, "1", &[], random(), START);
            let before = tokens.clone();
            let progress = rotation.advance(&mut tokens, "1", &[(&peer, lag)], random(), now);
            assert_eq!(progress.unwrap().contains("demo-0"), tokens == before);
            tokens == before
        });
        assert_eq!(waits, expected, "{lag:?}");
    }
}
