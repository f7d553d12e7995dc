//! Pure. Derives the schedule of a replicated run from its seed.

use std::time::Duration;

use handoff::{Side, SourceState, TargetState};

use super::fault::Fault;
use crate::plan::{CONTENTION_MS, DEAD_ROUTER_MS, MACHINES, Plan, REPLICAS, Rng, StoppedClock};

/// One step of the fault phase. A fault lasts for the given number of milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Lets this many milliseconds pass.
    Wait(u64),
    /// Adds the fourth shard, or removes one of the four.
    Scale,
    /// Starts a fault, and continues at once.
    Strike(Fault, u64),
    /// Waits until a leader has committed this state of a handoff, and strikes at that leader.
    Ambush(Side, Fault, u64),
    /// Runs a fault to its end, starting from a healthy cluster.
    Endure(Fault, u64),
    /// Like [`Self::Strike`], for a fault that outlasts a router's trust in its stored users.
    RouterOutage(Fault, u64),
    /// Checks that another leader serves before the fault would end, and then heals it.
    ExpectNewLeader(Fault, u64),
    /// Checks that the leader outlasts the fault.
    ExpectSameLeader(Fault, u64),
}

/// Gray failures, each on an otherwise healthy cluster. A transfer must not be followed by another
/// one, even if the new leader has the same problem.
const GRAY_FAILURES: [&[Step]; 4] = [
    &[
        Step::ExpectNewLeader(Fault::SlowLeaderDisk, 12_000),
        Step::ExpectSameLeader(Fault::SlowLeaderDisk, 6_000),
    ],
    &[
        Step::ExpectNewLeader(Fault::CutLeaderFromRouters, 8_000),
        Step::ExpectSameLeader(Fault::CutLeaderFromRouters, 7_000),
    ],
    &[
        Step::ExpectSameLeader(Fault::SlowFollowerDisk, 4_000),
        Step::ExpectSameLeader(Fault::CutLeaderFromOneRouter, 7_000),
    ],
    &[Step::ExpectNewLeader(Fault::SlowElection, 30_000)],
];

/// The lease of each machine in milliseconds, or `None` if it has the timing of earlier releases.
type Leases = [Option<u64>; MACHINES];

/// The cases in which an election comes closest to a lease. Random faults rarely produce them.
const LEASE_TRIALS: [(Leases, Step); 3] = [
    // The longest lease gives the clocks the most time to drift apart.
    ([Some(800); MACHINES], Step::Endure(Fault::IsolateLeader, 1_200)),
    // A follower confirms leases again just after it has given up on its leader.
    ([Some(400); MACHINES], Step::Endure(Fault::AlternateCuts, 750)),
    // A leader of an earlier release follows one that has announced a short lease.
    ([Some(200), Some(200), None, Some(200)], Step::Endure(Fault::SuccessiveCuts, 1_400)),
];

const HANDOFF_STATES: [Side; 5] = [
    Side::Source(SourceState::Copying),
    Side::Source(SourceState::Frozen),
    Side::Source(SourceState::Given),
    Side::Target(TargetState::Receiving),
    Side::Target(TargetState::Owned),
];

/// The settings and steps of a run.
pub(super) struct Schedule {
    pub(super) leases: Leases,
    /// The machine whose leaders confirm every read with a quorum, if any.
    pub(super) reads_without_lease: Option<usize>,
    /// How long a replica may be missing before it is replaced on another machine.
    pub(super) replace_after: Duration,
    pub(super) steps: Vec<Step>,
}

impl Schedule {
    /// Of ten seeds, one has a gray failure, one strains the leases, and eight have random faults.
    pub(super) fn of(seed: u64, rng: &mut Rng) -> Self {
        let mut schedule = Self {
            leases: std::array::from_fn(|_| Some(rng.one_of(&[200, 400, 400, 800]))),
            reads_without_lease: None,
            replace_after: Duration::from_secs(600),
            steps: vec![Step::Wait(rng.between(400, 800).into())],
        };
        let turn = (seed / 10) as usize;
        match seed % 10 {
            0 => schedule.steps.extend(GRAY_FAILURES[turn % GRAY_FAILURES.len()]),
            5 => {
                let (leases, step) = LEASE_TRIALS[turn % LEASE_TRIALS.len()];
                schedule.leases = leases;
                schedule.steps.extend([step; REPLICAS]);
            }
            _ => {
                schedule.leases = schedule.leases.map(|it| it.filter(|_| rng.chance(85)));
                schedule.reads_without_lease = rng.chance(20).then(|| rng.below(MACHINES));
                if rng.chance(15) {
                    schedule.replace_after = Duration::from_secs(1);
                }
                schedule.steps.extend(random_steps(rng));
            }
        }
        schedule
    }

    /// Pauses one leader after another, for longer than an election takes.
    pub(super) fn with_stopped_clocks(mode: StoppedClock, rng: &mut Rng) -> Self {
        // An election that is still undecided when the leader resumes is news to every router.
        let min_ms = if mode == StoppedClock::Terms { 2_000 } else { 600 };
        let pause = |_| Step::Endure(Fault::StopLeaderClock, rng.between(min_ms, 3_000).into());
        Self {
            leases: [Some(400); MACHINES],
            reads_without_lease: None,
            replace_after: Duration::from_secs(600),
            steps: (0..REPLICAS).map(pause).collect(),
        }
    }

    /// Runs short failovers, then a router's long outage with another failover, and random faults.
    pub(super) fn for_users(seed: u64, rng: &mut Rng) -> Self {
        let failover = |rng: &mut Rng| {
            let fault = Step::Strike(rng.one_of(Fault::DEPOSING), rng.between(600, 1_500).into());
            [fault, Step::Wait(3_000)]
        };
        let mut steps = vec![Step::Wait(2_000)];
        steps.extend((0..REPLICAS).flat_map(|_| failover(rng)));
        let fault = rng.one_of(&[Fault::IsolateRouter, Fault::IsolateRouter, Fault::FreezeRouter]);
        let length_ms = rng.between(12_000, 24_000);
        let failover_ms = rng.between(0, length_ms);
        steps.extend([Step::RouterOutage(fault, length_ms.into()), Step::Wait(failover_ms.into())]);
        steps.extend(failover(rng));
        steps.push(Step::Wait((length_ms - failover_ms).into()));
        steps.extend(random_steps(rng));
        Self { steps, ..Self::of(seed, rng) }
    }

    /// Like [`Self::of`], but interrupts commits just before the ring changes, so that
    /// handoffs and failovers meet unfinished transactions.
    pub(super) fn for_transactions(seed: u64, plan: &Plan, rng: &mut Rng) -> Self {
        let mut schedule = Self::of(seed, rng);
        let router_fault =
            if plan.freezes_routers { Fault::FreezeRouter } else { Fault::KillRouter };
        if plan.is_calm {
            // Without a lease, each read from a socket costs a quorum's confirmation. turmoil never
            // merges packets as TCP does, so a busy connection would fall far behind.
            schedule.reads_without_lease = None;
            schedule.steps = vec![
                Step::Wait(CONTENTION_MS),
                Step::Strike(router_fault, DEAD_ROUTER_MS),
                Step::Wait(DEAD_ROUTER_MS),
            ];
        } else if let Some(index) = schedule.steps.iter().position(|it| *it == Step::Scale) {
            let fault =
                rng.one_of(&[router_fault, Fault::CutLeaderFromOneRouter, Fault::FullDisks]);
            schedule.steps.insert(index, Step::Strike(fault, length_ms(rng)));
        }
        schedule
    }

    /// Starts a run of random faults with failovers that strike at votes, sometimes together with
    /// the loss of a router.
    pub(super) fn add_unit_faults(&mut self, rng: &mut Rng) {
        if !self.steps.contains(&Step::Scale) {
            return;
        }
        for _ in 0..rng.between(2, 4) {
            let router_fault = rng.one_of(&[Fault::KillRouter, Fault::FreezeRouter]);
            let router_fault = Step::Strike(router_fault, rng.between(100, 3_000).into());
            let failover = [Step::Strike(rng.one_of(Fault::DEPOSING), 500), Step::Wait(1_500)];
            self.steps
                .splice(1..1, rng.chance(50).then_some(router_fault).into_iter().chain(failover));
        }
    }
}

fn random_steps(rng: &mut Rng) -> Vec<Step> {
    let mut steps = Vec::new();
    let n_strikes = rng.below(3) + 3;
    let scale_at = rng.below(n_strikes - 1);
    for number in 0..n_strikes {
        if number == scale_at {
            steps.push(Step::Scale);
            for _ in 0..rng.between(1, 2) {
                let state = rng.one_of(&HANDOFF_STATES);
                steps.push(Step::Ambush(state, rng.one_of(Fault::DEPOSING), length_ms(rng)));
            }
            steps.push(Step::Wait(rng.between(0, 1_000).into()));
            // Sometimes scale again before this change has finished.
            steps.extend(rng.chance(20).then_some(Step::Scale));
        }
        let faults = rng.one_of(&[Fault::DEPOSING, Fault::OTHERS]);
        let length_ms = length_ms(rng);
        steps.push(Step::Strike(rng.one_of(faults), length_ms));
        // A third of the faults overlap with the next one.
        steps.push(Step::Wait(length_ms * rng.one_of(&[30, 100, 130]) / 100));
    }
    steps
}

/// Most faults last about as long as an election. Some outlast the timeouts of connections.
fn length_ms(rng: &mut Rng) -> u64 {
    if rng.chance(10) { rng.between(2_000, 3_500) } else { rng.between(300, 1_500) }.into()
}
