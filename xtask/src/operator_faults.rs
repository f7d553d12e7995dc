//! Shell. `cargo xtask operator-faults` starts a temporary control plane and tests the operator
//! while injecting faults between it and the API server.

use std::env;
use std::process::Command;

use cluster::ControlPlane;
use stages::{Options, Report, root};

const FAULTS_STEP: &str = "operator under faults";
const DRILLS_STEP: &str = "drills under writes";
/// The variable that names the program under test.
const PROGRAM_VARIABLE: &str = "RINGKV_BIN";
/// The cases that a short run has.
const SHORT_RUN: [&str; 6] = [
    "create/crash-before.5",
    "3-to-5/conflict.10",
    "5-to-3/crash-before.8",
    "copies-1-to-3/crash-after.4",
    "claim-deleted/crash-after.2",
    "--restarts=5",
];
/// The drills that a short run has.
const SHORT_DRILLS: [&str; 2] = [
    "--drill=replicated/delete-and-restart/secrets/demo-internal",
    "--drill=unreplicated/delete-and-restart/secrets/own-password",
];

/// Passes the arguments to the test program, where they select cases, workflows or drills.
/// Without arguments, runs the same selection as the full test suite. If `RINGKV_BIN` holds the
/// absolute path of a `ringkv` binary, tests that binary instead of building one.
pub(crate) fn run(args: &[String], options: Options) -> anyhow::Result<()> {
    prepare(options)?;
    let mut report = Report::default();
    if env::var_os(PROGRAM_VARIABLE).is_none() {
        options.build.compile(&mut report, options)?;
    }
    if args.is_empty() {
        on_control_plane(&mut report, options, &selection(options))?;
    } else {
        on_control_plane(&mut report, options, &[(FAULTS_STEP, args.to_vec())])?;
    }
    report.finish();
    Ok(())
}

/// Checks that a control plane can start.
pub(crate) fn prepare(options: Options) -> anyhow::Result<()> {
    cluster::prepare_without_nodes(options.install)
}

/// Runs these tests as part of the test suite, using the existing build.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    on_control_plane(report, options, &selection(options))
}

/// Returns the name and arguments of each step. A full run has a sample of the faults, operator
/// restarts, the sweep that changes and reverts every field, and all drills. A short run has a few
/// cases, restarts and drills.
fn selection(options: Options) -> Vec<(&'static str, Vec<String>)> {
    if !options.full {
        return vec![
            (FAULTS_STEP, SHORT_RUN.map(str::to_owned).into()),
            (DRILLS_STEP, SHORT_DRILLS.map(str::to_owned).into()),
        ];
    }
    vec![
        (FAULTS_STEP, Vec::new()),
        (
            "operator restarts, and every field changed and reverted",
            ["--restarts=30", "--sweep"].map(str::to_owned).into(),
        ),
        (DRILLS_STEP, vec!["--drill=all".to_owned()]),
    ]
}

fn on_control_plane(
    report: &mut Report,
    options: Options,
    parts: &[(&str, Vec<String>)],
) -> anyhow::Result<()> {
    let plane = report.call("control plane", || {
        let plane = ControlPlane::start(&root().join("target/control-plane"))?;
        plane.apply(&root().join("crds/kvclusters.ringkv.dev.yaml"))?;
        Ok(plane)
    })?;
    report.run_all(parts.iter().map(|(name, args)| (*name, test(options, &plane, args))))
}

fn test(options: Options, plane: &ControlPlane, args: &[String]) -> Command {
    let mut command = options.build.tests(options, &["--test", "operator"]);
    command.arg("--").args(args).env("RINGKV_KUBECONFIG", plane.kubeconfig());
    command.envs(env::var_os(PROGRAM_VARIABLE).map(|program| (PROGRAM_VARIABLE, program)));
    command
}
