//! Shell. Each user has a Secret whose URL a real client accepts, also after hibernation.

use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::json;

use super::small;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::forward::Forward;
use crate::harness::namespace::exclusive_scenario;
use crate::harness::{kubectl, operator, pod, secrets, wait};

#[test]
fn each_user_has_a_secret_with_a_working_url() -> anyhow::Result<()> {
    exclusive_scenario("user-secrets", |namespace| {
        let kubectl = &namespace.kubectl;
        let set_users = |users: &str| secrets::apply(kubectl, "users", [("users", users)]);
        set_users("Shop@EU write p@ss/w:rd%\nreports read old\ntaken read taken\n")?;
        secrets::apply(kubectl, "demo-user-taken", [("password", "foreign")])?;
        let listed = json!([{ "user": "Shop@EU", "labels": { "team": "shop" } }]);
        let mut spec = small(2);
        spec["tls"] = json!({});
        spec["auth"] = json!({ "usersSecret": "users", "connectionSecrets": listed });
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        cluster.wait_routers()?;
        let labeled = kubectl.list(&["secrets", "--selector=team=shop"])?;
        let shop = pod::name(labeled.first().context("no Secret has the label")?);
        wait_reply(&cluster, shop, "SET greeting hello", "OK")?;
        wait_reply(&cluster, "demo-user-default", "GET greeting", "hello")?;
        cluster.wait_warning("UserSecretFailed")?;

        // The passwords and the CA are the same after hibernation.
        let before = kubectl.get(&["secret", "demo-user-default"])?;
        cluster.patch_spec(&json!({ "hibernated": true }))?;
        cluster.wait_condition("Hibernated", "True", SETTLE_TIMEOUT)?;
        cluster.patch_spec(&json!({ "hibernated": false }))?;
        cluster.wait_settled(2)?;
        let after = kubectl.get(&["secret", "demo-user-default"])?;
        ensure!(after["data"] == before["data"], "the Secret has changed");
        wait_reply(&cluster, "demo-user-default", "GET greeting", "hello")?;

        set_users("reports read old new\n")?;
        operator::kill(namespace.settings)?;
        wait::until("the Secrets follow the users", SETTLE_TIMEOUT, || {
            ensure!(kubectl.find(&["secret", shop])?.is_none(), "{shop} still exists");
            ensure!(secrets::text(kubectl, "demo-user-reports", "password")? == "new", "it is old");
            Ok(())
        })?;
        wait_reply(&cluster, "demo-user-reports", "GET greeting", "hello")?;
        let foreign = secrets::text(kubectl, "demo-user-taken", "password")?;
        ensure!(foreign == "foreign", "a foreign Secret was overwritten");
        add_confined_user(&cluster)
    })
}

/// Adds a user whose role names databases.
fn add_confined_user(cluster: &Cluster) -> anyhow::Result<()> {
    let kubectl = &cluster.kubectl;
    let before = secrets::text(kubectl, "users", "users")?;
    secrets::apply(kubectl, "users", [("users", format!("{before}cache write:2,1 secret\n"))])?;
    wait_reply(cluster, "demo-user-cache", "SET greeting cached", "OK")?;
    wait_reply(cluster, "demo-user-cache", "COPY greeting greeting DB 1 REPLACE", "1")?;
    wait_reply(cluster, "demo-user-cache", "FLUSHDB", "OK")?;
    wait_reply(cluster, "demo-user-reports", "GET greeting", "hello")
}

/// Runs redis-cli with the URL and the CA in a Secret. The host is replaced with a forwarded port,
/// because its name resolves only in pods.
fn wait_reply(
    cluster: &Cluster,
    secret: &str,
    command: &str,
    expected: &str,
) -> anyhow::Result<()> {
    let value = |key| secrets::text(&cluster.kubectl, secret, key);
    let ca = tempfile::NamedTempFile::new()?;
    wait::until(&format!("the URL in {secret} works"), SETTLE_TIMEOUT, || {
        fs::write(ca.path(), value("ca.crt")?)?;
        let (url, address) = (value("url")?, format!("{}:{}", value("host")?, value("port")?));
        let (login, path) = url.split_once(&address).context("the URL has another address")?;
        let forward = Forward::start(cluster, 6379)?;
        let mut client = Command::new("redis-cli");
        client.args(["-u", &format!("{login}127.0.0.1:{}{path}", forward.port)]);
        client.arg("--cacert").arg(ca.path()).args(command.split(' '));
        let output = kubectl::run(&mut client, None)?;
        ensure!(output.stdout.trim() == expected, "{output:?}");
        Ok(())
    })
}
