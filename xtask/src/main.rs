//! Shell. Development tasks: `cargo xtask test`, `cargo xtask ci`, and the others of [`TASKS`].

mod crash;
mod e2e;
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

/// A task: its name, what it does, and the function that takes the words after the name.
type Task = (&'static str, &'static str, fn(&[String]) -> anyhow::Result<()>);

const TEST: &str = "unit and end-to-end tests; --quick, --ci, --full, --no-install";
const CI: &str = "the same as test --ci: also lints, and short runs of the tests under faults";

/// Documentation that names another task is untidy.
const TASKS: &[Task] = &[
    ("test", TEST, |flags| suite::run(Options::parse(flags)?)),
    ("ci", CI, |flags| suite::run(Options { ci: true, ..Options::parse(flags)? })),
    ("faults", "a part of ci: crash, torture, foreign and operator-faults", |flags| {
        suite::faults(Options::parse(flags)?)
    }),
    ("kubernetes", "a part of ci: the scenarios on Kubernetes", |flags| {
        e2e::stages(Options::parse(flags)?)
    }),
    ("generate", "regenerate the CRD and the pages in docs/reference", generate::run),
    ("release", "build the release files, or check them; --help", release::run),
    ("tidy", "rules of this repository that no compiler checks", |_| tidy::run()),
    ("simulate", "the real programs in a simulated world, for many seeds", simulation::run),
    ("model", "the exhaustive search of the protocol; --large for a campaign, names", model::run),
    ("e2e", "the end-to-end tests on Kubernetes; words of their names, --long", e2e::run),
    ("foreign", "what others wrote for Redis, against ringkv; --help", foreign::run),
    ("fuzz", "the targets of testing/fuzz, those that are named or all; --help", fuzz::run),
    ("peers", "ringkv beside programs that do the like; --help", compare::alternatives::run),
    ("figures", "the report's figures, from a fresh run; --help", compare::figures::run),
    ("cost", "memory of servers and connections, and times of starts; --help", compare::cost::run),
    ("busy-move", "one server becomes two under load; --help", compare::busy_move::run),
    ("instructions", "of each hot path, against its budget; --help", instructions::run),
    ("planted", "which tier of tests catches which known bug, and how soon", planted::run),
    ("crash", "the storage crash tests, as --kills 1000 --power-losses 100 --seed 7", crash::run),
    ("operator-faults", "the operator while requests fail; --help", operator_faults::run),
    ("cluster", "a real Kubernetes of several nodes here: up, down and more", cluster::run),
    ("torture", "real clusters under faults and changes of size; --help", torture::run),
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

fn run(words: &[String]) -> anyhow::Result<()> {
    if let Some((asked, words)) = words.split_first()
        && let Some((.., run)) = TASKS.iter().find(|(name, ..)| name == asked)
    {
        return run(words);
    }
    let tasks = TASKS.iter().map(|(name, what, _)| format!("\n  cargo xtask {name:<15} {what}"));
    anyhow::bail!("which task?{}", tasks.collect::<String>())
}
