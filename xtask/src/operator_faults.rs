//! Shell. `cargo xtask operator-faults`: the operator against everything that can go wrong between
//! it and the API server, on a control plane that it starts and ends.

use std::process::Command;

use anyhow::bail;
use cluster::ControlPlane;
use stages::{Options, Report, release, root};

const FAULTS: &str = "operator under faults";
/// What continuous integration runs.
const SHORT_CASES: [&str; 6] = [
    "create/crash-before.5",
    "create/conflict.20",
    "3-to-5/crash-before.3",
    "3-to-5/conflict.10",
    "5-to-3/crash-before.8",
    "5-to-3/conflict.15",
];

/// Runs the cases, workflows or the sweep that the words name; the words are those of the test.
/// Without any, the short run and the sweep.
pub(crate) fn run(words: &[String]) -> anyhow::Result<()> {
    cluster::can_run_without_nodes()?;
    let mut report = Report::default();
    let options = Options::full();
    release::build(&mut report, options)?;
    if words.is_empty() {
        on_control_plane(&mut report, options, &share(options))?;
    } else {
        on_control_plane(&mut report, options, &[(FAULTS, words.to_vec())])?;
    }
    report.finish();
    Ok(())
}

/// The stages of a test run, on the build that is there; says so where they cannot run.
pub(crate) fn stages(report: &mut Report, options: Options) -> anyhow::Result<()> {
    match cluster::can_run_without_nodes() {
        Ok(()) => on_control_plane(report, options, &share(options)),
        Err(reason) if options.ci => bail!("the operator cannot be tested under faults: {reason}"),
        Err(reason) => {
            println!("\nskipped: the operator under faults: {reason}");
            Ok(())
        }
    }
}

/// In a full run a part of the faults in three workflows, and the sweep; else a few cases.
fn share(options: Options) -> Vec<(&'static str, Vec<String>)> {
    if !options.full {
        return vec![(FAULTS, SHORT_CASES.map(str::to_owned).into())];
    }
    vec![(FAULTS, Vec::new()), ("every field out and back", vec!["--sweep".to_owned()])]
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
    for (name, words) in parts {
        report.run(name, test(options, &plane).args(words))?;
    }
    Ok(())
}

fn test(options: Options, plane: &ControlPlane) -> Command {
    let mut command = options.build().tests(options, &["--test", "operator"]);
    command.arg("--").env("KUBECONFIG", plane.kubeconfig());
    command
}
