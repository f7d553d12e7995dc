//! Fault injection for the simulation.

use judge::random::Random;
use planted::Bug;
use raft::eraftpb::{Message, MessageType};

use super::network::Outage;
use super::world::{Event, FAULTS_END, MS, N_HOSTS, World};
use crate::LeaseDuration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Crash,
    PowerCutOfAll,
    Pause,
    PauseAfterSend,
    Isolation,
    OneWayPartition,
    PartialPartition,
    LostDisk,
    LeadershipTransfer,
    Move,
    SlowDisk,
}

/// The parameters of one run. Each run enables only some kinds of fault, so that those kinds often
/// coincide.
#[derive(Default)]
pub(super) struct Profile {
    faults: Vec<Fault>,
    /// The settings from which each process gets one. `None` is a release without fast failover.
    pub(super) leases: Vec<Option<LeaseDuration>>,
    pub(super) is_everysec: bool,
    /// Operations per write. Without writes, a replica that was isolated can win an election.
    pub(super) n_operations_per_write: u32,
    /// Whether most elections are disrupted.
    has_contested_elections: bool,
    /// Whether crashes target the writes of votes, snapshots and conflicting entries.
    has_targeted_crashes: bool,
}

impl Profile {
    /// Default settings, for tests that inject their own faults.
    pub(super) fn without_faults() -> Self {
        Self { leases: vec![Some(LeaseDuration::default())], ..Self::default() }
    }

    pub(super) fn new(random: &mut Random) -> Self {
        use Fault::*;
        let some = [
            Crash,
            PowerCutOfAll,
            PauseAfterSend,
            Isolation,
            OneWayPartition,
            PartialPartition,
            LostDisk,
            LeadershipTransfer,
            Move,
            SlowDisk,
        ];
        let lease = LeaseDuration::from_millis;
        let leases = [
            vec![lease(400)],
            vec![None, lease(400)],
            vec![None, lease(200), lease(400), lease(800)],
        ];
        Self {
            leases: random.one_of(&leases).clone(),
            faults: some.into_iter().filter(|_| random.once_in(2)).chain([Pause]).collect(),
            is_everysec: random.once_in(4),
            n_operations_per_write: *random.one_of(&[2, 20, 1_000, 1_000]),
            has_contested_elections: random.once_in(2),
            has_targeted_crashes: random.once_in(2),
        }
    }
}

impl World {
    pub(super) fn fault(&mut self) {
        if self.now >= FAULTS_END {
            self.hosts.iter_mut().for_each(|host| host.fsync_time = 0);
            return;
        }
        self.schedule_within(2_500 * MS, Event::Fault);
        let any = *self.random.one_of(&self.desired);
        let leader = self.hosts.iter().position(|host| host.leader().is_some());
        let host = leader.filter(|_| self.random.once_in(2)).unwrap_or(any);
        let duration = self.duration();
        match *self.random.one_of(&self.profile.faults) {
            Fault::Crash => self.crash(host),
            // Under `everysec`, a power cut on all hosts may lose acknowledged writes.
            Fault::PowerCutOfAll if self.profile.is_everysec => self.crash(host),
            Fault::PowerCutOfAll => (0..N_HOSTS).for_each(|host| self.cut_power(host)),
            Fault::Pause => {
                self.hosts[host].paused_until = (self.now + duration).min(FAULTS_END);
                if planted::is(Bug::NoticeBeforeExit) {
                    self.publish_exit(host);
                }
            }
            Fault::SlowDisk if self.hosts[host].fsync_time > 0 => self.hosts[host].fsync_time = 0,
            Fault::SlowDisk => self.hosts[host].fsync_time = duration / 4,
            Fault::PauseAfterSend => self.pause_after_send = Some(duration),
            Fault::Isolation => self.fail_links(duration, |from, to| from == host || to == host),
            Fault::OneWayPartition => {
                let is_inbound = self.random.once_in(2);
                self.fail_links(duration, |from, to| host == if is_inbound { to } else { from });
            }
            Fault::PartialPartition => {
                let links = self.random.next();
                self.fail_links(duration, |from, to| (links >> (from * N_HOSTS + to)) & 1 == 1);
            }
            Fault::LostDisk if self.can_lose_data() => self.replace(host),
            Fault::LostDisk => {}
            Fault::LeadershipTransfer => {
                self.transfer_leadership(host, any);
                // The old leader may never see the outcome of the transfer.
                self.fail_links(duration, |from, to| from == host || to == host);
            }
            Fault::Move => self.move_group(),
        }
    }

    /// Picks a fault duration. Most faults end close to the default lease's timeout or Raft's.
    fn duration(&mut self) -> u64 {
        let (least, spread) =
            *self.random.one_of(&[(0, 4_000 * MS), (350 * MS, 400 * MS), (1_000 * MS, 800 * MS)]);
        least + self.random.next() % spread
    }

    fn fail_links(&mut self, duration: u64, fails: impl Fn(usize, usize) -> bool) {
        let kinds = [Outage::Cut, Outage::Cut, Outage::Stalled, Outage::Erratic];
        let outage = *self.random.one_of(&kinds);
        let links = (0..N_HOSTS).flat_map(|from| (0..N_HOSTS).map(move |to| (from, to)));
        for (from, to) in links.filter(|(from, to)| fails(*from, *to)) {
            self.network.fail(from, to, outage, self.now + duration);
        }
    }

    /// Sometimes disrupts a candidate's links and resumes paused hosts just as it requests votes.
    pub(super) fn disturb_election(&mut self, host: usize, messages: &[Message]) {
        let requests_votes = messages.iter().any(|it| it.msg_type == MessageType::MsgRequestVote);
        if requests_votes && self.profile.has_contested_elections && !self.random.once_in(3) {
            let (until, soon) = (self.now + self.duration(), self.now + 400 * MS);
            (0..N_HOSTS).for_each(|to| self.network.fail(host, to, Outage::Erratic, until));
            self.hosts.iter_mut().for_each(|it| it.paused_until = it.paused_until.min(soon));
        }
    }

    /// Sometimes restarts a replica just before it is asked for a pre-vote, so that it no longer
    /// knows which lease it has confirmed.
    pub(super) fn disturb_voter(&mut self, host: usize, message: &Message) {
        if message.msg_type == MessageType::MsgRequestPreVote
            && self.profile.has_targeted_crashes
            && self.now < FAULTS_END
            && self.random.once_in(100)
        {
            self.stop(host);
            self.start(host);
        }
    }

    /// Sometimes schedules a crash during the host's next few disk operations.
    pub(super) fn disturb_write(&mut self, host: usize) {
        let is_targeted = self.profile.has_targeted_crashes && self.hosts[host].has_unusual_write();
        if self.now >= FAULTS_END {
            self.hosts[host].disk.crash_after(None);
        } else if self.random.once_in(if is_targeted { 5 } else { 2_000 }) {
            self.hosts[host].disk.crash_after(Some(self.random.below(6)));
        }
    }

    /// Kills the process or cuts the host's power.
    pub(super) fn crash(&mut self, host: usize) {
        if self.random.once_in(2) && (!self.profile.is_everysec || self.can_lose_data()) {
            self.cut_power(host);
        } else {
            self.publish_exit(host);
            self.kill(host);
        }
    }

    fn cut_power(&mut self, host: usize) {
        self.kill(host);
        self.hosts[host].disk.cut_power(&mut self.random);
        if self.profile.is_everysec {
            self.hosts[host].may_have_lost_entries = true;
            // A reboot closes the host's connections. Only `everysec` depends on that for safety.
            self.drop_messages_of(self.hosts[host].id);
        }
    }

    /// Kills the process and schedules its restart, half of the time after a very short delay.
    pub(super) fn kill(&mut self, host: usize) {
        self.stop(host);
        let (duration, is_quick) = (self.duration(), self.random.once_in(2));
        self.schedule(if is_quick { duration / 50 } else { duration }, Event::Start(host));
    }

    /// Whether one replica can safely lose data: the others form a quorum and agree on the voters.
    fn can_lose_data(&self) -> bool {
        let ids = self.desired_ids();
        !self.may_have_one_replica()
            && self.hosts.iter().all(|host| !host.may_have_lost_entries)
            && self.desired.iter().all(|host| self.hosts[*host].has_voters(&ids))
    }

    fn may_have_one_replica(&self) -> bool {
        !self.profile.is_everysec && !self.profile.faults.contains(&Fault::LostDisk)
    }

    /// Chooses new hosts for the group. Removed replicas keep running.
    fn move_group(&mut self) {
        let is_one = self.may_have_one_replica() && self.random.once_in(3);
        self.desired = (0..N_HOSTS).collect();
        while self.desired.len() > if is_one { 1 } else { 3 } {
            self.desired.remove(self.random.below(self.desired.len() as u32) as usize);
        }
        for host in self.desired.clone() {
            self.schedule(0, Event::Start(host));
        }
    }
}
