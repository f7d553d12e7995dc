//! Shell. A model checker for the ownership protocol. A few shards, clients and coordinators run
//! the real rules of `handoff` and the real planner of `rebalance`, under crashes and network
//! faults. The model itself is pure, and the search visits every reachable state. Only the
//! model of transactions is sampled.

mod action;
mod clients;
mod coordinator;
mod enabled;
mod exhaustive;
mod history;
mod judge;
mod network;
mod rename;
mod scenario;
mod scenarios;
mod sending;
mod settle;
mod shard;
mod shell;
mod snapshot;
mod source;
mod step;
mod target;
mod transaction;
mod world;

#[cfg(test)]
mod tests;

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use clap::builder::PossibleValuesParser;
use handoff::invariants::Violation;

use exhaustive::{Exploration, SearchResult, search};

/// The maximum number of counterexample steps to print.
const MAX_PRINTED: usize = 200;
/// With `--large`, a sampled scenario has this many times as many runs.
const LARGE_SAMPLE_FACTOR: u64 = 50;

/// Exhaustively checks small scenarios of the ownership, rename and snapshot protocols, and
/// samples schedules of transactions.
#[derive(Parser)]
struct Arguments {
    /// Also check the large scenarios.
    #[arg(long)]
    large: bool,
    /// Give up on an exhaustive search after this many seconds.
    #[arg(long)]
    seconds: Option<u64>,
    /// Check only these scenarios.
    #[arg(value_parser = scenario_names())]
    scenarios: Vec<String>,
}

fn scenario_names() -> PossibleValuesParser {
    let ownership = scenarios::small().into_iter().chain(scenarios::large());
    let renames = rename::scenarios().into_iter().map(|scenario| scenario.name);
    let snapshots = snapshot::scenarios().into_iter().map(|scenario| scenario.name);
    let names = ownership.map(|scenario| scenario.name).chain(renames).chain(snapshots);
    PossibleValuesParser::new(names.chain(transaction::SCENARIOS.map(|scenario| scenario.name)))
}

/// Reports each scenario in the format of `cargo test`. Exits with 0 if every scenario was searched
/// exhaustively, or sampled, without a violation.
fn main() -> ExitCode {
    ::shell::panic::abort_on_panic();
    let Arguments { large, seconds, scenarios: names } = Arguments::parse();
    let mut scenarios = scenarios::small();
    if large || !names.is_empty() {
        scenarios.extend(scenarios::large());
    }
    let is_chosen = |name: &str| names.is_empty() || names.iter().any(|chosen| chosen == name);
    let limit = seconds.map(Duration::from_secs);
    let mut results = Vec::new();
    for scenario in scenarios.into_iter().filter(|scenario| is_chosen(scenario.name)) {
        println!("{}: {}; {:?}", scenario.name, scenario.description, scenario.limits);
        results.push(report(scenario.name, &search(Exploration::new(scenario), limit)));
    }
    for scenario in rename::scenarios().into_iter().filter(|scenario| is_chosen(scenario.name)) {
        println!("{}: {}", scenario.name, scenario.description);
        results.push(report(scenario.name, &search(scenario, limit)));
    }
    for scenario in snapshot::scenarios().into_iter().filter(|scenario| is_chosen(scenario.name)) {
        println!("{}: {}", scenario.name, scenario.description);
        results.push(report(scenario.name, &search(scenario, limit)));
    }
    for scenario in transaction::SCENARIOS.iter().filter(|scenario| is_chosen(scenario.name)) {
        let n_runs = scenario.n_runs * if large { LARGE_SAMPLE_FACTOR } else { 1 };
        println!("{}: {}", scenario.name, scenario.description);
        let result = scenario.sample(n_runs);
        match &result {
            Ok(()) => println!("test {} ... ok\n  {n_runs} runs", scenario.name),
            Err(violation) => {
                println!("test {} ... FAILED", scenario.name);
                print_violation(violation);
            }
        }
        results.push(result.is_ok());
    }
    if results.contains(&false) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Prints the result of a search, and returns whether it passed.
fn report(name: &str, found: &SearchResult) -> bool {
    println!(
        "test {name} ... {}\n  {} states, {} unique, depth {}, {:.1} s",
        if found.is_exhausted { "ok" } else { "FAILED" },
        found.n_states,
        found.n_unique,
        found.depth,
        found.took.as_secs_f64()
    );
    if let Some((violation, actions)) = &found.counterexample {
        print_violation(violation);
        println!("  after {} steps:", actions.len());
        for (number, action) in (1..=MAX_PRINTED).zip(actions) {
            println!("  {number:>4} {action}");
        }
    } else if let Some(property) = found.unreached {
        println!("  found no state in which {property}");
    }
    found.is_exhausted
}

/// `cargo xtask mutations` reads the `invariant=` line.
fn print_violation(Violation { invariant, detail }: &Violation) {
    println!("  invariant={invariant}\n  {detail}");
}
