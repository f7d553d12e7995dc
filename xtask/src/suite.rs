//! Shell. The stages of `cargo xtask test`, in order. docs/testing.md describes what each flag
//! adds.

use std::env;
use std::process::Command;

use stages::{BackgroundStage, Build, Options, Report, cargo, conda, packages, release};

use crate::{
    console, crash, e2e, filters, foreign, instructions, model, operator_faults, planted,
    simulation, tidy, torture,
};

/// The programs that the end-to-end tests run, each with its Debian package.
const END_TO_END_TOOLS: [(&str, &str); 4] = [
    ("curl", "curl"),
    ("redis-cli", "redis-tools"),
    ("redis-benchmark", "redis-tools"),
    ("redis-server", "redis-server"),
];
/// Name filters for the end-to-end load tests, which take as long as all the others together.
const UNDER_LOAD: [&str; 6] = [
    "cold_reads_stay_linearizable",
    "redis_clients_against",
    "gets_hash_tags_under_load",
    "rescaling_under_load",
    "back_to_back_rescaling_and_kills",
    "every_backup_is_one_instant",
];
/// The number of backups that `--full` checks for consistency under load and faults.
const FULL_BACKUPS: &str = "200";
/// The number of random histories of TLS changes that `--full` checks in the operator.
const FULL_TLS_CASES: &str = "40";
/// The niceness of CPU-bound stages, so that they do not starve tests that have deadlines.
const CPU_BOUND_NICE: i32 = 15;
/// The niceness of the test cluster, because Kubernetes has deadlines to meet.
const KUBERNETES_NICE: i32 = -10;

/// Runs the stages that the options select. Stops at the first failure.
pub(crate) fn run(options: Options) -> anyhow::Result<()> {
    let mut report = Report::default();
    let runs_all_stages = options.ci || options.full;
    report.run("formatting", cargo(options, "fmt").args(["--all", "--check"]))?;
    report.call("tidy", tidy::run)?;
    let needs_quick_build = options.ci && !options.full;
    let quick_build = needs_quick_build.then(|| start_quick_build(&report, options)).transpose()?;
    if options.quick || runs_all_stages {
        let everything = ["--workspace", "--all-targets", "--test", "*", "--", "-D", "warnings"];
        report.run("lints", cargo(options, "clippy").args(everything))?;
    }
    if runs_all_stages {
        // The README's first command builds without default features. This is the only stage that
        // compiles without `kubernetes`.
        let minimal = ["-p", "ringkv", "--no-default-features"];
        report.run("check without default features", cargo(options, "check").args(minimal))?;
    }
    // The unit tests generate keys in all the formats that users have.
    packages::ensure_installed(&[("openssl", "openssl")], !options.no_install)?;
    let tests = |which| Build::Test.tests(options, which);
    report.run("build of the tests", &mut tests(&["--no-run", "--tests", "--test", "main"]))?;
    let mut unit_tests = tests(&["--tests", "--no-fail-fast"]);
    unit_tests.envs(options.full.then_some(("RINGKV_TLS_CASES", FULL_TLS_CASES)));
    report.run("unit and property tests", &mut unit_tests)?;
    if !options.quick {
        end_to_end(&mut report, options)?;
    }
    if runs_all_stages {
        match quick_build {
            Some(build) => report.wait_for(build)?,
            None => release::build(&mut report, options)?,
        }
        extended_stages(&mut report, options)?;
    } else {
        println!(
            "\nnot run: lints, load, faults, the console, Kubernetes and the simulation; \
             see docs/testing.md"
        );
    }
    report.finish();
    Ok(())
}

/// Starts the build that the load, fault and Kubernetes tests of `--ci` run. It has a directory of
/// its own and a low priority, so it uses the CPU time that the earlier stages leave idle.
fn start_quick_build(report: &Report, options: Options) -> anyhow::Result<BackgroundStage> {
    let mut build = cargo(options, "build");
    build.args(["--profile=quick", "--no-default-features", "--features=kubernetes"]);
    report.start_in_background("quick build", &mut with_niceness(CPU_BOUND_NICE, &build))
}

/// Wraps a command in `nice`. Without root, a negative value leaves the priority unchanged.
fn with_niceness(niceness: i32, command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.arg(format!("--adjustment={niceness}"));
    nice.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    nice
}

/// Runs the tests against real processes, reusing the build of the unit tests.
fn end_to_end(report: &mut Report, options: Options) -> anyhow::Result<()> {
    report.call("install curl, Redis, Valkey and Garage", || {
        let may_install = !options.no_install;
        let debian = packages::ensure_installed(&END_TO_END_TOOLS, may_install);
        // The tests that need these programs report their own skips.
        [debian, conda::test_servers().install(may_install)]
            .into_iter()
            .filter_map(Result::err)
            .try_for_each(|why| options.skip("the tests that need missing programs", &why))
    })?;
    filters::require_matches(Build::Test.tests(options, &["--test", "main"]), &UNDER_LOAD)?;
    let skipped = UNDER_LOAD.iter().flat_map(|name| ["--skip", name]);
    report.run("end-to-end tests", end_to_end_tests(Build::Test, options).args(skipped))
}

/// The test executable always comes from the test build. `build` selects the `ringkv` under test.
fn end_to_end_tests(build: Build, options: Options) -> Command {
    let mut tests = Build::Test.tests(options, &["--test", "main", "--", "--test-threads=2"]);
    tests.env("RINGKV_BIN", build.program("ringkv"));
    tests.envs(options.ci.then_some(("RINGKV_REQUIRE_REDIS_TOOLS", "1")));
    tests
}

/// Runs the stages of `--ci` and `--full`. Those that mostly wait run alongside the CPU-bound ones.
fn extended_stages(report: &mut Report, options: Options) -> anyhow::Result<()> {
    report.call("no planted bugs in the build", || planted::require_absence(options.build()))?;
    let mut under_load = end_to_end_tests(options.build(), options);
    under_load.envs(options.full.then_some(("RINGKV_BACKUPS", FULL_BACKUPS)));
    report.run("end-to-end tests under load", under_load.args(UNDER_LOAD))?;
    // Build these before the background stages start, because cargo lets only one command use a
    // target directory at a time.
    let suites = ["--no-run", "--test", "kubernetes", "--test", "foreign", "--test", "operator"];
    report.run("build of the other suites", &mut options.build().tests(options, &suites))?;
    let mut background_stages: Vec<BackgroundStage> = Vec::new();
    if e2e::can_run()? {
        let mut tests = with_niceness(KUBERNETES_NICE, &subtask("kubernetes", options)?);
        background_stages.push(report.start_in_background("tests on Kubernetes", &mut tests)?);
    }
    let mut faults = subtask("faults", options)?;
    background_stages.push(report.start_in_background("tests under faults", &mut faults)?);
    console::stages(report, options)?;
    // This fails harmlessly if the priority is already lower.
    let _ = rustix::process::setpriority_process(None, CPU_BOUND_NICE);
    simulation::stages(report, options)?;
    if options.full {
        model::stages(report, options)?;
        planted::stages(report)?;
        instructions::stages(report, options)?;
    }
    background_stages.into_iter().try_for_each(|stage| report.wait_for(stage))?;
    // Run last and alone: next to the test cluster, which has a higher priority, the API server of
    // these tests is starved of CPU, and operators lose their leader election Leases.
    operator_faults::stages(report, options)
}

/// Returns a command that runs a task of xtask with the current options.
fn subtask(task: &str, options: Options) -> anyhow::Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    let flags =
        [("--ci", options.ci), ("--full", options.full), ("--no-install", options.no_install)];
    command.arg(task).args(flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag));
    Ok(command)
}

/// Runs the fault tests, using the existing build.
pub(crate) fn faults(options: Options) -> anyhow::Result<()> {
    let mut report = Report::default();
    crash::stages(&mut report, options)?;
    torture::stages(&mut report, options)?;
    foreign::stages(&mut report, options)?;
    report.finish();
    Ok(())
}
