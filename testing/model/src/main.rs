//! Shell. The ownership protocol in small: a few nodes, ranges, clients and coordinators with the
//! true rules of `handoff` and the true planner of `rebalance`, between which everything may go
//! wrong. A world is pure; the search visits every one that can be reached.

mod action;
mod clients;
mod coordinator;
mod enabled;
mod exhaustive;
mod history;
mod judge;
mod network;
mod node;
mod rename;
mod scenario;
mod scenarios;
mod sending;
mod settle;
mod shell;
mod source;
mod step;
mod target;
mod world;

#[cfg(test)]
mod tests;

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

use exhaustive::{Exploration, Findings, search};

/// Steps of a counterexample that are printed at most.
const MAX_PRINTED: usize = 200;

/// Searches small worlds of the ownership protocol until nothing is left to visit.
#[derive(Parser)]
struct Arguments {
    /// Search the scenarios of a campaign, too.
    #[arg(long)]
    large: bool,
    /// Give up on a scenario after so many seconds.
    #[arg(long)]
    seconds: Option<u64>,
    /// Search only these scenarios.
    scenarios: Vec<String>,
}

/// Says of each scenario how it went, in the words of cargo's tests. Ends with 0 where each is
/// exhausted and everything holds.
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
        println!("{}: {}; {:?}", scenario.name, scenario.about, scenario.limits);
        results.push(report(scenario.name, &search(Exploration::new(scenario), limit)));
    }
    for scenario in rename::scenarios().into_iter().filter(|scenario| is_chosen(scenario.name)) {
        println!("{}: {}", scenario.name, scenario.about);
        results.push(report(scenario.name, &search(scenario, limit)));
    }
    let is_well = !results.is_empty() && !results.contains(&false);
    if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the findings of a scenario, and returns whether it passed.
fn report(name: &str, found: &Findings) -> bool {
    println!(
        "test {name} ... {}\n  {} states, {} unique, depth {}, {:.1} s",
        if found.is_exhausted { "ok" } else { "FAILED" },
        found.n_states,
        found.n_unique,
        found.depth,
        found.took.as_secs_f64()
    );
    if let Some((violation, actions)) = &found.counterexample {
        println!("  {violation}\n  after {} steps:", actions.len());
        for (number, action) in (1..=MAX_PRINTED).zip(actions) {
            println!("  {number:>4} {action}");
        }
    }
    found.is_exhausted
}
