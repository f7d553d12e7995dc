//! Shell. Development tasks such as `cargo xtask test` and `cargo xtask ci`. [`TASKS`] lists them
//! all.

mod console;
mod crash;
mod e2e;
mod filters;
mod foreign;
mod fuzz;
mod generate;
mod instructions;
mod model;
mod operator_faults;
mod planted;
mod release;
mod simulation;
mod suite;
mod tidy;
mod torture;

use std::process::ExitCode;

use stages::Options;

/// A task's name, its description, and the function that runs it with the remaining arguments.
type Task = (&'static str, &'static str, fn(&[String]) -> anyhow::Result<()>);

const TEST: &str = "unit and end-to-end tests; --quick, --ci, --full, --no-install";
const CI: &str = "same as test --ci: adds lints and short runs of the fault tests";

/// All tasks. `cargo xtask tidy` rejects documentation that mentions any other.
const TASKS: &[Task] = &[
    ("test", TEST, |flags| suite::run(Options::parse(flags)?)),
    ("ci", CI, |flags| suite::run(Options { ci: true, ..Options::parse(flags)? })),
    ("faults", "part of ci: crash, torture and foreign", |flags| {
        suite::faults(Options::parse(flags)?)
    }),
    ("kubernetes", "part of ci: the scenarios on Kubernetes", |flags| {
        e2e::stages(Options::parse(flags)?)
    }),
    ("generate", "regenerate the CRD and the pages in docs/reference", generate::run),
    ("release", "build the release files, or check them; --help", release::run),
    ("tidy", "check the repository rules that the compiler cannot", |_| tidy::run()),
    ("simulate", "run the deterministic simulation with many seeds", simulation::run),
    ("model", "model-check the protocol; takes scenario names and --large", model::run),
    ("e2e", "run end-to-end tests on Kubernetes; takes name filters and --long", e2e::run),
    ("console", "test the console in Chromium, or take screenshots; --help", console::run),
    ("foreign", "run third-party Redis tests against ringkv; --help", foreign::run),
    ("fuzz", "run the named fuzz targets, or all of them; --help", fuzz::run),
    ("peers", "benchmark ringkv against similar systems; --help", compare::alternatives::run),
    ("figures", "measure and redraw the report's figures; --help", compare::figures::run),
    ("cost", "measure memory use and startup times; --help", compare::cost::run),
    ("busy-move", "scale from one shard to two under load; --help", compare::busy_move::run),
    ("instructions", "check the hot paths' instruction budgets; --help", instructions::run),
    ("planted", "check that the tests catch each planted bug, and how fast", planted::run),
    ("crash", "run storage crash tests, e.g. --kills 1000 --power-losses 100 --seed 7", crash::run),
    ("operator-faults", "test the operator under API faults; --help", operator_faults::run),
    ("cluster", "manage a local multi-node Kubernetes cluster: up, down and more", cluster::run),
    ("torture", "test real clusters under faults and scaling; --help", torture::run),
];

fn main() -> ExitCode {
    match run(&std::env::args().skip(1).collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &[String]) -> anyhow::Result<()> {
    if let Some((requested, args)) = args.split_first()
        && let Some((.., run)) = TASKS.iter().find(|(name, ..)| name == requested)
    {
        return run(args);
    }
    let tasks = TASKS.iter().map(|(name, what, _)| format!("\n  cargo xtask {name:<15} {what}"));
    anyhow::bail!("expected one of these tasks:{}", tasks.collect::<String>())
}
