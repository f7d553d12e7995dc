//! Shell. Command-line runner for the storage crash tests in [`e2e::crash`].

use std::fmt::Display;
use std::path::Path;

use anyhow::{Context, bail};
use clap::Parser;
use e2e::crash::campaign::{self, CrashKind, Plan};
use e2e::crash::{Progress, damage, faults, migration};
use e2e::scenario;

/// Kills shards, cuts their power, corrupts their files and fails their system calls, then checks
/// that no acknowledged write was lost. RINGKV_BIN must name the `ringkv` binary.
#[derive(Parser)]
struct Arguments {
    /// Number of kills under load, split evenly between the durability modes.
    #[arg(long, default_value_t = 0)]
    kills: u32,
    /// Number of power losses under load, split evenly between the durability modes.
    #[arg(long, default_value_t = 0)]
    power_losses: u32,
    /// Number of kills and power losses while a shard compresses the tables of release 0.4.0.
    #[arg(long, default_value_t = 0)]
    migration_crashes: u32,
    /// Number of file corruptions, each a truncation or a bit flip.
    #[arg(long, default_value_t = 0)]
    damages: u32,
    /// Number of single bit flips in a stopped shard's files. Does not need the binary.
    #[arg(long, default_value_t = 0)]
    flips: u32,
    /// Number of randomly chosen system call failures to inject into a fixed workload.
    #[arg(long, default_value_t = 0)]
    faults: usize,
    /// Inject every possible system call failure into that workload.
    #[arg(long)]
    all_faults: bool,
    /// Random seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Fail instead of skipping tests that cannot run on this machine.
    #[arg(long)]
    require_all: bool,
}

fn main() -> anyhow::Result<()> {
    shell::panic::abort_on_panic();
    let arguments = Arguments::parse();
    let Arguments { kills, power_losses, damages, flips, seed, .. } = arguments;
    println!("seed {seed}");
    for (crash_kind, count) in [(CrashKind::Kill, kills), (CrashKind::PowerLoss, power_losses)] {
        for (durability, count) in [("always", count.div_ceil(2)), ("everysec", count / 2)] {
            let plan = Plan { count, seed, durability, crash_kind };
            let name = format!("{crash_kind:?} {durability}");
            part(&arguments, &name, count > 0, async |directory, progress| {
                campaign::run(plan, directory, progress).await
            })?;
        }
    }
    let count = arguments.migration_crashes;
    part(&arguments, "migration", count > 0, async |directory, progress| {
        migration::run(seed, count, directory, progress).await
    })?;
    part(&arguments, "damaged files", damages > 0, async |directory, progress| {
        damage::run(seed, damages, directory, progress).await.map(Ok)
    })?;
    part(&arguments, "flipped bits", flips > 0, async |_, progress| {
        damage::flip(seed, flips, progress).map(Ok)
    })?;
    let sample = (!arguments.all_faults).then_some(arguments.faults);
    part(&arguments, "failing calls", sample != Some(0), async |directory, progress| {
        faults::run(seed, sample, directory, progress).await
    })
}

/// Runs one group of tests in a temporary directory and prints its summary.
fn part<T: Display>(
    arguments: &Arguments,
    name: &str,
    is_enabled: bool,
    run: impl AsyncFnOnce(&Path, &mut Progress) -> anyhow::Result<Result<T, String>>,
) -> anyhow::Result<()> {
    if !is_enabled {
        return Ok(());
    }
    let mut directory = tempfile::Builder::new().prefix("ringkv-crash-").tempdir()?;
    let outcome = scenario(run(directory.path(), &mut Progress::start()));
    // Keep the files of a failed run for inspection.
    directory.disable_cleanup(outcome.is_err());
    let summary = outcome.with_context(|| format!("{name}; see {}", directory.path().display()))?;
    match summary {
        Ok(summary) => println!("{name}: {summary}"),
        Err(why) if arguments.require_all => bail!("{name} cannot run here: {why}"),
        Err(why) => stages::skips::record(format!("{name}: {why}")),
    }
    Ok(())
}
