//! Shell. Runs several applications on one cluster, each as a user who is confined to one database.

use std::fs;
use std::process::Command;

use anyhow::ensure;
use e2e::cluster::{ROUTER_THREADS, binary};
use testkit::LocalCluster;

use super::{NODE, PYTEST, PYTHON};
use crate::directory_or_skip;

const USERS: &str = "django write:1 pw-1\ncelery write:2 pw-2\nbullmq write:3 pw-3\n";

#[test]
fn django_celery_and_bullmq_share_a_cluster() -> anyhow::Result<()> {
    let Some(python) = directory_or_skip(PYTHON) else { return Ok(()) };
    let Some(node) = directory_or_skip(NODE) else { return Ok(()) };
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("users"), USERS)?;
    let options = format!("--shards 3 --router-threads {ROUTER_THREADS} --users-file users");
    let mut cluster = LocalCluster::start(&binary()?, directory.path(), &options)?;

    let mut words = PYTEST.split(' ');
    let mut command = Command::new(python.join(words.next().unwrap_or_default()));
    command.args(words).arg("test_confined_users.py").current_dir(&python).env(NODE, node);
    for (database, user) in (1..).zip(["django", "celery", "bullmq"]) {
        let url = format!("redis://{user}:pw-{database}@127.0.0.1:{}/{database}", cluster.resp);
        command.env(format!("{}_URL", user.to_uppercase()), url);
    }
    let output = command.output()?;
    let text = [output.stdout, output.stderr].concat();
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&text));
    cluster.stop()
}

#[test]
fn two_teams_use_the_same_names_with_private_channels() -> anyhow::Result<()> {
    let Some(node) = directory_or_skip(NODE) else { return Ok(()) };
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("users"), "shop write:1 pw-1\nblog write:2 pw-2\n")?;
    let options = format!("--shards 3 --router-threads {ROUTER_THREADS} --users-file users");
    let mut cluster = LocalCluster::start(&binary()?, directory.path(), &options)?;

    let mut command = Command::new(node.join("node/bin/node"));
    command.args(["--test", "--test-force-exit", "--test-timeout", "120000"]);
    command.arg("private_channels.test.mjs").current_dir(&node);
    for (database, user) in (1..).zip(["shop", "blog"]) {
        let url = format!("redis://{user}:pw-{database}@127.0.0.1:{}/{database}", cluster.resp);
        command.env(format!("{}_URL", user.to_uppercase()), url);
    }
    let output = command.output()?;
    let text = [output.stdout, output.stderr].concat();
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&text));
    cluster.stop()
}
