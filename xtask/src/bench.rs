//! Shell. `cargo xtask bench` builds and runs the benchmarks of `testing/compare`.

use stages::{Options, Report, cargo};

/// The benchmarks' clients must be faster than the servers that they measure.
const OPTIMIZED: &str = "--config=profile.dev.package.compare.opt-level=2";

pub(crate) fn run(arguments: &[String], options: Options) -> anyhow::Result<()> {
    let mut command = cargo(options, "run");
    command.args([OPTIMIZED, "-p", "compare", "--"]).args(options.install.then_some("--install"));
    Report::default().run("benchmarks", command.args(arguments))
}
