//! Shell. Repeatedly kills two shards under load or cuts their power, sometimes during a handoff.
//! After each crash, every key is checked against the replies that its client received.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};

use super::Progress;
use super::oracle::{LossWindow, WriteCounts};
use super::pair::Pair;
use super::writer::{Shared, Writer, read_all};
use crate::disk::PoweredDisk;
use crate::random::Random;

/// Number of writers, and keys per writer.
const WRITERS: u32 = 6;
const KEYS_PER_WRITER: u32 = 48;
/// Number of crashes between checks that the shards settle and store exactly the expected keys.
const SETTLE_EVERY: u32 = 10;
/// Window of writes that a power loss may lose with `everysec`: one second, plus the duration of an
/// fsync on a busy machine.
const LOSS_WINDOW: Duration = Duration::from_millis(2_000);
/// With `everysec`, one in this many power losses follows a run longer than the loss window.
const LONG_EVERY: u32 = 4;

/// How a shard is crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashKind {
    /// Kill its process with SIGKILL.
    Kill,
    /// Cut the power to its disk and kill its process.
    PowerLoss,
}

/// The parameters of a campaign.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Number of crash cycles.
    pub count: u32,
    /// Random seed.
    pub seed: u64,
    /// `always` or `everysec`.
    pub durability: &'static str,
    /// How the shards are crashed.
    pub crash_kind: CrashKind,
}

/// Statistics of a campaign.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Number of shard crashes, and of cycles that crashed both shards.
    crashes: usize,
    double_crashes: u32,
    handoffs: u32,
    /// Number of crashes by the shard's handoff role and phase.
    sides: BTreeMap<String, u32>,
    found: WriteCounts,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { crashes, double_crashes, handoffs, sides, .. } = self;
        let WriteCounts { kept, lost, applied, not_applied } = self.found;
        write!(
            f,
            "{crashes} crashes ({double_crashes} of both at once), {handoffs} handoffs; crashed as \
             {sides:?}. Acknowledged writes: {kept} survived, {lost} were lost within the \
             window. Unacknowledged writes: {applied} applied, {not_applied} not applied"
        )
    }
}

/// Runs a campaign in `directory`. An inner `Err` explains why it cannot run on this machine.
///
/// # Errors
/// Fails if data or metadata is lost, or a range has two owners. The error includes the seed.
pub async fn run(
    plan: Plan,
    directory: &Path,
    progress: &mut Progress,
) -> anyhow::Result<Result<Summary, String>> {
    let disks = match plan.crash_kind {
        CrashKind::Kill => [None, None],
        CrashKind::PowerLoss => {
            match (PoweredDisk::make(directory, "0")?, PoweredDisk::make(directory, "1")?) {
                (Ok(one), Ok(two)) => [Some(one), Some(two)],
                (Err(why), _) | (_, Err(why)) => return Ok(Err(why)),
            }
        }
    };
    let mut campaign = Campaign {
        plan,
        pair: Pair::start(directory, plan.durability, disks).await?,
        writers: (0..WRITERS).map(|n| Writer::new(n, KEYS_PER_WRITER, plan.seed)).collect(),
        random: Random::new(plan.seed),
        started: Instant::now(),
        summary: Summary::default(),
    };
    for number in 1..=plan.count {
        campaign
            .cycle(number)
            .await
            .with_context(|| format!("crash {number} of {plan:?}\n{}", campaign.pair.outputs()))?;
        progress.report(&campaign.summary);
    }
    campaign.settle().await?;
    campaign.pair.stop().await?;
    Ok(Ok(campaign.summary))
}

struct Campaign {
    plan: Plan,
    pair: Pair,
    writers: Vec<Writer>,
    random: Random,
    started: Instant,
    summary: Summary,
}

impl Campaign {
    async fn cycle(&mut self, number: u32) -> anyhow::Result<()> {
        let addresses = self.pair.addresses();
        let shared = Shared { addresses, started: self.started, stop: Rc::default() };
        let work = |mut writer: Writer| {
            let shared = shared.clone();
            tokio::task::spawn_local(async move { writer.run(&shared).await.map(|()| writer) })
        };
        let clients: Vec<_> = std::mem::take(&mut self.writers).into_iter().map(work).collect();
        let crashed = self.crash().await;
        shared.stop.set(true);
        let (victims, losses) = crashed?;
        self.pair.restart(&victims).await?;
        for client in clients {
            self.writers.push(client.await??);
        }
        self.check(&losses).await?;
        if self.plan.crash_kind == CrashKind::PowerLoss {
            // A shard syncs its WAL to persist a new ring, which makes the checked state durable.
            self.pair.next_ring().await?;
        }
        if number.is_multiple_of(SETTLE_EVERY) {
            self.settle().await?;
        }
        Ok(())
    }

    /// Runs the load, possibly starts a handoff, and crashes one or both shards. Returns the
    /// crashed shards and the writes that they may have lost.
    async fn crash(&mut self) -> anyhow::Result<(Vec<usize>, Vec<LossWindow>)> {
        let is_long = self.plan.crash_kind == CrashKind::PowerLoss
            && self.plan.durability == "everysec"
            && self.random.once_in(LONG_EVERY);
        let (min, max) = if is_long { (2_100, 700) } else { (2, 40) };
        self.sleep(min, max).await;
        let [one, two] = self.pair.states().await?;
        let is_free = one.handoffs.iter().chain(&two.handoffs).all(|handoff| handoff.finished);
        let source = self.random.below(2) as usize;
        if is_free && !self.random.once_in(4) {
            let rate = (!self.random.once_in(4)).then(|| 1 << (19 + self.random.below(4)));
            let started = self.pair.start_handoff(source, rate, &mut self.random).await?;
            self.summary.handoffs += u32::from(started);
        }
        self.sleep(0, 60).await;
        let victims = match self.random.below(5) {
            0 | 1 => vec![0],
            2 | 3 => vec![1],
            _ => vec![0, 1],
        };
        for victim in &victims {
            for side in self.pair.record_state(*victim).await? {
                *self.summary.sides.entry(side).or_default() += 1;
            }
        }
        self.sleep(0, 8).await;
        let losses = self.crash_shards(&victims).await?;
        // Let the surviving shard run alone briefly.
        self.sleep(0, 8).await;
        Ok((victims, losses))
    }

    async fn crash_shards(&mut self, victims: &[usize]) -> anyhow::Result<Vec<LossWindow>> {
        let mut losses = Vec::new();
        self.summary.crashes += victims.len();
        self.summary.double_crashes += u32::from(victims.len() == 2);
        for victim in victims {
            let before = self.started.elapsed();
            let process = &mut self.pair.processes[*victim];
            let Some(disk) = &process.disk else {
                process.shard.kill()?;
                continue;
            };
            // Freeze the process first, as a real power loss would. An fsync in flight during the
            // file system shutdown could otherwise report success without writing anything.
            process.shard.freeze()?;
            disk.cut_power()?;
            process.shard.kill()?;
            disk.reboot().await?;
            if self.plan.durability == "everysec" {
                let durable_until = before.saturating_sub(LOSS_WINDOW).as_nanos().try_into()?;
                losses.push(LossWindow { shard: *victim, durable_until });
            }
        }
        Ok(losses)
    }

    /// Checks every key against its writer's history.
    async fn check(&mut self, losses: &[LossWindow]) -> anyhow::Result<()> {
        self.pair.require_one_owner().await?;
        let addresses = self.pair.addresses();
        for writer in &mut self.writers {
            let keys = writer.oracle.keys().map(ToOwned::to_owned).collect();
            let observed = read_all(keys, &addresses).await?;
            let found = writer.oracle.check(&observed, losses).map_err(|error| anyhow!(error))?;
            self.summary.found += found;
        }
        Ok(())
    }

    /// Waits until every range has one owner and the two disks hold exactly the expected keys.
    async fn settle(&mut self) -> anyhow::Result<()> {
        let n_present: usize = self.writers.iter().map(|writer| writer.oracle.n_present()).sum();
        self.pair.wait_settled(u64::try_from(n_present)?).await
    }

    /// Sleeps for a random number of milliseconds, so that crashes happen at arbitrary moments.
    async fn sleep(&mut self, min: u32, spread: u32) {
        let micros = min * 1_000 + self.random.below(spread * 1_000);
        tokio::time::sleep(Duration::from_micros(micros.into())).await;
    }
}
