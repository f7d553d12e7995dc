//! Shell. A round of faults that replication must mask. Each fault hits one replica, or all
//! replicas on one host, while the others are in sync. It lasts until every key is available again.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use serde_json::json;
use tokio::time::sleep;

use super::direct::DirectClients;
use super::{GRACE_PERIOD, Options, READY_TIMEOUT, Round, RoundContext, as_ms};
use crate::clients::PIPELINE;
use crate::history::unix_ms;
use crate::network::{Effect, Party};
use crate::outage::{self, Outage};
use crate::process::{replica_name, wait_gone};
use crate::random::Random;
use crate::resp::{Client, frame};
use crate::status::{ShardStatus, Status};
use crate::torture::plan::{Fault, Victim};
use crate::{http, wait};

/// Enough keys for every shard and every handoff to include some.
const PROBED_KEYS: u32 = 200;
const PROBE_EVERY: Duration = Duration::from_millis(5);
/// The count and size in bytes of the values that each round adds, so that transfers take longer.
const BALLAST: (u32, usize) = (1_000, 10_000);
/// The maximum time that a fault lasts after the keys are available again, in milliseconds.
const MAX_LINGER_MS: u32 = 300;
/// The one replica that the injector is given to choose from.
const VICTIM: Victim = Victim::Shard(0);
const DISCONNECT: Fault =
    Fault::Link { from: Some(VICTIM), to: None, is_mutual: true, effect: Effect::Reset };
/// The faults that hit the leaders of both releases during an upgrade.
const UPGRADE_FAULTS: [Fault; 5] = [
    Fault::Kill(VICTIM),
    Fault::Pause(VICTIM),
    Fault::Link { from: Some(VICTIM), to: None, is_mutual: true, effect: Effect::Hold },
    DISCONNECT,
    Fault::Link { from: None, to: Some(VICTIM), is_mutual: false, effect: Effect::Hold },
];
/// How many turns may be spent on getting the other release to lead a shard.
const MAX_EXTRA_TURNS: usize = 30;
/// How long a restarted replica refuses to vote in any case, which would hide a premature vote.
const STARTUP_HOLDOFF: Duration = Duration::from_secs(1);

/// Repeatedly writes to all shards with a single command.
#[derive(Default)]
struct Probe {
    n_acknowledged: Cell<u64>,
    /// The longest gap between two acknowledged writes.
    longest: Cell<Duration>,
    stopped: Cell<bool>,
}

impl Probe {
    async fn run(self: Rc<Self>, address: String) -> anyhow::Result<()> {
        let keys: Vec<_> = (0..PROBED_KEYS).map(|number| format!("probe:{number}")).collect();
        let write = format!("MSET {} 1", keys.join(" 1 "));
        let (mut client, mut last) = (Client::connect(&address).await?, Instant::now());
        while !self.stopped.get() {
            if client.words(&write).await? == "OK" {
                self.longest.set(self.longest.get().max(last.elapsed()));
                self.n_acknowledged.set(self.n_acknowledged.get() + 1);
                last = Instant::now();
            }
            sleep(PROBE_EVERY).await;
        }
        let delete = format!("DEL {}", keys.join(" "));
        client.require(&delete, &PROBED_KEYS.to_string()).await
    }

    /// Waits until a write that is sent after this call has been acknowledged.
    async fn wait_acknowledged(&self) -> anyhow::Result<()> {
        let before = self.n_acknowledged.get();
        wait::until("every key is available", READY_TIMEOUT, async || {
            (self.n_acknowledged.get() > before + 1).then_some(()).ok_or("not yet")
        })
        .await
    }
}

/// Runs the round's failovers. Returns the outages that clients may have seen.
pub(super) async fn drive(
    ctx: &mut RoundContext<'_>,
    options: &Options,
    round: &Round,
) -> anyhow::Result<Vec<Outage>> {
    if !options.no_scale {
        add_ballast(ctx, round).await?;
    }
    let mut outages = Vec::new();
    if let Some(upgrade) = &mut ctx.injector.upgrade {
        let from_ms = unix_ms();
        upgrade.advance(ctx.cluster, &ctx.injector.network).await?;
        ctx.timeline.log(&format!("upgraded: {:?}", upgrade.hosts));
        let until_ms = unix_ms() + as_ms(GRACE_PERIOD);
        outages.push(Outage { victim: outage::Victim::Everything, from_ms, until_ms });
    }
    let probe = Rc::new(Probe::default());
    let probing = tokio::task::spawn_local(Rc::clone(&probe).run(ctx.cluster.resp.clone()));
    let mut failovers = Failovers { probe, random: Random::new(round.seed), outages };
    match ctx.injector.upgrade.as_ref().map(|upgrade| upgrade.hosts.clone()) {
        Some(upgraded) if upgraded.len() < usize::from(ctx.cluster.options.shards) => {
            failovers.hit_both_releases(ctx, options, &upgraded).await?;
        }
        _ => failovers.hit_at_random(ctx, options).await?,
    }
    failovers.probe.stopped.set(true);
    probing.await?.context("the probe")?;
    Ok(failovers.outages)
}

struct Failovers {
    probe: Rc<Probe>,
    random: Random,
    outages: Vec<Outage>,
}

impl Failovers {
    async fn hit_at_random(
        &mut self,
        ctx: &mut RoundContext<'_>,
        options: &Options,
    ) -> anyhow::Result<()> {
        for _ in 0..options.failovers {
            let Some(fault) = options.fault_of(VICTIM, &mut self.random) else {
                continue;
            };
            let (status, victims) = choose(ctx, &mut self.random).await?;
            let is_settled =
                status.rebalance.is_none() && status.shards.iter().all(|it| it.role == "member");
            if is_settled && !options.no_scale {
                let shards = if status.shards.len() > 3 { 3 } else { 4 + self.random.below(2) };
                // The request is rejected while a shard of the same name is being deleted.
                let response = ctx.cluster.change("/scale", json!({ "shards": shards })).await;
                ctx.summary.changes += u64::from(response.is_ok());
            }
            self.hit(ctx, fault, &victims).await?;
            ctx.summary.during_rebalances += u32::from(status.rebalance.is_some());
        }
        Ok(())
    }

    /// Hits leaders on the `upgraded` hosts, and leaders on the others, with every upgrade fault.
    async fn hit_both_releases(
        &mut self,
        ctx: &mut RoundContext<'_>,
        options: &Options,
        upgraded: &[String],
    ) -> anyhow::Result<()> {
        let cases = UPGRADE_FAULTS.map(|fault| [(fault, true), (fault, false)]);
        let mut pending = cases.as_flattened().repeat(options.failovers as usize);
        for turn in 0..pending.len() + MAX_EXTRA_TURNS {
            let mut status = ctx.cluster.wait_settled(ctx.cluster.options.shards.into()).await?;
            let shard = status.shards.swap_remove(turn % status.shards.len());
            let leader = spare_replicas(&shard).find(|(.., is_leader)| *is_leader);
            let Some((victim, host, _)) = leader else { continue };
            let is_new = upgraded.contains(host);
            let case = pending.iter().position(|(_, wants_new)| *wants_new == is_new);
            let Some((fault, _)) = case.map(|index| pending.remove(index)) else {
                // The old release rarely wins an election, unless its rival has missed some writes.
                let rival = spare_replicas(&shard)
                    .find(|(_, host, is_leader)| !is_leader && upgraded.contains(host) == is_new);
                if let Some((rival, ..)) = rival {
                    // The next fault takes this number, and thereby heals the partition.
                    ctx.injector.inject(ctx.cluster, 0, DISCONNECT, &[rival]).await?;
                    self.probe.wait_acknowledged().await?;
                }
                self.hit(ctx, Fault::Pause(VICTIM), &[victim]).await?;
                continue;
            };
            ctx.timeline.log(if is_new {
                "a leader of the new release:"
            } else {
                "a leader of the old release:"
            });
            sleep(STARTUP_HOLDOFF).await;
            let clients = DirectClients::start(ctx, &shard.name, &victim).await?;
            self.hit(ctx, fault, &[victim]).await?;
            ctx.timeline.log(&clients.stop().await?);
            if pending.is_empty() {
                return Ok(());
            }
        }
        bail!("one release never led a shard, so these faults remain: {pending:?}")
    }

    async fn hit(
        &mut self,
        ctx: &mut RoundContext<'_>,
        fault: Fault,
        victims: &[String],
    ) -> anyhow::Result<()> {
        let Self { probe, random, outages } = self;
        let mut processes = ctx.cluster.processes()?;
        processes.retain(|process| victims.iter().any(|name| process.is("node", name)));
        let (from_ms, mut seen) = (unix_ms(), Vec::new());
        for (number, victim) in victims.chunks(1).enumerate() {
            let (text, victims) = ctx.injector.inject(ctx.cluster, number, fault, victim).await?;
            ctx.timeline.log(&text);
            seen.extend(victims);
        }
        if let Fault::Stop(_) = fault {
            // A graceful shutdown must cause no client errors.
            seen.clear();
            wait_gone(&processes).await?;
        }
        probe.wait_acknowledged().await?;
        sleep(Duration::from_millis(random.below(MAX_LINGER_MS).into())).await;
        (0..victims.len()).try_for_each(|number| ctx.injector.heal(number))?;
        probe.wait_acknowledged().await?;
        let until_ms = unix_ms() + as_ms(GRACE_PERIOD);
        outages.extend(seen.into_iter().map(|victim| Outage { victim, from_ms, until_ms }));
        let pause = probe.longest.take();
        ctx.timeline.log(&format!("unavailable for {pause:?}"));
        ctx.summary.pauses.push(pause);
        *ctx.summary.faults.entry(fault.nemesis()).or_default() += 1;
        Ok(())
    }
}

async fn add_ballast(ctx: &mut RoundContext<'_>, round: &Round) -> anyhow::Result<()> {
    let mut client = ctx.cluster.client().await?;
    let mut commands = Vec::new();
    for number in 0..BALLAST.0 {
        let name = format!("{}:ballast:{number}", round.number);
        let value = name.repeat(BALLAST.1 / name.len());
        commands.push(frame(&[b"SET", name.as_bytes(), value.as_bytes()]));
        ctx.expected.live.insert(name, value.into_bytes());
    }
    for pipeline in commands.chunks(PIPELINE) {
        for (reply, _) in client.exchange(pipeline).await? {
            ensure!(reply.text() == "OK", "cannot add ballast: {}", reply.text());
        }
    }
    Ok(())
}

/// Picks replicas that their shards can spare: a leader, any replica, or all those on one host.
async fn choose(
    ctx: &RoundContext<'_>,
    random: &mut Random,
) -> anyhow::Result<(Status, Vec<String>)> {
    let (kind, number) = (random.below(4), random.below(1 << 16) as usize);
    wait::until("a shard has all replicas in sync", READY_TIMEOUT, async || {
        let status: Status = http::get(&ctx.cluster.http, "/status?count=false").await?;
        let spare: Vec<_> = status.shards.iter().flat_map(spare_replicas).collect();
        let among: Vec<_> =
            spare.iter().filter(|(.., is_leader)| *is_leader || kind >= 2).collect();
        let (chosen, host, _) = among.get(number % among.len().max(1)).context("no candidate")?;
        let hit = spare.iter().filter(|(name, on, _)| name == chosen || kind == 3 && on == host);
        let victims: Vec<_> = hit.map(|(name, ..)| name.clone()).collect();
        let runs = |name: &String| ctx.cluster.process_of(&Party::Shard(name.clone())).is_ok();
        ensure!(victims.iter().all(runs), "{victims:?} are not running");
        Ok((status, victims))
    })
    .await
}

/// Each replica's name and host, and whether it leads. Empty unless at least three are in sync.
fn spare_replicas(shard: &ShardStatus) -> impl Iterator<Item = (String, &String, bool)> {
    let group = shard.replication.iter().filter(|group| group.in_sync >= 3);
    group.flat_map(|group| {
        let hosts = group.hosts.keys();
        hosts.map(|host| {
            (replica_name(&shard.name, host), host, group.leader.as_ref() == Some(host))
        })
    })
}
