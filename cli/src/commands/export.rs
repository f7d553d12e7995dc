//! Shell. `ringkv export`: writes a snapshot of the cluster as one RDB file.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use bulk::{Cluster, DatabaseMap, DatabaseMapping, Dialect, Exported, Progress};
use clap::Args;
use serde::Serialize;

use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::options::ClusterOptions;
use crate::output::humanize;
use crate::output::terminal::Terminal;
use crate::output::transfer_progress::with_progress;

/// Write the cluster's keys to an RDB file that Redis and Valkey can load
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ExportArgs {
    /// File to create
    file: PathBuf,
    /// Export only database SOURCE, as database TARGET if that is given; can be repeated
    #[arg(long, value_name = "SOURCE[:TARGET]", value_delimiter = ',')]
    db: Vec<DatabaseMapping>,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// Use the format of Valkey 9, which it needs for hash fields with TTLs; Redis cannot load it
    #[arg(long)]
    valkey: bool,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv export dump.rdb
  redis-server --dir . --dbfilename dump.rdb
  ringkv export shop.rdb --db 3:0

The file holds the keys as they were at one instant. Clients can keep writing meanwhile. The
file appears only once it is complete, and only its owner can read it.";

#[derive(Serialize)]
struct Summary {
    keys: u64,
    bytes: u64,
    seconds: f64,
}

pub(crate) fn run(args: &ExportArgs) -> Result<(), Failure> {
    let databases = DatabaseMap::new(args.db.iter().copied())
        .map_err(|error| Failure::usage(format!("--db: {error}")))?;
    let cluster = ClusterClient::from_options(&args.cluster)?.bulk();
    check_target(args)?;
    let (started, progress) = (Instant::now(), Progress::new());
    let Exported { keys, bytes } =
        block_on(with_progress(&progress, export(args, &databases, &cluster, &progress)))?;
    let elapsed = started.elapsed();
    let summary = Summary { keys, bytes, seconds: elapsed.as_secs_f64() };
    Terminal::print_document(args.json, &summary, |_| {
        let (keys, size) = (humanize::plural(keys, "key"), humanize::bytes(bytes));
        let (file, time) = (args.file.display(), humanize::duration(elapsed));
        format!("exported {keys} to {file} ({size}) in {time}\n")
    });
    Ok(())
}

/// Refuses an existing file before any work is done. The final rename would replace a device or a
/// symbolic link rather than write through it, so those are refused even with `--force`.
fn check_target(args: &ExportArgs) -> Result<(), Failure> {
    let is_stream = args.file == Path::new("-") || args.file.to_string_lossy().contains("://");
    let remedy = match fs::symlink_metadata(&args.file) {
        _ if is_stream => "is not a local file; name a file to create",
        Ok(found) if !found.is_file() => "is not a regular file; name a file to create",
        Ok(_) if !args.force => "already exists; choose another name, or replace it with --force",
        Ok(_) | Err(_) => return Ok(()),
    };
    Err(Failure::other(format!("{} {remedy}", args.file.display())))
}

async fn export(
    args: &ExportArgs,
    databases: &DatabaseMap,
    cluster: &Cluster,
    progress: &Progress,
) -> Result<Exported, Failure> {
    let failed = |error: io::Error| {
        let text = format!("cannot write {}", args.file.display());
        Failure::storage(anyhow::Error::new(error).context(text))
    };
    let directory = args.file.parent().filter(|parent| *parent != Path::new(""));
    let directory = directory.unwrap_or(Path::new("."));
    // The temporary file has mode 0600, and is deleted when it is dropped.
    let temporary = tempfile::Builder::new().prefix(".ringkv-export-").tempfile_in(directory);
    let temporary = temporary.map_err(failed)?;
    let dialect = if args.valkey { Dialect::Valkey } else { Dialect::Redis };
    let exported = bulk::export(cluster, temporary.as_file(), databases, dialect, progress).await?;
    temporary.as_file().sync_all().map_err(failed)?;
    let renamed = if args.force {
        temporary.persist(&args.file)
    } else {
        temporary.persist_noclobber(&args.file)
    };
    renamed.map_err(|error| failed(error.error))?;
    shell::durable_file::sync_dir(directory).map_err(failed)?;
    Ok(exported)
}
