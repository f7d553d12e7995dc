//! Shell. `cargo xtask torture`: real clusters under faults and changes of size, for as long as one
//! likes; without arguments each kind of fault for a moment.

use std::process::Command;

use stages::{Build, Options, Report, release};

/// The arguments of each cell.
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
/// The places of the cells that continuous integration runs. Those with three replicas need the
/// release build: an unoptimized harness cannot relay the traffic of eighteen processes in time.
const SHORT_CELLS: [usize; 2] = [5, 7];
/// How long a round of such a cell goes on at the least.
const CELL_SECONDS: &str = "8";

/// A campaign with these arguments of `ringkv-torture`.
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

/// The stages of a test run, on the build that is there.
pub(crate) fn stages(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let is_chosen = |(index, _): &(usize, _)| options.full || SHORT_CELLS.contains(index);
    for (index, cell) in CELLS.iter().enumerate().filter(is_chosen) {
        let mut command = torture(options.build());
        let seed = (index + 1).to_string();
        command.args(["--rounds", "1", "--no-calm", "--round-seconds", CELL_SECONDS]);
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
