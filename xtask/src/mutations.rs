//! Shell. `cargo xtask mutations` tests the tests: it enables one planted bug at a time, and runs
//! the tests that must catch it. A planted bug is a deliberate defect that exists only in tests.

mod tiers;
mod trial;

use std::process::Command;
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use clap::Args;
use clap::builder::PossibleValuesParser;
use planted::Bug;
use stages::{Build, Options, Report, cargo, release};

use tiers::{Check, Tier};
use trial::{Outcome, Trials};

/// The cargo arguments that compile in the planted bugs.
const FEATURE: [&str; 2] = ["--features", "planted/planted"];

/// Enable one planted bug at a time and check that the tests catch it
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Check only this bug; may be repeated
    #[arg(long = "bug", value_name = "NAME", value_parser = names())]
    bugs: Vec<String>,
    /// Run only the checks of these tiers, and build nothing else
    #[arg(long = "tier", value_name = "TIER", value_delimiter = ',')]
    tiers: Vec<Tier>,
}

impl Arguments {
    /// The checks of a bug that the flags select.
    fn checks_of(&self, bug: Bug) -> Vec<Check> {
        if !self.bugs.is_empty() && !self.bugs.iter().any(|name| name == bug.name()) {
            return Vec::new();
        }
        let checks = tiers::required_checks(bug).iter().copied();
        checks.filter(|check| self.tiers.is_empty() || self.tiers.contains(&check.tier())).collect()
    }
}

fn names() -> PossibleValuesParser {
    Bug::ALL.iter().map(|bug| bug.name()).into()
}

/// Runs the checks by unit tests as part of the test suite. They must not be starved, because a
/// missed deadline would count as a catch.
pub(crate) fn stage(report: &mut Report, _: Options) -> anyhow::Result<()> {
    run_tiers(report, vec![Tier::Unit])
}

/// Runs the other checks, which are deterministic.
pub(crate) fn simulated_stage(report: &mut Report, _: Options) -> anyhow::Result<()> {
    run_tiers(report, vec![Tier::Model, Tier::Simulation, Tier::Replicated])
}

fn run_tiers(report: &mut Report, tiers: Vec<Tier>) -> anyhow::Result<()> {
    report.call("every planted bug is caught", || run(&Arguments { bugs: Vec::new(), tiers }))
}

/// Runs the task. Fails if a check misses a bug that it must catch, after running all others.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let mut trials = Trials::default();
    let mut missed = Vec::new();
    for (is_model_only, place) in [(false, "in the product"), (true, "only in the model")] {
        let mut n_tried = 0;
        let mut n_caught = 0;
        for &bug in Bug::ALL.iter().filter(|bug| bug.is_model_only() == is_model_only) {
            let checks = arguments.checks_of(bug);
            if checks.is_empty() {
                continue;
            }
            n_tried += 1;
            if is_caught(&mut trials, bug, &checks)? {
                n_caught += 1;
            } else {
                missed.push(bug.name());
            }
        }
        println!("caught {n_caught} of {n_tried} bugs that are planted {place}\n");
    }
    ensure!(
        missed.is_empty(),
        "not caught as xtask/src/mutations/tiers.rs expects: {}",
        missed.join(", ")
    );
    Ok(())
}

/// Prints the outcome of each check, and returns whether all of them have caught the bug.
fn is_caught(trials: &mut Trials, bug: Bug, checks: &[Check]) -> anyhow::Result<bool> {
    let mut is_caught = true;
    for &check in checks {
        let started = Instant::now();
        match trials.run(bug, check)? {
            Outcome::Caught(seed) => {
                let seed = seed.map_or_else(String::new, |seed| format!(", seed {seed}"));
                println!("{bug}: {check}{seed}, {:.1} s", started.elapsed().as_secs_f64());
            }
            Outcome::Missed(failures) => {
                is_caught = false;
                println!("{bug}: MISSED by {check}; {} other failures", failures.len());
                for failure in failures {
                    println!("    {failure}");
                }
            }
        }
    }
    Ok(is_caught)
}

/// Returns the command that builds the model checker with the planted bugs compiled in.
pub(crate) fn model(options: Options) -> Command {
    let mut command = cargo(options, "build");
    command.args(["-p", "model", "--bin", "model"]).args(FEATURE);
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
