//! Shell. `ringkv restore`: writes the keys of a backup to a cluster.

mod differences;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Instant;

use backup::archive::{Moment, Scratch, format_time};
use backup::{RestoreOptions, Restored, Selector};
use bulk::{KeyPatterns, Progress, Written};
use clap::Args;
use serde_json::{Value, json};

use crate::cluster_client::ClusterClient;
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::options::backup::{JobArgs, KeyArgs, LOCATION_HELP, StorageArgs, run_to_end};
use crate::options::databases::DatabaseArgs;
use crate::output::humanize;
use crate::output::transfer_progress::with_progress;

/// Restore a backup into an empty cluster of any size, or selected keys into a live one
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RestoreArgs {
    #[arg(help = LOCATION_HELP)]
    location: PathBuf,
    /// ID of the backup or restore point, or `latest` for the newest ordinary backup [default: the
    /// newest of either kind, unless another may be meant]
    #[arg(long)]
    id: Option<Selector>,
    /// Restore the state at this time from a continuous backup: a date and time with a zone,
    /// `10 minutes ago`, or `latest`
    #[arg(long, value_name = "TIME", conflicts_with = "id", allow_hyphen_values = true)]
    at: Option<Moment>,
    /// Restore the state before the last FLUSHDB or FLUSHALL of a selected database
    #[arg(long, conflicts_with_all = ["id", "at"])]
    before_flush: bool,
    /// Directory in which a restore point is rebuilt [default: $TMPDIR or /var/tmp]
    #[arg(long, value_name = "DIR")]
    scratch_dir: Option<PathBuf>,
    /// Keep the rebuilt point in this directory as a backup, and use it again the next time
    #[arg(long, value_name = "DIR")]
    cache_dir: Option<PathBuf>,
    #[command(flatten)]
    key: KeyArgs,
    /// Restore only keys that match this glob pattern; can be repeated
    #[arg(long, value_name = "PATTERN")]
    only: Vec<OsString>,
    /// Restore only the keys that this shard held; a timestamp in a gap means the point before it
    #[arg(long, value_name = "NAME")]
    shard: Option<String>,
    /// Restore no keys, but the users of ACL SETUSER that match this glob pattern; can be repeated
    #[arg(long, value_name = "PATTERN", conflicts_with_all = KEY_OPTIONS)]
    only_users: Vec<String>,
    /// Replace keys that exist in the cluster, or users with --only-users
    #[arg(long)]
    overwrite: bool,
    /// Succeed even if keys that the cluster already has differ from the backup
    #[arg(long)]
    allow_differences: bool,
    /// Leave the cluster's settings as they are, and only warn if they differ from the backup's
    #[arg(long)]
    keep_settings: bool,
    /// Give keys the TTLs that they had at the time of the backup, even if they have since expired
    #[arg(long, requires = "only")]
    resume_ttls: bool,
    #[command(flatten)]
    databases: DatabaseArgs,
    /// Succeed without restoring if the location is empty; has no effect with an ID or a time
    #[arg(long)]
    if_exists: bool,
    /// Restore nothing, and fail if the location has a backup or restore point of this cluster
    #[arg(long, conflicts_with_all = ["id", "at", "before_flush", "if_exists"])]
    fail_if_exists: bool,
    /// Spread a database that was colocated over all shards, unless the cluster colocates it [env:
    /// RINGKV_REQUIRE_COLOCATION=false]
    #[arg(long, conflicts_with = "require_colocation")]
    spread: bool,
    /// Keep such a database colocated, which is the default
    #[arg(long)]
    require_colocation: bool,
    #[command(flatten)]
    cluster: ClusterOptions,
    #[command(flatten)]
    storage: StorageArgs,
    #[command(flatten)]
    job: JobArgs,
}

const KEY_OPTIONS: [&str; 6] =
    ["only", "shard", "db", "replace_libraries", "if_exists", "fail_if_exists"];

const EXAMPLES: &str = "\
Examples:
  ringkv restore /mnt/backups
  ringkv restore s3://bucket/demo --id 20260314T030000.120Z-5f0c91ab --key-file backup.key
  ringkv restore /mnt/backups --id latest --only 'user:*'    bring deleted keys back
  ringkv restore /mnt/backups --id latest --overwrite        also undo changes to keys
  ringkv restore /mnt/backups --db 0:5                       restore database 0 as database 5
  ringkv restore /mnt/backups --id latest --only-users shop  bring a user of ACL SETUSER back
  ringkv restore /mnt/backups --at '2026-03-14 14:02 UTC'    needs `ringkv backup --follow`
  ringkv restore /mnt/backups --before-flush --db 0 --only '*'
  ringkv restore /mnt/backups --shard kv-1 --at '2026-03-14 14:02 UTC'

Without --only, --shard or --overwrite, the target databases must be empty. They answer LOADING
until they have been compared with the backup. If a restore is interrupted, run it again, or give it
up with FLUSHDB or FLUSHALL. It never deletes keys, and skips those that have expired. With --only
or --shard, it keeps existing keys, and fails at the end if they differ from the backup.
`ringkv backup --help` explains the credentials.";

impl RestoreArgs {
    fn options(&self) -> Result<RestoreOptions, Failure> {
        // /tmp is often in memory.
        let temporary = || std::env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into()).into();
        let directory = self.scratch_dir.clone().unwrap_or_else(temporary);
        let at = match self.at {
            // There are no points while a shard is lost.
            Some(Moment::At(unix_ms)) if self.shard.is_some() => Some(Moment::Until(unix_ms)),
            at => at,
        };
        Ok(RestoreOptions {
            moment: at.or(self.before_flush.then_some(Moment::BeforeFlush)),
            shard: self.shard.clone(),
            scratch: Scratch { directory, cache: self.cache_dir.clone() },
            selector: self.id.unwrap_or(Selector::Unspecified),
            key: self.key.read()?,
            load: bulk::load::Options {
                only: KeyPatterns::new(self.only.iter().cloned().map(OsString::into_encoded_bytes)),
                overwrite: self.overwrite,
                allow_differences: self.allow_differences,
                keep_settings: self.keep_settings,
                replace_libraries: self.databases.replace_libraries,
                databases: self.databases.map()?,
            },
            resume_ttls: self.resume_ttls,
            require_colocation: self.require_colocation
                || !self.spread
                    && std::env::var_os("RINGKV_REQUIRE_COLOCATION").is_none_or(|it| it != "false"),
        })
    }
}

pub(crate) fn run(args: &RestoreArgs) -> Result<(), Failure> {
    let result = run_to_end(restore(args));
    // A restore that is incomplete still has a result to print.
    let error = result.as_ref().ok().and_then(|(it, _)| it["error"].as_str()).map(Failure::other);
    args.job.report(result)?;
    error.map_or(Ok(()), Err)
}

async fn restore(args: &RestoreArgs) -> Result<(Value, String), Failure> {
    let (started, progress) = (Instant::now(), Progress::new());
    let storage = args.storage.open(&args.location)?;
    let cluster = ClusterClient::from_options(&args.cluster)?.bulk();
    let options = args.options()?;
    if !args.only_users.is_empty() {
        let patterns = bulk::KeyPatterns::new(args.only_users.clone());
        let work = backup::restore_users(&cluster, &storage, &options, &patterns, &progress);
        let work = args.job.with_timeout(&storage, Box::pin(work));
        let (id, users) = with_progress(&progress, work).await?;
        let text = format!("restored {} from {id}\n", humanize::plural(users.len() as u64, "user"));
        return Ok((
            json!({"id": id, "users": users, "warnings": progress.reading().warnings}),
            text,
        ));
    }
    let may_skip = args.if_exists
        && matches!(args.id, None | Some(Selector::Latest))
        && matches!(options.moment, None | Some(Moment::Latest));
    let work = Box::pin(async {
        if args.fail_if_exists {
            return backup::require_no_backup(&cluster, &storage).await.map(|()| None);
        }
        if may_skip && backup::has_nothing_to_restore(&cluster, &storage).await? {
            return Ok(None);
        }
        backup::restore(&cluster, &storage, &options, &progress).await.map(Some)
    });
    let restored = with_progress(&progress, args.job.with_timeout(&storage, work)).await?;
    let Some(restored) = restored else {
        let whose = if args.fail_if_exists { " of this cluster" } else { "" };
        let text = format!("{} has no backup{whose}; nothing was restored\n", storage.location());
        return Ok((json!({"id": null, "keys": 0, "no_backup": true}), text));
    };
    Ok(report(restored, &options, &progress, started))
}

/// The result as JSON and as text. It has an error if keys differ, and the options do not allow it.
fn report(
    restored: Restored,
    options: &RestoreOptions,
    progress: &Progress,
    started: Instant,
) -> (Value, String) {
    let Restored { id, keys, written, differences, already_finished, is_point } = restored;
    let source = match is_point {
        true => format!("the point of {} ({id})", format_time(id.unix_ms())),
        false => format!("backup {id}"),
    };
    let Written { written, skipped_existing: existing, expired } = written;
    let text = if already_finished {
        format!(
            "{source} has already been restored into this cluster; to restore keys again, pass \
             --id {id} with --only or --overwrite\n"
        )
    } else {
        let [written, existing, expired] = [written, existing, expired].map(humanize::count);
        format!(
            "restored {source} in {}\n{}: {written} written, {existing} already present, \
             {expired} expired\n{}",
            humanize::duration(started.elapsed()),
            humanize::plural(keys, "key"),
            differences::table(&differences),
        )
    };
    let mut document = json!({
        "id": id,
        "created_at": id.created_at(),
        "keys": keys,
        "written": written,
        "existing": existing,
        "expired": expired,
        "different": differences.count,
        "differences": differences::to_json(&differences),
        "already_finished": already_finished,
        "warnings": progress.reading().warnings,
        "seconds": started.elapsed().as_secs_f64(),
    });
    if differences.count > 0 && !options.load.allow_differences {
        document["error"] = json!(differences::explain(&differences, id, &options.load.databases));
    }
    (document, text)
}
