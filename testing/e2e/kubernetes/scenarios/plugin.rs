//! Shell. Every command of `kubectl ringkv` runs against a cluster with a password and TLS, in a
//! namespace and a context that are not the current ones.

mod installation;
mod restricted_default;

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use e2e::http;
use serde_json::{Value, json};
use tls::Authority;

use self::installation::{Plugin, require_parts};
use super::small;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::kubectl::run;
use crate::harness::namespace::scenario;
use crate::harness::{secrets, wait};

const HOT_KEY: &str = "the-name-of-the-hot-key";
const VALUE: &str = "the-value-of-the-hot-key";
const READER_PASSWORD: &str = "the-password-of-the-reader";
const LITERAL: &str = "the-value-of-a-variable";
/// Time for a change to reach a router.
const ROUTER_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn the_kubectl_plugin_runs_every_command() -> anyhow::Result<()> {
    scenario("plugin", |namespace| {
        let users = format!("reports read {READER_PASSWORD}\n");
        secrets::apply(&namespace.kubectl, "users", [("users", users)])?;
        let mut spec = small(2);
        spec["router"] = json!({ "replicas": 2, "env": [{ "name": "A", "value": LITERAL }] });
        spec["tls"] = json!({});
        spec["auth"] = json!({ "usersSecret": "users" });
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        cluster.wait_routers()?;
        cluster.wait_tls("Required")?;
        let plugin = Plugin::install(namespace)?;

        cli(&plugin)?;
        status_and_plan(&plugin, &namespace.name)?;
        without_access_to_secrets(&plugin, &cluster)?;
        backup(&plugin, &cluster)?;
        restore(&plugin, &cluster)?;
        report(&plugin, &cluster)?;
        console(&plugin, &cluster)?;
        client_certificates(&plugin, &cluster)
    })
}

fn cli(plugin: &Plugin) -> anyhow::Result<()> {
    let set = run(&mut plugin.command(&format!("cli -- -x SET {HOT_KEY}")), Some(VALUE))?;
    ensure!(set.succeeded && set.stdout == "OK\n", "{set:#?}");
    plugin.succeeds(&format!("cli kvcluster/demo -- GET {HOT_KEY}"), &[VALUE])?;
    let status = plugin.command(&format!("cli -- -e INCR {HOT_KEY}")).output()?.status;
    ensure!(status.code() == Some(1), "redis-cli -e ended with {status}");
    Ok(())
}

fn status_and_plan(plugin: &Plugin, namespace: &str) -> anyhow::Result<()> {
    let title = format!("kvcluster/demo in namespace {namespace}");
    plugin.succeeds("status", &[&title, "certificate expiry", "demo-1", "2 shards, 1 key"])?;
    let status = plugin.json(&format!("status --context=elsewhere -n {namespace} demo -o json"))?;
    let is_complete =
        status["servers"][1]["ready"] == true && status["kvcluster"]["status"]["ready"] == "2/2";
    ensure!(is_complete, "{status:#}");
    plugin
        .fails("status other", &["no KvCluster other", &format!("demo --namespace {namespace}")])?;

    let plan = plugin.succeeds("plan --replicas 3", &["from 2 to 3 shards, add demo-2"])?;
    let mut command = plan.lines().last().unwrap_or_default().split_whitespace();
    ensure!(command.next() == Some("kubectl"), "{plan}");
    let scaled = run(plugin.kubectl().args(command).arg("--dry-run=server"), None)?;
    ensure!(scaled.succeeded && scaled.stdout.contains("demo scaled"), "{plan}{scaled:#?}");

    let line = ["__complete", "ringkv", "status", "--context=plugin", "d"];
    wait::until("the cluster's name is completed", ROUTER_TIMEOUT, || {
        require_parts(&run(plugin.kubectl().args(line), None)?.stdout, &["demo\n:4"])
    })
}

/// Uses exactly the permissions that docs/operate/kubectl-plugin.md lists.
fn without_access_to_secrets(plugin: &Plugin, cluster: &Cluster) -> anyhow::Result<()> {
    fn rule(group: &str, resource: &str, verbs: [&str; 2]) -> Value {
        json!({ "apiGroups": [group], "resources": [resource], "verbs": verbs })
    }
    cluster.kubectl.apply(&json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "Role",
        "metadata": { "name": "plugin" },
        "rules": [
            rule("ringkv.dev", "kvclusters", ["get", "list"]),
            rule("", "pods", ["get", "list"]),
            rule("", "pods/portforward", ["get", "create"]),
        ],
    }))?;
    cluster.kubectl.run(&["create", "rolebinding", "plugin", "--role=plugin", "--user=ann"])?;
    plugin.write("ca.crt", &cluster.client_ca()?)?;
    plugin.write("password", READER_PASSWORD)?;
    let reader = "--as=ann --ca-file=ca.crt --user=reports --password-file=password";
    wait::until("the role applies", ROUTER_TIMEOUT, || {
        plugin.succeeds(&format!("status {reader}"), &["1 key"])
    })?;
    plugin.succeeds(&format!("cli {reader} -- DEL {HOT_KEY}"), &["NOPERM"])?;
    let forbidden = r#"cannot get resource "secrets""#;
    plugin.fails("status --as=ann", &["as the operator last saw it", forbidden, "--ca-file"])?;
    plugin.fails("plan --replicas=3 --password-file=password", &["refused the login"])?;

    plugin.succeeds("report --as=ann --file=partial.tar.gz", &["missing.txt"])?;
    let missing = unpack(plugin, "partial.tar.gz", "*/missing.txt")?;
    require_parts(&missing, &["status.json: ", "jobs.json: ", "pods/log", "operator: "])
}

fn backup(plugin: &Plugin, cluster: &Cluster) -> anyhow::Result<()> {
    plugin.fails("backup", &["no backup destination", "location:"])?;
    let size = json!({ "requests": { "storage": "256Mi" } });
    cluster.kubectl.apply(&json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": { "name": "saved" },
        "spec": { "accessModes": ["ReadWriteOnce"], "resources": size },
    }))?;
    let backup =
        json!({ "location": "/a", "volumeClaim": "saved", "schedule": "@daily", "suspend": true });
    cluster.patch_spec(&json!({ "backup": backup }))?;
    let cron_job = || cluster.kubectl.get(&["cronjob", "demo-backup"]);
    wait::until("the CronJob exists", SETTLE_TIMEOUT, cron_job)?;
    let output = plugin.succeeds("backup", &["created backup ", "succeeded: 1 key"])?;
    let is_recorded = |it: &Value| {
        it["status"]["backup"]["lastSuccess"]["id"].as_str().is_some_and(|id| output.contains(id))
    };
    cluster.wait("the status has the backup", SETTLE_TIMEOUT, is_recorded).map(drop)
}

/// Brings one key back from the archive. Kubernetes would expand its name if it were not escaped.
fn restore(plugin: &Plugin, cluster: &Cluster) -> anyhow::Result<()> {
    let key = format!("{HOT_KEY}$(TMPDIR)$$");
    plugin.succeeds(&format!("cli -- MSET {key} {VALUE} changed old deleted old"), &["OK"])?;
    cluster.patch_spec(&json!({ "backup": { "continuous": true, "intervalSeconds": 2 } }))?;
    cluster.wait("there is a restore point", SETTLE_TIMEOUT, |it| {
        it["status"]["backup"]["archive"]["restorableTime"].is_string()
    })?;
    plugin.succeeds(&format!("cli -- DEL {key} deleted"), &["2"])?;
    plugin.succeeds("cli -- SET changed new", &["OK"])?;
    let command = wait::until("the deletion is archived", SETTLE_TIMEOUT, || {
        let history = plugin.json(&format!("history --key {key} --json"))?;
        let command = history["archives"][0]["restore_command"].as_str();
        command.map(str::to_owned).with_context(|| history.to_string())
    })?;
    let line = command.strip_prefix("kubectl ringkv ").with_context(|| command.clone())?;
    plugin
        .succeeds(&line.replace('\'', ""), &["restored the point", "succeeded: 1 key written"])?;
    let values = plugin.succeeds(&format!("cli -- MGET {key} changed deleted"), &[])?;
    ensure!(values == format!("{VALUE}\nnew\n\n"), "{values:?}");
    ensure!(plugin.json("restore --attach --json")?["written"] == 1, "another result");
    plugin.fails("restore --at latest", &["the restore failed", "not empty"])?;
    plugin.succeeds(&format!("cli -- DEL {key} changed"), &["2"])?;
    cluster.patch_spec(&json!({ "backup": { "continuous": false } }))?;
    wait::until("the archiver is gone", SETTLE_TIMEOUT, || {
        ensure!(cluster.pods("archiver")?.is_empty(), "it still has a pod");
        Ok(())
    })
}

fn report(plugin: &Plugin, cluster: &Cluster) -> anyhow::Result<()> {
    let mut load = plugin.spawn("cli -- --pipe")?;
    let mut input = load.0.stdin.take().context("no standard input")?;
    let reads = format!("GET {HOT_KEY}\r\n").repeat(100);
    // Sends 5,000 commands per second until redis-cli exits.
    thread::spawn(move || {
        while input.write_all(reads.as_bytes()).is_ok() {
            thread::sleep(Duration::from_millis(20));
        }
    });
    wait::until("the key is hot", ROUTER_TIMEOUT, || plugin.succeeds("status", &[HOT_KEY]))?;
    let mut attempt = 0;
    let file = wait::until("a report has a hot key", ROUTER_TIMEOUT, || {
        attempt += 1;
        let file = format!("report-{attempt}.tar.gz");
        plugin.succeeds(&format!("report --file={file}"), &[&file])?;
        let status: Value = serde_json::from_str(&unpack(plugin, &file, "*/status.json")?)?;
        ensure!(status["hot_keys"][0]["key"] == "[redacted]", "{status:#}");
        Ok(file)
    })?;
    load.interrupt()?;
    plugin.fails(&format!("report --file={file}"), &["exists"])?;
    let mode = fs::metadata(plugin.path(&file))?.permissions().mode();
    ensure!(mode & 0o777 == 0o600, "the mode is {mode:o}");

    for (files, part) in [
        ("*/versions.txt", "Server Version"),
        ("*/kvcluster.json", "usersSecret"),
        ("*/persistentvolumeclaims.json", "data-demo-1"),
        ("*/jobs.json", "demo-backup-"),
        ("*/events.json", "demo-0"),
        ("*/pods/demo-0/current.log", "listening"),
        ("*/pods/demo-0/metrics.txt", "ringkv_keys"),
        ("*/pods/demo-router-*/metrics.txt", "ringkv_router_"),
        ("*/operator/*/current.log", "INFO"),
    ] {
        require_parts(&unpack(plugin, &file, files)?, &[part]).context(files)?;
    }
    let contents = unpack(plugin, &file, "*")?;
    let mut forbidden = [HOT_KEY, VALUE, READER_PASSWORD, LITERAL, "PRIVATE KEY", "last-applied"]
        .map(str::to_owned)
        .to_vec();
    for (name, key) in [
        ("demo-auth", "password"),
        ("demo-user-ringkv-operator", "password"),
        ("demo-internal", "token"),
        ("demo-internal-tls", "tls.key"),
        ("demo-router-tls", "tls.key"),
    ] {
        let secret = secrets::text(&cluster.kubectl, name, key)?;
        forbidden.push(BASE64_STANDARD.encode(&secret));
        forbidden.extend(secret.lines().filter(|line| line.len() >= 16).map(str::to_owned));
    }
    let leak = contents.lines().find(|line| forbidden.iter().any(|it| line.contains(it)));
    ensure!(leak.is_none(), "the report contains {leak:?}");
    Ok(())
}

/// Returns the contents of the files in an archive that match a pattern.
fn unpack(plugin: &Plugin, archive: &str, pattern: &str) -> anyhow::Result<String> {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--to-stdout", "--wildcards", "--file"]).arg(plugin.path(archive));
    let output = run(tar.arg(pattern), None)?;
    ensure!(output.succeeded, "{}", output.stderr);
    Ok(output.stdout)
}

fn console(plugin: &Plugin, cluster: &Cluster) -> anyhow::Result<()> {
    let mut console = plugin.spawn("console")?;
    let url = console.first_line()?;
    let parts = url.strip_prefix("http://").and_then(|rest| rest.split_once("/#token="));
    let (address, token) = parts.with_context(|| format!("the console printed {url:?}"))?;
    let login = format!("authorization: Bearer {token}\r\n");
    let request = |method: &str, path: &str, headers: &str| {
        e2e::scenario(http::request(address, method, path, headers, b""))
    };
    let page = request("GET", "/", "")?;
    ensure!(page.status == 200 && page.header("content-security-policy").is_some(), "{page:?}");
    for (method, path, headers, expected) in [
        ("GET", "/console/main.js", "", 200),
        ("GET", "/locate?key=a&database=0", &*login, 200),
        ("GET", "/overview", "", 403),
        ("GET", "/kv/a", &*login, 404),
        ("POST", "/scale", &*login, 405),
    ] {
        let response = request(method, path, headers)?;
        ensure!(response.status == expected, "{method} {path}: {}", response.text());
    }

    let router = || -> anyhow::Result<String> {
        let overview: Value = request("GET", "/overview", &login)?.json()?;
        Ok(overview["router"]["name"].as_str().context("the router has no name")?.to_owned())
    };
    let first = router()?;
    cluster.kubectl.run(&["delete", "pod", &first, "--now"])?;
    wait::until("another router serves the console", ROUTER_TIMEOUT, || {
        ensure!(router()? != first, "it is still {first}");
        Ok(())
    })?;
    console.interrupt()
}

fn client_certificates(plugin: &Plugin, cluster: &Cluster) -> anyhow::Result<()> {
    let validity = super::tls::valid_for(3_600)?;
    let authority = Authority::generate("own", validity)?;
    let [router, client] =
        ["*.example.org", "ann"].map(|name| authority.issue(&[name.to_owned()], validity));
    let (router, client, ca) = (router?, client?, authority.certificate_pem());
    let files = [("tls.crt", &*router.certificate), ("tls.key", &*router.key), ("ca.crt", &*ca)];
    secrets::apply(&cluster.kubectl, "own", files)?;
    let clients = json!({ "secretName": "own", "clientCaSecret": "own" });
    cluster.patch_spec(&json!({ "tls": { "clients": clients } }))?;
    cluster.wait_tls_with("the routers have the certificate", "Required", |mounted| {
        !mounted.clients.client_ca.is_empty()
    })?;

    plugin.fails("cli -- PING", &["--client-cert-file"])?;
    plugin.write("ann.crt", &client.certificate)?;
    plugin.write("ann.key", &client.key)?;
    let identity = "--client-cert-file=ann.crt --client-key-file=ann.key";
    wait::until("the client certificate works", ROUTER_TIMEOUT, || {
        plugin.succeeds(&format!("status {identity}"), &["1 key"])?;
        plugin.succeeds(&format!("cli {identity} -- PING"), &["PONG"]).map(drop)
    })
}
