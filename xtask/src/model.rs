//! Shell. `cargo xtask model` builds and runs the protocol's model checker, `testing/model`.

use std::process::Command;

use stages::{Options, Report, release};

use crate::mutations;

/// Checks every scenario as part of the test suite.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    check(report, options, &[])
}

/// Runs the model checker with the given flags and scenario names.
pub(crate) fn run(arguments: &[String], options: Options) -> anyhow::Result<()> {
    check(&mut Report::default(), options, arguments)
}

fn check(report: &mut Report, options: Options, arguments: &[String]) -> anyhow::Result<()> {
    report.run("build of the model", &mut mutations::model(options))?;
    report.run("model checking", Command::new(release::program("model")).args(arguments))
}
