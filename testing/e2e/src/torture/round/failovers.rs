//! Shell. A round of faults that replication must mask. Each hits one replica, or all replicas on
//! one host, while the others are in sync, and lasts until every key is available again.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::json;
use tokio::time::sleep;

use super::{AFTER_SERVING, Options, Round, SERVES_WITHIN, Stage, as_ms};
use crate::history::unix_ms;
use crate::network::Party;
use crate::outage::Outage;
use crate::process::{copy_name, wait_gone};
use crate::random::Random;
use crate::resp::Client;
use crate::status::{Server, Status};
use crate::torture::plan::{Fault, Victim};
use crate::{http, wait};

/// Enough keys for every shard and every handoff to include some.
const PROBED_KEYS: u32 = 200;
const PROBE_EVERY: Duration = Duration::from_millis(5);
/// The count and size in bytes of the keys that each round adds to slow handoffs and snapshots.
const BALLAST: (u32, usize) = (1_000, 10_000);
/// The maximum time that a fault lasts after the keys are available again, in milliseconds.
const MAX_LINGER_MS: u32 = 300;

/// Repeatedly writes to all shards with a single command.
#[derive(Default)]
struct Probe {
    n_answers: Cell<u64>,
    /// The longest gap between two acknowledged writes.
    longest: Cell<Duration>,
    stops: Cell<bool>,
}

impl Probe {
    async fn run(self: Rc<Self>, address: String) -> anyhow::Result<()> {
        let keys: Vec<_> = (0..PROBED_KEYS).map(|number| format!("probe:{number}")).collect();
        let write = format!("MSET {} 1", keys.join(" 1 "));
        let (mut client, mut last) = (Client::connect(&address).await?, Instant::now());
        while !self.stops.get() {
            if client.words(&write).await? == "OK" {
                self.longest.set(self.longest.get().max(last.elapsed()));
                self.n_answers.set(self.n_answers.get() + 1);
                last = Instant::now();
            }
            sleep(PROBE_EVERY).await;
        }
        let delete = format!("DEL {}", keys.join(" "));
        client.require(&delete, &PROBED_KEYS.to_string()).await
    }

    /// Waits until a write that is sent after this call has been acknowledged.
    async fn answered(&self) -> anyhow::Result<()> {
        let before = self.n_answers.get();
        wait::until("every key is available", SERVES_WITHIN, async || {
            (self.n_answers.get() > before + 1).then_some(()).ok_or("not yet")
        })
        .await
    }
}

/// Runs the round's failovers. Returns the outages that clients may have seen.
pub(super) async fn drive(
    stage: &mut Stage<'_>,
    options: &Options,
    round: &Round,
) -> anyhow::Result<Vec<Outage>> {
    add_ballast(stage, round).await?;
    let (mut random, probe) = (Random::new(round.seed), Rc::new(Probe::default()));
    let probing = tokio::task::spawn_local(Rc::clone(&probe).run(stage.cluster.resp.clone()));
    let mut outages = Vec::new();
    for _ in 0..options.failovers {
        let Some(fault) = options.fault_of(Victim::Server(0), &mut random) else { continue };
        let (status, victims) = choose(stage, &mut random).await?;
        let is_at_rest =
            status.rebalance.is_none() && status.servers.iter().all(|it| it.role == "member");
        if is_at_rest && !options.no_scale {
            let servers = if status.servers.len() > 3 { 3 } else { 4 + random.below(2) };
            // The request is rejected while a shard of the same name is being deleted.
            let asked = stage.cluster.change("/scale", json!({ "servers": servers })).await;
            stage.summary.changes += u64::from(asked.is_ok());
        }
        let mut processes = stage.cluster.processes()?;
        processes.retain(|process| victims.iter().any(|name| process.is("node", name)));
        let (from_ms, mut seen) = (unix_ms(), Vec::new());
        for (number, victim) in victims.chunks(1).enumerate() {
            let (text, victims) =
                stage.injector.begin(stage.cluster, number, fault, victim).await?;
            stage.story.tell(&text);
            seen.extend(victims);
        }
        if let Fault::Stop(_) = fault {
            // A graceful shutdown must cause no client errors.
            seen.clear();
            wait_gone(&processes).await?;
        }
        probe.answered().await?;
        sleep(Duration::from_millis(random.below(MAX_LINGER_MS).into())).await;
        (0..victims.len()).try_for_each(|number| stage.injector.end(number))?;
        probe.answered().await?;
        let until_ms = unix_ms() + as_ms(AFTER_SERVING);
        outages.extend(seen.into_iter().map(|victim| Outage { victim, from_ms, until_ms }));
        let pause = probe.longest.take();
        stage.story.tell(&format!("unavailable for {pause:?}"));
        stage.summary.pauses.push(pause);
        stage.summary.during_moves += u32::from(status.rebalance.is_some());
        *stage.summary.faults.entry(fault.nemesis()).or_default() += 1;
    }
    probe.stops.set(true);
    probing.await?.context("the probe")?;
    Ok(outages)
}

async fn add_ballast(stage: &mut Stage<'_>, round: &Round) -> anyhow::Result<()> {
    let mut client = stage.cluster.client().await?;
    for number in 0..BALLAST.0 {
        let name = format!("{}:ballast:{number}", round.number);
        let value = name.repeat(BALLAST.1 / name.len());
        client.require(&format!("SET {name} {value}"), "OK").await?;
        stage.settled.live.insert(name, value.into_bytes());
    }
    Ok(())
}

/// Picks replicas that their shards can spare: a leader, any replica, or all those on one host.
async fn choose(stage: &Stage<'_>, random: &mut Random) -> anyhow::Result<(Status, Vec<String>)> {
    let (kind, number) = (random.below(4), random.below(1 << 16) as usize);
    wait::until("a shard has all replicas in sync", SERVES_WITHIN, async || {
        let status: Status = http::get(&stage.cluster.http, "/status?count=false").await?;
        let spare: Vec<_> = status.servers.iter().flat_map(spare_copies).collect();
        let among: Vec<_> = spare.iter().filter(|(.., leads)| *leads || kind >= 2).collect();
        let (chosen, host, _) = among.get(number % among.len().max(1)).context("no candidate")?;
        let hit = spare.iter().filter(|(name, on, _)| name == chosen || kind == 3 && on == host);
        let victims: Vec<_> = hit.map(|(name, ..)| name.clone()).collect();
        let runs = |name: &String| stage.cluster.process_of(&Party::Server(name.clone())).is_ok();
        ensure!(victims.iter().all(runs), "{victims:?} are not running");
        Ok((status, victims))
    })
    .await
}

/// The name, host and leadership of each replica, if at least three are in sync.
fn spare_copies(server: &Server) -> impl Iterator<Item = (String, &String, bool)> {
    let copies = server.copies.iter().filter(|copies| copies.complete >= 3);
    copies.flat_map(|copies| {
        let hosts = copies.hosts.keys();
        hosts
            .map(|host| (copy_name(&server.name, host), host, copies.leader.as_ref() == Some(host)))
    })
}
