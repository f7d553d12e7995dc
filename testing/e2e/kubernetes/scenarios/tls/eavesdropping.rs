//! Shell. With TLS, the cluster's traffic reveals no key, value, password or token.

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use e2e::contents::{self, Contents, Record};
use e2e::resp::Client;
use e2e::transport::Tls;
use serde_json::{Value, json};

use super::{back_up, replicated, start};
use crate::harness::capture::Capture;
use crate::harness::cluster::Cluster;
use crate::harness::namespace::{Namespace, exclusive_scenario};
use crate::harness::secrets;

const KEY_PREFIX: &str = "confidential-key";
const VALUE_PREFIX: &str = "confidential-value";
const USER_PASSWORD: &str = "confidential-password";
const KEYS: usize = 300;

/// This runs alone, because the traffic of other scenarios could overflow tcpdump's buffer.
#[test]
fn a_capture_reveals_secrets_only_without_tls() -> anyhow::Result<()> {
    exclusive_scenario("tls-capture", |namespace| {
        if !namespace.settings.can_break_nodes("tcpdump runs on the nodes") {
            return Ok(());
        }
        let users = format!("shop write {USER_PASSWORD}\n");
        secrets::apply(&namespace.kubectl, "users", [("users", users)])?;
        let seen = revealed(namespace, "sealed", json!({}))?;
        ensure!(seen.is_empty(), "the capture with TLS contains: {seen:?}");
        // The control shows that the capture would have found each of them.
        let seen = revealed(namespace, "open", Value::Null)?;
        let all = ["a key", "a value", "a user's password", "the Jobs' login", "the token"];
        ensure!(seen == all, "the capture without TLS contains only: {seen:?}");
        Ok(())
    })
}

/// Captures a cluster's life from its creation through writes, a rescale, a backup and reads.
/// Returns the secrets that the packets contain.
fn revealed(namespace: &Namespace, name: &str, tls: Value) -> anyhow::Result<Vec<&'static str>> {
    let mut spec = replicated(namespace);
    spec["auth"] = json!({ "usersSecret": "users" });
    let has_tls = tls.is_object();
    if has_tls {
        spec["tls"] = tls;
    }
    let capture = Capture::start(namespace.settings)?;
    let cluster = start(namespace, name, &spec)?;
    let ca = has_tls.then(|| cluster.client_ca()).transpose()?;
    exercise(&cluster, ca.as_deref())?;
    let packets = capture.stop()?;
    println!("    {name}: captured about {} KiB", packets.len() / 1024);

    let secret = format!("{name}-user-ringkv-operator");
    let password = secrets::text(&cluster.kubectl, &secret, "password")?;
    let login = STANDARD.encode(format!("ringkv-operator:{password}"));
    let token = secrets::text(&cluster.kubectl, &format!("{name}-internal"), "token")?;
    let secrets = [
        ("a key", KEY_PREFIX),
        ("a value", VALUE_PREFIX),
        ("a user's password", USER_PASSWORD),
        ("the Jobs' login", login.as_str()),
        ("the token", token.trim()),
    ];
    cluster.delete()?;
    Ok(secrets
        .into_iter()
        .filter(|(_, text)| packets.contains(text))
        .map(|(what, _)| what)
        .collect())
}

fn exercise(cluster: &Cluster, ca: Option<&str>) -> anyhow::Result<()> {
    let record = |number| {
        let key = format!("{KEY_PREFIX}-{number}").into_bytes();
        ((0, key), Record::string(format!("{VALUE_PREFIX}-{number}")))
    };
    let data: Contents = (0..KEYS).map(record).collect();
    // A forwarded port would bypass the captured interfaces, so connect to the pod's address.
    let (_, router) = cluster.pods("router")?.pop_first().context("there is no router")?;
    let address = router["status"]["podIP"].as_str().context("the router has no address")?;
    let (address, tls) = (format!("{address}:6379"), ca.map(Tls::trusting).transpose()?);
    let log_in = async || {
        let mut client = Client::connect_with(&address, tls.as_ref()).await?;
        client.require(&format!("AUTH shop {USER_PASSWORD}"), "OK").await?;
        anyhow::Ok(client)
    };
    e2e::scenario(async { contents::write(&mut log_in().await?, &data).await })?;
    cluster.scale(4)?;
    cluster.wait_settled(4)?;
    back_up(cluster, KEYS)?;
    let found = e2e::scenario(async { contents::read(&mut log_in().await?).await })?;
    contents::require_equal(&found, &data)
}
