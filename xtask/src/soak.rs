//! Shell. `cargo xtask soak` loads clusters that have the smallest recommended memory, or a CPU
//! quota. It passes its flags to `ringkv-soak`.

use std::process::Command;

use stages::{Build, Options, Report};

/// The arguments of the test suite's runs.
const CASES: [&str; 3] =
    ["--minutes 3", "--minutes 3 --replicated", "--minutes 1 --cpu-percent 50"];

/// Runs one load.
pub(crate) fn run(arguments: &[String], options: Options) -> anyhow::Result<()> {
    let mut report = Report::default();
    options.build.compile(&mut report, options)?;
    report.run("soak", soak(options.build).args(arguments))?;
    report.finish();
    Ok(())
}

/// Runs short loads as part of the test suite, using the existing build.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    report.run_all(CASES.map(|case| {
        let mut command = soak(options.build);
        command.args(case.split(' '));
        (case, command)
    }))
}

fn soak(build: Build) -> Command {
    let mut command = Command::new(build.program("ringkv-soak"));
    command.env("RINGKV_BIN", build.program("ringkv"));
    command
}
