//! Shell. `kubectl ringkv history`: runs `ringkv backup history` in a Job, and prints its log.

use backup::archive::Moment;
use clap::Args;
use shell::clock::{Clock as _, SystemClock};

use super::cluster::Target;
use super::job::{self, Log};
use super::kubectl::KubectlOptions;
use super::manual_job::{self, MANUAL_CONTAINER, Request, Task};
use super::resource;
use super::restore::time_argument;
use crate::failure::Failure;
use crate::output::terminal::Terminal;

/// List the restore points that changed or deleted a key, and show how to restore it
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct HistoryArgs {
    #[command(flatten)]
    target: Target,
    /// The name of the key, which is not a pattern
    #[arg(long, allow_hyphen_values = true)]
    key: String,
    /// The database of the key
    #[arg(long, value_name = "N", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u8).range(0..16))]
    db: u8,
    /// Search only from this time on: a date and time with a zone, or `2 hours ago`
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    since: Option<Moment>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  kubectl ringkv history --key user:42
  kubectl ringkv history orders --key cart:7 --db 1 --since '2 hours ago'

This needs a continuous backup. It runs in a Job with the settings of spec.backup.";

pub(super) async fn run(args: &HistoryArgs, options: KubectlOptions) -> Result<(), Failure> {
    let now_ms = SystemClock::new().unix_ms();
    let cluster = args.target.find(options).await?;
    let kubectl = &cluster.kubectl;
    let cron_job = job::backup_cron_job(&cluster).await?;
    let restore = kubectl.command_line(&format!("ringkv restore {}", cluster.name()));
    let mut arguments = vec![format!("--restore-command={restore}"), format!("--db={}", args.db)];
    arguments.extend(args.since.map(|it| format!("--since={}", time_argument(it, now_ms))));
    arguments.extend(args.json.then(|| "--json".to_owned()));
    arguments.extend(["--".to_owned(), args.key.clone()]);
    let request = Request { task: Task::History, location: None, arguments };
    let name = job::unique_name(&format!("{}-history", cluster.name()));
    let manifest = manual_job::build(&name, &cluster.resource, &cron_job, &request)?;
    job::create(kubectl, &manifest).await?;
    Terminal::new().eprintln(&format!("created job/{name}"));

    let log = if args.json { Log::Hidden } else { Log::Stdout };
    let ended = job::follow(kubectl, &name, MANUAL_CONTAINER, log).await?;
    if args.json && ended.outcome.is_ok() {
        let pod = resource::name(&ended.pod);
        let printed = kubectl.run(&["logs", pod, "--container", MANUAL_CONTAINER]).await?;
        Terminal::print(&document_in(&printed));
    }
    ended.finish(kubectl, &name, "the search").await.map(drop)
}

/// A pod's log mixes the lines of the JSON document with those of progress and warnings.
fn document_in(log: &str) -> String {
    log.split_inclusive('\n').filter(|line| line.starts_with(['{', ' ', '}'])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_document_is_separated_from_the_progress() {
        let log = "reading: 5 %\n{\nwarning: slow\n  \"key\": \"a\"\n}\n";
        assert_eq!(document_in(log), "{\n  \"key\": \"a\"\n}\n");
    }
}
