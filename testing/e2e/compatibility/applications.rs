//! Shell. Runs unmodified third-party applications and client libraries against ringkv.

use std::process::Command;

use anyhow::{Context, ensure};

use crate::{against_colocated, directory_or_skip};

mod many_jobs;

/// Environment variable for the directory of the tests whose libraries come from Debian.
const DEBIAN: &str = "RINGKV_DEBIAN_APPLICATIONS";
const NODE: &str = "RINGKV_NODE_APPLICATIONS";
const PYTHON: &str = "RINGKV_PYTHON_APPLICATIONS";
/// The database that `RINGKV_COLOCATED_URL` names.
const COLOCATED: u8 = 5;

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
fn celery() -> anyhow::Result<()> {
    pytest("test_celery.py")
}

#[test]
fn rq() -> anyhow::Result<()> {
    pytest("test_rq.py")
}

#[test]
fn django_channels() -> anyhow::Result<()> {
    pytest("test_channels.py")
}

#[test]
fn bullmq() -> anyhow::Result<()> {
    node_test("bullmq.test.mjs")
}

#[test]
fn bullmq_removes_large_backlogs() -> anyhow::Result<()> {
    run(NODE, "node/bin/node --test --test-force-exit --test-timeout 900000 backlog.test.mjs")
}

#[test]
fn socket_io() -> anyhow::Result<()> {
    node_test("socket_io.test.mjs")
}

#[test]
fn sidekiq() -> anyhow::Result<()> {
    run(DEBIAN, "/usr/bin/timeout 300 ruby sidekiq_test.rb")
}

fn pytest(file: &str) -> anyhow::Result<()> {
    run(PYTHON, &format!("venv/bin/python -m pytest -q --timeout 120 {file}"))
}

fn node_test(file: &str) -> anyhow::Result<()> {
    run(NODE, &format!("node/bin/node --test --test-force-exit --test-timeout 120000 {file}"))
}

/// Runs a command against a cluster's router, in the directory that `variable` names.
fn run(variable: &str, command: &str) -> anyhow::Result<()> {
    let Some(directory) = directory_or_skip(variable) else { return Ok(()) };
    let mut words = command.split(' ');
    let program = directory.join(words.next().unwrap_or_default());
    against_colocated(&[COLOCATED], async |address| {
        let output = Command::new(&program)
            .args(words)
            .env("RINGKV_URL", format!("redis://{address}"))
            .env("RINGKV_COLOCATED_URL", format!("redis://{address}/{COLOCATED}"))
            .current_dir(&directory)
            .output()
            .with_context(|| program.display().to_string())?;
        let text = [output.stdout, output.stderr].concat();
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&text));
        Ok(())
    })
}
