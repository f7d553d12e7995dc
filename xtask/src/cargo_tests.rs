//! Shell. The stages that build and run the tests of `cargo test`. They use cargo-nextest if it is
//! installed, which gives each test a process and a timeout; see `.config/nextest.toml`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::{env, fs, thread};

use anyhow::ensure;
use serde::Deserialize;
use stages::processes::output_of;
use stages::{Build, Options, Report, cargo, conda, packages, root, skips};
use tempfile::NamedTempFile;

use crate::mutations;

/// The test target that runs whole clusters.
const END_TO_END: &str = "e2e";
/// The prefix of the end-to-end tests that need an optimized build.
const LOAD_TESTS: &str = "load_test_";
/// The tests in the production profile, which need an optimized build too.
const PRODUCTION_TESTS: &str = "production::";
/// The end-to-end tests that need the features `cloud` and `plot`.
const FEATURE_TESTS: [&str; 3] = ["backup::s3::", "bench::a_shard_sweep", "bench::a_timeline"];
/// The programs that the tests run, each with its Debian package.
const TOOLS: [(&str, &str); 6] = [
    ("curl", "curl"),
    ("openssl", "openssl"),
    ("redis-cli", "redis-tools"),
    ("redis-benchmark", "redis-tools"),
    ("redis-server", "redis-server"),
    ("strace", "strace"),
];
/// The number of backups that `--full` checks for consistency under load and faults.
const FULL_BACKUPS: &str = "200";
/// The number of cases that the slowest randomized unit tests check with `--full`.
const FULL_CASES: [(&str, &str); 3] =
    [("RINGKV_FUZZ_INPUTS", "10000"), ("RINGKV_MODEL_WALKS", "256"), ("RINGKV_TLS_CASES", "40")];
/// The number of tests that run at once on a machine with fewer cores.
const MIN_THREADS: usize = 4;

/// Checks or installs the programs that some tests need. Only CI requires them, because those tests
/// record their own skips.
pub(crate) fn prepare(options: Options) -> anyhow::Result<()> {
    let results = [
        packages::ensure_installed(&TOOLS, options.install),
        conda::test_servers().install(options.install),
        conda::redis().install(options.install),
        conda::nextest().install(options.install),
    ];
    if options.ci {
        return results.into_iter().collect();
    }
    for missing in results.into_iter().filter_map(Result::err) {
        println!("optional: {missing:#}");
    }
    Ok(())
}

/// Builds the tests, and the unoptimized programs that they run.
pub(crate) fn build(report: &mut Report, options: Options) -> anyhow::Result<()> {
    report.run("tests", &mut Build::Test.tests(options, &["--no-run", "--tests"]))
}

/// Builds the suites that need more than Cargo provides, and the programs that inject faults.
pub(crate) fn build_suites(report: &mut Report, options: Options) -> anyhow::Result<()> {
    report.run("suites", &mut Build::Test.tests(options, &["--no-run", "--test", "*"]))
}

/// Builds the `ringkv` that the tests of whole clusters run.
pub(crate) fn build_optimized(report: &mut Report, options: Options) -> anyhow::Result<()> {
    options.build.compile(report, options)?;
    report.call("no planted bugs", || mutations::require_absence(options.build))
}

/// Runs everything that `cargo test` does, except for the end-to-end tests.
pub(crate) fn unit(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let mut tests = Build::Test.runner(options);
    overlap_waits(&mut tests, options);
    tests.args(["--lib", "--bins"]);
    for target in integration_tests(options)?.iter().filter(|name| *name != END_TO_END) {
        tests.args(["--test", target]);
    }
    if options.full {
        tests.envs(FULL_CASES);
    }
    report.run("unit and integration tests", &mut tests)
}

pub(crate) fn end_to_end(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let mut tests = end_to_end_tests(options.build, options);
    overlap_waits(&mut tests, options);
    tests.args(["--skip", LOAD_TESTS]).envs(options.full.then_some(("RINGKV_LONG", "1")));
    if options.build >= Build::Complete {
        return report.run("end-to-end tests", &mut tests);
    }
    tests.args(FEATURE_TESTS.iter().flat_map(|name| ["--skip", name]));
    let mut feature_tests = end_to_end_tests(Build::Test, options);
    feature_tests.args(FEATURE_TESTS);
    report.run_all([("end-to-end tests", tests), ("tests of optional features", feature_tests)])
}

/// Runs the end-to-end tests on `program`, which must have all features. With `--install`, no
/// test may be skipped.
pub(crate) fn end_to_end_on(
    program: &Path,
    report: &mut Report,
    options: Options,
) -> anyhow::Result<()> {
    prepare(options)?;
    let skipped = NamedTempFile::new()?;
    let mut tests = end_to_end_tests(Build::Test, options);
    tests.args(["--skip", LOAD_TESTS]).env("RINGKV_BIN", program);
    report.run("end-to-end tests", tests.env(skips::LOG_VARIABLE, skipped.path()))?;
    let skipped = fs::read_to_string(skipped)?;
    ensure!(!options.install || skipped.is_empty(), "some tests were skipped:\n{skipped}");
    print!("{skipped}");
    Ok(())
}

/// Repeats the end-to-end tests on the test build, which checks for integer overflow.
pub(crate) fn unoptimized(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let mut tests = end_to_end_tests(Build::Test, options);
    tests.args(["--skip", LOAD_TESTS, "--skip", PRODUCTION_TESTS]);
    report.run("end-to-end tests", &mut tests)
}

pub(crate) fn load(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let mut tests = end_to_end_tests(options.build, options);
    tests.envs(options.full.then_some(("RINGKV_BACKUPS", FULL_BACKUPS)));
    tests.envs(options.full.then_some(("RINGKV_LONG", "1")));
    report.run("load tests", tests.arg(LOAD_TESTS))
}

/// Many tests mostly wait for timeouts, so two at once leave two cores idle. A full run gives that
/// time to the background lane instead.
fn overlap_waits(tests: &mut Command, options: Options) {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    if options.full || !(2..MIN_THREADS).contains(&cores) {
        return;
    }
    for variable in ["RUST_TEST_THREADS", "NEXTEST_TEST_THREADS"] {
        if env::var_os(variable).is_none() {
            tests.env(variable, MIN_THREADS.to_string());
        }
    }
}

fn end_to_end_tests(build: Build, options: Options) -> Command {
    let mut tests = build.runner(options);
    tests.args(["--test", END_TO_END, "--"]);
    tests
}

/// The names of the integration test targets that `cargo test` selects by default.
fn integration_tests(options: Options) -> anyhow::Result<BTreeSet<String>> {
    #[derive(Deserialize)]
    struct Workspace {
        packages: Vec<Package>,
    }
    #[derive(Deserialize)]
    struct Package {
        targets: Vec<Target>,
    }
    #[derive(Deserialize)]
    struct Target {
        name: String,
        kind: Vec<String>,
        test: bool,
    }
    let mut metadata = cargo(options, "metadata");
    metadata.args(["--no-deps", "--format-version=1"]).current_dir(root());
    let workspace: Workspace = serde_json::from_str(&output_of(&mut metadata)?)?;
    let targets = workspace.packages.into_iter().flat_map(|package| package.targets);
    Ok(targets.filter(|it| it.test && it.kind == ["test"]).map(|it| it.name).collect())
}
