//! Shell. `cargo xtask operator-faults` starts a temporary control plane and tests the operator
//! while injecting faults between it and the API server.

use std::env;
use std::process::Command;

use anyhow::bail;
use cluster::ControlPlane;
use stages::{Options, Report, release, root};

const FAULTS_STAGE: &str = "operator under faults";
/// The variable that names the program under test.
const PROGRAM_VARIABLE: &str = "RINGKV_BIN";
/// The cases that CI runs.
const SHORT_RUN: [&str; 6] = [
    "create/crash-before.5",
    "3-to-5/conflict.10",
    "5-to-3/crash-before.8",
    "copies-1-to-3/crash-after.4",
    "claim-deleted/crash-after.2",
    "--restarts=5",
];

/// Passes the arguments to the test program, where they select cases, workflows or the sweep.
/// Without arguments, runs the same selection as the full test suite. If `RINGKV_BIN` holds the
/// absolute path of a `ringkv` binary, tests that binary instead of building a release.
pub(crate) fn run(args: &[String]) -> anyhow::Result<()> {
    cluster::can_run_without_nodes()?;
    let mut report = Report::default();
    let options = Options { full: env::var_os(PROGRAM_VARIABLE).is_none(), ..Options::default() };
    if options.full {
        release::build(&mut report, options)?;
    }
    if args.is_empty() {
        on_control_plane(&mut report, options, &selection(Options::full()))?;
    } else {
        on_control_plane(&mut report, options, &[(FAULTS_STAGE, args.to_vec())])?;
    }
    report.finish();
    Ok(())
}

/// Runs these tests as part of the test suite, using the existing build. If no control plane can
/// start, fails in CI and reports a skip elsewhere.
pub(crate) fn stages(report: &mut Report, options: Options) -> anyhow::Result<()> {
    match cluster::can_run_without_nodes() {
        Ok(()) => on_control_plane(report, options, &selection(options)),
        Err(reason) if options.ci => bail!("the operator cannot be tested under faults: {reason}"),
        Err(reason) => {
            println!("\nskipped: the operator under faults: {reason}");
            Ok(())
        }
    }
}

/// Returns the name and arguments of each stage. A full run has three parts: a sample of the
/// faults, operator restarts, and the sweep, which changes and reverts every field. A short run has
/// a few cases and restarts.
fn selection(options: Options) -> Vec<(&'static str, Vec<String>)> {
    if !options.full {
        return vec![(FAULTS_STAGE, SHORT_RUN.map(str::to_owned).into())];
    }
    vec![
        (FAULTS_STAGE, Vec::new()),
        (
            "operator restarts, and every field changed and reverted",
            ["--restarts=30", "--sweep"].map(str::to_owned).into(),
        ),
    ]
}

fn on_control_plane(
    report: &mut Report,
    options: Options,
    parts: &[(&str, Vec<String>)],
) -> anyhow::Result<()> {
    let mut plane = None;
    report.call("control plane", || {
        let started = ControlPlane::start(&root().join("target/control-plane"))?;
        started.apply(&root().join("crds/kvclusters.ringkv.dev.yaml"))?;
        plane = Some(started);
        Ok(())
    })?;
    let Some(plane) = plane else { return Ok(()) };
    for (name, args) in parts {
        report.run(name, test(options, &plane).args(args))?;
    }
    Ok(())
}

fn test(options: Options, plane: &ControlPlane) -> Command {
    let mut command = options.build().tests(options, &["--test", "operator"]);
    command.arg("--").env("KUBECONFIG", plane.kubeconfig());
    command.envs(env::var_os(PROGRAM_VARIABLE).map(|program| (PROGRAM_VARIABLE, program)));
    command
}
