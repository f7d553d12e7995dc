//! Shell. `cargo xtask crash` runs the storage crash tests. It passes its flags to `ringkv-crash`.
//! Without flags, it runs the same campaign as `cargo xtask test --full`.

use std::process::Command;

use stages::{Options, Report, packages};

use crate::releases::PREVIOUS;

/// Required programs, each with the Debian package that provides it.
const TOOLS: [(&str, &str); 4] =
    [("strace", "strace"), ("mkfs.ext4", "e2fsprogs"), ("mount", "mount"), ("perl", "perl-base")];
/// Campaign sizes: `FULL` is the default, and `SHORT` is for CI.
const FULL: &str = "--kills 200 --power-losses 50 --migration-crashes 60 \
    --damages 240 --flips 2000 --faults 240";
const SHORT: &str = "--kills 20 --power-losses 5 --migration-crashes 0 \
    --damages 24 --flips 200 --faults 24 --seed 1";

/// Runs a campaign of the given size.
pub(crate) fn run(flags: &[String], options: Options) -> anyhow::Result<()> {
    prepare(options)?;
    let mut report = Report::default();
    options.build.compile(&mut report, options)?;
    tests(&mut report, options, flags)?;
    report.finish();
    Ok(())
}

/// Checks or installs the programs that inject the faults.
pub(crate) fn prepare(options: Options) -> anyhow::Result<()> {
    packages::ensure_installed(&TOOLS, options.install)
}

/// Runs the crash tests as part of the test suite, using the existing build.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    tests(report, options, &[])
}

fn tests(report: &mut Report, options: Options, flags: &[String]) -> anyhow::Result<()> {
    let mut tests = Command::new(options.build.program("ringkv-crash"));
    tests.args(flags).env("RINGKV_BIN", options.build.program("ringkv"));
    if flags.is_empty() {
        tests.args(if options.full { FULL } else { SHORT }.split(' '));
    }
    if options.full {
        // Only that release can write the tables that the migration compresses.
        tests.env(PREVIOUS.variable, PREVIOUS.extract_and_build()?);
    }
    report.run("storage crash tests", &mut tests)
}
