//! Shell. Runs the end-to-end load generator, [`e2e::load`], in a pod.

use anyhow::ensure;
use clap::Parser;
use e2e::load::{self, Options};
use e2e::process::{Signal, send};
use e2e::scenario;

/// Writes unique values through a router, reads them back, and prints a final report.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    options: Options,
    /// Stop the load generator that runs as PID 1 in this container.
    #[arg(long)]
    stop: bool,
}

fn main() -> anyhow::Result<()> {
    shell::panic::abort_on_panic();
    let Arguments { options, stop } = Arguments::parse();
    if stop {
        return send(1, Signal::TERM);
    }
    let report = scenario(load::run(&options))?;
    println!("{}", serde_json::to_string(&report)?);
    ensure!(report.violations.is_empty(), "{} keys are wrong", report.violations.len());
    Ok(())
}
