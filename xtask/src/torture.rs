//! Shell. `cargo xtask torture` tests real clusters under faults and scaling, for any length of
//! time. Without arguments, it runs one short round for each kind of fault.

use std::process::Command;

use stages::{Build, Options, Report, release};

/// The arguments for each case of the test matrix. `--nemesis` selects the faults to inject.
const CASES: [&str; 11] = [
    "--nemesis none --no-scale",
    "--nemesis kill --no-scale",
    "--nemesis pause --no-scale",
    "--nemesis partition,half-open --no-scale",
    "--nemesis none",
    "--nemesis kill",
    "--nemesis pause,slow",
    "--nemesis partition,half-open",
    "--nemesis kill,pause,partition,half-open --copies 3 --in-memory --no-leases",
    "--nemesis kill,pause,partition --copies 3 --in-memory --failovers 20",
    "--nemesis stop --copies 3 --in-memory --failovers 10",
];
/// The indexes of the cases that CI runs. Cases with three replicas need the release build: an
/// unoptimized harness cannot relay the traffic of eighteen processes in time.
const SHORT_CASES: [usize; 2] = [5, 7];
/// The minimum duration of a case's round.
const ROUND_SECONDS: &str = "8";

/// Runs `ringkv-torture` with these arguments, or the whole matrix if there are none.
pub(crate) fn run(arguments: &[String], options: Options) -> anyhow::Result<()> {
    let mut report = Report::default();
    release::build(&mut report, options)?;
    if arguments.is_empty() {
        stage(&mut report, options)?;
    } else {
        report.run("torture", torture(Build::Release).args(arguments))?;
    }
    report.finish();
    Ok(())
}

/// Runs the test matrix as part of the test suite, using the existing build.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let is_chosen = |(index, _): &(usize, _)| options.full || SHORT_CASES.contains(index);
    report.run_all(CASES.iter().enumerate().filter(is_chosen).map(|(index, case)| {
        let mut command = torture(options.build());
        let seed = (index + 1).to_string();
        command.args(["--rounds", "1", "--always-inject", "--round-seconds", ROUND_SECONDS]);
        command.args(["--seed", &seed]).args(case.split(' '));
        (*case, command)
    }))
}

fn torture(build: Build) -> Command {
    let mut command = Command::new(build.program("ringkv-torture"));
    command.env("RINGKV_BIN", build.program("ringkv"));
    command
}
