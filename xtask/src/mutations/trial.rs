//! Shell. Runs one tier (a group of tests) with one planted (deliberate) bug enabled, and reports
//! whether a test caught the bug.

use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use planted::{Bug, VARIABLE};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use stages::{Build, Options, release, root};

use super::model;
use super::tiers::Tier;
use crate::simulation;

/// A tier that runs longer counts as stuck. Most take seconds, or minutes on a busy machine.
const TIME_LIMIT: Duration = Duration::from_mins(20);
/// About one seed in ten catches the bugs that the simulation must catch.
const MAX_SEEDS: u64 = 100;
/// Some bugs in leases need a rare combination of faults, lease lengths and clock drift.
const MAX_REPLICATED_SEEDS: u64 = 1_000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The exit code of the model checker if it is given an unknown scenario.
const USAGE_ERROR: i32 = 2;

/// The result of running a tier with a planted bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TierResult {
    /// No test caught the bug.
    Missed,
    /// A test caught the bug. `test` is its name, or the exit status if the output names none.
    Caught { after: Duration, test: String },
    /// The tier exceeded its time limit.
    TimedOut,
}

impl fmt::Display for TierResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missed => f.write_str("-"),
            Self::TimedOut => f.write_str("timed out"),
            Self::Caught { after, test } => write!(f, "{:.1} s (`{test}`)", after.as_secs_f64()),
        }
    }
}

/// Builds a tier's executables with the planted bugs compiled in, and returns their paths.
pub(crate) fn build(tier: Tier) -> anyhow::Result<Vec<PathBuf>> {
    println!("\n==> build of {tier}");
    let (directory, _) = tier.directory_and_filter();
    if let Tier::ModelCheck(_) = tier {
        run_cargo(&mut model(Options::default()))?;
        return Ok(vec![release::program(directory)]);
    }
    if let Tier::Simulation(_) | Tier::ReplicatedSimulation = tier {
        simulation::build(Options::default())?;
        return Ok(vec![simulation::program()]);
    }
    let mut command = Build::Test.tests(Options::default(), &["--tests"]);
    command.args(["--no-run", "--message-format", "json"]);
    let messages = run_cargo(&mut command)?;
    let programs = messages.lines().filter_map(|line| test_program(line, directory));
    let programs: Vec<PathBuf> = programs.collect();
    ensure!(!programs.is_empty(), "cargo built no tests for {tier}");
    Ok(programs)
}

/// Runs cargo and returns its standard output.
fn run_cargo(cargo: &mut Command) -> anyhow::Result<String> {
    let output = cargo.current_dir(root()).stderr(Stdio::inherit()).output();
    let output = output.context("cannot start cargo")?;
    ensure!(output.status.success(), "the build failed");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the executable in a cargo JSON message, if it has the tests of the crate in `directory`.
fn test_program(message: &str, directory: &str) -> Option<PathBuf> {
    let message: Value = serde_json::from_str(message).ok()?;
    let manifest = Path::new(message["manifest_path"].as_str()?);
    let is_of_tier = manifest.parent()?.file_name()? == directory;
    let is_test = message["profile"]["test"] == true;
    let program = message["executable"].as_str()?;
    (is_of_tier && is_test).then(|| program.into())
}

/// Checks that unit tests pass without a bug. They run outside Cargo here, and one that fails for
/// that reason would seem to catch every bug. The other tiers run just as in their own stages.
pub(crate) fn require_pass(tier: Tier, programs: &[PathBuf]) -> anyhow::Result<()> {
    if let Tier::Unit(_) = tier {
        let result = run(tier, programs, None)?;
        ensure!(result == TierResult::Missed, "{tier} fails without a planted bug: {result}");
    }
    Ok(())
}

/// Runs a tier's executables with the bug enabled, if any, and stops at the first test failure.
pub(crate) fn run(
    tier: Tier,
    programs: &[PathBuf],
    bug: Option<Bug>,
) -> anyhow::Result<TierResult> {
    let started = Instant::now();
    let seeds: Vec<String> = match tier {
        Tier::Simulation(workload) => {
            (1..=MAX_SEEDS).map(|seed| simulation::flags(seed, workload)).collect()
        }
        Tier::ReplicatedSimulation => {
            (1..=MAX_REPLICATED_SEEDS).map(simulation::replicated_flags).collect()
        }
        Tier::Unit(_) | Tier::ModelCheck(_) => {
            let filter = tier.directory_and_filter().1;
            return first_catch(programs.iter().map(|it| run_program(it, filter, bug, started)));
        }
    };
    first_catch(seeds.into_iter().map(|flags| {
        let run_seed = |bug| run_program(&simulation::program(), &flags, bug, started);
        let result = run_seed(bug)?;
        let TierResult::Caught { after, .. } = result else { return Ok(result) };
        ensure!(run_seed(None)? == TierResult::Missed, "`{flags}` fails without a planted bug");
        Ok(TierResult::Caught { after, test: flags })
    }))
}

fn first_catch(
    mut results: impl Iterator<Item = anyhow::Result<TierResult>>,
) -> anyhow::Result<TierResult> {
    results.find(|it| !matches!(it, Ok(TierResult::Missed))).unwrap_or(Ok(TierResult::Missed))
}

fn run_program(
    program: &Path,
    arguments: &str,
    bug: Option<Bug>,
    started: Instant,
) -> anyhow::Result<TierResult> {
    let output = tempfile::tempfile().context("cannot create a temporary file")?;
    let into = || output.try_clone().map(Stdio::from);
    let mut command = Command::new(program);
    command.args(arguments.split(' '));
    // Keep the failures that a planted bug causes out of the regression files and snapshots.
    command.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "true").env("INSTA_UPDATE", "no");
    command.current_dir(root()).env(VARIABLE, bug.map_or("", Bug::name)).env("RUST_BACKTRACE", "0");
    command.stdin(Stdio::null()).stdout(into()?).stderr(into()?).process_group(0);
    let mut child =
        command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
    let outcome = watch(&mut child, &output, started);
    // Ignore errors: the process may have exited already. Further test failures do not matter.
    let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    child.wait()?;
    outcome
}

/// Waits until the process exits, reports a failed test, or exceeds the time limit.
fn watch(child: &mut Child, output: &File, started: Instant) -> anyhow::Result<TierResult> {
    loop {
        let status = child.try_wait()?;
        let (after, text) = (started.elapsed(), read(output)?);
        if let Some(test) = failed_test(&text) {
            return Ok(TierResult::Caught { after, test: test.to_owned() });
        }
        match status {
            Some(status) if status.success() => return Ok(TierResult::Missed),
            Some(status) if status.code() == Some(USAGE_ERROR) => bail!("usage error: {text}"),
            Some(status) => return Ok(TierResult::Caught { after, test: status.to_string() }),
            None if after > TIME_LIMIT => return Ok(TierResult::TimedOut),
            None => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Reads the output so far without moving the file offset, which is shared with the writer.
fn read(output: &File) -> anyhow::Result<String> {
    let mut text = vec![0; usize::try_from(output.metadata()?.len())?];
    output.read_exact_at(&mut text, 0)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Finds the first `test x ... FAILED`. The test's own output may appear before `FAILED`.
fn failed_test(output: &str) -> Option<&str> {
    let mut prefixes = output.match_indices("FAILED").map(|(at, _)| &output[..at]);
    let before = prefixes.find(|text| text.ends_with("... ") || text.ends_with('\n'))?;
    let line = before.lines().rev().find(|line| line.starts_with("test "))?;
    line.split_whitespace().nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_tests_and_executables_are_parsed_from_the_output() {
        let output = "running 2 tests\ntest a::fine ... ok\ntest a::bad ... FAILED\n\nfailures:\n\n\
            minimal failing input: seed = 0\n";
        assert_eq!(failed_test(output), Some("a::bad"));
        let with_output = "test a::loud ... what it says\nFAILED\ntest b ... ok\n";
        assert_eq!(failed_test(with_output), Some("a::loud"));
        assert_eq!(failed_test("test a::fine ... it says FAILED\nok\n"), None);
        let message = r#"{"reason":"compiler-artifact","manifest_path":"/a/x/Cargo.toml",
            "profile":{"test":true},"executable":"/a/target/debug/deps/x-1"}"#;
        let program = Some(PathBuf::from("/a/target/debug/deps/x-1"));
        assert_eq!(test_program(message, "x"), program);
        assert_eq!(test_program(message, "y"), None);
        assert_eq!(test_program(&message.replace("true", "false"), "x"), None);
        assert_eq!(test_program("   Compiling x v0.1.0 (/a/x)", "x"), None);
    }
}
