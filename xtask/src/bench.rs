//! Shell. `cargo xtask bench` builds and runs the benchmarks of `testing/compare`.

use stages::{Options, Report, cargo};

/// The benchmarks' clients and their proxy must be faster than the servers that they measure.
const OPTIMIZED: [&str; 4] = ["compare", "resp", "testkit", "tokio"];

pub(crate) fn run(arguments: &[String], options: Options) -> anyhow::Result<()> {
    let mut command = cargo(options, "run");
    command.args(OPTIMIZED.map(|name| format!("--config=profile.dev.package.{name}.opt-level=2")));
    command.args(["-p", "compare", "--"]).args(options.install.then_some("--install"));
    Report::default().run("benchmarks", command.args(arguments))
}
