//! Shell. The `ringkv` command. Every process role and administrative task is a subcommand.
//! Under the name `kubectl-ringkv`, it is a kubectl plugin instead.

#[cfg(not(all(feature = "kubernetes", feature = "plot")))]
mod absent;
mod cluster_api;
mod cluster_client;
mod commands;
mod failure;
mod help_markdown;
mod options;
mod output;
#[cfg(feature = "kubernetes")]
mod plugin;
mod variables;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

#[cfg(not(feature = "kubernetes"))]
use absent::{self as crd, self as operator, self as plugin};
use clap::{CommandFactory as _, Parser, Subcommand};
use commands::{
    accept_loss, backup, balance, bench, certs, completions, export, hash_tags, health, import,
    local, node, placeholder, plan, replication_factor, restore, ring, router, scale, status,
};
#[cfg(feature = "kubernetes")]
use commands::{crd, operator};
use failure::Failure;
use output::logging::LogOptions;
use output::terminal::Terminal;
use shell::private_dir::{self, Audience};
use tracing::Level;
use variables::{CommandLine, Variables};

/// A sharded, Raft-replicated key-value store for Redis clients
#[derive(Debug, Parser)]
#[command(name = "ringkv", version = VERSION, after_help = EXAMPLES, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// The program names under which kubectl looks for the plugin, and for its completions.
const PLUGIN_NAME: &str = "kubectl-ringkv";
const COMPLETER_NAME: &str = "kubectl_complete-ringkv";

const VERSION: &str = if planted::IS_ENABLED {
    concat!(
        env!("CARGO_PKG_VERSION"),
        " WITH PLANTED BUGS: loses data, use only to validate the test suite"
    )
} else {
    env!("CARGO_PKG_VERSION")
};

const EXAMPLES: &str = "\
Examples:
  ringkv local                             start a cluster of three shards on this machine
  redis-cli -p 6379 set greeting hello     connect with any Redis client
  ringkv scale 5                           grow to five shards without downtime
  ringkv status                            show the shards and any rebalance in progress
  ringkv bench                             measure throughput and latency

Commands with --url also read it from RINGKV_URL, and likewise RINGKV_USER, RINGKV_PASSWORD_FILE,
RINGKV_CA_FILE, RINGKV_CLIENT_CERT_FILE, RINGKV_CLIENT_KEY_FILE and RINGKV_SERVER_NAME.

Exit codes: 0 success, 64 usage error, 69 unavailable, 74 storage error, 1 any other error.";

#[derive(Debug, Subcommand)]
enum Command {
    Local(local::LocalArgs),
    Status(status::StatusArgs),
    Health(health::HealthArgs),
    Scale(scale::ScaleArgs),
    Balance(balance::BalanceArgs),
    ReplicationFactor(replication_factor::ReplicationFactorArgs),
    AcceptLoss(accept_loss::AcceptLossArgs),
    Plan(plan::PlanArgs),
    HashTags(hash_tags::HashTagsArgs),
    Backup(Box<backup::BackupArgs>),
    Restore(restore::RestoreArgs),
    Import(import::ImportArgs),
    Export(export::ExportArgs),
    Bench(Box<bench::BenchArgs>),
    Certs(certs::CertsArgs),
    Ring(ring::RingArgs),
    Node(node::NodeArgs),
    Router(router::RouterArgs),
    Operator(operator::OperatorArgs),
    Crd(crd::CrdArgs),
    Completions(completions::CompletionsArgs),
    #[command(hide = true)]
    HelpMarkdown(help_markdown::HelpMarkdownArgs),
    /// Do nothing until the process is terminated
    #[command(hide = true)]
    Placeholder,
}

/// Runs the command line of this process, and returns its exit code.
pub fn run_process() -> ExitCode {
    shell::panic::abort_on_panic();
    resolver::use_built_in_services();
    if std::env::var_os(invariant::VARIABLE).is_some_and(|value| value == "1") {
        invariant::enable();
    }
    shell::retrying::print_with(|text| {
        Terminal::new().report(Level::WARN, &format!("warning: {text}"));
    });
    let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let result = program.file_name().and_then(plugin::run_as).unwrap_or_else(parse_and_run);
    match result {
        Ok(code) => code.into(),
        Err(failure) => {
            // If stderr is closed, the exit code still reports the failure.
            Terminal::new().report(Level::ERROR, &format!("ringkv: {failure}"));
            failure.code().into()
        }
    }
}

/// Runs the subcommand with the options from the command line and the environment.
fn parse_and_run() -> Result<u8, Failure> {
    let variables = Variables::new(std::env::vars_os());
    let line = variables.apply(Cli::command(), std::env::args_os().collect());
    let line = line.map_err(Failure::usage)?;
    let result = parse_arguments(line.words.iter().cloned())
        .map_or_else(Ok, |cli: Cli| run(cli.command, &line).map(|()| shell::exit::OK));
    // Errors name options, which the user may never have typed.
    if !matches!(result, Ok(shell::exit::OK)) && !line.variables.is_empty() {
        Terminal::new().eprintln(&line.note());
    }
    result
}

/// Parses the command line, or prints the help or the error and returns the exit code.
fn parse_arguments<T: Parser>(words: impl Iterator<Item = OsString>) -> Result<T, u8> {
    T::try_parse_from(words).map_err(|error| {
        let _ = error.print();
        if error.use_stderr() { shell::exit::USAGE } else { shell::exit::OK }
    })
}

/// The name of a command that copies data into or out of a cluster.
const fn transfer_name(command: &Command) -> Option<&'static str> {
    match command {
        Command::Backup(_) => Some("backup"),
        Command::Export(_) => Some("export"),
        Command::Import(_) => Some("import"),
        Command::Restore(_) => Some("restore"),
        _ => None,
    }
}

fn run(command: Command, line: &CommandLine) -> Result<(), Failure> {
    let log = match &command {
        Command::Local(args) => args.log,
        Command::Node(args) => args.log,
        Command::Router(args) => args.log,
        #[cfg(feature = "kubernetes")]
        Command::Operator(args) => args.log,
        _ => LogOptions::default(),
    };
    match command {
        Command::Local(_) | Command::Node(_) | Command::Router(_) => {
            allocator::adapt_to_memory_limit()?;
        }
        Command::Restore(_) => allocator::release_promptly()?,
        _ => {}
    }
    if let Some(name) = transfer_name(&command) {
        // The routers' audit log then tells which command has run, and one run from the next.
        net::http::set_user_agent(&format!("ringkv {name} (process {})", std::process::id()));
    }
    // Certificates and measurements are meant for others, and hold no keys or values.
    if !matches!(command, Command::Certs(_) | Command::Bench(_)) {
        private_dir::set_umask(Audience::Owner);
    }
    line.warnings().for_each(|warning| log.warn(&warning));
    match command {
        Command::Local(args) => local::run(&args, line),
        Command::Status(args) => status::run(&args),
        Command::Health(args) => health::run(&args),
        Command::Scale(args) => scale::run(&args),
        Command::Balance(args) => balance::run(&args),
        Command::ReplicationFactor(args) => replication_factor::run(&args),
        Command::AcceptLoss(args) => accept_loss::run(&args),
        Command::Plan(args) => plan::run(&args),
        Command::HashTags(args) => hash_tags::run(&args),
        Command::Backup(args) => backup::run(&args),
        Command::Restore(args) => restore::run(&args),
        Command::Import(args) => import::run(&args),
        Command::Export(args) => export::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Certs(args) => certs::run(&args),
        Command::Ring(args) => ring::run(&args),
        Command::Node(args) => node::run(args),
        Command::Router(args) => router::run(args),
        Command::Operator(args) => operator::run(args),
        Command::Crd(args) => crd::run(&args),
        Command::Completions(args) => completions::run(&args),
        Command::HelpMarkdown(args) => help_markdown::run(&args),
        Command::Placeholder => placeholder::run(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_means_the_same_as_the_standard_name() {
        let parse = |line: &str| {
            let words = ["ringkv"].into_iter().chain(line.split(' '));
            format!("{:?}", Cli::try_parse_from(words).expect(line))
        };
        for (standard, alias) in [
            ("local --resp-port 1 --data d", "local --port 1 --dir d"),
            ("local --bind 127.0.0.1", "local --bind localhost"),
            ("local --colocate-db 1 --colocate-db 2", "local --colocate-db 1,2"),
            ("local --cache-bytes 1048576", "local --cache-bytes 1MiB"),
            ("local --max-bytes-per-second 2048", "local --max-bytes-per-second 2kb/s"),
            ("local --durability everysec", "local --durability EverySec"),
            ("local --replace-after 600", "local --replace-after 10m"),
            ("local --balance-threshold 125", "local --balance-threshold 125%"),
            ("backup d --keep-days 7", "backup d --keep-days 7d"),
            ("local --separate-processes", "local --apart"),
        ] {
            assert_eq!(parse(standard), parse(alias));
        }
    }
}
