//! Shell. `cargo xtask torture`: real clusters under faults and changes of size, for as long as one
//! likes; without arguments each kind of fault for a moment.

use std::process::Command;

use stages::{Options, Report, release};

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
/// How long a round of such a cell goes on at the least.
const CELL_SECONDS: &str = "8";

/// A campaign with these arguments of `ringkv-torture`.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    let mut report = Report::default();
    release::build(&mut report, Options::default())?;
    if arguments.is_empty() {
        stages(&mut report)?;
    } else {
        report.run("torture", torture().args(arguments))?;
    }
    report.finish();
    Ok(())
}

/// The stages of a test run, on the release build that is there: each cell.
pub(crate) fn stages(report: &mut Report) -> anyhow::Result<()> {
    for (index, cell) in CELLS.iter().enumerate() {
        let mut command = torture();
        let seed = (index + 1).to_string();
        command.args(["--rounds", "1", "--no-calm", "--round-seconds", CELL_SECONDS]);
        command.args(["--seed", &seed]).args(cell.split(' '));
        report.run(&format!("torture {cell}"), &mut command)?;
    }
    Ok(())
}

fn torture() -> Command {
    let mut command = Command::new(release::program("ringkv-torture"));
    command.env("RINGKV_BIN", release::program("ringkv"));
    command
}
