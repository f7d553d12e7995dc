//! Shell. Runs the Helm CLI.

use anyhow::ensure;

use super::kubectl::{CommandOutput, run};
use super::settings::{Settings, root};

/// Runs Helm in the repository root and returns its output, even if it fails.
pub(crate) fn output(settings: &Settings, arguments: &[&str]) -> anyhow::Result<CommandOutput> {
    run(settings.command(&settings.helm).args(arguments).current_dir(root()), None)
}

/// Runs Helm and returns its stdout. Fails if Helm does.
pub(crate) fn helm(settings: &Settings, arguments: &[&str]) -> anyhow::Result<String> {
    let outcome = output(settings, arguments)?;
    let line = arguments.join(" ");
    ensure!(outcome.succeeded, "helm {line}: {}{}", outcome.stdout, outcome.stderr);
    Ok(outcome.stdout)
}
