//! Shell. A new cluster with `tls: {}` and users serves real clients, is backed up, and changes its
//! users and the CA that clients trust.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::json;
use tls::Authority;

use super::{
    DAY_SECONDS, back_up, request, require_plaintext_refused, start, valid_for, wait_invalid_secret,
};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::forward::Forward;
use crate::harness::kubectl::{CommandOutput, run};
use crate::harness::namespace::scenario;
use crate::harness::settings::root;
use crate::harness::{secrets, wait};
use crate::scenarios::small;

const CLIENTS: [&str; 5] = ["redis-cli", "redis-py", "go-redis", "Jedis", "curl"];
const READER: &str = "reports";
const PASSWORD: &str = "the-password-of-the-reader";
const GREETING: &str = "hello-over-tls";

#[test]
fn real_clients_verify_a_new_cluster_with_tls_and_users() -> anyhow::Result<()> {
    scenario("tls-clients", |namespace| {
        let users = format!("shop write old-password\n{READER} read {PASSWORD}\n");
        secrets::apply(&namespace.kubectl, "users", [("users", users)])?;
        let mut spec = small(2);
        spec["router"] = json!({ "replicas": 1 });
        spec["tls"] = json!({});
        spec["auth"] = json!({ "usersSecret": "users" });
        let cluster = start(namespace, "demo", &spec)?;
        cluster.wait_tls("Required")?;
        require_plaintext_refused(&cluster)?;

        let (ca, set) = (cluster.client_ca()?, format!("SET greeting {GREETING}"));
        let written = cluster.redis_trusting(Some(&ca), &["AUTH shop old-password", &set])?;
        ensure!(written == ["OK", "OK"], "the writer got {written:?}");
        let login = format!("AUTH {READER} {PASSWORD}");
        let denied = cluster.redis_trusting(Some(&ca), &[&login, &set])?;
        ensure!(denied[0] == "OK" && denied[1].starts_with("-NOPERM"), "the reader got {denied:?}");

        require_verification(&cluster, &ca)?;
        back_up(&cluster, 1)?;
        change_users(&cluster, &ca)?;
        replace_client_ca(&cluster, &ca)
    })
}

/// Checks that each client reads the greeting if it trusts `ca`, and fails if it trusts another CA.
fn require_verification(cluster: &Cluster, ca: &str) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (right, wrong) = (directory.path().join("right.crt"), directory.path().join("wrong.crt"));
    std::fs::write(&right, ca)?;
    let other = Authority::generate("other", valid_for(DAY_SECONDS)?)?;
    std::fs::write(&wrong, other.certificate_pem())?;
    for client in CLIENTS {
        let output = read_greeting(cluster, client, &right)?;
        ensure!(output.succeeded && output.stdout.trim() == GREETING, "{client}: {output:#?}");
        let output = read_greeting(cluster, client, &wrong)?;
        let is_refused = !output.succeeded && output.stderr.contains("certif");
        ensure!(is_refused, "{client} with the wrong CA: {output:#?}");
    }
    Ok(())
}

fn read_greeting(cluster: &Cluster, client: &str, ca: &Path) -> anyhow::Result<CommandOutput> {
    let forward = Forward::start(cluster, if client == "curl" { 5000 } else { 6379 })?;
    let (port, ca) = (forward.port.as_str(), &*ca.display().to_string());
    let sources = root().join("testing/e2e/kubernetes/applications");
    let built = |path: &str| cluster.settings.applications.join(path).display().to_string();
    let (python, java) = (built("venv/bin/python"), built("java"));
    let jars = built("target/dependency/*");
    let user = format!("{READER}:{PASSWORD}");
    let url = format!("https://localhost:{port}/kv/greeting");
    let arguments = [port, ca, READER, PASSWORD];
    let (program, arguments): (&str, Vec<&str>) = match client {
        "redis-py" => (&python, [&["tls_client.py"], &arguments[..]].concat()),
        "go-redis" => ("go", [&["run", "tls_client.go"], &arguments[..]].concat()),
        "Jedis" => (&java, [&["-cp", &jars, "TlsClient.java"], &arguments[..]].concat()),
        "curl" => (client, vec!["-fsS", "--noproxy", "*", "--cacert", ca, "--user", &user, &url]),
        _ => {
            (client, vec!["--tls", "--cacert", ca, "-p", port, "--user", READER, "GET", "greeting"])
        }
    };
    let mut command = Command::new(program);
    command.args(arguments).current_dir(sources);
    run(command.env("CGO_ENABLED", "0").env("REDISCLI_AUTH", PASSWORD), None)
}

/// Gives the writer a second password, and then breaks the Secret, which must change nothing.
fn change_users(cluster: &Cluster, ca: &str) -> anyhow::Result<()> {
    let require_both = || {
        let logins = ["AUTH shop old-password", "AUTH shop new-password"];
        let replies = cluster.redis_trusting(Some(ca), &logins)?;
        ensure!(replies == ["OK", "OK"], "{replies:?}");
        Ok(())
    };
    let valid = "shop write old-password new-password\n";
    secrets::apply(&cluster.kubectl, "users", [("users", valid)])?;
    wait::until("both passwords work", SETTLE_TIMEOUT, require_both)?;
    secrets::apply(&cluster.kubectl, "users", [("users", "# No role.\nshop new-password\n")])?;
    wait_invalid_secret(cluster, "Users", &["line 2"])?;
    let copy = secrets::text(&cluster.kubectl, "demo-router-users", "users")?;
    ensure!(copy.contains(valid.trim_end()), "the routers were given {copy:?}");
    require_both()
}

fn replace_client_ca(cluster: &Cluster, old: &str) -> anyhow::Result<()> {
    let log_in = |ca: &str| {
        cluster.with_client_trusting(Some(ca), async |client| {
            client.require("AUTH shop new-password", "OK").await
        })
    };
    let published = |count: usize| {
        wait::until(&format!("demo-ca has {count} certificates"), SETTLE_TIMEOUT, || {
            let ca = cluster.client_ca()?;
            ensure!(tls::certificates(ca.as_bytes())?.len() == count, "{ca}");
            Ok(ca)
        })
    };
    let before = cluster.mounted()?.clients.certificate;
    request(cluster, "prepare-client-ca")?;
    let both = published(2)?;
    log_in(old).context("trusting the old CA, before the activation")?;

    request(cluster, "activate-client-ca")?;
    cluster
        .wait_tls_with("the routers switch", "Required", |it| it.clients.certificate != before)?;
    log_in(&both).context("trusting both CAs")?;
    log_in(&published(1)?).context("trusting the new CA")?;
    ensure!(log_in(old).is_err(), "the routers still use the old CA");
    Ok(())
}
