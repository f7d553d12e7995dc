//! Shell. `cargo xtask test` runs the stages of [`table::STAGES`]. It checks their prerequisites
//! first, continues after a failure, and ends with a list of everything that failed or was skipped.

mod area;
mod changes;
mod process;
mod schedule;
mod stage;
mod summary;
mod table;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Context, ensure};
use clap::builder::PossibleValuesParser;
use clap::{Args, ValueEnum as _};
use stages::{Build, Options, Report, release};

use process::StageProcess;
use schedule::{Outcome, Schedule, Selection};
use stage::{Lane, Level, Stage};
use table::STAGES;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

const EXAMPLES: &str = "Examples:
  cargo xtask test --all --install        what a pull request must pass, as far as possible here
  cargo xtask test --only unit,crash      two stages, and the builds that they need
  cargo xtask test --full --changed main  the stages that your branch can affect
  cargo xtask test --full --from torture  resume a long run";

/// Run the test suite; by default, the unit and end-to-end tests
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Run Clippy instead of the end-to-end tests
    #[arg(long, conflicts_with_all = ["all", "ci", "full"])]
    quick: bool,
    /// Add the lints, and short runs of the load, fault and Kubernetes tests
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    mode: Mode,
    /// Run only these stages, and the builds that they need
    #[arg(long, value_name = "STAGES", value_delimiter = ',', value_parser = stage_names())]
    only: Vec<String>,
    /// Leave out these stages
    #[arg(long, value_name = "STAGES", value_delimiter = ',', value_parser = stage_names())]
    #[arg(hide_possible_values = true)]
    skip: Vec<String>,
    /// Leave out the stages before this one
    #[arg(long, value_name = "STAGE", value_parser = stage_names(), hide_possible_values = true)]
    from: Option<String>,
    /// Leave out the stages that the changes since this commit cannot affect
    #[arg(long, value_name = "BASE", conflicts_with = "only")]
    changed: Option<String>,
    /// List the selected stages instead of running them
    #[arg(long)]
    list: bool,
}

#[derive(Clone, Copy, Debug, Args)]
struct Mode {
    /// Run the essential stages, install what they need, and fail if any test cannot run
    #[arg(long)]
    ci: bool,
    /// Run every stage at full size
    #[arg(long)]
    full: bool,
    /// The ringkv to test [default: the first that suffices for the selected stages]
    #[arg(long)]
    build: Option<Build>,
}

#[derive(Debug, Args)]
pub(crate) struct StageArguments {
    name: String,
    #[command(flatten)]
    mode: Mode,
}

fn stage_names() -> PossibleValuesParser {
    STAGES.iter().map(|stage| stage.name).into()
}

impl Mode {
    /// Returns the options for running `stages`. Fails if the chosen build is too small for them.
    fn options(self, stages: &[&Stage], install: Option<bool>) -> anyhow::Result<Options> {
        let least = if self.full { Build::Complete } else { Build::Minimal };
        let needed = stages.iter().map(|stage| stage.build).fold(least, Build::max);
        let build = self.build.unwrap_or(needed);
        ensure!(build >= needed, "this run needs {}", build_flag(needed).unwrap_or_default());
        Ok(Options { ci: self.ci, full: self.full, install: install.unwrap_or(self.ci), build })
    }
}

impl Arguments {
    pub(crate) const fn with_ci(mut self) -> Self {
        self.mode.ci = true;
        self
    }

    fn selection<'a>(&'a self, changed: Option<&'a [String]>) -> Selection<'a> {
        let level = if self.mode.full {
            Level::Full
        } else if self.all {
            Level::All
        } else if self.mode.ci {
            Level::Ci
        } else if self.quick {
            Level::Quick
        } else {
            Level::Default
        };
        Selection { level, only: &self.only, skip: &self.skip, from: self.from.as_deref(), changed }
    }
}

/// Runs the selected stages. `install` is the user's choice, if there was one.
pub(crate) fn run(arguments: &Arguments, install: Option<bool>) -> anyhow::Result<()> {
    let changed = arguments.changed.as_deref().map(|base| changes::since(&stages::root(), base));
    let selected = arguments.selection(changed.transpose()?.as_deref()).apply(STAGES);
    let options = arguments.mode.options(&selected, install)?;
    ensure!(!selected.is_empty(), "these flags select no stage; see --full --list");
    if arguments.list {
        selected.iter().for_each(|stage| println!("{:<16} {}", stage.name, stage.about));
        return Ok(());
    }
    let started = Instant::now();
    let logs = release::target_directory().join("stages");
    fs::create_dir_all(&logs).with_context(|| format!("cannot create {}", logs.display()))?;
    let lock = File::create(logs.join("lock"))?;
    lock.try_lock().context("another `cargo xtask test` is running here; wait for it to end")?;

    let may_skip = !options.ci && arguments.only.is_empty();
    let schedule = execute(&selected, options, may_skip, &logs)?;
    let outcomes = schedule.outcomes();
    let omitted = STAGES.iter().map(|stage| stage.name);
    let omitted: Vec<&str> =
        omitted.filter(|it| outcomes.iter().all(|(ran, _)| ran != it)).collect();
    print!("{}", summary::render(&outcomes, &omitted, started.elapsed()));
    let failed = outcomes.iter().filter(|(_, outcome)| outcome.is_failure());
    let failed: Vec<&str> = failed.map(|(name, _)| *name).collect();
    ensure!(
        failed.is_empty(),
        "some stages did not pass; the logs are in {}. To repeat them, run\n  cargo xtask test \
         --only {} {}",
        logs.display(),
        failed.join(","),
        flags(options).join(" ")
    );
    Ok(())
}

/// Marks the stages that this machine cannot run as skipped, or fails if that is not allowed.
fn check_prerequisites(
    selected: &[&Stage],
    schedule: &mut Schedule<'_>,
    options: Options,
    may_skip: bool,
) -> anyhow::Result<()> {
    println!("==> prerequisites");
    for stage in selected {
        if let Some(Err(missing)) = stage.prepare.map(|prepare| prepare(options)) {
            println!("cannot run {}: {missing:#}", stage.name);
            schedule.finish(stage.name, Outcome::Skipped(format!("{missing:#}")));
        }
    }
    ensure!(
        may_skip || schedule.outcomes().is_empty(),
        "--ci and --only skip no stage; provide what is missing, or use --all instead"
    );
    Ok(())
}

/// Runs the stages, and returns their schedule once all of them have ended.
fn execute<'t>(
    selected: &[&'t Stage],
    options: Options,
    may_skip: bool,
    logs: &Path,
) -> anyhow::Result<Schedule<'t>> {
    let xtask = env::current_exe()?;
    let start = |stage: &'t Stage| {
        println!("\n==> stage {} ({}): {}", stage.name, stage.lane, stage.about);
        let mut command = Command::new("nice");
        command.args(["-n", stage.lane.niceness()]).arg(&xtask);
        command.args(["stage", stage.name]).args(flags(options));
        let log = logs.join(stage.name).with_extension("log");
        StageProcess::start(command, &log, stage.timeout(options)).map(|process| (stage, process))
    };
    let mut schedule = Schedule::new(selected);
    let mut running = Vec::from_iter(schedule.start_early().map(start).transpose()?);
    check_prerequisites(selected, &mut schedule, options, may_skip)?;
    loop {
        while let Some(stage) = schedule.start_next() {
            running.push(start(stage)?);
        }
        if running.is_empty() {
            return Ok(schedule);
        }
        thread::sleep(POLL_INTERVAL);
        let is_alone = running.len() == 1;
        for (stage, mut process) in std::mem::take(&mut running) {
            let outcome = process.poll()?;
            if outcome.is_some() || is_alone || stage.lane == Lane::Foreground {
                process.print_new_output()?;
            }
            match outcome {
                Some(outcome) => {
                    let outcome = if options.ci { outcome.forbid_skips() } else { outcome };
                    println!("==> stage {}: {outcome}", stage.name);
                    schedule.finish(stage.name, outcome);
                }
                None => running.push((stage, process)),
            }
        }
    }
}

/// The flags that reproduce `options`.
fn flags(options: Options) -> Vec<String> {
    let flags = [
        ("--ci", options.ci),
        ("--full", options.full),
        ("--install", options.install),
        ("--no-install", options.ci && !options.install),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.to_owned());
    flags.chain(build_flag(options.build)).collect()
}

fn build_flag(build: Build) -> Option<String> {
    build.to_possible_value().map(|value| format!("--build={}", value.get_name()))
}

/// Runs the body of one stage in this process.
pub(crate) fn run_stage(arguments: &StageArguments, install: bool) -> anyhow::Result<()> {
    let stage =
        STAGES.iter().find(|stage| stage.name == arguments.name).context("no such stage")?;
    let mut report = Report::default();
    let result = (stage.run)(&mut report, arguments.mode.options(&[stage], Some(install))?);
    report.finish();
    result
}
