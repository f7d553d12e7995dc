//! Pure. What a campaign does: its options, and every choice that follows from the seed.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;

use crate::network::Effect;
use crate::random::Random;

/// Rounds on one cluster, before a new one is made.
pub(super) const ROUNDS_A_LIFE: u32 = 8;
/// The most servers that are asked for.
const MAX_SERVERS: u32 = 6;
/// The most changes of size in one round.
const MAX_CHANGES: u32 = 5;
/// How long nothing happens at the beginning of a round.
const QUIET: Duration = Duration::from_millis(500);
/// Of so many faults that take time, one takes longer than any time-out.
const LONG_EVERY: u32 = 4;
/// Longer than any time-out of routers and servers.
const LONG: Duration = Duration::from_secs(12);

/// Clusters live, clients work, things go wrong, sizes change; after each round every key is
/// judged. Every choice follows from the seed. Ends with 1 where something was that must not be.
#[derive(Clone, Debug, clap::Parser)]
#[command(args_override_self = true)]
pub(super) struct Options {
    /// How long: no round begins later.
    #[arg(long, default_value_t = 10.0)]
    pub(super) minutes: f64,
    /// The most rounds.
    #[arg(long, default_value_t = u32::MAX)]
    pub(super) rounds: u32,
    /// Where the choices begin.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// The first cluster, by its number, to repeat what failed.
    #[arg(long, default_value_t = 0)]
    pub(super) first_life: u32,
    /// What may go wrong.
    #[arg(long, value_delimiter = ',', default_value = "kill,pause,partition,slow,half-open")]
    pub(super) nemesis: Vec<Nemesis>,
    /// The size does not change.
    #[arg(long)]
    pub(super) no_scale: bool,
    /// Something goes wrong in every round.
    #[arg(long)]
    no_calm: bool,
    /// In the place of faults at any time, so many a round that three copies have to hide: one
    /// after the other, while keys move. It is measured for how long a key has no answer.
    #[arg(long, default_value_t = 0, requires = "copies")]
    pub(super) failovers: u32,
    /// Copies ask each other before each command.
    #[arg(long)]
    pub(super) no_leases: bool,
    /// Data lies in memory where root can have that, so that no other user of the disk causes a
    /// failover.
    #[arg(long)]
    pub(super) in_memory: bool,
    /// The most things that go wrong in a round.
    #[arg(long, default_value_t = 3)]
    faults: u32,
    /// Seconds of a round at the least.
    #[arg(long, default_value_t = 12.0)]
    pub(super) round_seconds: f64,
    /// Copies of each server.
    #[arg(long, default_value_t = 1)]
    pub(super) copies: u16,
    /// How many clients.
    #[arg(long, default_value_t = 8)]
    pub(super) clients: u16,
    /// Print what happened in each round.
    #[arg(long)]
    pub(super) verbose: bool,
    /// Where failures are written down.
    #[arg(long, default_value = "target/torture")]
    pub(super) failures: PathBuf,
}

/// A kind of thing that goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Nemesis {
    /// Nothing.
    None,
    /// SIGKILL.
    Kill,
    /// SIGTERM to a server.
    Stop,
    /// SIGSTOP, and later SIGCONT.
    Pause,
    /// Bytes wait for the end, or connections break; one way or both ways.
    Partition,
    /// Bytes are late or slow.
    Slow,
    /// One side of a connection has lost it, and the other one does not hear of it.
    HalfOpen,
    /// The disk has no room; needs root.
    FullDisk,
}

/// A process, by what is known before the round: of the servers that there are then, the one of
/// this number, counted round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victim {
    Server(u32),
    /// The process of that server's host. Without replicas, that is the server itself.
    Host(u32),
    Router,
    /// The supervisor, in which the coordinator runs.
    Coordinator,
}

/// One thing that goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// A process dies.
    Kill(Victim),
    /// All of them do.
    KillAll,
    /// A process is asked to end.
    Stop(Victim),
    /// A process stands still.
    Pause(Victim),
    /// What one sends to another suffers this; each is anybody where none is named.
    Link { from: Option<Victim>, to: Option<Victim>, is_mutual: bool, effect: Effect },
    /// The disk has so many bytes left.
    FullDisk { left: u64 },
}

impl Fault {
    /// What kind of thing it is.
    pub(super) const fn nemesis(&self) -> Nemesis {
        match self {
            Self::Kill(_) | Self::KillAll => Nemesis::Kill,
            Self::Stop(_) => Nemesis::Stop,
            Self::Pause(_) => Nemesis::Pause,
            Self::Link { effect: Effect::Hold | Effect::Reset, .. } => Nemesis::Partition,
            Self::Link { effect: Effect::Delay(_) | Effect::Throttle(_), .. } => Nemesis::Slow,
            Self::Link { effect: Effect::HalfOpen, .. } => Nemesis::HalfOpen,
            Self::FullDisk { .. } => Nemesis::FullDisk,
        }
    }
}

/// A change of size that is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// So many servers: grows, shrinks, retargets, or takes the latest change back.
    To(u16),
    /// A server more.
    Add,
    /// The server of this number less, counted round.
    Remove(u32),
}

/// Something that happens in a round; faults by their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Begin(usize),
    End(usize),
    Change(Change),
}

/// What does not change as long as one cluster lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Life {
    /// Servers at the beginning.
    pub(super) servers: u16,
    /// `always`, or `everysec`.
    pub(super) durability: &'static str,
    /// The bound of the rate of handoffs.
    pub(super) bytes_per_second: u64,
}

/// One round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Round {
    /// Which one, counted over all lives.
    pub(super) number: u32,
    /// What clients begin with.
    pub(super) seed: u64,
    /// What goes wrong.
    pub(super) faults: Vec<Fault>,
    /// What happens when, in order.
    pub(super) events: Vec<(Duration, Event)>,
    /// How many servers there shall be at the end.
    pub(super) servers_at_end: u16,
}

impl Options {
    fn random(&self, salt: u64) -> Random {
        let mut random = Random::new(self.seed ^ salt.wrapping_mul(0xd134_2543_de82_ef95));
        // The first numbers of neighbouring seeds are alike.
        for _ in 0..8 {
            random.next();
        }
        random
    }

    /// The choices for a cluster.
    pub(super) fn life(&self, number: u32) -> Life {
        let mut random = self.random(u64::from(number) << 32);
        Life {
            servers: (2 + u16::try_from(random.below(3)).unwrap_or(0)).max(self.copies),
            durability: if random.once_in(2) { "always" } else { "everysec" },
            bytes_per_second: match self.failovers {
                0 => *random.one_of(&[150_000, 400_000, 2_000_000, 1_000_000_000]),
                // A slower move holds writers back, which would be measured as a pause.
                _ => 2_000_000,
            },
        }
    }

    /// The choices for a round.
    pub(super) fn round(&self, number: u32) -> Round {
        let mut random = self.random(u64::from(number) + 1);
        let seed = random.next();
        let (mut faults, mut events) = (Vec::new(), Vec::new());
        let is_calm = !self.no_calm && random.once_in(10);
        let n_faults =
            if is_calm || self.failovers > 0 { 0 } else { 1 + random.below(self.faults) };
        for _ in 0..n_faults {
            let Some(fault) = self.fault(&mut random) else { continue };
            let (index, begin) = (faults.len(), self.moment(&mut random));
            let length = length(fault, &mut random);
            faults.push(fault);
            events.push((begin, Event::Begin(index)));
            events.push((begin + length, Event::End(index)));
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
        Round { number, seed, faults, events, servers_at_end: size(&mut random).max(self.copies) }
    }

    fn moment(&self, random: &mut Random) -> Duration {
        let span = Duration::from_secs_f64(self.round_seconds).saturating_sub(2 * QUIET);
        let span = u32::try_from(span.as_millis()).unwrap_or(0);
        QUIET + Duration::from_millis(u64::from(random.below(span)))
    }

    /// Of a failover: what happens to a process, and to all its connections alike.
    pub(super) fn fault_of(&self, victim: Victim, random: &mut Random) -> Option<Fault> {
        Some(match self.fault(random)? {
            Fault::Kill(_) | Fault::KillAll => Fault::Kill(victim),
            Fault::Stop(_) => Fault::Stop(victim),
            Fault::Pause(_) => Fault::Pause(victim),
            Fault::Link { effect, .. } => {
                Fault::Link { from: Some(victim), to: None, is_mutual: true, effect }
            }
            Fault::FullDisk { .. } => return None,
        })
    }

    fn fault(&self, random: &mut Random) -> Option<Fault> {
        Some(match random.one_of(&self.nemesis) {
            Nemesis::None => return None,
            Nemesis::Stop => Fault::Stop(Victim::Server(random.below(64))),
            Nemesis::Kill if random.once_in(6) => Fault::KillAll,
            Nemesis::Kill => Fault::Kill(match victim(random) {
                Victim::Server(number) if number % 3 == 0 => Victim::Host(number / 3),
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
            Nemesis::FullDisk => {
                Fault::FullDisk { left: *random.one_of(&[0, 1 << 20, 16 << 20, 60 << 20]) }
            }
        })
    }
}

fn size(random: &mut Random) -> u16 {
    1 + u16::try_from(random.below(MAX_SERVERS)).unwrap_or(0)
}

fn victim(random: &mut Random) -> Victim {
    match random.below(6) {
        0 => Victim::Router,
        1 => Victim::Coordinator,
        _ => Victim::Server(random.below(64)),
    }
}

fn link(random: &mut Random, effects: [Effect; 2]) -> Fault {
    let server = random.below(64);
    let (one, other) = match random.below(8) {
        0 => (Victim::Router, None),
        1 => (Victim::Coordinator, None),
        2 => (Victim::Coordinator, Some(Victim::Server(server))),
        3 => (Victim::Router, Some(Victim::Server(server))),
        4 => (Victim::Server(server), None),
        _ => (Victim::Server(server), Some(Victim::Server(server + 1 + random.below(4)))),
    };
    let (from, to) = if random.once_in(2) { (Some(one), other) } else { (other, Some(one)) };
    Fault::Link { from, to, is_mutual: random.once_in(2), effect: *random.one_of(&effects) }
}

/// How long a fault goes on.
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
    fn the_same_seed_chooses_the_same_and_another_one_something_else() {
        for number in 0..20 {
            assert_eq!(options(1).round(number), options(1).round(number));
            assert_eq!(options(1).life(number), options(1).life(number));
            assert_ne!(options(1).round(number), options(2).round(number));
        }
        assert_ne!(options(1).round(1).seed, options(1).round(2).seed);
        // tests/storm.rs wants each durability once.
        assert_ne!(options(1).life(1).durability, options(1).life(2).durability);
    }

    #[test]
    fn every_fault_begins_before_it_ends_and_every_kind_is_chosen() {
        let mut met = BTreeSet::new();
        for number in 0..300 {
            let round = options(7).round(number);
            for (index, fault) in round.faults.iter().enumerate() {
                met.insert(fault.nemesis());
                let at = |event| round.events.iter().position(|(_, other)| *other == event);
                assert!(at(Event::Begin(index)) < at(Event::End(index)), "{round:?}");
            }
            assert!(round.events.is_sorted_by_key(|(at, _)| *at));
            assert!((1..=6).contains(&round.servers_at_end));
        }
        assert_eq!(met.len(), Nemesis::value_variants().len() - 1);
    }
}
