//! Shell. `ringkv import`: copies an RDB file or a running Redis into the cluster.

mod finish;
mod plan;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bulk::{Cluster, KeyPatterns, Progress};
use clap::Args;
use import::{Checked, Error, Options, SourceUrl, Summary};
use net::ClientTls;
use serde::Serialize;
use shard_api::Secret;

use crate::cluster_client::{ClusterClient, block_on};
use crate::failure::Failure;
use crate::options::databases::DatabaseArgs;
use crate::options::number::Unit;
use crate::options::tls::TlsOptions;
use crate::options::{ClusterOptions, size};
use crate::output::humanize::{count, duration, plural};
use crate::output::terminal::Terminal;
use crate::output::transfer_progress::with_progress;

const MAX_PAUSE_SECONDS: u64 = 3_600;
/// The total size of the patterns, which the marker stores.
const MAX_PATTERN_BYTES: usize = 4_096;
const LIMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Copy an RDB file, or a running Redis, Valkey or Redis Cluster, into empty databases
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ImportArgs {
    #[arg(
        required_unless_present_any = ["finish", "abandon"],
        help = "An RDB file, or redis://[USER@]HOST[:PORT] of a server or any node of a cluster; \
                rediss:// uses TLS"
    )]
    source: Option<PathBuf>,
    /// List what does not fit, and a plan with the prefixes, users and settings, without writing.
    /// Needs no cluster, but compares the settings and libraries with those of the one at --url
    #[arg(long, conflicts_with = "follow")]
    check: bool,
    /// Keep copying the server's changes until `ringkv import --finish`
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    databases: DatabaseArgs,
    /// Copy only keys that match this glob pattern; can be repeated. The databases may have other
    /// keys, and stay open to clients
    #[arg(long, value_name = "PATTERN", conflicts_with_all = ["finish", "abandon"])]
    only: Vec<OsString>,
    /// When resuming the import of a server, replace or delete every key that differs from it, even
    /// if a client wrote the key
    #[arg(long, conflicts_with_all = ["check", "finish"])]
    overwrite: bool,
    /// Finish with a warning instead of failing if the cluster differs from the source
    #[arg(long, conflicts_with_all = ["check", "follow"])]
    allow_differences: bool,
    /// Leave the cluster's settings as they are, and only warn if they differ from the source's
    #[arg(long, conflicts_with_all = ["finish", "abandon"])]
    keep_settings: bool,
    /// Leave out what does not fit, and list it in this file as JSON lines
    #[arg(long, value_name = "FILE")]
    skip_unsupported: Option<PathBuf>,
    /// File with the source server's password
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// File with the CAs to trust for a rediss:// source [default: the public CAs]
    #[arg(long, value_name = "FILE")]
    source_ca_file: Option<PathBuf>,
    /// File with a client certificate, if the source requires one
    #[arg(long, value_name = "FILE", requires = "source_client_key_file")]
    source_client_cert_file: Option<PathBuf>,
    /// File with the key of the client certificate for the source
    #[arg(long, value_name = "FILE", requires = "source_client_cert_file")]
    source_client_key_file: Option<PathBuf>,
    /// Name to expect in the source's certificates [default: the host in its URL]
    #[arg(long, value_name = "NAME")]
    source_server_name: Option<String>,
    /// The cluster's limit on the size of a value [default: what it reports, and at least 16 MiB;
    /// with --check, 16 MiB]
    #[arg(long, value_name = "BYTES", value_parser = size::within::<u32>(1..=u32::MAX.into()))]
    max_value_bytes: Option<u32>,
    /// Cut over: wait until the following importer has copied everything, and end it
    #[arg(long, conflicts_with_all = [
        "source", "check", "follow", "skip_unsupported", "max_value_bytes", "db",
        "replace_libraries",
    ])]
    finish: bool,
    /// With --finish, stop ALL writers of the source at this URL with CLIENT PAUSE WRITE. They go
    /// on if the cut-over fails
    #[arg(long, value_name = "URL", requires = "finish")]
    #[arg(conflicts_with_all = ["source", "abandon"])]
    pause_source: Option<String>,
    /// How long the source stays paused after the cut-over; required if the import has --only or
    /// --db [default: 600]
    #[arg(long, value_name = "N", requires = "pause_source")]
    #[arg(conflicts_with_all = ["source", "abandon"])]
    #[arg(value_parser = Unit::Seconds.within::<u64>(0..=MAX_PAUSE_SECONDS))]
    pause_seconds: Option<u64>,
    /// Give up an unfinished import whose importer has stopped, and open its databases to clients
    /// with the keys that they have
    #[arg(long, conflicts_with_all = [
        "source", "check", "follow", "finish", "db", "overwrite", "allow_differences",
        "replace_libraries",
    ])]
    abandon: bool,
    /// How long --finish waits [default: 60]
    #[arg(long, value_name = "N", conflicts_with = "source")]
    #[arg(value_parser = Unit::Seconds.at_least::<u64>(0))]
    timeout_seconds: Option<u64>,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  ringkv import dump.rdb --check             list what would not fit, and a plan
  ringkv import dump.rdb
  ringkv import redis://old:6379 --follow    copy a server, and keep up with its changes
  ringkv import --finish                     cut over, once the writers have stopped
  ringkv import --finish --pause-source redis://old:6379    stop them, and cut over
  ringkv import redis://jobs:6379 --db 0:2   copy only database 0, into database 2
  ringkv import dump.rdb --only 'shop:*'     copy one application's keys
  ringkv import rediss://old:6380 --source-ca-file old-ca.crt

An import stops at the first key that does not fit, unless --skip-unsupported is given. It gives
its databases the source's keyspace notifications, JSON commands and answer to CLUSTER. To colocate
a database, do so beforehand.

Until the import has finished, clients get LOADING in its databases. With --follow, they can read,
but not write. With --only, nothing is closed. If an import is interrupted, run the same command
again, or give up with --abandon.";

enum Source<'a> {
    File(&'a Path),
    Server(SourceUrl),
}

#[derive(Serialize)]
struct Timed<T> {
    #[serde(flatten)]
    result: T,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_paused_seconds: Option<u64>,
    seconds: f64,
}

pub(crate) fn run(args: &ImportArgs) -> Result<(), Failure> {
    let source = args.source.as_deref().map(|source| parse_source(source, args)).transpose()?;
    let paused = finish::source_to_pause(args)?;
    let url = match &source {
        Some(Source::Server(url)) => Some(url),
        _ => paused.as_ref(),
    };
    let (mut options, progress, started) = (options(args, url)?, Progress::new(), Instant::now());
    if let Some(source) = source.as_ref().filter(|_| args.check) {
        let client = args.cluster.url.as_ref().map(|_| ClusterClient::from_options(&args.cluster));
        let cluster = client.transpose()?.map(|client| client.bulk());
        let checked = block_on(with_progress(
            &progress,
            Box::pin(async {
                let cluster = cluster.as_ref();
                match source {
                    Source::File(path) => {
                        import::check_file(cluster, path, &options, &progress).await
                    }
                    Source::Server(url) => {
                        import::check_server(cluster, url, &options, &progress).await
                    }
                }
            }),
        ))?;
        return report_check(args, checked, &progress, started.elapsed());
    }
    let cluster = ClusterClient::from_options(&args.cluster)?.bulk();
    if source.is_some() && args.max_value_bytes.is_none() {
        // Connections do not outlive their runtime, so this request has its own client.
        let probe = ClusterClient::from_options(&args.cluster)?.bulk();
        let reported = block_on(async { Ok(value_limit(&probe).await) })?;
        options.limits.string_bytes = options.limits.string_bytes.max(reported.unwrap_or(0));
    }
    let mut pause_left = None;
    let result = match &source {
        Some(Source::File(path)) => {
            let work = import::import_file(&cluster, path, &options, &progress);
            block_on(with_progress(&progress, Box::pin(work)))?
        }
        Some(Source::Server(url)) => {
            let work = import::import_server(&cluster, url, &options, &progress);
            block_on(with_progress(&progress, Box::pin(work)))?
        }
        None if args.abandon => return abandon(args, &cluster, &progress),
        None => {
            let work = finish::run(args, url, &options, &cluster, &progress);
            let summary;
            (summary, pause_left) = block_on(Box::pin(work))?;
            summary
        }
    };
    let elapsed = started.elapsed();
    let warnings = progress.reading().warnings;
    let document = Timed {
        result: &result,
        warnings,
        source_paused_seconds: pause_left.map(|it| it.as_secs()),
        seconds: elapsed.as_secs_f64(),
    };
    Terminal::print_document(args.json, &document, |_| describe(args, &result, elapsed));
    if let Some(left) = pause_left {
        warn(&finish::describe_pause(left));
    }
    warn_of_result(args, &result);
    Ok(())
}

fn warn_of_result(args: &ImportArgs, result: &Summary) {
    warn_of_evictions(result.evicted);
    // Any other import has warned of its difference by itself.
    if let Some(difference) = result.difference.as_ref().filter(|_| args.follow || args.finish) {
        warn(&format!("the cluster is not an exact copy of the source: {difference}"));
    } else if result.source_had_writes && result.difference.is_none() {
        warn(
            "the source had writes during the import; all imported keys were equal afterwards, but \
             later writes are not copied; to import a server that is in use, pass --follow",
        );
    }
    if result.already_finished && args.finish {
        warn("writes that the source has had since that cut-over are not in the cluster");
    }
}

/// The cluster's limit on a value. If it does not answer, the import itself reports why.
async fn value_limit(cluster: &Cluster) -> Option<usize> {
    let request = cluster.call(0, resp::Command::new(&["CONFIG", "GET", "proto-max-bulk-len"]));
    let reply = tokio::time::timeout(LIMIT_TIMEOUT, request).await.ok()?.ok()?;
    let resp::Value::Array(Some(pair)) = reply else { return None };
    str::from_utf8(pair.get(1)?.as_bytes()?).ok()?.parse().ok()
}

fn abandon(args: &ImportArgs, cluster: &Cluster, progress: &Progress) -> Result<(), Failure> {
    let source = block_on(with_progress(progress, Box::pin(import::abandon(cluster, progress))))?;
    Terminal::print_document(args.json, &serde_json::json!({ "abandoned": source }), |_| {
        format!("abandoned the import of {source}; the cluster keeps its keys\n")
    });
    Ok(())
}

fn warn(message: &str) {
    Terminal::new().eprintln(&format!("warning: {message}"));
}

fn warn_of_evictions(n_keys: u64) {
    if n_keys > 0 {
        let keys = plural(n_keys, "key");
        warn(&format!("the source evicted {keys} meanwhile; raise its maxmemory to keep its keys"));
    }
}

fn parse_source<'a>(source: &'a Path, args: &ImportArgs) -> Result<Source<'a>, Failure> {
    match source.to_str().filter(|source| source.contains("://")) {
        Some(url) => url.parse().map(Source::Server).map_err(Failure::usage),
        None if args.follow || args.source_password_file.is_some() => Err(Failure::usage(
            "--follow and --source-password-file need a server, such as redis://HOST:PORT",
        )),
        None if args.overwrite => {
            Err(Failure::usage("--overwrite needs a server; a file never replaces a key"))
        }
        None if source == Path::new("-") => Err(Failure::usage(
            "standard input cannot be imported, because the data is read twice; save it to a file",
        )),
        // A mistyped URL may contain a password, so it is not repeated.
        None if !source.exists() && source.to_string_lossy().contains(':') => {
            Err(Failure::usage("there is no such file; for a server, use redis://HOST:PORT"))
        }
        None => Ok(Source::File(source)),
    }
}

fn options(args: &ImportArgs, source: Option<&SourceUrl>) -> Result<Options, Failure> {
    let password = args.source_password_file.as_deref().map(Secret::read).transpose();
    let mut options = Options {
        password: password.map_err(Failure::unavailable)?,
        tls: source_tls(args, source)?,
        skip_file: args.skip_unsupported.clone(),
        follow: args.follow,
        load: bulk::load::Options {
            databases: args.databases.map()?,
            only: patterns(&args.only)?,
            overwrite: args.overwrite,
            replace_libraries: args.databases.replace_libraries,
            allow_differences: args.allow_differences,
            keep_settings: args.keep_settings,
        },
        ..Options::default()
    };
    if let Some(bytes) = args.max_value_bytes {
        options.limits.string_bytes = bytes as usize;
        options.limits.part_bytes = options.limits.part_bytes.min(bytes as usize);
    }
    Ok(options)
}

fn patterns(only: &[OsString]) -> Result<KeyPatterns, Failure> {
    if only.iter().map(|it| it.len()).sum::<usize>() > MAX_PATTERN_BYTES {
        return Err(Failure::usage(format!(
            "--only: the patterns have more than {MAX_PATTERN_BYTES} bytes; use wildcards"
        )));
    }
    Ok(KeyPatterns::new(only.iter().cloned().map(OsString::into_encoded_bytes)))
}

/// The nodes of a Redis Cluster usually announce IP addresses. Their certificate is either a shared
/// one for the name in the URL, or their own for that address.
fn source_tls(args: &ImportArgs, source: Option<&SourceUrl>) -> Result<Vec<ClientTls>, Failure> {
    let options = TlsOptions {
        ca_file: args.source_ca_file.clone(),
        client_cert_file: args.source_client_cert_file.clone(),
        client_key_file: args.source_client_key_file.clone(),
        server_name: args.source_server_name.clone(),
    };
    match (source, options.any_given()) {
        (Some(url), _) if url.is_tls => {
            let name = options.server_name.clone().unwrap_or_else(|| url.host().to_owned());
            Ok(options.load_for("--source-", [Some(name), None])?.into())
        }
        (_, Some(option)) => Err(Failure::usage(format!(
            "--source-{option} has no effect without TLS; use a rediss:// URL"
        ))),
        (_, None) => Ok(Vec::new()),
    }
}

fn report_check(
    args: &ImportArgs,
    checked: Checked,
    progress: &Progress,
    elapsed: Duration,
) -> Result<(), Failure> {
    warn_of_evictions(checked.evicted);
    let (unsupported, listed) = (checked.unsupported, checked.listed.len() as u64);
    let warnings = progress.reading().warnings;
    let has_warnings = !warnings.is_empty();
    let document = Timed {
        result: checked,
        warnings,
        source_paused_seconds: None,
        seconds: elapsed.as_secs_f64(),
    };
    Terminal::print_document(args.json, &document, |Timed { result, .. }| {
        let verdict = match unsupported {
            0 if has_warnings => {
                format!("the data fits ({}), but see the warnings\n", plural(result.keys, "key"))
            }
            0 => format!("everything fits ({})\n", plural(result.keys, "key")),
            _ => result.listed.iter().map(|item| item.to_string() + "\n").collect(),
        };
        verdict + &plan::describe(&result.plan)
    });
    if unsupported == 0 {
        return Ok(());
    }
    let rest = match &args.skip_unsupported {
        Some(path) => format!("the full list is in {}", path.display()),
        None if listed < unsupported => format!(
            "the first {} are listed; add --skip-unsupported FILE for the full list",
            count(listed)
        ),
        None => "remove what is listed from the source, or import with --skip-unsupported FILE"
            .to_owned(),
    };
    Err(Failure::other(format!("found {}; {rest}", plural(unsupported, "unsupported item"))))
}

fn describe(args: &ImportArgs, summary: &Summary, elapsed: Duration) -> String {
    if summary.already_finished {
        return "the import had already finished; no key was written\n".to_owned();
    }
    let noun = if summary.has_patterns { "matching key" } else { "key" };
    let (keys, time) = (plural(summary.keys, noun), duration(elapsed));
    let mut text = if args.follow || args.finish {
        format!("cut over with {keys} at the source; start the writers against ringkv\n")
    } else {
        format!("import finished in {time}; the source has {keys}\n")
    };
    if let Some(n_keys) = summary.cluster_keys {
        text += &format!("the cluster has {} in the imported databases\n", plural(n_keys, noun));
    }
    if summary.deleted > 0 {
        text += &format!("deleted {} that the source lacks\n", plural(summary.deleted, "key"));
    }
    if summary.expired > 0 {
        text += &format!("{} had expired\n", plural(summary.expired, "key"));
    }
    if summary.existing > 0 {
        text += &format!("the cluster already had {}\n", plural(summary.existing, "key"));
    }
    if summary.skipped > 0 {
        let file = args.skip_unsupported.as_ref().map(|path| path.display().to_string());
        let file = file.unwrap_or_else(|| "the importer's --skip-unsupported file".to_owned());
        text += &format!("skipped {}; see {file}\n", plural(summary.skipped, "unsupported item"));
    }
    text
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        match error {
            Error::Target(error) => error.into(),
            Error::StillClosed { cause, .. } => {
                Self::with_code(Self::from(*cause).code(), anyhow::anyhow!(text))
            }
            Error::File { .. } | Error::SkipFile { .. } => Self::storage(error.into()),
            Error::SourceUnavailable { .. }
            | Error::SourceTls { .. }
            | Error::NoImporter(_)
            | Error::FinishedEarlier(_)
            | Error::FinishUnknown(_) => Self::unavailable(error),
            _ => Self::other(error),
        }
    }
}
