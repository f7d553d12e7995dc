//! Shell. Development tasks such as `cargo xtask test`. [`Task`] lists them all.

mod bench;
mod book;
mod cargo_tests;
mod compatibility;
mod console;
mod crash;
mod filters;
mod fuzz;
mod generate;
mod instructions;
mod kubernetes;
mod lints;
mod model;
mod mutations;
mod operator_faults;
mod release;
mod releases;
mod simulation;
mod soak;
mod suite;
mod tidy;
mod torture;

use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use stages::Options;

/// Tests, repository checks, benchmarks and releases; see docs/internals/testing.md
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    task: Task,
    /// Install missing programs: with apt-get as root, and with micromamba into target/
    #[arg(long, global = true)]
    install: bool,
    /// Install no programs; this is the default, except with --ci
    #[arg(long, global = true, conflicts_with = "install")]
    no_install: bool,
}

#[derive(Debug, Subcommand)]
enum Task {
    Test(suite::Arguments),
    /// The same as `test --ci`
    Ci(suite::Arguments),
    /// Run the body of one stage, as a child process of `test`
    #[command(hide = true)]
    Stage(suite::StageArguments),
    /// Check the repository rules that the compiler cannot
    Tidy,
    /// Regenerate the CRD and the pages in docs/reference
    Generate,
    /// Build the manual into target/book, and check its links
    Book,
    Kubernetes(kubernetes::Arguments),
    Kind(kubernetes::KindArguments),
    Cluster(cluster::Arguments),
    /// Test the operator while its requests to the API server fail
    OperatorFaults(Forwarded),
    Simulate(simulation::Campaign),
    /// Model-check the protocols; takes scenario names and --large
    Model(Forwarded),
    /// Run the storage crash tests, for example with --kills 1000 --power-losses 100
    Crash(Forwarded),
    /// Test real clusters under faults and scaling, for example with --minutes 30
    Torture(Forwarded),
    /// Load a cluster under memory limits or CPU quotas, for 30 minutes by default
    Soak(Forwarded),
    Compatibility(compatibility::Arguments),
    Console(console::Arguments),
    Mutations(mutations::Arguments),
    Fuzz(fuzz::Arguments),
    Instructions(instructions::Arguments),
    /// Benchmark ringkv, and compare it with similar systems
    Bench(Forwarded),
    Release(release::Arguments),
}

#[derive(Debug, Args)]
struct Forwarded {
    /// Arguments for the task's own program; `-- --help` builds it and lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

fn main() -> ExitCode {
    match run(Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(cli: Cli) -> anyhow::Result<()> {
    // A suite that runs by itself runs at full size.
    let options = Options { install: cli.install, ..Options::full() };
    let install = (cli.install || cli.no_install).then_some(cli.install);
    match cli.task {
        Task::Test(arguments) => suite::run(&arguments, install),
        Task::Ci(arguments) => suite::run(&arguments.with_ci(), install),
        Task::Stage(arguments) => suite::run_stage(&arguments, cli.install),
        Task::Tidy => tidy::run(),
        Task::Generate => generate::run(),
        Task::Book => book::run(options),
        Task::Kubernetes(arguments) => kubernetes::run(arguments, options),
        Task::Kind(arguments) => kubernetes::run_on_kind(arguments, options),
        Task::Cluster(arguments) => cluster::run(arguments, options.install),
        Task::OperatorFaults(Forwarded { arguments }) => operator_faults::run(&arguments, options),
        Task::Simulate(campaign) => simulation::run(campaign),
        Task::Model(Forwarded { arguments }) => model::run(&arguments, options),
        Task::Crash(Forwarded { arguments }) => crash::run(&arguments, options),
        Task::Torture(Forwarded { arguments }) => torture::run(&arguments, options),
        Task::Soak(Forwarded { arguments }) => soak::run(&arguments, options),
        Task::Compatibility(arguments) => compatibility::run(&arguments, options),
        Task::Console(arguments) => console::run(arguments, options),
        Task::Mutations(arguments) => mutations::run(&arguments),
        Task::Fuzz(arguments) => fuzz::run(arguments, options),
        Task::Instructions(arguments) => instructions::run(&arguments, options),
        Task::Bench(Forwarded { arguments }) => bench::run(&arguments, options),
        Task::Release(arguments) => release::run(arguments, options),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use clap::error::ErrorKind;

    use super::*;

    #[test]
    fn help_never_starts_a_task() {
        Cli::command().debug_assert();
        for task in Cli::command().get_subcommands() {
            let error = Cli::try_parse_from(["xtask", task.get_name(), "--help"]).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{task}");
        }
    }

    #[test]
    fn unknown_flags_are_forwarded() {
        let cli = Cli::parse_from(["xtask", "crash", "--install", "--kills", "3"]);
        assert!(cli.install);
        assert!(matches!(cli.task, Task::Crash(it) if it.arguments == ["--kills", "3"]));
    }
}
