//! Shell. `kubectl ringkv`: what the binary does when it runs as `kubectl-ringkv`.
//!
//! The plugin runs kubectl for every request to Kubernetes, so kubeconfigs, credential plugins and
//! proxies behave exactly as they do in kubectl. It reaches routers through `kubectl port-forward`.

mod backup;
mod child;
mod cluster;
mod complete;
mod console;
mod forward;
mod history;
mod job;
mod kubectl;
mod login;
mod manual_job;
mod plan;
mod redact;
mod redis_cli;
mod report;
mod resource;
mod restore;
mod routers;
mod status;

use std::ffi::OsStr;

use anyhow::Context as _;
use clap::{Args, Parser, Subcommand, ValueEnum};
use serde::Serialize;
use shell::exit;
use shell::signal::{Reason, Shutdown};

use self::kubectl::KubectlOptions;
use crate::failure::Failure;
use crate::options::backup::run_to_end;
use crate::output::terminal::Terminal;
use crate::{COMPLETER_NAME, PLUGIN_NAME, VERSION, parse_arguments};

/// Inspect and operate ringkv clusters on Kubernetes
#[derive(Debug, Parser)]
#[command(name = PLUGIN_NAME, bin_name = "kubectl ringkv", version = VERSION)]
#[command(after_help = EXAMPLES, max_term_width = 100, args_override_self = true)]
pub(crate) struct Plugin {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    kubectl: KubectlOptions,
}

const EXAMPLES: &str = "\
Examples:
  kubectl ringkv status                    show the only cluster in the current namespace
  kubectl ringkv console orders -n shop    open the console of a cluster in another namespace
  kubectl ringkv cli -- GET greeting       run a Redis command

These options of kubectl work too: --as-group, --as-uid, --cache-dir, --certificate-authority,
--client-certificate, --client-key, --cluster, --insecure-skip-tls-verify, --request-timeout,
--server, --tls-server-name and -v. Put a token or password for Kubernetes into the kubeconfig.";

#[derive(Debug, Subcommand)]
enum Command {
    Status(status::StatusArgs),
    Plan(plan::PlanArgs),
    Cli(redis_cli::CliArgs),
    Console(console::ConsoleArgs),
    Backup(backup::BackupArgs),
    Restore(restore::RestoreArgs),
    History(history::HistoryArgs),
    Report(report::ReportArgs),
}

/// Options that select the output format.
#[derive(Debug, Args)]
struct OutputOptions {
    /// Print a document in this format instead of text
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
    /// Short for --output json
    #[arg(long, conflicts_with = "output")]
    json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Json,
    Yaml,
}

impl OutputOptions {
    /// Writes the document or the text to standard output.
    fn print(&self, document: &impl Serialize, text: String) -> Result<(), Failure> {
        if self.output == Some(Format::Yaml) {
            Terminal::print(&serde_saphyr::to_string(document).context("cannot write YAML")?);
        } else {
            Terminal::print_document(self.json || self.output.is_some(), document, |_| text);
        }
        Ok(())
    }
}

/// Runs the part of the plugin that has this program name, if any, and returns the exit code.
pub(crate) fn run_as(program: &OsStr) -> Option<Result<u8, Failure>> {
    Some(match program.to_str()? {
        PLUGIN_NAME => {
            parse_arguments(std::env::args_os()).map_or_else(Ok, |plugin| run_to_end(run(plugin)))
        }
        COMPLETER_NAME => run_to_end(complete::run()),
        child::LAUNCHER_NAME => Err(child::launch()),
        _ => return None,
    })
}

async fn run(Plugin { command, kubectl }: Plugin) -> Result<u8, Failure> {
    let mut signals =
        Shutdown::listen_in_foreground().context("cannot install the signal handlers")?;
    let work = Box::pin(async {
        match &command {
            Command::Status(args) => status::run(args, kubectl).await?,
            Command::Plan(args) => plan::run(args, kubectl).await?,
            Command::Cli(args) => return redis_cli::connect(args, kubectl).await.map(Some),
            Command::Console(args) => console::run(args, kubectl).await?,
            Command::Backup(args) => backup::run(args, kubectl).await?,
            Command::Restore(args) => Box::pin(restore::run(args, kubectl)).await?,
            Command::History(args) => Box::pin(history::run(args, kubectl)).await?,
            Command::Report(args) => report::run(args, kubectl).await?,
        }
        Ok(None)
    });
    // Dropping the work kills its child processes and deletes its temporary files.
    let session = tokio::select! {
        biased;
        reason = signals.recv() => return Ok(child::exit_code(signal_of(reason).as_raw())),
        session = work => session?,
    };
    match session {
        // From here on, redis-cli decides what a signal means.
        Some(session) => Box::pin(session.run(&mut signals)).await,
        None => Ok(exit::OK),
    }
}

const fn signal_of(reason: Reason) -> rustix::process::Signal {
    match reason {
        Reason::Interrupt => rustix::process::Signal::INT,
        Reason::Terminate | Reason::ParentGone => rustix::process::Signal::TERM,
    }
}
