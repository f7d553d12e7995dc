//! Shell. `kubectl ringkv backup`: creates a Job from the backup CronJob, and follows it.

use clap::Args;
use crd::names::Component;
use serde_json::json;

use super::OutputOptions;
use super::cluster::Target;
use super::job::{self, Log};
use super::kubectl::KubectlOptions;
use crate::failure::Failure;
use crate::output::humanize;
use crate::output::terminal::Terminal;

/// Back up the cluster now, to the location in its spec, and wait for the result
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct BackupArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputOptions,
}

const EXAMPLES: &str = "\
Examples:
  kubectl ringkv backup orders
  kubectl ringkv backup -o json | jq -r .id

The backup runs in a Job, like the scheduled ones, and continues if you interrupt the command.";

pub(super) async fn run(args: &BackupArgs, options: KubectlOptions) -> Result<(), Failure> {
    let cluster = args.target.find(options).await?;
    let kubectl = &cluster.kubectl;
    job::backup_cron_job(&cluster).await?;
    let cron_job = cluster.names().backup();
    let job = job::unique_name(&cron_job);
    kubectl.run(&["create", "job", &job, &format!("--from=cronjob/{cron_job}")]).await?;
    Terminal::new()
        .eprintln(&format!("created job/{job}; it continues if you interrupt this command"));
    let ended = job::follow(kubectl, &job, Component::Backup.as_str(), Log::Stderr).await?;
    let mut result = ended.outcome.map_err(|cause| {
        Failure::other(format!("the backup failed: {cause}; {}", job::see(kubectl, &job)))
    })?;
    let text = match (result["id"].as_str(), result["keys"].as_u64(), result["bytes"].as_u64()) {
        (Some(id), Some(keys), Some(bytes)) => {
            let (keys, size) = (humanize::plural(keys, "key"), humanize::bytes(bytes));
            format!("backup {id} succeeded: {keys}, {size}\n")
        }
        _ => "the backup succeeded\n".to_owned(),
    };
    result["job"] = json!(job);
    args.output.print(&result, text)
}
