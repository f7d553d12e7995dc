//! Shell. Runs unmodified third-party applications and client libraries against ringkv.

use std::process::Command;

use anyhow::{Context, ensure};

use crate::{against_router, directory_or_skip};

/// Environment variable for the directory of the tests whose libraries come from Debian.
const DEBIAN: &str = "RINGKV_DEBIAN_APPLICATIONS";

#[test]
fn python_applications() -> anyhow::Result<()> {
    run(
        "RINGKV_PYTHON_APPLICATIONS",
        "venv/bin/python -m pytest -q --timeout 60 test_applications.py",
    )
}

#[test]
fn node_applications() -> anyhow::Result<()> {
    let command =
        "node/bin/node --test --test-force-exit --test-timeout 60000 applications.test.mjs";
    run("RINGKV_NODE_APPLICATIONS", command)
}

#[test]
fn go_applications() -> anyhow::Result<()> {
    run("RINGKV_GO_APPLICATIONS", "./applications.test -test.timeout 60s")
}

#[test]
fn ruby_applications() -> anyhow::Result<()> {
    run(DEBIAN, "/usr/bin/timeout 60 ruby applications_test.rb")
}

#[test]
fn php_applications() -> anyhow::Result<()> {
    run(DEBIAN, "/usr/bin/timeout 60 php applications.php")
}

/// Runs a command against a cluster's router, in the directory that `variable` names.
fn run(variable: &str, command: &str) -> anyhow::Result<()> {
    let Some(directory) = directory_or_skip(variable)? else { return Ok(()) };
    let mut words = command.split(' ');
    let program = directory.join(words.next().unwrap_or_default());
    against_router(async |address| {
        let output = Command::new(&program)
            .args(words)
            .env("RINGKV_URL", format!("redis://{address}"))
            .current_dir(&directory)
            .output()
            .with_context(|| program.display().to_string())?;
        let text = [output.stdout, output.stderr].concat();
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&text));
        Ok(())
    })
}
