//! Pure. A model of transactions across shards, which runs the real `Participant`, `Commit` and
//! `RunLedger`.
//!
//! It has far too many states to visit them all, so it samples schedules from fixed seeds. Leases
//! are perfect, and a handoff or a snapshot is one step: the other models check those protocols.

mod history;
mod router;
mod shard;
mod task;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use handoff::invariants::Violation;
use shell::rng::SplitMix64;

use world::{Event, World};

/// The number of random events in a run, before the faults stop.
const EVENTS_PER_RUN: usize = 400;

/// A mix of events.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    /// The number of runs without `--large`.
    pub(crate) n_runs: u64,
    /// How the transactions start.
    requests: &'static [Event],
    faults: &'static [Event],
    /// Whether reads go on after the faults.
    has_read_load: bool,
    /// How soon after the last fault everything must have finished.
    settles_within: Duration,
    /// What some run must reach. This guards against a vacuous pass.
    required: &'static [&'static str],
}

#[rustfmt::skip]
pub(crate) const SCENARIOS: [Scenario; 4] = [
    Scenario {
        name: "transaction-contention",
        description: "conflicting transactions and commands finish by wake-ups alone",
        n_runs: 1_000,
        requests: &[Event::Transaction],
        faults: &[],
        has_read_load: false,
        settles_within: transactions::POLL_INTERVAL,
        required: &[
            "a commit", "a conflict", "a queued attempt", "a refused command", "a shared retry",
            "an upgrade", "a read beside a shared lock",
        ],
    },
    Scenario {
        name: "transaction-faults",
        description: "transactions under lost and late messages, dead routers, failovers, \
                      handoffs, expiry, flushes, full disks and backups",
        n_runs: 6_000,
        requests: &[Event::Transaction],
        faults: &[
            Event::Lose, Event::Delay, Event::KillRouter, Event::Failover, Event::Handoff,
            Event::Tick, Event::Stall, Event::Sweep, Event::Flush, Event::FillDisk,
            Event::Snapshot, Event::Recover,
        ],
        has_read_load: false,
        settles_within: Duration::from_secs(5),
        required: &[
            "a commit", "a failed step", "an unknown outcome", "a snapshot that applies an intent",
            "a snapshot that omits an intent",
        ],
    },
    Scenario {
        name: "transaction-forwarding",
        description: "forwarded transactions under lost, late and repeated messages, and dead or \
                      frozen origins and nominees",
        n_runs: 3_000,
        requests: &[Event::Transaction, Event::Forward, Event::Forward],
        faults: &[
            Event::Lose, Event::Delay, Event::Repeat, Event::KillRouter, Event::FreezeRouter,
            Event::Withdraw, Event::Failover, Event::Query, Event::Stall, Event::Forget,
            Event::Recover,
        ],
        has_read_load: false,
        settles_within: Duration::from_secs(8),
        required: &[
            "a forwarded reply", "a returned request", "a silent nominee", "a run without a lease",
        ],
    },
    Scenario {
        name: "transaction-recovery",
        description: "while reads go on, the retries stop after faults and after a burst of writes",
        n_runs: 100,
        requests: &[Event::Transaction, Event::Forward],
        faults: &[
            Event::Lose, Event::Delay, Event::KillRouter, Event::FreezeRouter, Event::Failover,
            Event::Handoff, Event::Tick, Event::Stall, Event::FillDisk,
        ],
        has_read_load: true,
        settles_within: Duration::from_secs(8),
        required: &["a shared retry"],
    },
];

impl Scenario {
    /// Runs the first `n_runs` seeds, and describes the first violation.
    pub(crate) fn sample(&self, n_runs: u64) -> Result<(), Violation> {
        let mut reached = BTreeSet::new();
        for seed in 0..n_runs {
            let world = self.run(seed).map_err(|violation| Violation {
                detail: format!("seed {seed}: {}", violation.detail),
                ..violation
            })?;
            reached.extend(world.history.reached);
        }
        let missing = self.required.iter().find(|required| !reached.contains(*required));
        missing.map_or(Ok(()), |missing| {
            Err(Violation { invariant: "Coverage", detail: format!("no run had {missing}") })
        })
    }

    /// Each run has its own weights, because frequent faults of one kind hide the others.
    fn run(&self, seed: u64) -> Result<World, Violation> {
        let mut rng = SplitMix64::new(seed);
        let workload = [
            (Event::Deliver, [100; 4]),
            (Event::Arrive, [2, 2, 6, 6]),
            (Event::Sync, [10, 10, 50, 50]),
            (Event::Command, [0, 2, 8, 24]),
            (Event::Snapshot, [2; 4]),
        ];
        let requests = self.requests.iter().map(|request| (*request, [12; 4]));
        let faults = self.faults.iter().map(|fault| (*fault, [0, 0, 1, 5]));
        let mut events = Vec::new();
        for (event, weights) in workload.into_iter().chain(requests).chain(faults) {
            events.extend(std::iter::repeat_n(event, weights[rng.below(4) as usize]));
        }
        let mut world = World::new(rng.next_u64());
        for _ in 0..EVENTS_PER_RUN {
            world.apply(events[rng.below(events.len() as u64) as usize])?;
        }
        world.heal();
        if self.has_read_load {
            world.recover_under_load(self.settles_within)?;
        }
        world.settle(self.settles_within)?;
        Ok(world)
    }
}
