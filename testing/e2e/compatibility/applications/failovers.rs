//! Shell. Job queues with default settings work in the production profile, while leaders crash and
//! freeze. They must not notice.

use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::network::Party;
use e2e::process::{Signal, freeze, replica_name, send};
use e2e::resp::Client;
use e2e::{scenario, wait};
use serde_json::json;
use testkit::profile::Profile;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::task::spawn_local;

use super::{DEBIAN, NODE, PYTHON};
use crate::directory_or_skip;

const N_FAULTS: usize = 50;
/// The time between two jobs of each queue.
const JOB_INTERVAL: Duration = Duration::from_millis(50);
/// Each library's environment variable, interpreter and script.
const LIBRARIES: [(&str, &str, &str); 3] = [
    (PYTHON, "venv/bin/python", "failover.py"),
    (NODE, "node/bin/node", "failover.mjs"),
    (DEBIAN, "/usr/bin/ruby", "failover.rb"),
];
/// Celery's warning about running as root, which is no error.
const HARMLESS: &str = "security_error";

/// A library's worker, and a producer that adds a job for each number on its standard input.
struct Queue {
    worker: Child,
    producer: Child,
    /// The file to which the worker appends the number of each job.
    jobs: PathBuf,
    log: PathBuf,
}

impl Queue {
    fn start(interpreter: &Path, script: &Path, url: &str, output: &Path) -> anyhow::Result<Self> {
        let (jobs, log) = (output.with_extension("jobs"), output.with_extension("log"));
        File::create(&jobs)?;
        let log_file = File::create(&log)?;
        let spawn = |role| {
            let mut command = Command::new(interpreter);
            command.arg(script).arg(role).env("RINGKV_URL", url).env("RINGKV_JOBS", &jobs);
            command.stdin(Stdio::piped()).stdout(log_file.try_clone()?);
            command.stderr(log_file.try_clone()?).kill_on_drop(true).spawn()
        };
        Ok(Self { worker: spawn("work")?, producer: spawn("produce")?, jobs, log })
    }

    async fn add(&mut self, number: u64) -> anyhow::Result<()> {
        let input = self.producer.stdin.as_mut().context("the producer has no input")?;
        let written = input.write_all(format!("{number}\n").as_bytes()).await;
        written.with_context(|| fs::read_to_string(&self.log).unwrap_or_default())
    }

    fn done(&self) -> anyhow::Result<Vec<u64>> {
        Ok(fs::read_to_string(&self.jobs)?.lines().map(str::parse).collect::<Result<_, _>>()?)
    }

    async fn finish(mut self, n_jobs: u64) -> anyhow::Result<()> {
        let produced = self.producer.wait().await?;
        let done = require_once(n_jobs, || self.done()).await;
        let log = fs::read_to_string(&self.log)?;
        let mut errors =
            Vec::from_iter(log.lines().filter(|it| it.to_lowercase().contains("error")));
        errors.retain(|line| !line.contains(HARMLESS));
        ensure!(produced.success() && errors.is_empty(), "{:?}: {errors:#?}", self.log);
        ensure!(self.worker.try_wait()?.is_none(), "the worker has exited: {log}");
        done.with_context(|| self.jobs.display().to_string())?;
        send(self.worker.id().context("the worker has no ID")?, Signal::TERM)?;
        Ok(self.worker.wait().await.map(drop)?)
    }
}

#[test]
fn job_queues_do_not_notice_failovers() -> anyhow::Result<()> {
    let directories = LIBRARIES.iter().map(|(variable, ..)| directory_or_skip(variable));
    let Some(directories) = directories.collect::<Option<Vec<_>>>() else { return Ok(()) };
    if !Profile::PRODUCTION.is_available() {
        return Ok(());
    }
    scenario(async {
        let options = Options::shards(3).in_profile(Profile::PRODUCTION);
        let mut cluster = LocalCluster::start(options).await?;
        let (routers, output) = (cluster.routers(), tempfile::tempdir()?);
        let mut queues = Vec::new();
        for (n, (directory, (_, interpreter, script))) in
            directories.iter().zip(LIBRARIES).enumerate()
        {
            let url = format!("redis://{}/{}", routers[n], n + 1);
            let (interpreter, output) =
                (directory.join(interpreter), output.path().join(n.to_string()));
            queues.push(Queue::start(&interpreter, &directory.join(script), &url, &output)?);
        }
        let popped = Rc::new(RefCell::new(Vec::new()));
        let loops = routers.iter().map(|router| spawn_local(pop(router.clone(), popped.clone())));
        let loops = Vec::from_iter(loops);

        let is_over = Cell::new(false);
        let faults = async { inject_faults(&cluster).await.map(|()| is_over.set(true)) };
        let (n_jobs, ()) = tokio::try_join!(produce(&cluster, &mut queues, &is_over), faults)?;

        let all_popped = require_once(n_jobs, || Ok(popped.borrow().clone())).await;
        for task in loops {
            if task.is_finished() {
                return task.await?;
            }
            task.abort();
        }
        all_popped.context("BRPOP")?;
        let mut failures = Vec::new();
        for queue in queues {
            failures.extend(queue.finish(n_jobs).await.err().map(|error| format!("{error:#}")));
        }
        ensure!(failures.is_empty(), "{failures:#?}");
        println!("each queue ran {n_jobs} jobs during {N_FAULTS} failovers");
        cluster.kill_all().await
    })
}

/// Adds jobs to all queues until the faults are over, and returns their number.
async fn produce(
    cluster: &LocalCluster,
    queues: &mut [Queue],
    is_over: &Cell<bool>,
) -> anyhow::Result<u64> {
    let mut client = cluster.client().await?;
    let mut pace = tokio::time::interval(JOB_INTERVAL);
    let mut n_jobs = 0;
    while !is_over.get() {
        pace.tick().await;
        for queue in &mut *queues {
            queue.add(n_jobs).await?;
        }
        let reply = client.words(&format!("LPUSH jobs {n_jobs}")).await?;
        ensure!(!reply.starts_with('-'), "{reply}\n{}", warnings(cluster));
        n_jobs += 1;
    }
    Ok(n_jobs)
}

/// Runs a plain `BRPOP` loop until it fails.
async fn pop(router: String, popped: Rc<RefCell<Vec<u64>>>) -> anyhow::Result<()> {
    let mut client = Client::connect(&router).await?;
    loop {
        let reply = client.call(&[b"BRPOP", b"jobs", b"1"]).await?;
        ensure!(!reply.text().starts_with('-'), "{}", reply.text());
        if let [_, number] = reply.items() {
            popped.borrow_mut().push(number.text().parse()?);
        }
    }
}

/// Kills and freezes the leaders in turn, and adds a shard halfway.
async fn inject_faults(cluster: &LocalCluster) -> anyhow::Result<()> {
    for fault in 0..N_FAULTS {
        let n_shards = if fault < N_FAULTS / 2 { 3 } else { 4 };
        if fault == N_FAULTS / 2 {
            cluster.change("/scale", json!({ "shards": n_shards })).await?;
        }
        let status = cluster.wait_settled(n_shards).await?;
        let index = fault / 2 % n_shards;
        let shard = &status.shards[index];
        let leader = shard.replication.as_ref().and_then(|it| it.leader.clone());
        let leader = leader.context("a settled shard has no leader")?;
        let process = cluster.process_of(&Party::Shard(replica_name(&shard.name, &leader)))?;
        // strace, which delays the fsyncs, can exit if a process is killed right after it stops.
        let is_killed = fault.is_multiple_of(2);
        if is_killed { send(process, Signal::KILL) } else { freeze(process) }?;
        cluster
            .wait_status("another replica leads", SETTLE_TIMEOUT, |status| {
                let replication = status.shards[index].replication.as_ref();
                replication.and_then(|it| it.leader.as_ref()).is_some_and(|it| *it != leader)
            })
            .await?;
        if !is_killed {
            send(process, Signal::CONT)?;
        }
    }
    Ok(())
}

/// Waits until `done` returns as many jobs as were added, and checks that each has run once.
async fn require_once(
    n_jobs: u64,
    done: impl Fn() -> anyhow::Result<Vec<u64>>,
) -> anyhow::Result<()> {
    let mut numbers = wait::until("all jobs have run", SETTLE_TIMEOUT, async || {
        let numbers = done()?;
        ensure!(numbers.len() as u64 >= n_jobs, "{} of {n_jobs} jobs have run", numbers.len());
        Ok(numbers)
    })
    .await?;
    numbers.sort_unstable();
    ensure!(numbers.into_iter().eq(0..n_jobs), "a job has run twice");
    Ok(())
}

/// The last warnings of each process.
fn warnings(cluster: &LocalCluster) -> String {
    let files = fs::read_dir(cluster.data.join("logs")).into_iter().flatten().flatten();
    let logs = files.filter_map(|file| fs::read_to_string(file.path()).ok());
    let last_warnings = |log: String| {
        let lines = Vec::from_iter(
            log.lines().filter(|line| line.contains("WARN") || line.starts_with("strace")),
        );
        lines[lines.len().saturating_sub(30)..].join("\n")
    };
    Vec::from_iter(logs.chain([cluster.output()]).map(last_warnings)).join("\n")
}
