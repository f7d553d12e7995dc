//! Shell. `cargo xtask fuzz` builds the targets of `testing/fuzz` together with libFuzzer, and runs
//! them. It needs a C++ compiler, but no nightly Rust.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, bail, ensure};
use clap::Args;
use stages::{Options, Report, cargo, packages, release, root};

/// How many targets run at a time.
const JOBS: usize = 2;
/// Limits on total memory, a single allocation, the time per input (a hang is a failure), and the
/// input length, which is enough for a few documents.
const LIMITS: [&str; 4] =
    ["-rss_limit_mb=1024", "-malloc_limit_mb=256", "-timeout=20", "-max_len=8192"];
const CORPORA: &str = "testing/fuzz/corpus";
const PROGRAM: &str = "fuzz";

/// Run the targets of testing/fuzz under libFuzzer
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// How long each target runs
    #[arg(long, value_name = "N", default_value_t = 60)]
    seconds: u32,
    /// Run only these targets
    targets: Vec<String>,
}

pub(crate) fn run(arguments: Arguments, options: Options) -> anyhow::Result<()> {
    let Arguments { seconds, targets: mut chosen } = arguments;
    let known = targets()?;
    if let Some(unknown) = chosen.iter().find(|name| !known.contains(*name)) {
        bail!("unknown target {unknown}; expected one of {known:?}");
    }
    if chosen.is_empty() {
        chosen.extend(known);
    }
    packages::ensure_installed(&[("c++", "g++")], options.install)?;
    let mut report = Report::default();
    fuzz(&mut report, options, &chosen, seconds)?;
    report.finish();
    Ok(())
}

/// Lists the targets by their corpus directories. A test in `testing/fuzz` checks that they match.
fn targets() -> anyhow::Result<BTreeSet<String>> {
    let entries = fs::read_dir(root().join(CORPORA)).context(CORPORA)?;
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn fuzz(
    report: &mut Report,
    options: Options,
    targets: &[String],
    seconds: u32,
) -> anyhow::Result<()> {
    let mut build = cargo(options, "build");
    // `--workspace` keeps the dependencies' features the same as in other builds, which avoids
    // recompiling them.
    build.args(["--workspace", "--features", "fuzz/engine", "--bin", PROGRAM]);
    build.env("RUSTC_WORKSPACE_WRAPPER", root().join("testing/fuzz/instrument.sh"));
    report.run("build of the fuzz targets", &mut build)?;
    for some in targets.chunks(JOBS) {
        report.call(&format!("fuzz {}", some.join(", ")), || run_concurrently(some, seconds))?;
    }
    Ok(())
}

/// Runs the targets concurrently, and prints the output of each after it exits.
fn run_concurrently(names: &[String], seconds: u32) -> anyhow::Result<()> {
    let running = names.iter().map(|name| start(name, seconds));
    let running: Vec<Child> = running.collect::<anyhow::Result<_>>()?;
    let mut failed = Vec::new();
    for (name, child) in names.iter().zip(running) {
        let output = child.wait_with_output()?;
        io::stdout().write_all(&[output.stdout, output.stderr].concat())?;
        if !output.status.success() {
            failed.push(format!("{name}: {}", output.status));
        }
    }
    ensure!(failed.is_empty(), "{}", failed.join("; "));
    Ok(())
}

/// Starts a target, seeded with its committed corpus and the inputs found by earlier local runs.
fn start(name: &str, seconds: u32) -> anyhow::Result<Child> {
    let directory = release::target_directory().join("fuzz");
    let (found, failed) = (directory.join("found").join(name), directory.join("failed"));
    fs::create_dir_all(&found)?;
    fs::create_dir_all(&failed)?;
    let mut command = Command::new(release::target_directory().join("debug").join(PROGRAM));
    command.current_dir(root()).env("RINGKV_FUZZ_TARGET", name);
    command.arg(found).arg(format!("{CORPORA}/{name}")).args(LIMITS);
    command.args(["-print_final_stats=1", "-print_funcs=0", "-verbosity=0"]);
    command.arg(format!("-max_total_time={seconds}"));
    command.arg(format!("-artifact_prefix={}/{name}-", failed.display()));
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    child.context("cannot start a fuzz target")
}
