//! Shell. `cargo xtask mutations` tests the tests: it enables one planted bug at a time, and runs
//! the tests that must catch it. A planted bug is a deliberate defect that exists only in tests.

mod tiers;
mod trial;

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Context, bail, ensure};
use clap::Args;
use clap::builder::PossibleValuesParser;
use planted::Bug;
use stages::{Build, Options, Report, cargo, release};

use trial::TierResult;

/// The cargo arguments that compile in the planted bugs.
const FEATURE: [&str; 2] = ["--features", "planted/planted"];

/// Enable one planted bug at a time and check that the tests catch it
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Check only this bug; may be repeated
    #[arg(long = "bug", value_name = "NAME", value_parser = names())]
    bugs: Vec<String>,
}

fn names() -> PossibleValuesParser {
    Bug::ALL.iter().map(|bug| bug.name()).into()
}

/// Checks every planted bug as part of the test suite.
pub(crate) fn stage(report: &mut Report, _: Options) -> anyhow::Result<()> {
    report.call("every planted bug is caught", || run(&Arguments { bugs: Vec::new() }))
}

/// Runs the task. Fails if a tier misses a bug that it must catch.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let Arguments { bugs } = arguments;
    let (mut built, mut missed) = (BTreeMap::new(), Vec::new());
    let is_chosen = |bug: &&Bug| bugs.is_empty() || bugs.iter().any(|name| name == bug.name());
    for bug in Bug::ALL.iter().filter(is_chosen) {
        for tier in tiers::required_tiers(*bug) {
            if !built.contains_key(tier) {
                let programs = trial::build(*tier)?;
                trial::require_pass(*tier, &programs)?;
                built.insert(*tier, programs);
            }
            let outcome = trial::run(*tier, &built[tier], Some(*bug))?;
            println!("{bug}, {tier}: {outcome}");
            if !matches!(outcome, TierResult::Caught { .. }) {
                missed.push(format!("{bug} by {tier}"));
            }
        }
    }
    ensure!(missed.is_empty(), "not caught: {}", missed.join(", "));
    Ok(())
}

/// Returns the command that builds the model checker with the planted bugs compiled in.
pub(crate) fn model(options: Options) -> Command {
    let mut command = cargo(options, "build");
    command.args(release::PACKAGES).args(["-p", "model", "--bin", "model"]).args(FEATURE);
    release::release(&mut command);
    command
}

/// Fails if the `ringkv` binary of this build contains the planted bugs.
pub(crate) fn require_absence(build: Build) -> anyhow::Result<()> {
    let program = build.program("ringkv");
    let bytes =
        std::fs::read(&program).with_context(|| format!("cannot read {}", program.display()))?;
    let variable = planted::VARIABLE.as_bytes();
    if bytes.windows(variable.len()).any(|window| window == variable) {
        bail!("{} was built with planted bugs", program.display());
    }
    println!("none in {}", program.display());
    Ok(())
}
