//! Shell. `cargo xtask torture` tests real clusters under faults and scaling, for any length of
//! time. Without arguments, it runs one short round for each kind of fault.

use std::process::Command;

use stages::{Build, Options, Report, packages};

use crate::releases::PREVIOUS;

/// The arguments for each case of the test matrix. `--nemesis` selects the faults to inject.
const CASES: [&str; 16] = [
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
    "--nemesis kill,pause --copies 3 --in-memory --failovers 4 --clients 2",
    "--nemesis slow-disk --copies 3 --in-memory --faults 6 --rounds 2",
    "--nemesis kill,pause,partition --production",
    "--pipelines --nemesis kill,pause,partition,half-open --faults 6 --rounds 2",
    "--pipelines --nemesis kill,pause --copies 3 --in-memory --faults 50 --round-seconds 30 \
     --total-faults 200 --rounds 200 --minutes 60",
];
/// The indexes of the cases of a short run. Partitions of three replicas need the complete build:
/// an unoptimized harness cannot relay the traffic of eighteen processes in time.
const SHORT_CASES: [usize; 3] = [5, 7, 11];
/// The minimum duration of a case's round.
const ROUND_SECONDS: &str = "8";
/// One round for each of the seed's three hosts.
const UPGRADE: &str = "--copies 3 --in-memory --no-scale --clients 2 --failovers 1 --rounds 3";

/// Checks or installs strace, which slows disks down.
pub(crate) fn prepare(options: Options) -> anyhow::Result<()> {
    if options.full {
        packages::ensure_installed(&[("strace", "strace")], options.install)?;
    }
    Ok(())
}

/// Runs `ringkv-torture` with these arguments, or the whole matrix if there are none.
pub(crate) fn run(arguments: &[String], options: Options) -> anyhow::Result<()> {
    let mut report = Report::default();
    options.build.compile(&mut report, options)?;
    if arguments.is_empty() {
        prepare(options)?;
        stage(&mut report, options)?;
    } else {
        report.run("torture", torture(options.build).args(arguments))?;
    }
    report.finish();
    Ok(())
}

/// Runs the test matrix as part of the test suite, using the existing build.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let is_chosen = |(index, _): &(usize, _)| options.full || SHORT_CASES.contains(index);
    report.run_all(CASES.iter().enumerate().filter(is_chosen).map(|(index, case)| {
        let mut command = torture(options.build);
        let seed = (index + 1).to_string();
        command.args(["--rounds", "1", "--always-inject", "--round-seconds", ROUND_SECONDS]);
        command.args(["--seed", &seed]).args(case.split(' '));
        (*case, command)
    }))
}

/// Upgrades a cluster of the latest release host by host under faults, using the existing build.
pub(crate) fn upgrade_stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let mut command = torture(options.build);
    command.args(UPGRADE.split(' ')).arg("--upgrade-from").arg(PREVIOUS.extract_and_build()?);
    report.run("rolling upgrade", &mut command)
}

fn torture(build: Build) -> Command {
    let mut command = Command::new(build.program("ringkv-torture"));
    command.env("RINGKV_BIN", build.program("ringkv"));
    command
}
