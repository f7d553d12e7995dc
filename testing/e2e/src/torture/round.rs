//! Shell. Runs one round: clients work while faults are injected and the cluster is rescaled. Then
//! all faults are healed, the cluster settles, and every key is checked.

mod failovers;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ring::{RangeMap, RingDocument};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::inject::Injector;
use super::plan::{Change, Event, Options, Round};
use super::report::Summary;
use crate::client_error::ClientError;
use crate::clients::{Clients, MAX_LIFE, PIPELINE, Plan, Work, read_all};
use crate::cluster::LocalCluster;
use crate::history::{History, Violation, unix_ms};
use crate::key_groups::GroupClients;
use crate::outage::{Outage, Victim, unexplained};
use crate::resp::{Answer, frame};
use crate::status::Status;
use crate::transfers::Transfers;
use crate::{http, inventory, wait};

/// The number of registers and their value size.
const KEYS: u32 = 1_200;
const VALUE_BYTES: usize = 200;
/// Timeout for a scaling request while faults are active.
const CHANGE_WITHIN: Duration = Duration::from_secs(5);
/// Timeout for the final scaling request to be accepted, after all faults are healed.
const ACCEPTED_WITHIN: Duration = Duration::from_secs(60);
/// Timeout for the cluster to settle after that request.
const REST_WITHIN: Duration = Duration::from_secs(180);
/// How long a healed fault still explains errors. A process that has crashed repeatedly restarts
/// only after several seconds of backoff.
const RECOVERY: Duration = Duration::from_secs(30);
/// Timeout for all shards to become ready after the faults are healed. On a busy machine that can
/// exceed [`RECOVERY`], so errors are tolerated until [`AFTER_SERVING`] later.
const SERVES_WITHIN: Duration = Duration::from_secs(180);
const AFTER_SERVING: Duration = Duration::from_secs(2);
/// Interval between polls for a new ring document.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Before each round, one in this many keys from earlier rounds is deleted.
const DELETED_OF: usize = 3;
/// The maximum number of unexplained errors in one message.
const MAX_SHOWN: usize = 5;

/// The expected state of the keys that earlier rounds wrote to this cluster.
#[derive(Default)]
pub(super) struct Settled {
    /// Existing keys and their values.
    live: BTreeMap<String, Vec<u8>>,
    /// Keys that must not exist.
    gone: BTreeSet<String>,
}

/// The state that a round uses and updates.
pub(super) struct Stage<'a> {
    pub(super) cluster: &'a mut LocalCluster,
    pub(super) injector: &'a mut Injector,
    pub(super) settled: &'a mut Settled,
    /// The round's events, for debugging a failure.
    pub(super) story: Story,
    pub(super) summary: &'a mut Summary,
}

/// Why a round failed.
pub(super) enum Failure {
    /// Keys whose history is not linearizable.
    Keys(Vec<Violation>),
    /// Any other error.
    Other(anyhow::Error),
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::Other(error)
    }
}

/// Log lines, each stamped with the time since the round started.
#[derive(Clone)]
pub(super) struct Story {
    began: Instant,
    lines: Rc<RefCell<Vec<String>>>,
}

impl Story {
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), lines: Rc::default() }
    }

    fn tell(&self, line: &str) {
        let line = format!("{:>7.2} s  {line}", self.began.elapsed().as_secs_f64());
        self.lines.borrow_mut().push(line);
    }

    pub(super) fn text(&self) -> String {
        self.lines.borrow().join("\n")
    }
}

/// Runs a round and checks the result.
pub(super) async fn run(
    stage: &mut Stage<'_>,
    options: &Options,
    round: &Round,
) -> Result<(), Failure> {
    for fault in &round.faults {
        *stage.summary.faults.entry(fault.nemesis()).or_default() += 1;
    }
    delete_some(stage, round.seed).await.context("deletions before the round")?;

    let mut history = History::new(round.number);
    let (clients, seed) = (options.clients, round.seed);
    let plan = Plan { clients, seed, work: Work::All, ..Plan::registers(KEYS, VALUE_BYTES) };
    stage.story = Story::new();
    let rings = Rings::watch(&stage.cluster.data);
    let clients = Clients::start(plan, &stage.cluster.resp, &history);
    let transfers = Transfers::start(&stage.cluster.resp);
    let groups = GroupClients::start(&stage.cluster.resp, seed);
    let mut outages = match options.failovers {
        0 => drive(stage, options, round).await?,
        _ => failovers::drive(stage, options, round).await?,
    };
    serve_again(stage, &mut outages).await?;
    let rested = rest(stage, options, round).await;
    stage.summary.operations += clients.operations();
    clients.stop(&mut history).await?;
    rested?;
    stage.summary.operations += transfers.stop().await.context("transfers")?;
    stage.summary.operations += groups.stop().await.context("multi-key commands")?;

    // Let all TTLs run out, so that later reads return the same values.
    tokio::time::sleep(MAX_LIFE).await;
    let mut client = stage.cluster.client().await?;
    let found = read_all(&mut client, &mut history).await.context("the final read")?;
    let (keys, violations) = history.judge();
    stage.summary.keys += keys;
    if !violations.is_empty() {
        return Err(Failure::Keys(violations));
    }
    explain(stage, &history.errors, &outages, &rings.stop())?;
    settle(stage, found).await?;
    let keys = stage.settled.live.keys().cloned().collect();
    inventory::require_exact_placement(stage.cluster, keys).await?;
    Ok(())
}

/// Runs the scheduled events. Returns the outages that clients may have seen.
async fn drive(
    stage: &mut Stage<'_>,
    options: &Options,
    round: &Round,
) -> anyhow::Result<Vec<Outage>> {
    let began = tokio::time::Instant::now();
    let accepted = Rc::new(Cell::new(0));
    let mut begun: BTreeMap<usize, (Vec<Victim>, u64)> = BTreeMap::new();
    let mut outages = Vec::new();
    for (at, event) in &round.events {
        tokio::time::sleep_until(began + *at).await;
        match event {
            Event::Begin(number) => {
                let Some(fault) = round.faults.get(*number) else { continue };
                let from_ms = unix_ms();
                let servers = stage.cluster.running_servers()?;
                let begin = stage.injector.begin(stage.cluster, *number, *fault, &servers);
                let (text, victims) = begin.await?;
                stage.story.tell(&format!("[{number}] {text}"));
                begun.insert(*number, (victims, from_ms));
            }
            Event::End(number) => {
                stage.injector.end(*number)?;
                stage.story.tell(&format!("[{number}] healed"));
                let Some((victims, from_ms)) = begun.remove(number) else { continue };
                let until_ms = unix_ms() + as_ms(RECOVERY);
                let outage = |victim| Outage { victim, from_ms, until_ms };
                outages.extend(victims.into_iter().map(outage));
            }
            Event::Change(change) => ask(stage, *change, &accepted),
        }
    }
    let round = Duration::from_secs_f64(options.round_seconds);
    tokio::time::sleep_until(began + round).await;
    stage.summary.changes += accepted.get();
    Ok(lengthened(outages))
}

/// Extends each outage to the end of those that overlap it, because one fault can delay recovery
/// from another. For example, a paused supervisor restarts no shard.
fn lengthened(mut outages: Vec<Outage>) -> Vec<Outage> {
    let all = outages.clone();
    for outage in &mut outages {
        let overlaps =
            |other: &&Outage| other.from_ms <= outage.until_ms && other.until_ms >= outage.from_ms;
        let latest = all.iter().filter(overlaps).map(|other| other.until_ms).max();
        outage.until_ms = latest.unwrap_or(outage.until_ms);
    }
    outages
}

fn as_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Sends a scaling request in the background. It may fail while faults are active.
fn ask(stage: &Stage<'_>, change: Change, accepted: &Rc<Cell<u64>>) {
    let (address, story) = (stage.cluster.http.clone(), stage.story.clone());
    let names = wanted(&stage.cluster.data);
    let (path, body) = match change {
        Change::To(servers) => ("/scale", json!({ "servers": servers })),
        Change::Add => ("/add-server", json!({})),
        Change::Remove(number) => {
            let name = names.get(number as usize % names.len().max(1));
            ("/remove-server", json!({ "name": name }))
        }
    };
    let accepted = Rc::clone(accepted);
    tokio::task::spawn_local(async move {
        let answer = tokio::time::timeout(CHANGE_WITHIN, http::post(&address, path, &body)).await;
        let text = match answer {
            Ok(Ok(answer)) => {
                accepted.set(accepted.get() + u64::from(answer.status == 202));
                format!("{} {}", answer.status, answer.text().trim())
            }
            Ok(Err(error)) => format!("{error:#}"),
            Err(_) => "timed out".to_owned(),
        };
        story.tell(&format!("{path} {body}: {text}"));
    });
}

/// Reads the names of the desired shards from `cluster.json`.
fn wanted(data: &Path) -> Vec<String> {
    let json = fs::read(data.join("cluster.json")).unwrap_or_default();
    let file: Value = serde_json::from_slice(&json).unwrap_or_default();
    serde_json::from_value(file["wanted"].clone()).unwrap_or_default()
}

/// Waits until every shard is ready, and extends all outages to shortly after that moment.
async fn serve_again(stage: &mut Stage<'_>, outages: &mut [Outage]) -> anyhow::Result<()> {
    stage
        .cluster
        .wait_status("every shard is ready again", SERVES_WITHIN, |status| {
            !status.servers.is_empty() && status.servers.iter().all(|server| server.ready)
        })
        .await?;
    stage.story.tell("every shard is ready");
    let served_ms = unix_ms() + as_ms(AFTER_SERVING);
    for outage in outages {
        outage.until_ms = outage.until_ms.max(served_ms);
    }
    Ok(())
}

/// Requests the final shard count and waits until the cluster has reached it.
async fn rest(stage: &mut Stage<'_>, options: &Options, round: &Round) -> anyhow::Result<()> {
    let cluster = &*stage.cluster;
    let mut names = wanted(&cluster.data);
    if !options.no_scale {
        let body = json!({ "servers": round.servers_at_end });
        let change = wait::until("the last change is accepted", ACCEPTED_WITHIN, || {
            cluster.change("/scale", body.clone())
        });
        names = serde_json::from_value(change.await?["to"].clone())?;
        stage.summary.changes += 1;
    }
    names.sort();
    stage.story.tell(&format!("faults healed; settling on {names:?}"));
    let is_so = |status: &Status| status.is_settled(names.len()) && status.names() == names;
    cluster.wait_status(&format!("settled on {names:?}"), REST_WITHIN, is_so).await?;
    stage.story.tell("settled");
    Ok(())
}

/// Checks that an outage explains the kind, keys and timing of every error.
fn explain(
    stage: &mut Stage<'_>,
    errors: &[ClientError],
    outages: &[Outage],
    rings: &[RangeMap<String>],
) -> anyhow::Result<()> {
    for error in errors {
        *stage.summary.errors.entry(error.kind).or_default() += 1;
    }
    let strange = unexplained(errors, outages, rings);
    let shown: Vec<_> = strange.iter().take(MAX_SHOWN).collect();
    ensure!(
        strange.is_empty(),
        "{} of {} errors are not explained by {outages:?}: {shown:#?}",
        strange.len(),
        errors.len()
    );
    Ok(())
}

/// Collects the range assignment of every ring epoch.
struct Rings {
    found: Rc<RefCell<BTreeMap<u64, RangeMap<String>>>>,
    task: JoinHandle<()>,
}

impl Rings {
    fn watch(data: &Path) -> Self {
        let (path, found) = (data.join("ring.json"), Rc::new(RefCell::new(BTreeMap::new())));
        let all = Rc::clone(&found);
        let task = tokio::task::spawn_local(async move {
            loop {
                let json = fs::read(&path).unwrap_or_default();
                if let Ok(document) = RingDocument::from_json(&json)
                    && !all.borrow().contains_key(&document.epoch)
                    && let Ok(owners) = inventory::assignment(&document)
                {
                    all.borrow_mut().insert(document.epoch, owners);
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        });
        Self { found, task }
    }

    fn stop(&self) -> Vec<RangeMap<String>> {
        self.task.abort();
        self.found.borrow().values().cloned().collect()
    }
}

/// Deletes some keys from earlier rounds and checks that each existed.
async fn delete_some(stage: &mut Stage<'_>, seed: u64) -> anyhow::Result<()> {
    let skip = usize::try_from(seed % DELETED_OF as u64)?;
    let names: Vec<String> =
        stage.settled.live.keys().skip(skip).step_by(DELETED_OF).cloned().collect();
    let mut client = stage.cluster.client().await?;
    for group in names.chunks(PIPELINE) {
        let frames: Vec<_> = group.iter().map(|name| frame(&[b"DEL", name.as_bytes()])).collect();
        for (name, (answer, _)) in group.iter().zip(client.exchange(&frames).await?) {
            ensure!(answer == Answer::Integer(1), "DEL {name}: {}", answer.text());
            stage.settled.live.remove(name);
            stage.settled.gone.insert(name.clone());
        }
    }
    Ok(())
}

/// Adds this round's final values to the expected state, then verifies the keys of all rounds.
async fn settle(
    stage: &mut Stage<'_>,
    found: BTreeMap<String, Option<Vec<u8>>>,
) -> anyhow::Result<()> {
    for (name, value) in found {
        match value {
            Some(value) => drop(stage.settled.live.insert(name, value)),
            None => drop(stage.settled.gone.insert(name)),
        }
    }
    let live = stage.settled.live.iter().map(|(name, value)| (name, Some(value.clone())));
    let all: Vec<_> = live.chain(stage.settled.gone.iter().map(|name| (name, None))).collect();
    let mut client = stage.cluster.client().await?;
    for group in all.chunks(PIPELINE) {
        let frames: Vec<_> =
            group.iter().map(|(name, _)| frame(&[b"GET", name.as_bytes()])).collect();
        for ((name, value), (answer, _)) in group.iter().zip(client.exchange(&frames).await?) {
            let expected = Answer::Bulk(value.clone());
            ensure!(
                answer == expected,
                "after the cluster settled, {name} has changed from {} to {}",
                expected.text(),
                answer.text()
            );
        }
    }
    Ok(())
}
