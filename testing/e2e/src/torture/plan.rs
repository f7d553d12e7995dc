//! Pure. A campaign's options, and the schedule of faults and rescaling derived from its seed.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;

use crate::network::Effect;
use crate::random::Random;

/// Rounds to run on a cluster before replacing it.
pub(super) const ROUNDS_PER_CLUSTER: u32 = 8;
/// The largest shard count that a round scales to.
const MAX_SHARDS: u32 = 6;
/// The maximum number of scaling requests per round.
const MAX_CHANGES: u32 = 5;
/// The period at the start and end of a round in which no fault or scaling request starts.
const QUIET: Duration = Duration::from_millis(500);
/// One in this many faults lasts for [`LONG`]. Kills and stops have no duration.
const LONG_EVERY: u32 = 4;
/// Longer than any timeout in routers and shards.
const LONG: Duration = Duration::from_secs(12);

/// Runs clients against real clusters while injecting faults and rescaling, and checks every key
/// after each round. The seed determines the schedule. Exits with 1 on a violation.
#[derive(Clone, Debug, clap::Parser)]
#[command(args_override_self = true)]
pub(super) struct Options {
    /// Start no new round after this many minutes.
    #[arg(long, default_value_t = 10.0)]
    pub(super) minutes: f64,
    /// The maximum number of rounds.
    #[arg(long, default_value_t = u32::MAX)]
    pub(super) rounds: u32,
    /// Start no new round after this many faults.
    #[arg(long, default_value_t = u64::MAX)]
    pub(super) total_faults: u64,
    /// The seed for all random choices.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// The number of the first cluster. Use it to reproduce a failure.
    #[arg(long, default_value_t = 0)]
    pub(super) first_cluster: u32,
    /// The kinds of faults to inject.
    #[arg(long, value_delimiter = ',', default_value = "kill,pause,partition,slow,half-open")]
    pub(super) nemesis: Vec<Nemesis>,
    /// Do not rescale the cluster.
    #[arg(long)]
    pub(super) no_scale: bool,
    /// Inject faults in every round. By default, one round in ten has none.
    #[arg(long)]
    always_inject: bool,
    /// Instead of randomly timed faults, inject this many per round that replication must mask, one
    /// at a time and during rebalances. Measures how long keys are unavailable.
    #[arg(long, default_value_t = 0, requires = "copies")]
    pub(super) failovers: u32,
    /// Start on this earlier `ringkv` binary, and upgrade one host before each round. While both
    /// releases run, each kind of fault hits the leaders of each release `--failovers` times.
    #[arg(long, value_name = "FILE", requires_all = ["failovers", "no_scale"])]
    pub(super) upgrade_from: Option<PathBuf>,
    /// Disable leases, so that a leader contacts its followers before each command.
    #[arg(long)]
    pub(super) no_leases: bool,
    /// Keep the data on a tmpfs (requires root), so that other disk activity causes no failovers.
    #[arg(long)]
    pub(super) in_memory: bool,
    /// The maximum number of faults per round.
    #[arg(long, default_value_t = 3)]
    faults: u32,
    /// The minimum duration of a round, in seconds.
    #[arg(long, default_value_t = 12.0)]
    pub(super) round_seconds: f64,
    /// The replication factor.
    #[arg(long, default_value_t = 1, default_value_if("production", "true", "3"))]
    pub(super) copies: u16,
    /// Use the production profile: three routers of eight threads, three replicas, and delayed
    /// traffic and fsyncs. Requires strace, and excludes the faults of disks.
    #[arg(long, conflicts_with_all = ["upgrade_from", "in_memory"])]
    pub(super) production: bool,
    /// Also send mixed pipelines through three routers, and take backups. Checks the strict order,
    /// and that each backup has a prefix of every connection's writes. Any router may be killed or
    /// paused, and so may a whole host. Excludes the full-disk nemesis.
    #[arg(long, conflicts_with = "upgrade_from")]
    pub(super) pipelines: bool,
    /// The number of clients.
    #[arg(long, default_value_t = 8)]
    pub(super) clients: u16,
    /// Print the timeline of each round.
    #[arg(long)]
    pub(super) verbose: bool,
    /// The directory for failure reports.
    #[arg(long, default_value = "target/torture")]
    pub(super) failures: PathBuf,
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Nemesis {
    /// No faults.
    None,
    /// SIGKILL.
    Kill,
    /// SIGTERM to a shard.
    Stop,
    /// SIGSTOP, and later SIGCONT.
    Pause,
    /// Traffic is held or connections are reset, in one or both directions.
    Partition,
    /// Traffic is delayed or throttled.
    Slow,
    /// One side loses a connection without the other side noticing.
    HalfOpen,
    /// The disk is full. Requires root.
    FullDisk,
    /// The fsyncs of one shard or replica are delayed. Requires root and strace.
    SlowDisk,
}

/// The process that a fault targets. It is chosen before the round, so shards are identified by an
/// index modulo the number of shard processes running when the fault starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victim {
    Shard(u32),
    /// The host of the process at this index. Without replication, the shard itself.
    Host(u32),
    Router,
    /// The router at this index among those that the supervisor has not started.
    ExtraRouter(u32),
    /// The supervisor, in which the coordinator runs.
    Coordinator,
}

/// A fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Sends SIGKILL to a process.
    Kill(Victim),
    /// Sends SIGKILL to all processes.
    KillAll,
    /// Sends SIGTERM to a process.
    Stop(Victim),
    /// Sends SIGSTOP to a process.
    Pause(Victim),
    /// Applies `effect` to the traffic between two processes. `None` matches any process.
    Link { from: Option<Victim>, to: Option<Victim>, is_mutual: bool, effect: Effect },
    /// Leaves only this many bytes free on the disk.
    FullDisk { left: u64 },
    /// Delays every fsync of a process.
    SlowDisk { victim: Victim, delay_ms: u32 },
}

impl Fault {
    pub(super) const fn nemesis(&self) -> Nemesis {
        match self {
            Self::Kill(_) | Self::KillAll => Nemesis::Kill,
            Self::Stop(_) => Nemesis::Stop,
            Self::Pause(_) => Nemesis::Pause,
            Self::Link { effect: Effect::Hold | Effect::Reset, .. } => Nemesis::Partition,
            Self::Link { effect: Effect::Delay(_) | Effect::Throttle(_), .. } => Nemesis::Slow,
            Self::Link { effect: Effect::HalfOpen, .. } => Nemesis::HalfOpen,
            Self::FullDisk { .. } => Nemesis::FullDisk,
            Self::SlowDisk { .. } => Nemesis::SlowDisk,
        }
    }
}

/// A scaling request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// Scales to this many shards, which may retarget or revert a rebalance in progress.
    To(u16),
    /// Adds a shard.
    Add,
    /// Removes the shard at this index, modulo the number of shards.
    Remove(u32),
}

/// A scheduled event. Faults are identified by their index in the round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Inject(usize),
    Heal(usize),
    Change(Change),
}

/// The settings that are fixed for the lifetime of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterPlan {
    /// The initial number of shards.
    pub(super) shards: u16,
    /// `always` or `everysec`.
    pub(super) durability: &'static str,
    /// The handoff rate limit.
    pub(super) bytes_per_second: u64,
}

/// The schedule of one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Round {
    /// The round's number, counted across all clusters.
    pub(super) number: u32,
    /// The seed for the clients.
    pub(super) seed: u64,
    pub(super) faults: Vec<Fault>,
    /// The events, sorted by their offset from the start of the round.
    pub(super) events: Vec<(Duration, Event)>,
    /// The number of shards to scale to at the end of the round.
    pub(super) shards_at_end: u16,
}

impl Options {
    fn random(&self, salt: u64) -> Random {
        let mut random = Random::new(self.seed ^ salt.wrapping_mul(0xd134_2543_de82_ef95));
        // Adjacent seeds produce similar first outputs.
        for _ in 0..8 {
            random.next();
        }
        random
    }

    /// Derives the settings of cluster `number` from the seed.
    pub(super) fn cluster_plan(&self, number: u32) -> ClusterPlan {
        let mut random = self.random(u64::from(number) << 32);
        ClusterPlan {
            shards: (2 + u16::try_from(random.below(3)).unwrap_or(0)).max(self.copies),
            durability: if random.once_in(2) { "always" } else { "everysec" },
            bytes_per_second: match self.failovers {
                0 => *random.one_of(&[150_000, 400_000, 2_000_000, 1_000_000_000]),
                // A slower handoff throttles writers, which would be measured as a pause.
                _ => 2_000_000,
            },
        }
    }

    /// Derives the schedule of round `number` from the seed.
    pub(super) fn round(&self, number: u32) -> Round {
        let mut random = self.random(u64::from(number) + 1);
        let seed = random.next();
        let (mut faults, mut events) = (Vec::new(), Vec::new());
        let is_fault_free = !self.always_inject && random.once_in(10);
        let n_faults =
            if is_fault_free || self.failovers > 0 { 0 } else { 1 + random.below(self.faults) };
        for _ in 0..n_faults {
            let Some(fault) = self.fault(&mut random) else { continue };
            let (index, begin) = (faults.len(), self.moment(&mut random));
            let length = length(fault, &mut random);
            faults.push(fault);
            events.push((begin, Event::Inject(index)));
            events.push((begin + length, Event::Heal(index)));
        }
        for _ in 0..if self.no_scale { 0 } else { 1 + random.below(MAX_CHANGES) } {
            let change = match random.below(4) {
                0 => Change::Add,
                1 => Change::Remove(random.below(64)),
                _ => Change::To(size(&mut random).max(self.copies)),
            };
            events.push((self.moment(&mut random), Event::Change(change)));
        }
        events.sort_by_key(|(at, _)| *at);
        Round { number, seed, faults, events, shards_at_end: size(&mut random).max(self.copies) }
    }

    fn moment(&self, random: &mut Random) -> Duration {
        let span = Duration::from_secs_f64(self.round_seconds).saturating_sub(2 * QUIET);
        let span = u32::try_from(span.as_millis()).unwrap_or(0);
        QUIET + Duration::from_millis(u64::from(random.below(span)))
    }

    /// Picks a fault for a failover test. It affects the process or all of its connections.
    pub(super) fn fault_of(&self, victim: Victim, random: &mut Random) -> Option<Fault> {
        Some(match self.fault(random)? {
            Fault::Kill(_) | Fault::KillAll => Fault::Kill(victim),
            Fault::Stop(_) => Fault::Stop(victim),
            Fault::Pause(_) => Fault::Pause(victim),
            Fault::Link { effect, .. } => {
                Fault::Link { from: Some(victim), to: None, is_mutual: true, effect }
            }
            Fault::SlowDisk { delay_ms, .. } => Fault::SlowDisk { victim, delay_ms },
            Fault::FullDisk { .. } => return None,
        })
    }

    fn fault(&self, random: &mut Random) -> Option<Fault> {
        Some(match random.one_of(&self.nemesis) {
            Nemesis::None => return None,
            Nemesis::Stop => Fault::Stop(Victim::Shard(random.below(64))),
            Nemesis::Kill if self.pipelines && random.once_in(3) => {
                Fault::Kill(Victim::ExtraRouter(random.below(64)))
            }
            Nemesis::Pause if self.pipelines && random.once_in(2) => {
                let number = random.below(64);
                Fault::Pause(*random.one_of(&[Victim::ExtraRouter(number), Victim::Host(number)]))
            }
            Nemesis::Kill if random.once_in(6) => Fault::KillAll,
            Nemesis::Kill => Fault::Kill(match victim(random) {
                Victim::Shard(number) if number % 3 == 0 => Victim::Host(number / 3),
                other => other,
            }),
            Nemesis::Pause => Fault::Pause(victim(random)),
            Nemesis::Partition => link(random, [Effect::Hold, Effect::Reset]),
            Nemesis::Slow => {
                let delay = Duration::from_millis(u64::from(5 + random.below(300)));
                let throttle = Effect::Throttle(5_000 + random.below(200_000));
                link(random, [Effect::Delay(delay), throttle])
            }
            Nemesis::HalfOpen => link(random, [Effect::HalfOpen; 2]),
            Nemesis::SlowDisk => Fault::SlowDisk {
                victim: Victim::Shard(random.below(64)),
                delay_ms: *random.one_of(&[300, 700, 2_000]),
            },
            Nemesis::FullDisk => {
                Fault::FullDisk { left: *random.one_of(&[0, 1 << 20, 16 << 20, 60 << 20]) }
            }
        })
    }
}

fn size(random: &mut Random) -> u16 {
    1 + u16::try_from(random.below(MAX_SHARDS)).unwrap_or(0)
}

fn victim(random: &mut Random) -> Victim {
    match random.below(6) {
        0 => Victim::Router,
        1 => Victim::Coordinator,
        _ => Victim::Shard(random.below(64)),
    }
}

fn link(random: &mut Random, effects: [Effect; 2]) -> Fault {
    let shard = random.below(64);
    let (one, other) = match random.below(8) {
        0 => (Victim::Router, None),
        1 => (Victim::Coordinator, None),
        2 => (Victim::Coordinator, Some(Victim::Shard(shard))),
        3 => (Victim::Router, Some(Victim::Shard(shard))),
        4 => (Victim::Shard(shard), None),
        _ => (Victim::Shard(shard), Some(Victim::Shard(shard + 1 + random.below(4)))),
    };
    let (from, to) = if random.once_in(2) { (Some(one), other) } else { (other, Some(one)) };
    Fault::Link { from, to, is_mutual: random.once_in(2), effect: *random.one_of(&effects) }
}

/// Picks the duration of a fault.
fn length(fault: Fault, random: &mut Random) -> Duration {
    match fault {
        Fault::Kill(_) | Fault::KillAll | Fault::Stop(_) => Duration::ZERO,
        _ if random.once_in(LONG_EVERY) => LONG,
        _ => Duration::from_millis(u64::from(200 + random.below(5_000))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::Parser;

    use super::*;

    fn options(seed: u64) -> Options {
        let nemesis = Nemesis::value_variants().to_vec();
        Options { seed, nemesis, ..Options::parse_from(["ringkv-torture"]) }
    }

    #[test]
    fn the_seed_determines_the_schedule() {
        for number in 0..20 {
            assert_eq!(options(1).round(number), options(1).round(number));
            assert_eq!(options(1).cluster_plan(number), options(1).cluster_plan(number));
            assert_ne!(options(1).round(number), options(2).round(number));
        }
        assert_ne!(options(1).round(1).seed, options(1).round(2).seed);
        // cli/tests/e2e/storm.rs relies on these two clusters covering both durability modes.
        assert_ne!(options(1).cluster_plan(1).durability, options(1).cluster_plan(2).durability);
    }

    #[test]
    fn every_fault_starts_before_it_ends_and_every_kind_is_chosen() {
        let mut met = BTreeSet::new();
        for number in 0..300 {
            let round = options(7).round(number);
            for (index, fault) in round.faults.iter().enumerate() {
                met.insert(fault.nemesis());
                let at = |event| round.events.iter().position(|(_, other)| *other == event);
                assert!(at(Event::Inject(index)) < at(Event::Heal(index)), "{round:?}");
            }
            assert!(round.events.is_sorted_by_key(|(at, _)| *at));
            assert!((1..=6).contains(&round.shards_at_end));
        }
        assert_eq!(met.len(), Nemesis::value_variants().len() - 1);
    }
}
