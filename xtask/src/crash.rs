//! Shell. `cargo xtask crash`: the storage crash tests, on a release build. Flags go to the program
//! `ringkv-crash`; without any it does what `cargo xtask test --full` does.

use std::process::Command;

use stages::{Options, Report, packages, release};

/// What is used, and the package of Debian that brings it.
const TOOLS: [(&str, &str); 4] =
    [("strace", "strace"), ("mkfs.ext4", "e2fsprogs"), ("mount", "mount"), ("perl", "perl-base")];
/// What a run without flags does, and what continuous integration does.
const FULL: &str = "--kills 200 --power-losses 50 --damages 240 --flips 2000 --faults 240";
const SHORT: &str = "--kills 20 --power-losses 5 --damages 24 --flips 200 --faults 24 --seed 1";

/// Runs a campaign of the given size.
pub(crate) fn run(flags: &[String]) -> anyhow::Result<()> {
    let (mut report, options) = (Report::default(), Options::full());
    release::build(&mut report, options)?;
    tests(&mut report, options, flags)?;
    report.finish();
    Ok(())
}

/// The stages of a test run, on the build that is there.
pub(crate) fn stages(report: &mut Report, options: Options) -> anyhow::Result<()> {
    tests(report, options, &[])
}

fn tests(report: &mut Report, options: Options, flags: &[String]) -> anyhow::Result<()> {
    report.call("strace and ext4", || {
        // What then cannot run says so by itself.
        if let Err(missing) = packages::provide(&TOOLS, !options.no_install) {
            println!("{missing}");
        }
        Ok(())
    })?;
    let mut tests = Command::new(options.build().program("ringkv-crash"));
    tests.args(flags).env("RINGKV_BIN", options.build().program("ringkv"));
    if flags.is_empty() {
        tests.args(if options.full { FULL } else { SHORT }.split(' '));
    }
    if options.ci {
        tests.arg("--require-all");
    }
    report.run("storage crash tests", &mut tests)
}
