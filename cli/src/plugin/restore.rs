//! Shell. `kubectl ringkv restore`: runs `ringkv restore` in a Job, and follows it.

use backup::Selector;
use backup::archive::{Moment, format_time};
use bulk::DatabaseMapping;
use clap::Args;
use crd::names::Component;
use serde_json::{Value, json};
use shell::clock::{Clock as _, SystemClock};

use super::OutputOptions;
use super::cluster::{Cluster, Target};
use super::job::{self, Log};
use super::kubectl::KubectlOptions;
use super::manual_job::{self, MANUAL_CONTAINER, Request, Task, parse_location};
use super::resource::{self, text};
use crate::failure::Failure;
use crate::output::humanize;
use crate::output::terminal::Terminal;

/// Restore keys, databases or a shard from the cluster's backups, and wait for the result
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    job: RestoreJob,
    /// Follow the newest restore instead of starting one
    #[arg(long, conflicts_with = "RestoreJob")]
    attach: bool,
    #[command(flatten)]
    output: OutputOptions,
}

/// The options that describe a new restore.
#[derive(Debug, Args)]
struct RestoreJob {
    /// ID of the backup or restore point [default: the newest of either, unless that is unclear]
    #[arg(long, value_parser = checked::<Selector>)]
    id: Option<String>,
    /// Restore the state at this time from a continuous backup: a date and time with a zone,
    /// `10 minutes ago`, or `latest`
    #[arg(long, value_name = "TIME", conflicts_with = "id", allow_hyphen_values = true)]
    at: Option<Moment>,
    /// Restore the state before the last FLUSHDB or FLUSHALL of a selected database
    #[arg(long, conflicts_with_all = ["id", "at"])]
    before_flush: bool,
    /// Restore only keys that match this glob pattern; can be repeated
    #[arg(long, value_name = "PATTERN")]
    only: Vec<String>,
    /// Restore only the keys that this shard held; a time in a gap means the point before it
    #[arg(long, value_name = "NAME")]
    shard: Option<String>,
    /// Restore only database SOURCE, into database TARGET if that is given; can be repeated
    #[arg(long, value_name = "SOURCE[:TARGET]", value_delimiter = ',')]
    #[arg(value_parser = checked::<DatabaseMapping>)]
    db: Vec<String>,
    /// Replace keys that exist in the cluster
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
    /// Replace function libraries of the same names even with --db; all databases share them
    #[arg(long)]
    replace_libraries: bool,
    /// Spread a database that was colocated over all shards, unless the cluster colocates it; this
    /// is the default if spec.colocatedDatabases is set
    #[arg(long, conflicts_with = "require_colocation")]
    spread: bool,
    /// Keep such a database colocated, or fail before the first write; otherwise the default
    #[arg(long)]
    require_colocation: bool,
    /// Read this location instead of spec.backup.location, with the same credentials and key
    #[arg(long, value_parser = parse_location)]
    location: Option<String>,
    /// Rebuild a restore point in a temporary volume of this size, such as 100Gi [default:
    /// spec.restore.scratchSize, or else the node's disk]
    #[arg(long, value_name = "SIZE")]
    scratch_size: Option<String>,
}

const EXAMPLES: &str = "\
Examples:
  kubectl ringkv restore --only user:42 --at '10 minutes ago'    bring a deleted key back
  kubectl ringkv restore orders --before-flush --db 0 --only '*'
  kubectl ringkv restore orders --shard orders-1 --at 2026-03-14T14:02:55Z
  kubectl ringkv restore orders --attach

The restore runs in a Job with the settings of spec.backup, and continues if you interrupt the
command. Without --only, --shard or --overwrite, the target databases must be empty.";

/// Keeps an argument as text, once it is known to be a valid `T`.
fn checked<T: std::str::FromStr>(argument: &str) -> Result<String, T::Err> {
    argument.parse::<T>().map(|_| argument.to_owned())
}

impl RestoreJob {
    /// The options for `ringkv restore`.
    fn arguments(&self, now_ms: u64) -> Vec<String> {
        let at = self.at.map(|moment| time_argument(moment, now_ms));
        let values = [
            ("id", self.id.as_slice()),
            ("at", at.as_slice()),
            ("only", self.only.as_slice()),
            ("shard", self.shard.as_slice()),
            ("db", self.db.as_slice()),
        ];
        let flags = [
            ("--before-flush", self.before_flush),
            ("--overwrite", self.overwrite),
            ("--allow-differences", self.allow_differences),
            ("--keep-settings", self.keep_settings),
            ("--resume-ttls", self.resume_ttls),
            ("--replace-libraries", self.replace_libraries),
            ("--spread", self.spread),
            ("--require-colocation", self.require_colocation),
        ];
        let mut arguments = Vec::new();
        for (name, given) in values {
            arguments.extend(given.iter().map(|value| format!("--{name}={value}")));
        }
        arguments.extend(flags.iter().filter(|(_, is_set)| *is_set).map(|it| it.0.to_owned()));
        arguments
    }
}

/// Formats a moment that a user has typed. A relative time counts from `now_ms`, because the pod
/// may start minutes later.
pub(super) fn time_argument(moment: Moment, now_ms: u64) -> String {
    match moment {
        Moment::At(unix_ms) | Moment::Until(unix_ms) => format_time(unix_ms),
        Moment::Ago(ms) => format_time(now_ms.saturating_sub(ms)),
        Moment::Latest | Moment::BeforeFlush => "latest".to_owned(),
    }
}

pub(super) async fn run(args: &RestoreArgs, options: KubectlOptions) -> Result<(), Failure> {
    let now_ms = SystemClock::new().unix_ms();
    let cluster = args.target.find(options).await?;
    let kubectl = &cluster.kubectl;
    let earlier = restores(&cluster).await?;
    let job = if args.attach {
        let newest = earlier.last().ok_or_else(|| {
            Failure::unavailable("the cluster has no recent restore; omit --attach to start one")
        })?;
        resource::name(newest).to_owned()
    } else {
        require_finished(&cluster, &earlier).await?;
        start(&args.job, &cluster, now_ms).await?
    };
    let mut reminder = Reminder(Some(format!("job/{job} continues; {}", choices(&cluster, &job))));
    let ended = job::follow(kubectl, &job, MANUAL_CONTAINER, Log::Stderr).await?;
    reminder.cancel();
    let mut result = ended.finish(kubectl, &job, "the restore").await?;
    let text = match (result["id"].as_str(), result["written"].as_u64()) {
        (Some(id), Some(written)) => {
            format!("restore of {id} succeeded: {} written\n", humanize::plural(written, "key"))
        }
        _ => format!(
            "the restore succeeded, but its result is gone or unreadable; for any warnings, see \
             `{}`\n",
            kubectl.command_line(&format!("logs job/{job}"))
        ),
    };
    result["job"] = json!(job);
    args.output.print(&result, text)
}

/// The Jobs that this command has created for the cluster, oldest first.
async fn restores(cluster: &Cluster) -> Result<Vec<Value>, Failure> {
    let selector = format!("--selector={}", cluster.names().selector_text(Component::Restore));
    let prefix = format!("{}-", cluster.names().restore());
    let mut jobs = cluster.kubectl.list(&["jobs", &selector]).await?;
    jobs.retain(|job| resource::name(job).starts_with(&prefix));
    jobs.sort_by_key(|job| text(&job["metadata"]["creationTimestamp"]).to_owned());
    Ok(jobs)
}

async fn require_finished(cluster: &Cluster, restores: &[Value]) -> Result<(), Failure> {
    for other in restores {
        if job::is_active(&cluster.kubectl, other, MANUAL_CONTAINER).await? {
            let name = resource::name(other);
            return Err(Failure::unavailable(format!(
                "another restore, job/{name}, has not finished; {}",
                choices(cluster, name)
            )));
        }
    }
    Ok(())
}

/// Creates the Job, and returns its name.
async fn start(args: &RestoreJob, cluster: &Cluster, now_ms: u64) -> Result<String, Failure> {
    let kubectl = &cluster.kubectl;
    let cron_job = job::backup_cron_job(cluster).await?;
    let services = kubectl.list(&["services", cluster.name(), &cluster.names().router()]).await?;
    if !manual_job::connects_to(&cron_job, &services) {
        return Err(Failure::unavailable(format!(
            "cronjob/{} does not have the address of this cluster's Service; check that the \
             operator is running and that the cluster is not paused, and try again",
            cluster.names().backup()
        )));
    }
    let request = Request {
        task: Task::Restore { scratch_size: args.scratch_size.as_deref() },
        location: args.location.as_deref(),
        arguments: args.arguments(now_ms),
    };
    let name = job::unique_name(&cluster.names().restore());
    let manifest = manual_job::build(&name, &cluster.resource, &cron_job, &request)?;
    job::create(kubectl, &manifest).await?;
    Terminal::new()
        .eprintln(&format!("created job/{name}; it continues if you interrupt this command"));
    Ok(name)
}

/// What a user can do about a restore that has not finished.
fn choices(cluster: &Cluster, job: &str) -> String {
    format!(
        "follow or cancel it with:\n  {}\n  {}",
        cluster.kubectl.command_line(&format!("ringkv restore {} --attach", cluster.name())),
        cluster.kubectl.command_line(&format!("delete job/{job}"))
    )
}

/// Prints its text when it is dropped, as happens on a signal.
struct Reminder(Option<String>);

impl Reminder {
    fn cancel(&mut self) {
        self.0 = None;
    }
}

impl Drop for Reminder {
    fn drop(&mut self) {
        if let Some(text) = &self.0 {
            Terminal::new().eprintln(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: RestoreArgs,
    }

    fn arguments(line: &str) -> String {
        let parsed = Line::try_parse_from(["restore"].into_iter().chain(line.split(' '))).unwrap();
        parsed.args.job.arguments(1_773_496_920_000).join(" ")
    }

    #[test]
    fn the_selection_is_passed_on_with_an_absolute_time() {
        for (line, expected) in [
            ("--only=-a,b --only c --resume-ttls", "--only=-a,b --only=c --resume-ttls"),
            ("--db 0:5,1 --before-flush", "--db=0:5 --db=1 --before-flush"),
            ("--shard a-1 --at -2m", "--at=2026-03-14T14:00:00.000Z --shard=a-1"),
        ] {
            assert_eq!(arguments(line), expected);
        }
    }

    #[test]
    fn the_command_chooses_the_state_unless_the_user_has() {
        for (line, expected) in [
            ("--overwrite --spread", "--overwrite --spread"),
            ("--id latest", "--id=latest"),
            ("--before-flush", "--before-flush"),
        ] {
            assert_eq!(arguments(line), expected);
        }
    }
}
