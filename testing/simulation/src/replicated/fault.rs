//! Pure. The faults of a replicated run. A fault aims at the leader or the followers of a shard,
//! and turns into effects on machines only when it strikes.

use crate::plan::{Host, MACHINES, Plan, Rng, StoppedClock};

/// The most that a clock runs fast or slow, in parts per million. Two clocks then differ by just
/// under the 10% that leases tolerate.
const MAX_DRIFT_PPM: i64 = 47_000;
const STOPPED_PPM: i64 = -1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Kills the leader's process, but not its host.
    KillLeader,
    KillLeaderMachine,
    KillFollowerMachine,
    /// Shuts the leader's host down gracefully, and starts it again.
    RestartLeaderHost,
    LeaderLosesPower,
    GroupLosesPower,
    /// Kills the leader's process, and deletes its data.
    WipeLeader,
    FreezeLeader,
    FreezeLeaderMachine,
    /// Leaves the leader with one router, while its clock is slow and those of the others are fast.
    IsolateLeader,
    /// Pauses the leader's machine and its clock, as a hypervisor can. It resumes with one router,
    /// which cannot reach its successor.
    StopLeaderClock,
    /// The leader can send to the other machines, but not receive from them.
    DeafLeader,
    /// The leader can receive from the other machines, but not send to them.
    MuteLeader,
    /// Cuts the leader off from one follower, and then from the other one.
    AlternateCuts,
    /// Cuts the leader off from one follower, and then from both.
    SuccessiveCuts,
    /// Drops the packets from one host to another, so that their connections never recover. It
    /// spares the links between replicas, which rely on TCP to fail in both directions, whereas
    /// turmoil would keep delivering one of them forever.
    DropPackets,
    CutLeaderFromRouters,
    CutLeaderFromOneRouter,
    SlowLeaderDisk,
    SlowFollowerDisk,
    HangLeaderDisk,
    /// Fills the disks of all replicas of a shard.
    FullDisks,
    /// Kills the leader's machine while the disks of both followers are slow.
    SlowElection,
    /// Steps the leader's wall clock, and changes the rate of its monotonic clock.
    SkewLeaderClock,
    KillRouter,
    FreezeRouter,
    /// Cuts a router off from all machines, but not from its clients.
    IsolateRouter,
    KillController,
}

/// The replicas of a shard at one instant. Machines are identified by their numbers.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) shard: String,
    /// The machine of the current or most recent leader.
    pub(super) leader: usize,
    /// The previous leader comes first.
    pub(super) followers: [usize; 2],
}

/// Something that happens to a machine, to a shard's replica on it, or to a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    KillReplica(usize, String),
    WipeReplica(usize, String),
    FreezeReplica(usize, String),
    /// The host is down.
    Kill(Host),
    /// The disks lose unsynced writes. Follows a [`Self::Kill`].
    PowerLoss(usize),
    Restart(usize),
    Freeze(usize),
    FreezeRouter(usize),
    /// The packets from the first host to the second arrive only afterwards, as TCP resends them.
    Block(Host, Host),
    /// The packets from the first host to the second are lost for good.
    Drop(Host, Host),
    /// Each fsync takes this many milliseconds.
    SlowDisk(usize, u64),
    /// The volumes of this shard have no free space.
    FullDisks(String),
    /// Sets the drift of the monotonic clock, in parts per million.
    Drift(usize, i64),
    /// Sets the offset of the wall clock, in milliseconds.
    StepClock(usize, i64),
}

impl Fault {
    /// The faults that usually depose a leader.
    pub(super) const DEPOSING: &[Self] = &[
        Self::KillLeader,
        Self::KillLeader,
        Self::KillLeader,
        Self::KillLeaderMachine,
        Self::LeaderLosesPower,
        Self::FreezeLeader,
        Self::FreezeLeaderMachine,
        Self::IsolateLeader,
        Self::IsolateLeader,
        Self::MuteLeader,
    ];
    pub(super) const OTHERS: &[Self] = &[
        Self::KillFollowerMachine,
        Self::RestartLeaderHost,
        Self::GroupLosesPower,
        Self::WipeLeader,
        Self::DeafLeader,
        Self::AlternateCuts,
        Self::SuccessiveCuts,
        Self::DropPackets,
        Self::CutLeaderFromRouters,
        Self::SlowLeaderDisk,
        Self::SlowFollowerDisk,
        Self::HangLeaderDisk,
        Self::SlowElection,
        Self::SkewLeaderClock,
        Self::KillRouter,
        Self::KillController,
    ];

    /// Returns the effects of each stage of the fault. Most faults have one stage.
    pub(super) fn stages(self, target: &Target, plan: &Plan, rng: &mut Rng) -> Vec<Vec<Effect>> {
        let Target { shard, leader, followers } = target.clone();
        let own = Host::Shard(leader);
        let peers = (0..MACHINES).filter(|it| *it != leader).map(Host::Shard);
        let slow_disk = |machine| Effect::SlowDisk(machine, 400);
        let power_loss = |machine| power_loss(machine, plan);
        vec![match self {
            Self::KillLeader => vec![Effect::KillReplica(leader, shard)],
            Self::KillLeaderMachine => vec![Effect::Kill(own)],
            Self::KillFollowerMachine => vec![Effect::Kill(Host::Shard(followers[0]))],
            Self::RestartLeaderHost => vec![Effect::Restart(leader)],
            Self::LeaderLosesPower => power_loss(leader),
            Self::GroupLosesPower => [leader, followers[0], followers[1]].map(power_loss).concat(),
            Self::WipeLeader => vec![Effect::WipeReplica(leader, shard)],
            Self::FreezeLeader => vec![Effect::FreezeReplica(leader, shard)],
            Self::FreezeLeaderMachine => vec![Effect::Freeze(leader)],
            Self::IsolateLeader => {
                let mut effects =
                    cut(own, peers.clone().chain((1..plan.routers).map(Host::Router)));
                effects.extend(cut(Host::Router(0), peers));
                effects.push(Effect::Drift(leader, -MAX_DRIFT_PPM));
                effects.extend(followers.map(|it| Effect::Drift(it, MAX_DRIFT_PPM)));
                effects
            }
            Self::StopLeaderClock => {
                let mut cuts = cut(own, peers.clone());
                if plan.stopped_clock == Some(StoppedClock::Terms) {
                    // Whichever follower wins, the other one reports the new term.
                    cuts.extend(cut(Host::Router(0), [Host::Shard(rng.one_of(&followers))]));
                } else {
                    cuts.extend(cut(Host::Router(0), peers));
                }
                let paused = vec![Effect::Freeze(leader), Effect::Drift(leader, STOPPED_PPM)];
                return [paused, vec![Effect::Drift(leader, 0)]]
                    .map(|effects| [effects, cuts.clone()].concat())
                    .into();
            }
            Self::DeafLeader => peers.map(|peer| Effect::Block(peer, own)).collect(),
            Self::MuteLeader => peers.map(|peer| Effect::Block(own, peer)).collect(),
            Self::AlternateCuts => return followers.map(|it| cut(own, [Host::Shard(it)])).into(),
            Self::SuccessiveCuts => {
                let followers = followers.map(Host::Shard);
                return vec![cut(own, [followers[0]]), cut(own, followers)];
            }
            Self::DropPackets => {
                let others = servers(plan).filter(|it| !matches!(it, Host::Shard(_)));
                let other = rng.one_of(&others.collect::<Vec<_>>());
                vec![if rng.chance(50) {
                    Effect::Drop(own, other)
                } else {
                    Effect::Drop(other, own)
                }]
            }
            Self::CutLeaderFromRouters => cut(own, (0..plan.routers).map(Host::Router)),
            Self::CutLeaderFromOneRouter => cut(own, [Host::Router(0)]),
            Self::SlowLeaderDisk => vec![slow_disk(leader)],
            Self::SlowFollowerDisk => vec![slow_disk(followers[0])],
            Self::HangLeaderDisk => vec![Effect::SlowDisk(leader, 60_000)],
            Self::FullDisks => vec![Effect::FullDisks(shard)],
            Self::SlowElection => {
                let slow = followers.map(|it| Effect::SlowDisk(it, 700));
                slow.into_iter().chain([Effect::Kill(own)]).collect()
            }
            Self::SkewLeaderClock => skew(leader, plan, rng).into(),
            Self::KillRouter => vec![Effect::Kill(Host::Router(rng.below(plan.routers)))],
            Self::FreezeRouter => vec![Effect::FreezeRouter(rng.below(plan.routers))],
            Self::IsolateRouter => cut(Host::Router(rng.below(plan.routers)), peers.chain([own])),
            Self::KillController => vec![Effect::Kill(Host::Coordinator(0))],
        }]
    }
}

/// All hosts but that of the clients.
pub(super) fn servers(plan: &Plan) -> impl Iterator<Item = Host> + use<> {
    let machines = (0..MACHINES).map(Host::Shard);
    (0..plan.routers)
        .map(Host::Router)
        .chain(machines)
        .chain([Host::Coordinator(0), Host::Directory])
}

/// Gives a machine's clocks a random offset and drift.
pub(super) fn skew(machine: usize, plan: &Plan, rng: &mut Rng) -> [Effect; 2] {
    let max_ms = plan.max_clock_offset_ms;
    let offset_ms = i64::from(rng.between(0, 2 * max_ms)) - i64::from(max_ms);
    let drift = rng.one_of(&[-MAX_DRIFT_PPM, 0, MAX_DRIFT_PPM]);
    [Effect::StepClock(machine, offset_ms), Effect::Drift(machine, drift)]
}

/// A machine without power is silent: it neither closes nor refuses connections.
fn power_loss(machine: usize, plan: &Plan) -> Vec<Effect> {
    let host = Host::Shard(machine);
    let mut effects = cut(host, servers(plan).filter(|it| *it != host));
    effects.extend([Effect::Kill(host), Effect::PowerLoss(machine)]);
    effects
}

fn cut(host: Host, others: impl IntoIterator<Item = Host>) -> Vec<Effect> {
    others.into_iter().flat_map(|it| [Effect::Block(host, it), Effect::Block(it, host)]).collect()
}
