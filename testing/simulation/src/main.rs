//! Shell. A deterministic simulation of the real router, shard and coordinator. One seed determines
//! the network, clocks, disks, random numbers and all injected faults.

mod checks;
mod clock;
mod collection;
mod coverage;
mod driver;
mod history;
mod hosts;
mod ledger;
mod losses;
mod pages;
mod plan;
mod replicated;
mod shared;
mod snapshot;
mod trace;
mod traffic;
mod true_replies;
mod violation;
mod watchdog;
mod world;

use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use clap::Parser;
use rand::SeedableRng as _;
use shell::simulation;

use driver::Report;
use plan::{Plan, StoppedClock, Workload};
use shared::Shared;
use trace::Trace;

/// Runs one seed and prints a one-line JSON report. Fails if it finds a violation.
#[derive(Parser)]
#[command(after_help = "Example: ringkv-sim --seed 42 --trace\nMany seeds: cargo xtask simulate")]
struct Arguments {
    /// The seed that determines the run.
    #[arg(long)]
    seed: u64,
    /// What the clients do.
    #[arg(long, value_enum, default_value_t)]
    workload: Workload,
    /// Give each shard three replicas.
    #[arg(long, required_if_eq("workload", "users"))]
    replicated: bool,
    /// Pause the leaders' machines together with their clocks, instead of the usual faults.
    #[arg(long, value_enum, requires = "replicated")]
    stopped_clock: Option<StoppedClock>,
    /// Print every event. Set RUST_LOG to also print the programs' logs.
    #[arg(long)]
    trace: bool,
}

fn main() -> ExitCode {
    let Arguments { seed, workload, replicated, stopped_clock, trace } = Arguments::parse();
    if trace {
        print_logs();
    }
    // Make the libraries' clocks and randomness, such as hash table order, deterministic too.
    mad_turmoil::rand::set_rng(rand::rngs::StdRng::seed_from_u64(seed));
    let _clocks = mad_turmoil::time::SimClocksGuard::init();
    // turmoil would not notice a panic in the tasks of a data thread, which has its own `LocalSet`.
    shell::panic::abort_on_panic();
    invariant::enable();
    if !trace {
        // With a trace, the thread may sleep because a pager is not reading it.
        watchdog::start(seed);
    }
    let plan = if replicated { Plan::replicated(seed) } else { Plan::of(seed) };
    let plan = Plan { stopped_clock, ..plan };
    let mut report = Report { seed, ..Report::default() };
    let outcome = run(plan.adapted_to(workload, seed), workload, Trace::new(trace), &mut report);
    report.violation = outcome.as_ref().err().map(|error| format!("{error:#}"));
    report.invariant = outcome.as_ref().err().and_then(violation::invariant_of);
    println!("{}", serde_json::to_string(&report).unwrap_or_default());
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("seed {seed}: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Prints the logs that `RUST_LOG` selects. Call this before seeding the random numbers.
fn print_logs() {
    // The subscriber creates hash tables. On the simulation's thread, that would change the seeds
    // and the iteration order of all later ones, and thus the run.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            tracing_subscriber::fmt()
                .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
                .without_time()
                .with_ansi(false)
                .with_writer(std::io::stdout)
                .init();
        });
    });
}

fn run(plan: Plan, workload: Workload, trace: Trace, report: &mut Report) -> anyhow::Result<()> {
    let seed = report.seed;
    simulation::seed(seed);
    simulation::set_max_disk_delay(Duration::from_micros(plan.disk_max_us));
    // Use tmpfs: the file system is not simulated, so its speed should not matter.
    let root = tempfile::Builder::new().prefix("ringkv-sim").tempdir_in("/dev/shm")?;
    let shared = Shared::new(plan, workload, trace, root.path());
    if shared.plan.is_replicated {
        driver::run(&mut replicated::World::new(Rc::clone(&shared), seed)?, &shared, report)
    } else {
        driver::run(&mut world::World::new(Rc::clone(&shared), seed)?, &shared, report)
    }
}
