//! Shell. `ringkv restore`: writes the keys of a backup to a cluster.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Instant;

use backup::{RestoreOptions, Restored, Selector};
use bulk::{Progress, Written};
use clap::Args;
use serde_json::{Value, json};

use crate::cluster_client::ClusterClient;
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::options::backup::{JobArgs, KeyArgs, LOCATION_HELP, StorageArgs, run_to_end};
use crate::output::humanize;
use crate::output::transfer_progress::with_progress;

/// Restore a backup into an empty cluster of any size, or selected keys into a live one
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RestoreArgs {
    #[arg(help = LOCATION_HELP)]
    location: PathBuf,
    /// ID of the backup, or `latest`
    #[arg(long, default_value = "latest")]
    id: Selector,
    #[command(flatten)]
    key: KeyArgs,
    /// Restore only keys that match this glob pattern, in any database; can be repeated
    #[arg(long, value_name = "PATTERN")]
    only: Vec<OsString>,
    /// Replace keys that exist in the cluster
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    cluster: ClusterOptions,
    #[command(flatten)]
    storage: StorageArgs,
    #[command(flatten)]
    job: JobArgs,
}

const EXAMPLES: &str = "\
Examples:
  ringkv restore /mnt/backups
  ringkv restore s3://bucket/demo --id 20260314T030000.120Z-5f0c91ab --key-file backup.key
  ringkv restore /mnt/backups --only 'user:*'                bring deleted keys back
  ringkv restore /mnt/backups --only 'user:*' --overwrite    also undo changes to them

Without --only or --overwrite, the cluster must be empty, and is compared with the backup at the
end, so keep clients away until then. If a restore is interrupted, run it again. A restore never
deletes keys, and skips those that have expired. `ringkv backup --help` explains the credentials.";

pub(crate) fn run(args: &RestoreArgs) -> Result<(), Failure> {
    args.job.report(run_to_end(restore(args)))
}

async fn restore(args: &RestoreArgs) -> Result<(Value, String), Failure> {
    let (started, progress) = (Instant::now(), Progress::new());
    let storage = args.storage.open(&args.location)?;
    let cluster = ClusterClient::from_options(&args.cluster)?.bulk();
    let options = RestoreOptions {
        selector: args.id,
        key: args.key.read()?,
        only: args.only.iter().cloned().map(OsString::into_encoded_bytes).collect(),
        overwrite: args.overwrite,
    };
    let work = Box::pin(backup::restore(&cluster, &storage, &options, &progress));
    let restored = with_progress(&progress, args.job.with_timeout(&storage, work)).await?;

    let Restored { id, keys, written, already_finished } = restored;
    let Written { written, skipped_existing: existing, expired } = written;
    let text = if already_finished {
        format!(
            "backup {id} has already been restored into this cluster; to restore keys again, pass \
             --id {id} with --only or --overwrite; to restore another backup, run FLUSHALL first\n"
        )
    } else if keys == 0 && !args.only.is_empty() {
        format!("no key in backup {id} matches --only; nothing was restored\n")
    } else {
        let [written, existing, expired] = [written, existing, expired].map(humanize::count);
        format!(
            "restored backup {id} in {}\n{}: {written} written, {existing} already present, \
             {expired} expired\n",
            humanize::duration(started.elapsed()),
            humanize::plural(keys, "key"),
        )
    };
    let document = json!({
        "id": id,
        "created_at": id.created_at(),
        "keys": keys,
        "written": written,
        "existing": existing,
        "expired": expired,
        "already_finished": already_finished,
        "seconds": started.elapsed().as_secs_f64(),
    });
    Ok((document, text))
}
