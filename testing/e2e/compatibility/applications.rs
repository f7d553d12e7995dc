//! Shell. Runs unmodified third-party applications and client libraries against ringkv. They get
//! only a URL.

use std::process::Command;

use anyhow::{Context, ensure};
use e2e::cluster::{LocalCluster, Options};
use e2e::scenario;

use crate::{Target, directory_or_skip};

mod confined_users;
mod failovers;
mod many_jobs;
mod operations;
mod several_routers;

/// Environment variable for the directory of the tests whose libraries come from Debian.
const DEBIAN: &str = "RINGKV_DEBIAN_APPLICATIONS";
const NODE: &str = "RINGKV_NODE_APPLICATIONS";
const PYTHON: &str = "RINGKV_PYTHON_APPLICATIONS";
const PYTEST: &str = "venv/bin/python -m pytest -q --timeout 120";

#[test]
fn python_applications() -> anyhow::Result<()> {
    pytest("test_applications.py")
}

#[test]
fn node_applications() -> anyhow::Result<()> {
    node_test("applications.test.mjs")
}

#[test]
fn go_applications() -> anyhow::Result<()> {
    run("RINGKV_GO_APPLICATIONS", "./applications.test -test.timeout 180s")
}

#[test]
fn ruby_applications() -> anyhow::Result<()> {
    run(DEBIAN, "/usr/bin/timeout 60 ruby applications_test.rb")
}

#[test]
fn php_applications() -> anyhow::Result<()> {
    run(DEBIAN, "/usr/bin/timeout 60 php applications.php")
}

#[test]
fn python_clients() -> anyhow::Result<()> {
    pytest("test_clients.py")
}

#[test]
fn node_clients() -> anyhow::Result<()> {
    node_test("clients.test.mjs")
}

#[test]
fn java_clients_in_cluster_and_sentinel_modes() -> anyhow::Result<()> {
    java("DiscoveryTest")
}

#[test]
fn java_libraries_that_need_redis_7_4() -> anyhow::Result<()> {
    java("FeaturesTest")
}

#[test]
fn celery() -> anyhow::Result<()> {
    pytest("test_celery.py")
}

#[test]
fn rq() -> anyhow::Result<()> {
    pytest("test_rq.py")
}

/// The flush calls `KEYS` in a script.
#[test]
fn django_channels_flushes_a_colocated_database() -> anyhow::Result<()> {
    run_against(Target::Colocated, PYTHON, &format!("{PYTEST} test_channels.py::test_flush"))
}

#[test]
fn bullmq() -> anyhow::Result<()> {
    node_test("bullmq.test.mjs")
}

#[test]
fn bullmq_removes_large_backlogs() -> anyhow::Result<()> {
    remove_backlogs(Target::Sharded, 10_000)
}

#[test]
fn bullmq_removes_large_backlogs_in_a_colocated_database() -> anyhow::Result<()> {
    remove_backlogs(Target::Colocated, 100_000)
}

#[test]
fn bulk_jobs_of_bull_and_bullmq() -> anyhow::Result<()> {
    node_test("bulk.test.mjs")
}

#[test]
fn bulk_jobs_of_rq_celery_and_dramatiq() -> anyhow::Result<()> {
    run(PYTHON, &format!("{PYTEST} --timeout 600 test_bulk.py"))
}

#[test]
fn bulk_jobs_of_sidekiq() -> anyhow::Result<()> {
    run(DEBIAN, "/usr/bin/timeout 120 ruby sidekiq_bulk_test.rb")
}

#[test]
fn json_in_crawlee() -> anyhow::Result<()> {
    pytest("test_crawlee.py")
}

#[test]
fn socket_io() -> anyhow::Result<()> {
    node_test("socket_io.test.mjs")
}

#[test]
fn hocuspocus_stores_documents_outside_database_0() -> anyhow::Result<()> {
    node_test("hocuspocus.test.mjs")
}

#[test]
fn sidekiq() -> anyhow::Result<()> {
    run(DEBIAN, "/usr/bin/timeout 300 ruby sidekiq_test.rb")
}

#[test]
fn django_cacheops() -> anyhow::Result<()> {
    // It expects an `AttributeError` where Python's pickle now raises a `PicklingError`.
    let outdated = "tests/tests.py::IssueTests::test_385";
    let command = format!("{PYTEST} --ds cacheops_settings --deselect {outdated} tests");
    run("RINGKV_DJANGO_CACHEOPS", &command)
}

#[test]
fn redisson() -> anyhow::Result<()> {
    java("RedissonTest")
}

fn remove_backlogs(target: Target, jobs: u32) -> anyhow::Result<()> {
    let test = "node/bin/node --test --test-force-exit --test-timeout 900000 backlog.test.mjs";
    run_against(target, NODE, &format!("/usr/bin/env RINGKV_BACKLOG={jobs} {test}"))
}

fn pytest(file: &str) -> anyhow::Result<()> {
    run(PYTHON, &format!("{PYTEST} {file}"))
}

fn java(class: &str) -> anyhow::Result<()> {
    let command = format!("/usr/bin/timeout 300 ./java -cp .:target/dependency/* {class}");
    run("RINGKV_JAVA_APPLICATIONS", &command)
}

fn node_test(file: &str) -> anyhow::Result<()> {
    run(NODE, &format!("node/bin/node --test --test-force-exit --test-timeout 120000 {file}"))
}

fn run(variable: &str, command: &str) -> anyhow::Result<()> {
    run_against(Target::Sharded, variable, command)
}

/// The target's options, with the durability that ringkv has by default.
fn durable(target: Target) -> Options {
    Options { durability: "always", ..target.options() }
}

/// Runs a command against a cluster's router, in the directory that `variable` names.
fn run_against(target: Target, variable: &str, command: &str) -> anyhow::Result<()> {
    let Some(directory) = directory_or_skip(variable) else { return Ok(()) };
    let mut words = command.split(' ');
    let program = directory.join(words.next().unwrap_or_default());
    scenario(async {
        let mut cluster = LocalCluster::start(durable(target)).await?;
        let output = Command::new(&program)
            .args(words)
            .env("RINGKV_URL", format!("redis://{}", cluster.resp))
            .current_dir(&directory)
            .output()
            .with_context(|| program.display().to_string())?;
        let text = [output.stdout, output.stderr].concat();
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&text));
        cluster.stop().await
    })
}
