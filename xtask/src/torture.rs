//! Shell. `cargo xtask torture` tests real clusters under faults and scaling, for any length of
//! time. Without arguments, it runs one short round for each kind of fault.

use std::process::Command;

use stages::{Build, Options, Report, release};

/// The arguments for each cell of the test matrix. `--nemesis` selects the faults to inject.
const CELLS: [&str; 11] = [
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
/// The indexes of the cells that CI runs. Cells with three replicas need the release build: an
/// unoptimized harness cannot relay the traffic of eighteen processes in time.
const SHORT_CELLS: [usize; 2] = [5, 7];
/// The minimum duration of a cell's round.
const CELL_SECONDS: &str = "8";

/// Runs `ringkv-torture` with these arguments, or the whole matrix if there are none.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let mut report = Report::default();
    release::build(&mut report, Options::full())?;
    if arguments.is_empty() {
        stages(&mut report, Options::full())?;
    } else {
        report.run("torture", torture(Build::Release).args(arguments))?;
    }
    report.finish();
    Ok(())
}

/// Runs the test matrix as part of the test suite, using the existing build.
pub(crate) fn stages(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let is_chosen = |(index, _): &(usize, _)| options.full || SHORT_CELLS.contains(index);
    for (index, cell) in CELLS.iter().enumerate().filter(is_chosen) {
        let mut command = torture(options.build());
        let seed = (index + 1).to_string();
        command.args(["--rounds", "1", "--always-inject", "--round-seconds", CELL_SECONDS]);
        command.args(["--seed", &seed]).args(cell.split(' '));
        report.run(&format!("torture {cell}"), &mut command)?;
    }
    Ok(())
}

fn torture(build: Build) -> Command {
    let mut command = Command::new(build.program("ringkv-torture"));
    command.env("RINGKV_BIN", build.program("ringkv"));
    command
}
