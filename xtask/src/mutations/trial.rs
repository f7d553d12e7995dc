//! Shell. Runs one check with a planted (deliberate) bug enabled, and reports whether it has caught
//! the bug. Any other failure, such as a crash or another invariant, is not a catch.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, ensure};
use planted::{Bug, VARIABLE};
use serde_json::Value;
use stages::{Build, Options, release, root};

use super::model;
use super::tiers::{Check, Tier};
use crate::simulation;

/// A program that runs longer counts as stuck. Most take seconds, or minutes on a busy machine.
const TIMEOUT: &str = "10m";
/// The exit code of `timeout` for a program that it has ended.
const TIMED_OUT: i32 = 124;
/// About one seed in ten catches most bugs, but a few need a rare race.
const MAX_SEEDS: u64 = 300;
/// Some bugs in leases need a rare combination of faults, lease lengths and clock drift.
const MAX_REPLICATED_SEEDS: u64 = 1_000;
/// A search ends once this many seeds have failed in other ways than the expected one.
const MAX_OTHER_FAILURES: usize = 20;

/// The result of running a check with a planted bug.
pub(crate) enum Outcome {
    /// The expected test or invariant has failed, with this seed if it is the simulation's.
    Caught(Option<u64>),
    /// It has not. These are the failures that occurred instead.
    Missed(Vec<String>),
}

/// Runs checks, and builds each tier when it is first needed.
#[derive(Default)]
pub(crate) struct Trials {
    built: BTreeSet<Tier>,
    /// The test executables of each crate, by the name of its directory.
    tests: BTreeMap<String, Vec<PathBuf>>,
    /// The executables and names of the tests that have passed without a bug.
    passing: BTreeSet<(PathBuf, String)>,
}

impl Trials {
    /// Fails if the check cannot be built or run.
    pub(crate) fn run(&mut self, bug: Bug, check: Check) -> anyhow::Result<Outcome> {
        if self.built.insert(check.tier()) {
            self.build(check.tier())?;
        }
        match check {
            Check::Unit(directory, test) => self.run_test(bug, directory, test),
            Check::Model(scenario, invariant) => run_model(bug, scenario, invariant),
            Check::Simulation(workload, invariant) => {
                search_seeds(bug, invariant, MAX_SEEDS, |seed| simulation::flags(seed, workload))
            }
            Check::Replicated(invariant) => {
                search_seeds(bug, invariant, MAX_REPLICATED_SEEDS, simulation::replicated_flags)
            }
        }
    }

    /// These are the builds of the tiers' own stages, which have the planted bugs compiled in.
    fn build(&mut self, tier: Tier) -> anyhow::Result<()> {
        match tier {
            Tier::Model => run_cargo(&mut model(Options::default())).map(drop),
            Tier::Simulation | Tier::Replicated => simulation::build(Options::default()),
            Tier::Unit => {
                let mut command = Build::Test.tests(Options::default(), &["--tests"]);
                command.args(["--no-run", "--message-format", "json"]);
                let messages = run_cargo(&mut command)?;
                for (directory, program) in messages.lines().filter_map(test_program) {
                    self.tests.entry(directory).or_default().push(program);
                }
                Ok(())
            }
        }
    }

    /// Runs one test. If it is missing or passes, runs all of its crate to show which ones fail.
    fn run_test(&mut self, bug: Bug, directory: &str, test: &str) -> anyhow::Result<Outcome> {
        let programs = self.tests.get(directory);
        let programs = programs.with_context(|| format!("cargo built no tests in {directory}"))?;
        for program in programs {
            let listing = stdout_of(&run_program(program, &["--list", test], None)?);
            let Some(path) = listed_test(&listing, test) else { continue };
            let run = |bug| run_program(program, &["--exact", path], bug).map(|run| run.status);
            // A test that fails because it runs outside Cargo would seem to catch every bug.
            let id = (program.clone(), path.to_owned());
            if !self.passing.contains(&id) && !run(None)?.success() {
                return Ok(Outcome::Missed(vec![format!("{path}, without a planted bug")]));
            }
            self.passing.insert(id);
            if !matches!(run(Some(bug))?.code(), Some(0 | TIMED_OUT)) {
                return Ok(Outcome::Caught(None));
            }
        }
        let mut failures = Vec::new();
        for program in programs {
            let output = run_program(program, &[], Some(bug))?;
            failures.extend(failed_tests(&stdout_of(&output)).map(str::to_owned));
            if !output.status.success() {
                failures.push(format!("{}: {}", program.display(), output.status));
            }
        }
        Ok(Outcome::Missed(failures))
    }
}

fn run_model(bug: Bug, scenario: &str, expected: &str) -> anyhow::Result<Outcome> {
    let output = run_program(&release::program("model"), &[scenario], Some(bug))?;
    let stdout = stdout_of(&output);
    Ok(match stdout.lines().find_map(|line| line.trim().strip_prefix("invariant=")) {
        Some(invariant) if invariant == expected => Outcome::Caught(None),
        Some(invariant) => Outcome::Missed(vec![invariant.to_owned()]),
        None if output.status.success() => Outcome::Missed(Vec::new()),
        None => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            Outcome::Missed(vec![format!("{}: {stderr}", output.status)])
        }
    })
}

/// Looks for a seed that violates the invariant with the bug, and passes without it. Starts with
/// the one that did so last time.
fn search_seeds(
    bug: Bug,
    expected: &str,
    max_seed: u64,
    flags_of: impl Fn(u64) -> String,
) -> anyhow::Result<Outcome> {
    let directory = root().join("target/catching-seeds");
    fs::create_dir_all(&directory)?;
    let file = directory.join(bug.name());
    let last = fs::read_to_string(&file).ok().and_then(|text| text.parse().ok());
    let mut failures = Vec::new();
    for seed in last.into_iter().chain((1..=max_seed).filter(|seed| Some(*seed) != last)) {
        let flags = flags_of(seed);
        let failure = match simulation::run_seed(&flags, Some(bug)) {
            Ok(report) if report.invariant.as_deref() == Some(expected) => {
                if simulation::run_seed(&flags, None).is_ok_and(|run| run.violation.is_none()) {
                    fs::write(&file, seed.to_string())?;
                    return Ok(Outcome::Caught(Some(seed)));
                }
                Some("it fails without a planted bug".to_owned())
            }
            Ok(report) => report.invariant.or(report.violation),
            Err(crash) => Some(crash),
        };
        failures.extend(failure.map(|failure| format!("{flags}: {failure}")));
        if failures.len() == MAX_OTHER_FAILURES {
            break;
        }
    }
    Ok(Outcome::Missed(failures))
}

/// Runs cargo and returns its standard output.
fn run_cargo(cargo: &mut Command) -> anyhow::Result<String> {
    let output = cargo.current_dir(root()).stderr(Stdio::inherit()).output();
    let output = output.context("cannot start cargo")?;
    ensure!(output.status.success(), "the build failed");
    Ok(stdout_of(&output))
}

fn run_program(program: &Path, arguments: &[&str], bug: Option<Bug>) -> anyhow::Result<Output> {
    let mut command = Command::new("timeout");
    command.arg(TIMEOUT).arg(program).args(arguments);
    // Keep the failures that a planted bug causes out of the regression files and snapshots.
    command.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "true").env("INSTA_UPDATE", "no");
    command.env("PROPTEST_MAX_SHRINK_ITERS", "0").env("RUST_BACKTRACE", "0");
    // Outside Cargo, an end-to-end test has to be told where the binary is.
    command.env("RINGKV_BIN", Build::Test.program("ringkv"));
    command.current_dir(root()).env(VARIABLE, bug.map_or("", Bug::name));
    command.output().with_context(|| format!("cannot start {}", program.display()))
}

fn stdout_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns the crate's directory name and the executable, if a cargo JSON message is about tests.
fn test_program(message: &str) -> Option<(String, PathBuf)> {
    let message: Value = serde_json::from_str(message).ok()?;
    let directory =
        Path::new(message["manifest_path"].as_str()?).parent()?.file_name()?.to_str()?;
    let program = message["executable"].as_str()?;
    (message["profile"]["test"] == true).then(|| (directory.to_owned(), program.into()))
}

/// Finds the full path of a test function in the output of `--list`.
fn listed_test<'a>(listing: &'a str, function: &str) -> Option<&'a str> {
    let mut paths = listing.lines().filter_map(|line| line.strip_suffix(": test"));
    paths.find(|path| path.rsplit("::").next() == Some(function))
}

fn failed_tests(output: &str) -> impl Iterator<Item = &str> {
    output.lines().filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_and_executables_are_parsed_from_the_output() {
        let output = "test a::fine ... ok\ntest a::bad ... FAILED\n\ntest result: FAILED\n";
        assert_eq!(Vec::from_iter(failed_tests(output)), ["a::bad"]);
        let listing = "a::not_bad: test\nb::bad: test\n\n2 tests, 0 benchmarks\n";
        assert_eq!(listed_test(listing, "bad"), Some("b::bad"));
        assert_eq!(listed_test(listing, "not"), None);
        let message = r#"{"reason":"compiler-artifact","manifest_path":"/a/x/Cargo.toml",
            "profile":{"test":true},"executable":"/a/target/x-1"}"#;
        assert_eq!(test_program(message), Some(("x".into(), "/a/target/x-1".into())));
        assert_eq!(test_program(&message.replace("true", "false")), None);
        assert_eq!(test_program("   Compiling x v0.1.0 (/a/x)"), None);
    }
}
