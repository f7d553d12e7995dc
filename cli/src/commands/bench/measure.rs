//! Shell. Runs a benchmark for every repetition and every value of the `--sweep` variable.

use std::cell::RefCell;
use std::fs::{self, OpenOptions};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bench::sweep::{self, Point};
use bench::{Plan, Progress, Row, RunError, RunResult, table, timeline};
use clap::Args;
use net::ClientTls;
use serde::Serialize;
use shell::clock::{Clock, SystemClock};

use super::cluster::Cluster;
use super::{report, view, watch};
use crate::failure::Failure;
use crate::options::tls::TlsOptions;
use crate::options::{ClusterOptions, Durability};
use crate::output::terminal::Terminal;

/// The options of a benchmark run.
#[derive(Debug, Args)]
pub(super) struct RunArgs {
    #[command(flatten)]
    plan: Plan,
    #[command(flatten)]
    tls: TlsOptions,
    /// Run once for each value of a variable: clients, requests, mix, pipeline, value-size, rate,
    /// or servers (the shard count of a temporary local cluster)
    #[arg(long, value_name = "VARIABLE=A,B,…")]
    sweep: Option<String>,
    /// Number of runs for each value
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=MAX_REPETITIONS))]
    repeat: u32,
    /// Durability of the clusters that --sweep servers starts: always or everysec [default: always]
    #[arg(long, value_enum, hide_possible_values = true)]
    durability: Option<Durability>,
    /// Append the parameters and results of each run to this CSV file
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
    /// Print the results as JSON
    #[arg(long)]
    json: bool,
    /// Write throughput and latency over time to this CSV file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["sweep", "repeat"])]
    timeline: Option<PathBuf>,
    /// Sampling interval of the timeline
    #[arg(long, value_name = "MS", default_value_t = 100, requires = "timeline")]
    interval: u64,
    /// Mark the rebalances of this cluster in the timeline
    #[arg(long, value_name = "URL", requires = "timeline")]
    watch_rebalance: Option<String>,
}

const MAX_REPETITIONS: i64 = 100;

/// One run in the JSON output.
#[derive(Debug, Serialize)]
struct Run {
    /// The row that is also written to the CSV file.
    run: Row,
    result: RunResult,
}

/// Performs all requested runs, then writes and prints their results.
pub(super) async fn run_all(args: &RunArgs) -> Result<(), Failure> {
    let interval = args.timeline.is_some().then(|| Duration::from_millis(args.interval));
    let plan = Plan { interval, tls: target_tls(args)?, ..args.plan.clone() };
    let (variable, points) = match &args.sweep {
        Some(sweep) => sweep::points(&plan, sweep).map_err(Failure::usage)?,
        None => ("", vec![Point { value: String::new(), plan }]),
    };
    if args.durability.is_some() && variable != "servers" {
        return Err(Failure::usage("--durability requires --sweep servers"));
    }
    if variable == "servers" && points.iter().any(|point| point.plan.tls.is_some()) {
        return Err(Failure::usage("--sweep servers starts clusters without TLS; use --target"));
    }
    for point in &points {
        point.plan.validate().map_err(failure)?;
    }
    let mut runs = Vec::new();
    for point in &points {
        for repetition in 1..=args.repeat {
            runs.push(measure(args, variable, point, repetition).await?);
        }
    }
    if args.json || runs.len() > 1 {
        Terminal::print_document(args.json, &runs, |runs| {
            report::sweep(runs.iter().map(|run| &run.run))
        });
    }
    let violations: u64 = runs.iter().map(|run| run.result.violations).sum();
    if violations > 0 {
        return Err(Failure::other(format!("--verify found {violations} incorrect replies")));
    }
    Ok(())
}

/// A target without a scheme uses TLS if any TLS option is given.
fn target_tls(args: &RunArgs) -> Result<Option<ClientTls>, Failure> {
    match (args.plan.scheme_is_tls().map_err(failure)?, args.tls.any_given()) {
        (Some(false), Some(option)) => Err(Failure::usage(format!(
            "--{option} has no effect without TLS; use a rediss:// target"
        ))),
        (Some(true), _) | (None, Some(_)) => args.tls.load().map(Some),
        (_, None) => Ok(None),
    }
}

async fn measure(
    args: &RunArgs,
    variable: &str,
    point: &Point,
    repetition: u32,
) -> Result<Run, Failure> {
    let (mut plan, value) = (point.plan.clone(), &point.value);
    let mut title =
        if variable.is_empty() { "bench".to_owned() } else { format!("{variable} {value}") };
    if args.repeat > 1 {
        title.push_str(&format!(", {repetition}/{}", args.repeat));
    }
    // Each run gets a new cluster, so that it does not see the keys of an earlier run.
    let result = match plan.servers {
        Some(shards) => {
            let cluster = Cluster::start(shards, args.durability).await?;
            plan.target = cluster.resp();
            let result = run(args, &plan, &title).await?;
            cluster.stop().await?;
            result
        }
        None => run(args, &plan, &title).await?,
    };
    let (sweep, point) = (variable.to_owned(), value.clone());
    let row = Row::new(&plan, &result, bench::cpus(), SystemClock::new().unix_ms());
    let row = Row { sweep, point, repetition, ..row };
    if let Some(path) = &args.csv {
        let appended = append(path, &row).with_context(|| format!("--csv {}", path.display()));
        appended.map_err(Failure::storage)?;
    }
    if let Some(path) = &args.timeline {
        let rows = table::write(&result.timeline)?;
        let written = fs::write(path, format!("# {}\n{rows}", bench::caption::for_row(&row)));
        written
            .with_context(|| format!("--timeline {}", path.display()))
            .map_err(Failure::storage)?;
    }
    if !args.json {
        Terminal::print(&report::run(&row, &result));
    }
    Ok(Run { run: row, result })
}

/// Performs one run while displaying its progress and watching for rebalances.
async fn run(args: &RunArgs, plan: &Plan, title: &str) -> Result<RunResult, Failure> {
    let clock = SystemClock::new();
    let progress = Arc::new(Progress::default());
    let watched = match &args.watch_rebalance {
        Some(url) => {
            let options = ClusterOptions {
                url: Some(url.clone()),
                password_file: plan.password_file.clone(),
                user: plan.user.clone(),
                tls: args.tls.clone(),
            };
            Some(watch::connect(&options).await?)
        }
        None => None,
    };
    let handoff_samples = RefCell::new(Vec::new());
    let mut outcome = tokio::select! {
        outcome = bench::run(plan, clock, Arc::clone(&progress)) => outcome.map_err(failure)?,
        never = view::show(title, plan, &progress) => match never {},
        never = watch::poll_handoffs(watched.as_ref(), clock, &handoff_samples) => match never {},
    };
    if let Some(interval) = plan.interval {
        let started = outcome.started;
        timeline::mark_handoffs(
            &mut outcome.timeline,
            interval,
            started,
            &handoff_samples.borrow(),
        );
    }
    Ok(outcome)
}

fn failure(error: RunError) -> Failure {
    match &error {
        RunError::Plan(_) => Failure::usage(error),
        RunError::Target(_) => Failure::unavailable(error),
        RunError::Tls { cause, .. } => match bulk::tls_remedy(cause, "--") {
            Some(remedy) => Failure::unavailable(format!("{error} ({remedy})")),
            None => Failure::unavailable(error),
        },
        RunError::Thread => Failure::other(error),
    }
}

fn append(path: &Path, row: &Row) -> anyhow::Result<()> {
    let mut file = OpenOptions::new().create(true).read(true).append(true).open(path)?;
    let mut content = Vec::new();
    (&file).take(table::MAX_CSV_BYTES).read_to_end(&mut content)?;
    file.write_all(&table::append(&content, row)?)?;
    Ok(())
}
