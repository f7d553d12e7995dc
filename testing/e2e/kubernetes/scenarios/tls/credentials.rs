//! Shell. The token and the password are deleted, rotated, emptied and omitted.

use anyhow::ensure;
use serde_json::{Value, json};

use super::{LOAD, replicated, request, start, wait_invalid_secret};
use crate::harness::cluster::{SETTLE_TIMEOUT, has_reason};
use crate::harness::load::Load;
use crate::harness::namespace::scenario;
use crate::harness::{secrets, wait};

#[test]
fn the_token_is_restored_and_rotated_under_load() -> anyhow::Result<()> {
    scenario("token", |namespace| {
        let mut spec = replicated(namespace);
        spec["tls"] = json!({});
        let cluster = start(namespace, "demo", &spec)?;
        cluster.wait_tls("Required")?;
        let token = || secrets::text(&cluster.kubectl, "demo-internal", "token");
        let old = token()?;
        let load = Load::start_round(&cluster, LOAD, 1, Some(&cluster.client_ca()?))?;

        cluster.kubectl.run(&["delete", "secret", "demo-internal"])?;
        cluster.wait_warning("SecretRestored")?;
        ensure!(token()? == old, "the deleted token was replaced");

        request(&cluster, "rotate-token")?;
        wait::until("the old token is dropped", SETTLE_TIMEOUT, || {
            ensure!(!token()?.contains(&old), "the Secret still has it");
            Ok(())
        })?;
        cluster.wait_settled(3)?;
        // A new pod knows only the new token.
        cluster.scale(4)?;
        cluster.wait_settled(4)?;
        load.finish().map(drop)
    })
}

#[test]
fn a_password_is_not_dropped_and_a_broken_secret_hides_no_outage() -> anyhow::Result<()> {
    scenario("password", |namespace| {
        let kubectl = &namespace.kubectl;
        let set_password = |value: &str| secrets::apply(kubectl, "mine", [("password", value)]);
        set_password("sesame")?;
        let mut spec = replicated(namespace);
        spec["replicas"] = json!(1);
        spec["copies"] = json!(1);
        spec["auth"] = json!({ "existingSecret": "mine" });
        let cluster = start(namespace, "demo", &spec)?;

        let patch = r#"--patch={"spec": {"auth": null}}"#;
        let refusal = kubectl.refused(&["patch", "kvc", "demo", "--type=merge", patch], None)?;
        ensure!(refusal.contains("allowRemoval"), "the refusal names no remedy: {refusal}");

        set_password("\n")?;
        wait_invalid_secret(&cluster, "Available", &["Secret mine", "empty"])?;

        kubectl.run(&["delete", "secret", "mine"])?;
        kubectl.run(&["delete", "pod", "demo-0"])?;
        cluster.wait("the outage and its cause are reported", SETTLE_TIMEOUT, |it: &Value| {
            it["status"]["ready"] == "0/1"
                && has_reason(it, "Available", "ServersUnavailable")
                && has_reason(it, "Degraded", "ReconcileFailed")
        })?;
        set_password("sesame")?;
        cluster.wait_settled(1).map(drop)
    })
}
