//! Shell. Command-line runner for [`e2e::soak`], which loads a cluster that has little memory.

use clap::Parser as _;

fn main() -> anyhow::Result<()> {
    e2e::scenario(e2e::soak::run(e2e::soak::Options::parse()))
}
