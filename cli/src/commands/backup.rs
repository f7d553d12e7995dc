//! Shell. `ringkv backup`: creates, lists, verifies and prunes backups.

mod archives;
mod follow;
mod history;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use backup::archive::{self, DEFAULT_INTERVAL, FollowOptions, HistoryQuery, Moment, Verified};
use backup::{
    Created, Creation, CreationOptions, Listed, Retention, Selector, State, Storage, Summary,
};
use bulk::Progress;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use shard_api::{DEFAULT_PAUSE_MS, MAX_PAUSE_MS};
use shell::clock::{Clock, SystemClock};

use crate::cluster_client::ClusterClient;
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::options::backup::{JobArgs, KeyArgs, LOCATION_HELP, StorageArgs, run_to_end};
use crate::options::number::Unit;
use crate::output::humanize;
use crate::output::terminal::Terminal;
use crate::output::transfer_progress::with_progress;

/// How long to keep trying to record a successful backup in the cluster.
const MAX_RECORD_TIME: Duration = Duration::from_secs(5);
/// Guesses at a subcommand, which would otherwise be taken for a directory to create.
const GUESSED_COMMANDS: [&str; 9] =
    ["check", "create", "delete", "info", "ls", "restore", "rm", "show", "status"];
/// The variable in which the operator's pods get their own namespace.
const NAMESPACE: &str = "RINGKV_REQUIRE_NAMESPACE";
/// The variable that the operator sets for a backup that it starts by itself.
const PROTECT_LATEST: &str = "RINGKV_PROTECT_LATEST";

/// Back up a running cluster to a directory or to object storage
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    command: Option<BackupCommand>,
    #[arg(required = true, help = LOCATION_HELP)]
    location: Option<PathBuf>,
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    retention: RetentionArgs,
    /// Keep archiving all writes until interrupted, so that any moment can be restored
    #[arg(long, conflicts_with_all = ["no_verify", "timeout_seconds", "result_file"])]
    follow: bool,
    /// Time between restore points, with --follow
    #[arg(long, value_name = "N", default_value_t = DEFAULT_INTERVAL.as_secs())]
    #[arg(requires = "follow", value_parser = Unit::Seconds.within::<u64>(2..=20))]
    interval_seconds: u64,
    /// Do not read the backup back before completing it
    #[arg(long)]
    no_verify: bool,
    /// Longest pause for clients; if the snapshot needs longer, it is tried again
    #[arg(long, value_name = "N", default_value_t = DEFAULT_PAUSE_MS)]
    #[arg(value_parser = Unit::Milliseconds.within::<u64>(1..=MAX_PAUSE_MS))]
    max_pause_ms: u64,
    #[command(flatten)]
    cluster: ClusterOptions,
    #[command(flatten)]
    storage: StorageArgs,
    #[command(flatten)]
    job: JobArgs,
}

const EXAMPLES: &str = "\
Examples:
  ringkv backup /mnt/backups
  openssl rand -hex 32 > backup.key
  ringkv backup s3://bucket/demo --key-file backup.key --keep-last 7 --keep-days 30
  ringkv backup s3://bucket/demo --key-file backup.key --keep-days 7 --follow
  ringkv backup list s3://bucket/demo

A backup holds the whole cluster as it was at one instant. Clients can keep writing meanwhile.
Older backups of the same lineage are deleted only if neither --keep-last nor --keep-days keeps
them, and never without one of these options. Store the key elsewhere: it cannot be recovered.

Object storage is configured by environment variables:
  s3://  AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL, AWS_ALLOW_HTTP
  gs://  GOOGLE_SERVICE_ACCOUNT_KEY or GOOGLE_APPLICATION_CREDENTIALS
  az://  AZURE_STORAGE_ACCOUNT_NAME, AZURE_STORAGE_ACCOUNT_KEY";

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// List the backups in a location, and the periods that can be restored
    #[command(after_help = "Examples:\n  ringkv backup list s3://bucket/demo")]
    List(CatalogArgs),
    /// List the restore points that changed or deleted a key, and show how to restore it
    #[command(after_help = HISTORY_EXAMPLES)]
    History(HistoryArgs),
    /// Read a backup and the restore points completely and check them, without a cluster
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify {
        /// ID of one backup or restore point, or `latest` for the newest backup and all points
        #[arg(long, default_value = "latest")]
        id: Selector,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        catalog: CatalogArgs,
    },
    /// Delete old backups and restore points of one cluster
    #[command(after_help = PRUNE_EXAMPLES)]
    Prune {
        #[command(flatten)]
        retention: RetentionArgs,
        /// Cluster whose backups to prune, if the location has several
        #[arg(long, value_name = "ID")]
        cluster_id: Option<String>,
        /// Only show what would be deleted
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        catalog: CatalogArgs,
    },
}

const HISTORY_EXAMPLES: &str = "\
Examples:
  ringkv backup history /mnt/backups user:42
  ringkv backup history s3://bucket/demo cart:7 --db 1 --since '2 hours ago' --key-file backup.key

This needs the archive of `ringkv backup --follow`, but no cluster and no scratch space.";

const VERIFY_EXAMPLES: &str = "\
Examples:
  ringkv backup verify /mnt/backups
  ringkv backup verify s3://bucket/demo --id 20260314T030000.120Z-5f0c91ab --key-file backup.key";

const PRUNE_EXAMPLES: &str = "\
Examples:
  ringkv backup prune s3://bucket/demo --keep-last 7 --keep-days 30 --dry-run

The options apply to each lineage separately. A backup stays if any of them keeps it, and the newest
complete one and the newest with keys always stay. Unfinished backups are deleted after a week, also
without these options. Pruning needs no encryption key.";

#[derive(Debug, Args)]
struct CatalogArgs {
    #[arg(help = LOCATION_HELP)]
    location: PathBuf,
    #[command(flatten)]
    storage: StorageArgs,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct HistoryArgs {
    #[command(flatten)]
    catalog: CatalogArgs,
    /// The name of the key, which is not a pattern
    #[arg(value_name = "KEY")]
    name: OsString,
    /// The database of the key
    #[arg(long, value_name = "N", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u8).range(0..16))]
    db: u8,
    /// Search only from this time on: a date and time with a zone, or `2 hours ago`
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    since: Option<Moment>,
    /// The start of the suggested command, which replaces `ringkv restore LOCATION`
    #[arg(long, value_name = "TEXT", hide = true)]
    restore_command: Option<String>,
    #[command(flatten)]
    key: KeyArgs,
}

#[derive(Clone, Copy, Debug, Args)]
struct RetentionArgs {
    /// Keep this many of the cluster's newest backups, and the restore points since the oldest
    #[arg(long, value_name = "N")]
    keep_last: Option<u32>,
    /// Keep the cluster's backups and restore points for this many days
    #[arg(long, value_name = "N")]
    #[arg(value_parser = Unit::Days.at_least::<u32>(0))]
    keep_days: Option<u32>,
    /// Keep the state before a flush, a lost shard or a sharp drop for this many days
    #[arg(long, value_name = "N", default_value_t = backup::DEFAULT_HOLD_DAYS)]
    #[arg(value_parser = Unit::Days.at_least::<u32>(0))]
    hold_days: u32,
}

impl From<RetentionArgs> for Retention {
    fn from(RetentionArgs { keep_last, keep_days, hold_days }: RetentionArgs) -> Self {
        Self { keep_last, keep_days, hold_days }
    }
}

/// A result as JSON and as text.
type Report = (Value, String);

pub(crate) fn run(args: &BackupArgs) -> Result<(), Failure> {
    let (catalog, (document, text)) = match &args.command {
        None if args.follow => return run_to_end(follow(args)),
        None => return args.job.report(run_to_end(create(args))),
        Some(BackupCommand::List(catalog)) => (catalog, run_to_end(list(catalog))?),
        Some(BackupCommand::History(args)) => (&args.catalog, run_to_end(find_history(args))?),
        Some(BackupCommand::Verify { id, key, catalog }) => {
            (catalog, run_to_end(verify(catalog, *id, key))?)
        }
        Some(BackupCommand::Prune { retention, cluster_id, dry_run, catalog }) => {
            let pruning = prune(catalog, cluster_id.as_deref(), (*retention).into(), *dry_run);
            (catalog, run_to_end(pruning)?)
        }
    };
    Terminal::print_document(catalog.json, &document, |_| text);
    Ok(())
}

fn open_destination(args: &BackupArgs) -> Result<Storage, Failure> {
    let location = args.location.clone().unwrap_or_default();
    if let Some(word) = location.to_str().filter(|word| GUESSED_COMMANDS.contains(word))
        && !location.exists()
    {
        return Err(Failure::usage(format!(
            "the subcommands are list, history, verify and prune; to back up to a new directory, \
             write ./{word}"
        )));
    }
    args.storage.open(&location)
}

async fn follow(args: &BackupArgs) -> Result<(), Failure> {
    let options = FollowOptions {
        key: args.key.read()?,
        retention: args.retention.into(),
        max_pause: Duration::from_millis(args.max_pause_ms),
        interval: Duration::from_secs(args.interval_seconds),
        namespace: std::env::var(NAMESPACE).ok(),
    };
    follow::run(&args.cluster, &open_destination(args)?, &options, args.job.json).await
}

async fn create(args: &BackupArgs) -> Result<Report, Failure> {
    let started = Instant::now();
    let storage = open_destination(args)?;
    let cluster = ClusterClient::from_options(&args.cluster)?.bulk();
    let mut protected = Vec::new();
    if std::env::var_os(PROTECT_LATEST).is_some() {
        let states = Box::pin(backup::existing_states(&storage));
        protected = args.job.with_timeout(&storage, states).await?;
    }
    let options = CreationOptions {
        key: args.key.read()?,
        retention: args.retention.into(),
        verify: !args.no_verify,
        max_pause: Duration::from_millis(args.max_pause_ms),
        namespace: std::env::var(NAMESPACE).ok(),
        protected,
    };
    let progress = Progress::new();
    let mut creation = Creation::new(&storage, &options, &progress);
    let work = args.job.with_timeout(&storage, Box::pin(creation.run(&cluster)));
    let result = with_progress(&progress, work).await;
    creation.clean_up().await;
    let Created { path, summary, pause, pruned } = result?;
    record(&cluster, summary.bytes).await;

    let (elapsed, pause_ms) = (started.elapsed(), pause.as_micros() as f64 / 1000.0);
    let mut text = format!(
        "created backup {} in {}: {}\ntook {}; clients paused for {pause_ms:.1} ms\n",
        path.id,
        storage.location(),
        describe(&summary),
        humanize::duration(elapsed),
    );
    text.extend(pruned.iter().map(|id| format!("pruned backup {id}\n")));
    let document = json!({
        "id": path.id,
        "cluster_id": path.cluster_id,
        "cluster_name": summary.cluster_name,
        "created_at": path.id.created_at(),
        "keys": summary.keys,
        "bytes": summary.bytes,
        "chunks": summary.chunks,
        "encrypted": summary.encrypted,
        "pause_ms": pause_ms,
        "seconds": elapsed.as_secs_f64(),
        "pruned": pruned,
        "lineage": summary.lineage_id(),
        "warnings": progress.reading().warnings,
    });
    Ok((document, text))
}

/// Tells the cluster about the backup, for the console. The backup is valid even if this fails.
async fn record(cluster: &bulk::Cluster, bytes: u64) {
    let cause = match tokio::time::timeout(MAX_RECORD_TIME, cluster.record_backup(bytes)).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the cluster did not respond in time".to_owned(),
    };
    Terminal::new()
        .eprintln(&format!("the backup succeeded, but the console may not show it: {cause}"));
}

fn describe(summary: &Summary) -> String {
    let (keys, size) = (humanize::plural(summary.keys, "key"), humanize::bytes(summary.bytes));
    format!("{keys}, {size}{}", if summary.encrypted { ", encrypted" } else { "" })
}

async fn list(args: &CatalogArgs) -> Result<Report, Failure> {
    let storage = args.storage.open(&args.location)?;
    let backups = backup::list(&storage).await?;
    for Listed { path, state } in &backups {
        if let State::Unreadable(defect) = state {
            Terminal::new().eprintln(&format!("the manifest of backup {} {defect}", path.id));
        }
    }
    let documents = backups.iter().map(|backup| {
        let summary = backup.summary();
        json!({
            "id": backup.path.id,
            "cluster_id": backup.path.cluster_id,
            "cluster_name": summary.and_then(|summary| summary.cluster_name.as_ref()),
            "created_at": backup.path.id.created_at(),
            "keys": summary.map(|summary| summary.keys),
            "bytes": summary.map(|summary| summary.bytes),
            "encrypted": summary.map(|summary| summary.encrypted),
            "lineage": summary.and_then(Summary::lineage_id),
            "restored_from": summary.and_then(Summary::restoration).map(|it| it.backup),
            "colocated_databases": summary.map(|summary| summary.colocated_databases),
            "during_import": summary.map(|summary| summary.during_import),
            "database_keys": summary.map(|summary| &summary.database_keys),
            "complete": summary.is_some(),
        })
    });
    let rows: Vec<_> = backups.iter().map(row).collect();
    let archives = archive::list(&storage).await?;
    let header = ["backup", "cluster ID", "cluster", "keys", "size", "state", "lineage"];
    let table = (!rows.is_empty()).then(|| humanize::table(&header, &rows));
    let losses = archive::losses(&storage, &backups, &archives).await?;
    let sections = table.into_iter().chain(archives.iter().map(archives::text));
    let sections = Vec::from_iter(sections.chain(archives::losses_text(&losses)));
    let text = match sections.is_empty() {
        true => format!("no backups in {}\n", storage.location()),
        false => sections.join("\n"),
    };
    let archives = Value::from_iter(archives.iter().map(archives::document));
    let losses = Value::from_iter(losses.iter().map(archives::loss_document));
    let backups = Value::from_iter(documents);
    Ok((json!({"backups": backups, "archives": archives, "losses": losses}), text))
}

fn row(backup: &Listed) -> Vec<String> {
    let summary = backup.summary();
    let name = summary.and_then(|summary| summary.cluster_name.as_ref());
    let state = match &backup.state {
        State::Complete(summary) if summary.encrypted => "complete, encrypted",
        State::Complete(_) => "complete",
        State::Unfinished => "unfinished",
        State::Unreadable(_) => "unreadable",
    };
    let is_partial = summary.is_some_and(|summary| summary.during_import);
    let cells = [
        Some(backup.path.id.to_string()),
        Some(backup.path.cluster_id.clone()),
        name.map(|name| name.escape_debug().to_string()),
        summary.map(|summary| humanize::count(summary.keys)),
        summary.map(|summary| humanize::bytes(summary.bytes)),
        Some(format!("{state}{}", if is_partial { ", during an import" } else { "" })),
        summary.and_then(Summary::lineage_id).map(|id| id.escape_debug().to_string()),
    ];
    cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())).into()
}

async fn find_history(args: &HistoryArgs) -> Result<Report, Failure> {
    let since_ms = match args.since {
        None => 0,
        Some(Moment::At(unix_ms) | Moment::Until(unix_ms)) => unix_ms,
        Some(Moment::Ago(ms)) => SystemClock::new().unix_ms().saturating_sub(ms),
        Some(Moment::Latest | Moment::BeforeFlush) => {
            return Err(Failure::usage("--since needs a time, such as '2 hours ago'"));
        }
    };
    let name = args.name.clone().into_encoded_bytes();
    let query = HistoryQuery { database: args.db, name, since_ms };
    let storage = args.catalog.storage.open(&args.catalog.location)?;
    let key = args.key.read()?;
    let progress = Progress::new();
    let work = Box::pin(archive::history(&storage, &query, key.as_ref(), &progress));
    let histories = with_progress(&progress, work).await?;
    let source = args.restore_command.clone().unwrap_or_else(|| {
        let location = args.catalog.location.clone().into_os_string();
        let start: Vec<OsString> = vec!["ringkv".into(), "restore".into(), location];
        let words = [start, args.key.arguments(), args.catalog.storage.arguments()].concat();
        Vec::from_iter(words.iter().map(|word| humanize::quote(word.as_encoded_bytes()))).join(" ")
    });
    let (mut document, text) = history::report(&histories, &query, &source);
    document["warnings"] = json!(progress.reading().warnings);
    Ok((document, text))
}

async fn verify(args: &CatalogArgs, selector: Selector, key: &KeyArgs) -> Result<Report, Failure> {
    let (storage, key, progress) =
        (args.storage.open(&args.location)?, key.read()?, Progress::new());
    let work = Box::pin(async {
        let archives = archive::verify(&storage, selector, key.as_ref(), &progress).await?;
        let is_finished = |backup: &Listed| backup.state != State::Unfinished;
        let needs_backup = archives.iter().all(|archive| archive.n_points == 0)
            || selector == Selector::Latest
                && backup::list(&storage).await?.iter().any(is_finished);
        let backup = match needs_backup {
            true => Some(backup::verify(&storage, selector, key.as_ref(), &progress).await?),
            false => None,
        };
        Ok::<_, backup::Error>((backup, archives))
    });
    let (backup, archives) = with_progress(&progress, work).await?;
    let mut document = json!({"id": null});
    let mut text = String::new();
    if let Some((id, summary)) = backup {
        let Summary { keys, bytes, chunks, .. } = summary;
        document = json!({"id": id, "keys": keys, "bytes": bytes, "chunks": chunks});
        text = format!("backup {id} is intact: {}\n", describe(&summary));
    }
    let mut documents = Vec::new();
    for Verified { path, n_points, n_bytes } in archives {
        let points = humanize::plural(n_points, "intact restore point");
        text += &format!("archive {path} has {points}: {}\n", humanize::bytes(n_bytes));
        documents.push(json!({
            "cluster_id": path.cluster_id,
            "lineage": path.lineage,
            "points": n_points,
            "bytes": n_bytes,
        }));
    }
    document["archives"] = documents.into();
    Ok((document, text))
}

async fn prune(
    args: &CatalogArgs,
    cluster_id: Option<&str>,
    retention: Retention,
    is_dry_run: bool,
) -> Result<Report, Failure> {
    let (storage, now_ms) = (args.storage.open(&args.location)?, SystemClock::new().unix_ms());
    let pruning = backup::prune(&storage, cluster_id, retention, now_ms, is_dry_run).await?;
    for warning in &pruning.warnings {
        Terminal::new().eprintln(&format!("warning: {warning}"));
    }
    let ids = |backups: Vec<Listed>| backups.into_iter().map(|backup| backup.path.id).collect();
    let (pruned, kept): (Vec<_>, Vec<_>) = (ids(pruning.pruned), ids(pruning.kept));
    let (prune, keep) = if is_dry_run { ("would prune", "would keep") } else { ("pruned", "kept") };
    let mut lines: Vec<_> = pruned.iter().map(|id| format!("{prune} backup {id}\n")).collect();
    lines.push(format!("{keep} {}\n", humanize::plural(kept.len() as u64, "backup")));
    let n_points = archive::prune(&storage, cluster_id, retention, now_ms, is_dry_run).await?;
    if n_points > 0 {
        lines.push(format!("{prune} {}\n", humanize::plural(n_points, "restore point")));
    }
    Ok((json!({"pruned": pruned, "kept": kept, "pruned_points": n_points}), lines.concat()))
}
