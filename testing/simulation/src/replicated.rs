//! Shell. A replicated cluster: real hosts run the replicas of three or four shards, while faults
//! strike at their leaders (docs/adr/0013-simulation.md).

mod committed;
mod fault;
mod infrastructure;
mod observer;
mod schedule;

use std::rc::Rc;
use std::time::Duration;

use anyhow::Context as _;
use handoff::Side;
use ring::KeyHash;

use crate::checks::{self, Stores};
use crate::coverage::Situation;
use crate::driver::{Cluster, Report};
use crate::hosts::client::HOT_KEY;
use crate::plan::{Host, MACHINES, Rng, StoppedClock, Workload};
use crate::shared::{Phase, Shared};
use crate::violation::require;
use fault::{Fault, Target};
use infrastructure::Infrastructure;
use observer::{Group, Observer};
use schedule::{Schedule, Step};

/// How long an ambush waits for its handoff.
const AMBUSH_TIMEOUT_MS: u64 = 3_000;
/// An ambush strikes up to this many ticks late, to also hit the steps between two decisions.
const MAX_AMBUSH_DELAY_TICKS: u32 = 3;
/// The time for a deposed leader to restart, and to hear from its successor.
const RECOVERY_MS: u64 = 500;

pub(crate) struct World {
    shared: Rc<Shared>,
    infrastructure: Infrastructure,
    observer: Observer,
    steps: Vec<Step>,
    /// The shard that all gray failures strike: the owner of the hot key before the first one.
    gray_shard: Option<String>,
    rng: Rng,
}

/// What has happened to a shard during a gray failure.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trial {
    NewTerm,
    SameTerm,
    /// The term is the same, but balancing has moved the hot key to another shard.
    LoadMoved,
}

impl Cluster for World {
    fn now_ms(&self) -> u64 {
        self.infrastructure.now_ms()
    }

    fn step(&mut self) -> anyhow::Result<()> {
        self.infrastructure.step()?;
        self.observer.check(&self.infrastructure.nodes, self.infrastructure.now())
    }

    fn run_faults(&mut self, report: &mut Report) -> anyhow::Result<()> {
        self.wait_until_converged().context("before any fault")?;
        for step in std::mem::take(&mut self.steps) {
            self.log(&format!("{step:?}"));
            if let Step::Strike(Fault::KillRouter | Fault::FreezeRouter, _) = step {
                self.ambush_commit(&Rc::clone(&self.shared))?;
            }
            match step {
                Step::Wait(ms) => self.run_until(self.now_ms() + ms)?,
                Step::Scale => self.scale(),
                Step::Strike(fault, length_ms) => self.strike_any(fault, length_ms),
                Step::RouterOutage(fault, length_ms) => {
                    let now = self.infrastructure.now();
                    let outage = now..now + Duration::from_millis(length_ms);
                    self.shared.router_outage.replace(Some(outage));
                    self.strike_any(fault, length_ms);
                }
                Step::Ambush(state, fault, length_ms) => self.ambush(state, fault, length_ms)?,
                Step::Endure(fault, length_ms) => self.endure(fault, length_ms)?,
                Step::ExpectNewLeader(fault, length_ms) => {
                    let trial = self.run_alone(fault, length_ms, |group| group.serving_term)?;
                    // Only writes reveal a slow disk. The later steps presume a transfer.
                    if trial == Trial::LoadMoved && fault == Fault::SlowLeaderDisk {
                        break;
                    }
                    require!(
                        trial == Trial::NewTerm,
                        LeaderReplaced,
                        "no new leader serves after {length_ms} ms of {fault:?}"
                    );
                }
                Step::ExpectSameLeader(fault, length_ms) => {
                    let trial = self.run_alone(fault, length_ms, |group| group.term)?;
                    require!(trial != Trial::NewTerm, NoFlapping, "{fault:?} caused an election");
                }
            }
            report.scales += u64::from(step == Step::Scale);
            report.faults += u64::from(!matches!(step, Step::Scale | Step::Wait(_)));
        }
        self.log("all faults healed");
        self.infrastructure.heal();
        Ok(())
    }

    fn converged(&mut self) -> anyhow::Result<()> {
        self.observer.settled()?;
        checks::converged(&self.shared, &self.stores(), &self.observer.serving())?;
        match self.shared.phase.get() {
            Phase::Workload => Ok(()),
            Phase::ReadAll => self.observer.identical(),
        }
    }

    fn stores(&self) -> Stores {
        self.observer.stores()
    }
}

impl World {
    pub(crate) fn new(shared: Rc<Shared>, seed: u64) -> anyhow::Result<Self> {
        // The plan has already drawn from the sequence of `seed`.
        let mut rng = Rng::new(!seed);
        let mut schedule = if let Some(mode) = shared.plan.stopped_clock {
            Schedule::with_stopped_clocks(mode, &mut rng)
        } else if shared.workload == Workload::Users {
            Schedule::for_users(seed, &mut rng)
        } else if shared.workload.spans_shards() {
            Schedule::for_transactions(seed, &shared.plan, &mut rng)
        } else {
            Schedule::of(seed, &mut rng)
        };
        if shared.workload == Workload::Pipelines {
            schedule.add_unit_faults(&mut rng);
        }
        let uses_quorum = shared.plan.stopped_clock == Some(StoppedClock::Quorum);
        shared.reads_without_lease.set(uses_quorum || schedule.reads_without_lease.is_some());
        let mut infrastructure =
            Infrastructure::new(Rc::clone(&shared), seed, &schedule, &mut rng)?;
        let skews = (0..MACHINES).flat_map(|machine| fault::skew(machine, &shared.plan, &mut rng));
        infrastructure.schedule(0..0, skews.collect());
        Ok(Self {
            observer: Observer::new(Rc::clone(&shared)),
            shared,
            infrastructure,
            steps: schedule.steps,
            gray_shard: None,
            rng,
        })
    }

    fn log(&self, line: &str) {
        self.shared.trace.add(self.now_ms().into(), line);
    }

    fn scale(&mut self) {
        let mut shards: Vec<_> = (0..MACHINES).map(|it| Host::Shard(it).name()).collect();
        if *self.shared.desired.borrow() == shards {
            shards.remove(self.rng.below(MACHINES));
        }
        self.log(&format!("the desired shards are {shards:?}"));
        self.shared.desired.send_replace(shards);
    }

    /// Strikes at the owner of the hot key, or else at a random shard.
    fn strike_any(&mut self, fault: Fault, length_ms: u64) {
        let groups: Vec<_> = self.observer.groups().collect();
        let any = groups.get(self.rng.below(groups.len())).copied();
        let is_aimed = self.rng.chance(50);
        if let Some(group) = self.hot_group().filter(|_| is_aimed).or(any) {
            self.strike(&self.target(group), fault, 0, length_ms);
        }
    }

    fn ambush(&mut self, state: Side, fault: Fault, length_ms: u64) -> anyhow::Result<()> {
        let until_ms = self.now_ms() + AMBUSH_TIMEOUT_MS;
        let is_in_state = |group: &&Group| group.has_handoff(|it| it == state);
        while self.now_ms() < until_ms {
            self.step()?;
            let target = self.observer.groups().find(is_in_state).map(|it| self.target(it));
            if let Some(target) = target {
                let n_ticks = u64::from(self.rng.between(0, MAX_AMBUSH_DELAY_TICKS));
                self.strike(&target, fault, n_ticks * self.shared.plan.tick_ms, length_ms);
                break;
            }
        }
        Ok(())
    }

    fn endure(&mut self, fault: Fault, length_ms: u64) -> anyhow::Result<()> {
        self.wait_until_converged()?;
        let group = self.hot_group().context("no shard owns the hot key")?;
        let until_ms = self.strike(&self.target(group), fault, 0, length_ms);
        self.run_until(until_ms + RECOVERY_MS)
    }

    /// Runs a gray failure in a healthy cluster, until `term_of` the affected group changes.
    fn run_alone(
        &mut self,
        fault: Fault,
        length_ms: u64,
        term_of: fn(&Group) -> u64,
    ) -> anyhow::Result<Trial> {
        self.wait_until_converged()?;
        let owner = self.hot_group().context("no shard owns the hot key")?.shard.clone();
        let shard = self.gray_shard.get_or_insert(owner).clone();
        let group = self.group(&shard)?;
        let term = term_of(group);
        let until_ms = self.strike(&self.target(group), fault, 0, length_ms);
        let mut trial = Trial::SameTerm;
        let mut has_handed_off = false;
        while trial != Trial::NewTerm && self.now_ms() < until_ms {
            self.step()?;
            let group = self.group(&shard)?;
            has_handed_off |= group.has_handoff(Side::is_open);
            if term_of(group) != term {
                trial = Trial::NewTerm;
            } else if self.hot_group().is_some_and(|owner| owner.shard != shard) {
                trial = Trial::LoadMoved;
            }
        }
        if has_handed_off {
            self.shared.coverage.count(Situation::HandoffDuringGrayFailure);
        }
        self.infrastructure.heal();
        Ok(trial)
    }

    fn group(&self, shard: &str) -> anyhow::Result<&Group> {
        let group = self.observer.groups().find(|group| group.shard == shard);
        group.with_context(|| format!("{shard} has no replica"))
    }

    fn hot_group(&self) -> Option<&Group> {
        let point = KeyHash::default().point(HOT_KEY.as_bytes());
        self.observer.groups().find(|group| {
            group.decisions.as_ref().is_some_and(|it| it.owned().ranges().contains(point))
        })
    }

    /// Machines without a replica stand in for missing followers.
    fn target(&self, group: &Group) -> Target {
        let mut others: Vec<_> = (0..MACHINES).filter(|it| *it != group.leader).collect();
        others.sort_by_key(|it| {
            let is_spare = self.infrastructure.nodes[*it].replica(&group.shard).is_none();
            (is_spare, *it != group.previous_leader)
        });
        Target {
            shard: group.shard.clone(),
            leader: group.leader,
            followers: [others[0], others[1]],
        }
    }

    /// Returns the time at which the fault ends.
    fn strike(&mut self, target: &Target, fault: Fault, delay_ms: u64, length_ms: u64) -> u64 {
        self.log(&format!("{fault:?} strikes {target:?}"));
        let mut start_ms = self.now_ms() + delay_ms;
        for effects in fault.stages(target, &self.shared.plan, &mut self.rng) {
            self.infrastructure.schedule(start_ms..start_ms + length_ms, effects);
            start_ms += length_ms;
        }
        start_ms
    }
}
