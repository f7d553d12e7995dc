//! Shell. Saturates a replicated cluster whose hosts have CPU quotas, and fails on any election.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use testkit::cgroup::Cgroup;
use tokio::task::JoinSet;

use super::Options;
use super::model::MAX_VALUE_BYTES;
use crate::cluster::{self, LocalCluster, binary};
use crate::process::{Process, children_of};
use crate::random::Random;
use crate::resp::{Client, Reply, frame};

const CLIENTS: [(Work, u32); 3] =
    [(Work::Pipelines, 16), (Work::Scripts, 1), (Work::LargeValues, 3)];
/// Scripts cycle through this many hash tags, in order to reach every shard.
const N_TAGS: u32 = 12;
const PIPELINE_PAIRS: u32 = 16;
/// Takes about half a second of CPU time.
const SCRIPT: &[u8] =
    b"local n = 0 for i = 1, 1e8 do n = n + 1 end return redis.call('INCR', KEYS[1])";
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const LOG_LINES_SHOWN: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Pipelines,
    Scripts,
    LargeValues,
}

#[derive(Debug, Default)]
struct Totals {
    n_succeeded: usize,
    slowest: Duration,
    errors: BTreeMap<String, usize>,
}

type TotalsByWork = Rc<RefCell<BTreeMap<Work, Totals>>>;

/// Runs the load with `percent` of a core for each host, and prints the elections, the throttling
/// and the clients' totals.
pub(super) async fn run(percent: u64, options: Options) -> anyhow::Result<()> {
    let mut cgroups = BTreeMap::new();
    let mut cluster = LocalCluster::prepare(cluster::Options {
        durability: "always",
        extra_args: vec!["--replication-factor=3".to_owned()],
        ..cluster::Options::shards(3)
    })?;
    let mut command = Command::new(binary()?);
    command.env("RUST_LOG", "info");
    cluster.launch_with(command)?;
    cluster.wait_ready().await?;
    let mut replicas = Vec::new();
    for host in cluster.processes()?.iter().filter(|process| process.is("host", "")) {
        let name = host.shard().context("a host has no name")?;
        let cgroup = Cgroup::with_cpu_quota(&name, percent)?;
        cgroup.adopt(host.id)?;
        for process in children_of(host.id) {
            cgroup.adopt(process.id)?;
            replicas.push(Replica::of(&process, &cluster.data).context("not a replica")?);
        }
        cgroups.insert(name, cgroup);
    }
    let totals = TotalsByWork::default();
    let mut random = Random::new(options.seed);
    let mut clients = JoinSet::new();
    for (work, n_clients) in CLIENTS {
        for number in 0..n_clients {
            // The others stay with one shard, or they would all queue up behind the script.
            let tags = if work == Work::Scripts { 0..N_TAGS } else { number..number + 1 };
            let requests = tags.map(|tag| work.commands(tag, &mut random)).collect();
            clients.spawn_local(work.repeat(cluster.client().await?, requests, Rc::clone(&totals)));
        }
    }
    let duration = Duration::from_secs(60) * options.minutes;
    let n_elections = tokio::select! {
        n_elections = count_elections(&replicas, duration) => n_elections,
        Some(ended) = clients.join_next() => ended?.context("a client failed").map(|()| 0),
    };
    drop(clients);
    cluster.kill_all().await?;
    for (host, cgroup) in &cgroups {
        println!("{host}: {}", cgroup.throttling()?);
    }
    let totals = totals.take();
    totals.iter().for_each(|(work, totals)| println!("{work:?}: {totals:.1?}"));
    let n_elections = n_elections?;
    ensure!(n_elections == 0, "there were {n_elections} elections");
    for (work, _) in CLIENTS {
        let is_served = |it: &Totals| it.n_succeeded > it.errors.values().sum();
        ensure!(totals.get(&work).is_some_and(is_served), "most {work:?} failed");
    }
    println!("no election in {} min", options.minutes);
    Ok(())
}

impl Work {
    fn commands(self, tag: u32, random: &mut Random) -> Vec<Vec<u8>> {
        let key = |number: u32| format!("{{{tag}}}:{self:?}:{number}").into_bytes();
        let mut pair = |number, n_bytes| {
            [frame(&[b"SET", &key(number), &random.bytes(n_bytes)]), frame(&[b"GET", &key(number)])]
        };
        match self {
            Self::Pipelines => (0..PIPELINE_PAIRS).flat_map(|number| pair(number, 256)).collect(),
            Self::Scripts => vec![frame(&[b"EVAL", SCRIPT, b"1", &key(0)])],
            Self::LargeValues => pair(0, MAX_VALUE_BYTES).into(),
        }
    }

    /// Sends the requests in turn, without a pause, until the connection fails.
    async fn repeat(
        self,
        mut client: Client,
        requests: Vec<Vec<Vec<u8>>>,
        totals: TotalsByWork,
    ) -> anyhow::Result<()> {
        for commands in requests.iter().cycle() {
            let sent = Instant::now();
            let replies = client.exchange(commands).await?;
            let mut totals = totals.borrow_mut();
            let totals = totals.entry(self).or_default();
            totals.slowest = totals.slowest.max(sent.elapsed());
            for (reply, _) in replies {
                match reply {
                    Reply::Error(text) => *totals.errors.entry(text).or_default() += 1,
                    _ => totals.n_succeeded += 1,
                }
            }
        }
        Ok(())
    }
}

struct Replica {
    shard: String,
    metadata: PathBuf,
    log: PathBuf,
}

impl Replica {
    fn of(process: &Process, data: &Path) -> Option<Self> {
        Some(Self {
            shard: process.option("--name")?.to_owned(),
            metadata: Path::new(process.option("--data")?).join("store/copy.json"),
            log: data.join(format!("logs/{}.log", process.shard()?)),
        })
    }

    fn print_log(&self) -> anyhow::Result<()> {
        let log = fs::read_to_string(&self.log)?;
        let lines = log.lines().skip(log.lines().count().saturating_sub(LOG_LINES_SHOWN));
        println!("  {}", self.log.file_name().unwrap_or_default().display());
        lines.for_each(|line| println!("    {line}"));
        Ok(())
    }
}

/// The highest term of each shard. Even an election that nobody wins stores a new one.
fn terms(replicas: &[Replica]) -> anyhow::Result<BTreeMap<&str, u64>> {
    let mut terms = BTreeMap::new();
    for replica in replicas {
        let metadata: Value = serde_json::from_slice(&fs::read(&replica.metadata)?)?;
        let highest = terms.entry(replica.shard.as_str()).or_default();
        *highest = metadata["term"].as_u64().context("copy.json has no term")?.max(*highest);
    }
    Ok(terms)
}

/// Prints each election with the last log lines of its shard's replicas, which give the reason.
async fn count_elections(replicas: &[Replica], duration: Duration) -> anyhow::Result<u64> {
    let started = Instant::now();
    let mut known = terms(replicas)?;
    let mut n_elections = 0;
    while started.elapsed() < duration {
        tokio::time::sleep(WATCH_INTERVAL).await;
        for (shard, term) in terms(replicas)? {
            if let Some(before) = known.insert(shard, term).filter(|before| *before < term) {
                n_elections += term - before;
                println!("{:.0?}: {shard} went from term {before} to {term}", started.elapsed());
                replicas.iter().filter(|it| it.shard == shard).try_for_each(Replica::print_log)?;
            }
        }
    }
    Ok(n_elections)
}
