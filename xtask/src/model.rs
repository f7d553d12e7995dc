//! Shell. `cargo xtask model` builds and runs the protocol's model checker, `testing/model`.

use std::process::Command;

use anyhow::ensure;
use stages::{Options, Report, release, root};

use crate::planted;

/// Checks every scenario as part of the test suite.
pub(crate) fn stages(report: &mut Report, options: Options) -> anyhow::Result<()> {
    report.run("model: build", &mut planted::model(options))?;
    report.run("model: every scenario", &mut Command::new(release::program("model")))
}

/// Runs the model checker with the given flags and scenario names.
pub(crate) fn run(flags: &[String]) -> anyhow::Result<()> {
    let built = planted::model(Options::default()).current_dir(root()).status()?;
    ensure!(built.success(), "the model does not build");
    let searched = Command::new(release::program("model")).args(flags).status()?;
    ensure!(searched.success(), "the model checker found a violation or did not finish");
    Ok(())
}
