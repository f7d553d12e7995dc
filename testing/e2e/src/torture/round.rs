//! Shell. Runs one round: clients work while faults are injected and the cluster is rescaled. Then
//! all faults are healed, the cluster settles, and every key is checked.

mod direct;
mod failovers;
mod health;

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
use crate::clients::{Clients, MAX_TTL, PIPELINE, Plan, Work, read_all};
use crate::cluster::LocalCluster;
use crate::history::{History, Violation, unix_ms};
use crate::key_groups::GroupClients;
use crate::outage::{Outage, Victim, unexplained};
use crate::pipelines::PipelineClients;
use crate::resp::{Reply, frame};
use crate::status::Status;
use crate::transfers::Transfers;
use crate::{http, inventory, wait};

/// The number of registers and their value size.
const KEYS: u32 = 1_200;
const VALUE_BYTES: usize = 200;
/// Timeout for a scaling request while faults are active.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the final scaling request to be accepted, after all faults are healed.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the cluster to settle after that request.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
/// How long a healed fault still explains errors. A process that has crashed repeatedly restarts
/// only after several seconds of backoff.
const RECOVERY: Duration = Duration::from_secs(30);
/// Timeout for all shards to become ready after the faults are healed. On a busy machine that can
/// exceed [`RECOVERY`], so errors are tolerated until [`GRACE_PERIOD`] after the shards are ready.
const READY_TIMEOUT: Duration = Duration::from_secs(180);
const GRACE_PERIOD: Duration = Duration::from_secs(2);
/// Interval between polls for a new ring document.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Before each round, one in this many keys from earlier rounds is deleted.
const DELETE_ONE_IN: usize = 3;
/// The hidden keys in which backups record their lineage and the latest of them.
const KEYS_OF_BACKUPS: u64 = 2;
/// The maximum number of unexplained errors in one message.
const MAX_SHOWN: usize = 5;

/// The expected state of the keys that earlier rounds wrote to this cluster.
#[derive(Default)]
pub(super) struct ExpectedKeys {
    /// Existing keys and their values.
    live: BTreeMap<String, Vec<u8>>,
    /// Keys that must not exist.
    gone: BTreeSet<String>,
    /// The keys of the [`direct`] clients, which check the values themselves.
    counters: BTreeSet<String>,
}

/// The state that a round uses and updates.
pub(super) struct RoundContext<'a> {
    pub(super) cluster: &'a mut LocalCluster,
    pub(super) injector: &'a mut Injector,
    pub(super) expected: &'a mut ExpectedKeys,
    /// The round's events, for debugging a failure.
    pub(super) timeline: Timeline,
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
pub(super) struct Timeline {
    started: Instant,
    lines: Rc<RefCell<Vec<String>>>,
}

impl Timeline {
    pub(super) fn new() -> Self {
        Self { started: Instant::now(), lines: Rc::default() }
    }

    fn log(&self, line: &str) {
        let line = format!("{:>7.2} s  {line}", self.started.elapsed().as_secs_f64());
        self.lines.borrow_mut().push(line);
    }

    pub(super) fn text(&self) -> String {
        self.lines.borrow().join("\n")
    }
}

/// Runs a round and checks the result.
pub(super) async fn run(
    ctx: &mut RoundContext<'_>,
    options: &Options,
    round: &Round,
) -> Result<(), Failure> {
    for fault in &round.faults {
        *ctx.summary.faults.entry(fault.nemesis()).or_default() += 1;
    }
    delete_some(ctx, round.seed).await.context("deletions before the round")?;

    let mut history = History::new(round.number);
    let (clients, seed) = (options.clients, round.seed);
    let plan = Plan { clients, seed, work: Work::All, ..Plan::registers(KEYS, VALUE_BYTES) };
    ctx.timeline = Timeline::new();
    let rings = Rings::watch(&ctx.cluster.data);
    let probes = health::Probes::start(ctx.cluster.http.clone());
    let clients = Clients::start(plan, &ctx.cluster.resp, &history);
    let transfers = Transfers::start(&ctx.cluster.resp);
    let groups = GroupClients::start(ctx.cluster.routers(), seed);
    let pipelines = options.pipelines.then(|| PipelineClients::start(ctx.cluster, seed));
    let mut outages = match options.failovers {
        0 => drive(ctx, options, round).await?,
        _ => failovers::drive(ctx, options, round).await?,
    };
    wait_ready(ctx, &mut outages).await?;
    let settle_result = wait_settled(ctx, options, round).await;
    ctx.summary.operations += clients.operations();
    clients.stop(&mut history).await?;
    settle_result?;
    ctx.summary.operations += transfers.stop().await.context("transfers")?;
    ctx.summary.operations += groups.stop().await.context("multi-key commands")?;
    if let Some(pipelines) = pipelines {
        let checked = pipelines.stop().await.context("pipelines")?;
        ctx.timeline.log(&format!("pipelines: {checked:?}"));
        ctx.summary.operations += checked.requests;
        ctx.summary.backups += checked.backups;
    }

    // Let all TTLs run out, so that later reads return the same values.
    tokio::time::sleep(MAX_TTL).await;
    let mut client = ctx.cluster.client().await?;
    let found = read_all(&mut client, &mut history).await.context("the final read")?;
    let (keys, violations) = history.check();
    ctx.summary.keys += keys;
    if !violations.is_empty() {
        return Err(Failure::Keys(violations));
    }
    require_explained(ctx, &history.errors, &outages, &rings.stop())?;
    let n_outages = probes.require_visible(&history.errors)?;
    ctx.timeline.log(&format!("lasting outages, none of them green: {n_outages}"));
    verify_all_rounds(ctx, found).await?;
    let keys = ctx.expected.live.keys().chain(&ctx.expected.counters).cloned().collect();
    let n_hidden = if options.pipelines { KEYS_OF_BACKUPS } else { 0 };
    inventory::require_placement_beside(ctx.cluster, keys, n_hidden).await?;
    Ok(())
}

/// Runs the scheduled events. Returns the outages that clients may have seen.
async fn drive(
    ctx: &mut RoundContext<'_>,
    options: &Options,
    round: &Round,
) -> anyhow::Result<Vec<Outage>> {
    let started = tokio::time::Instant::now();
    let accepted = Rc::new(Cell::new(0));
    let mut started_faults: BTreeMap<usize, (Vec<Victim>, u64)> = BTreeMap::new();
    let mut outages = Vec::new();
    for (at, event) in &round.events {
        tokio::time::sleep_until(started + *at).await;
        match event {
            Event::Inject(number) => {
                let Some(fault) = round.faults.get(*number) else { continue };
                let from_ms = unix_ms();
                let shards = ctx.cluster.running_shards()?;
                let begin = ctx.injector.inject(ctx.cluster, *number, *fault, &shards);
                let (text, victims) = begin.await?;
                ctx.timeline.log(&format!("[{number}] {text}"));
                started_faults.insert(*number, (victims, from_ms));
            }
            Event::Heal(number) => {
                ctx.injector.heal(*number)?;
                ctx.timeline.log(&format!("[{number}] healed"));
                let Some((victims, from_ms)) = started_faults.remove(number) else { continue };
                let until_ms = unix_ms() + as_ms(RECOVERY);
                let outage = |victim| Outage { victim, from_ms, until_ms };
                outages.extend(victims.into_iter().map(outage));
            }
            Event::Change(change) => request_change(ctx, *change, &accepted),
        }
    }
    let round = Duration::from_secs_f64(options.round_seconds);
    tokio::time::sleep_until(started + round).await;
    ctx.summary.changes += accepted.get();
    Ok(extend_overlapping(outages))
}

/// Extends each outage to the end of those that overlap it, because one fault can delay recovery
/// from another. For example, a paused supervisor restarts no shard.
fn extend_overlapping(mut outages: Vec<Outage>) -> Vec<Outage> {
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
fn request_change(ctx: &RoundContext<'_>, change: Change, accepted: &Rc<Cell<u64>>) {
    let (address, timeline) = (ctx.cluster.http.clone(), ctx.timeline.clone());
    let names = desired_shards(&ctx.cluster.data);
    let (path, body) = match change {
        Change::To(shards) => ("/scale", json!({ "shards": shards })),
        Change::Add => ("/add-server", json!({})),
        Change::Remove(number) => {
            let name = names.get(number as usize % names.len().max(1));
            ("/remove-server", json!({ "name": name }))
        }
    };
    let accepted = Rc::clone(accepted);
    tokio::task::spawn_local(async move {
        let response =
            tokio::time::timeout(REQUEST_TIMEOUT, http::post(&address, path, &body)).await;
        let text = match response {
            Ok(Ok(response)) => {
                accepted.set(accepted.get() + u64::from(response.status == 202));
                format!("{} {}", response.status, response.text().trim())
            }
            Ok(Err(error)) => format!("{error:#}"),
            Err(_) => "timed out".to_owned(),
        };
        timeline.log(&format!("{path} {body}: {text}"));
    });
}

/// Reads the names of the desired shards from `cluster.json`.
fn desired_shards(data: &Path) -> Vec<String> {
    let json = fs::read(data.join("cluster.json")).unwrap_or_default();
    let file: Value = serde_json::from_slice(&json).unwrap_or_default();
    serde_json::from_value(file["wanted"].clone()).unwrap_or_default()
}

/// Waits until every shard is ready, and extends all outages to shortly after that moment.
async fn wait_ready(ctx: &mut RoundContext<'_>, outages: &mut [Outage]) -> anyhow::Result<()> {
    ctx.cluster
        .wait_status("every shard is ready again", READY_TIMEOUT, |status| {
            !status.shards.is_empty() && status.shards.iter().all(|shard| shard.ready)
        })
        .await?;
    ctx.timeline.log("every shard is ready");
    let served_ms = unix_ms() + as_ms(GRACE_PERIOD);
    for outage in outages {
        outage.until_ms = outage.until_ms.max(served_ms);
    }
    Ok(())
}

/// Requests the final shard count and waits until the cluster has reached it.
async fn wait_settled(
    ctx: &mut RoundContext<'_>,
    options: &Options,
    round: &Round,
) -> anyhow::Result<()> {
    let cluster = &*ctx.cluster;
    let mut names = desired_shards(&cluster.data);
    if !options.no_scale {
        let body = json!({ "shards": round.shards_at_end });
        let change = wait::until("the last change is accepted", ACCEPT_TIMEOUT, || {
            cluster.change("/scale", body.clone())
        });
        names = serde_json::from_value(change.await?["to"].clone())?;
        ctx.summary.changes += 1;
    }
    names.sort();
    ctx.timeline.log(&format!("faults healed; settling on {names:?}"));
    let condition = |status: &Status| status.is_settled(names.len()) && status.names() == names;
    cluster.wait_status(&format!("settled on {names:?}"), SETTLE_TIMEOUT, condition).await?;
    ctx.timeline.log("settled");
    Ok(())
}

/// Checks that an outage explains the kind, keys and timing of every error.
fn require_explained(
    ctx: &mut RoundContext<'_>,
    errors: &[ClientError],
    outages: &[Outage],
    rings: &[RangeMap<String>],
) -> anyhow::Result<()> {
    for error in errors {
        *ctx.summary.errors.entry(error.kind).or_default() += 1;
    }
    let unexpected = unexplained(errors, outages, rings);
    let shown: Vec<_> = unexpected.iter().take(MAX_SHOWN).collect();
    ensure!(
        unexpected.is_empty(),
        "{} of {} errors are not explained by {outages:?}: {shown:#?}",
        unexpected.len(),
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
                tokio::time::sleep(POLL_INTERVAL).await;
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
async fn delete_some(ctx: &mut RoundContext<'_>, seed: u64) -> anyhow::Result<()> {
    let skip = usize::try_from(seed % DELETE_ONE_IN as u64)?;
    let names: Vec<String> =
        ctx.expected.live.keys().skip(skip).step_by(DELETE_ONE_IN).cloned().collect();
    let mut client = ctx.cluster.client().await?;
    for group in names.chunks(PIPELINE) {
        let frames: Vec<_> = group.iter().map(|name| frame(&[b"DEL", name.as_bytes()])).collect();
        for (name, (reply, _)) in group.iter().zip(client.exchange(&frames).await?) {
            ensure!(reply == Reply::Integer(1), "DEL {name}: {}", reply.text());
            ctx.expected.live.remove(name);
            ctx.expected.gone.insert(name.clone());
        }
    }
    Ok(())
}

/// Adds this round's final values to the expected state, then verifies the keys of all rounds.
async fn verify_all_rounds(
    ctx: &mut RoundContext<'_>,
    found: BTreeMap<String, Option<Vec<u8>>>,
) -> anyhow::Result<()> {
    for (name, value) in found {
        match value {
            Some(value) => drop(ctx.expected.live.insert(name, value)),
            None => drop(ctx.expected.gone.insert(name)),
        }
    }
    let live = ctx.expected.live.iter().map(|(name, value)| (name, Some(value.clone())));
    let all: Vec<_> = live.chain(ctx.expected.gone.iter().map(|name| (name, None))).collect();
    let mut client = ctx.cluster.client().await?;
    for group in all.chunks(PIPELINE) {
        let frames: Vec<_> =
            group.iter().map(|(name, _)| frame(&[b"GET", name.as_bytes()])).collect();
        for ((name, value), (reply, _)) in group.iter().zip(client.exchange(&frames).await?) {
            let expected = Reply::Bulk(value.clone());
            ensure!(
                reply == expected,
                "after the cluster settled, {name} has changed from {} to {}",
                expected.text(),
                reply.text()
            );
        }
    }
    Ok(())
}
