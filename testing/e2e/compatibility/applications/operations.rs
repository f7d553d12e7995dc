//! Shell. Runs Vault's Redis plugin and `redis_exporter` against a cluster with users.

use std::fs;
use std::process::Command;

use anyhow::ensure;
use e2e::cluster::{ROUTER_THREADS, binary};
use testkit::LocalCluster;

use crate::directory_or_skip;

const USERS: &str = "admin admin pw-admin\nmonitor monitor pw-monitor\n";

#[test]
fn vault_issues_and_revokes_logins() -> anyhow::Result<()> {
    run("TestVault")
}

#[test]
fn redis_exporter_gets_all_its_metrics_as_monitor() -> anyhow::Result<()> {
    run("TestExporter")
}

/// Runs the Go tests whose names start with `prefix`.
fn run(prefix: &str) -> anyhow::Result<()> {
    let Some(built) = directory_or_skip("RINGKV_GO_OPERATIONS") else { return Ok(()) };
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("users"), USERS)?;
    // The exporter has metrics of the slow log's last entry only if there is one.
    let options = format!(
        "--shards 3 --router-threads {ROUTER_THREADS} --users-file users \
         --slowlog-log-slower-than 0"
    );
    let mut cluster = LocalCluster::start(&binary()?, directory.path(), &options)?;
    let output = Command::new(built.join("operations.test"))
        .args(["-test.v", "-test.timeout", "180s", "-test.run", prefix])
        .env("RINGKV_ADDRESS", format!("127.0.0.1:{}", cluster.resp))
        .output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success() && text.contains("--- PASS"), "{text}");
    cluster.stop()
}
