//! A simulated host that runs one replica of a register. Its clock drifts, it can be paused, and
//! its memory is lost when its process stops.

use std::io;
use std::time::Duration;

use judge::random::Random;
use raft::eraftpb::{Entry, EntryType, Message};

use super::disk::Disk;
use crate::{LeaseDuration, LogFault, PendingWrite, Proposal, Replica, ReplicaId, StartError};

/// The rate of the slowest clock, in millionths of real time.
const MIN_CLOCK_RATE: u64 = 950_000;

/// The index of an operation in the history.
pub(super) type OperationId = usize;

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OpResult {
    /// The write was committed, or the read returned this value.
    Done(u64),
    /// The write was overwritten by another leader's entry and will never commit.
    Refused,
    /// The host lost leadership or stopped, so the outcome is unknown.
    Unknown,
}

pub(super) type OpResults = Vec<(OperationId, OpResult)>;

/// News about a leader's process, which does not travel with the Raft messages.
#[derive(Clone, Copy, Debug)]
pub(super) enum Signal {
    Keepalive { term: u64 },
    Exit { leader: ReplicaId, term: u64 },
}

pub(super) struct Host {
    /// The replica id that belongs to the disk.
    pub(super) id: ReplicaId,
    pub(super) disk: Disk,
    /// In millionths of real time.
    clock_rate: u64,
    /// The lease setting; `None` for a release without fast failover.
    pub(super) lease: Option<LeaseDuration>,
    /// The duration of an fsync, if the disk is slow.
    pub(super) fsync_time: u64,
    /// `None` while the host is down.
    pub(super) process: Option<Process>,
    /// How many times the process has started.
    pub(super) generation: u32,
    /// The host is paused until this time.
    pub(super) paused_until: u64,
    /// Set from a power cut under `everysec` until the replica has caught up.
    pub(super) may_have_lost_entries: bool,
}

pub(super) struct Process {
    pub(super) replica: Replica<Disk>,
    pending: Option<PendingWrite>,
    pub(super) inbox: Vec<Message>,
    pub(super) signals: Vec<Signal>,
    /// The latest term in which the process has told its host that it serves as leader.
    pub(super) led_term: Option<u64>,
    /// Applied entries that have not yet been checked against the invariants.
    pub(super) applied: Vec<Entry>,
    value: u64,
    writes: Vec<(Proposal, OperationId)>,
    reads: Vec<(Duration, OperationId)>,
}

impl Host {
    pub(super) fn new(id: ReplicaId, disk: Disk, random: &mut Random) -> Self {
        // Clock rates differ by up to 10%.
        let clock_rate = MIN_CLOCK_RATE + u64::from(random.below(3)) * 50_000;
        Self {
            id,
            disk,
            clock_rate,
            lease: None,
            fsync_time: 0,
            process: None,
            generation: 0,
            paused_until: 0,
            may_have_lost_entries: false,
        }
    }

    pub(super) fn clock(&self, now: u64) -> Duration {
        Duration::from_micros(now * self.clock_rate / 1_000_000)
    }

    /// How long this host's lease lasts in real time.
    pub(super) fn real_lease(&self) -> u64 {
        let lease = self.lease.unwrap_or(LeaseDuration::MAX);
        lease.get().as_micros() as u64 * 1_000_000 / self.clock_rate
    }

    /// Starts the process. Fails if it crashes during one of its startup writes.
    pub(super) fn start(&mut self, now: u64) -> io::Result<()> {
        let (replica, committed) = match Replica::start(self.id, self.disk.open(), self.clock(now))
        {
            Err(StartError::Write(error)) => return Err(error),
            started => started.unwrap(),
        };
        let replica = replica.with_fast_failover(self.lease);
        let (pending, inbox, applied, writes, reads) = Default::default();
        let value = self.disk.value();
        let mut process = Process {
            replica,
            pending,
            inbox,
            signals: Vec::new(),
            led_term: None,
            applied,
            value,
            writes,
            reads,
        };
        committed.into_iter().for_each(|entry| process.apply(entry, &mut Vec::new()));
        self.process = Some(process);
        self.generation += 1;
        Ok(())
    }

    /// Stops the process and returns the operations that were in flight.
    pub(super) fn stop(&mut self) -> Vec<OperationId> {
        self.disk.crash_after(None);
        let Some(process) = self.process.take() else { return Vec::new() };
        let writes = process.writes.into_iter().map(|(_, operation_id)| operation_id);
        writes.chain(process.reads.into_iter().map(|(_, operation_id)| operation_id)).collect()
    }

    /// Returns the process, unless it is down, paused or blocked on the disk.
    pub(super) fn idle_process(&mut self, now: u64) -> Option<&mut Process> {
        self.process.as_mut().filter(|process| self.paused_until <= now && !process.is_writing())
    }

    /// Returns the replica if it considers itself the leader.
    pub(super) fn leader(&self) -> Option<&Replica<Disk>> {
        self.process.as_ref().map(|process| &process.replica).filter(|replica| replica.is_leader())
    }

    /// Whether the replica is running and has exactly these voters. `ids` must be sorted.
    pub(super) fn has_voters(&self, ids: &[ReplicaId]) -> bool {
        self.process.as_ref().is_some_and(|process| process.replica.voters() == ids)
    }

    /// Whether the pending write does more than append normal entries to the end of the log.
    pub(super) fn has_unusual_write(&self) -> bool {
        let pending = self.process.as_ref().and_then(|process| process.pending.as_ref());
        pending.is_some_and(|PendingWrite { write, .. }| {
            let last = self.disk.last_entry().1;
            let is_unusual =
                |it: &Entry| it.index <= last || it.entry_type != EntryType::EntryNormal;
            write.state.is_some()
                || write.snapshot.is_some()
                || write.entries.iter().any(is_unusual)
        })
    }
}

impl Process {
    pub(super) const fn is_writing(&self) -> bool {
        self.pending.is_some()
    }

    /// The number of fsyncs in the pending write. Replacing the file with the vote takes two.
    pub(super) fn n_fsyncs(&self) -> u64 {
        self.pending.as_ref().map_or(0, |PendingWrite { write, .. }| {
            2 * u64::from(write.state.is_some()) + u64::from(!write.entries.is_empty())
        })
    }

    /// Whether the pending write installs a snapshot.
    pub(super) fn is_installing(&self) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.write.snapshot.is_some())
    }

    /// Processes queued messages, ticks, and drives the membership towards the desired replicas.
    pub(super) fn wake(&mut self, now: Duration, desired: &[ReplicaId]) -> Result<(), LogFault> {
        for message in std::mem::take(&mut self.inbox) {
            self.replica.receive(message, now)?;
        }
        for signal in std::mem::take(&mut self.signals) {
            match signal {
                Signal::Keepalive { term } => self.replica.on_keepalive(term, now),
                Signal::Exit { leader, term } => self.replica.on_leader_exit(leader, term, now),
            }
        }
        self.replica.tick(now);
        if self.replica.confirmed_at().is_some() {
            self.led_term = Some(self.replica.term());
        }
        if desired.contains(&self.replica.id()) {
            self.replica.reconcile_members(desired);
        } else if self.replica.is_leader() {
            let mut followers = self.replica.followers(now).into_iter();
            match followers
                .find(|it| it.is_voter && it.in_sync_for.is_some() && desired.contains(&it.id))
            {
                Some(transfer_target) => self.replica.transfer_leadership(transfer_target.id),
                None => self.replica.reconcile_members(&[desired, &[self.replica.id()]].concat()),
            }
        }
        Ok(())
    }

    /// Proposes a write, and returns whether the proposal was accepted.
    pub(super) fn write(&mut self, value: u64, operation_id: OperationId) -> bool {
        let proposed = self.replica.propose(value.to_be_bytes().to_vec());
        self.writes.extend(proposed.map(|proposed| (proposed, operation_id)));
        proposed.is_some()
    }

    pub(super) fn read(&mut self, operation_id: OperationId, now: Duration) -> bool {
        let is_leader = self.replica.is_leader();
        if is_leader {
            self.reads.push((now, operation_id));
            if !self.replica.can_serve_read(now, now) {
                self.replica.confirm_leadership(now);
            }
        }
        is_leader
    }

    pub(super) fn write_snapshot(&self, disk: &Disk) {
        disk.write_snapshot(self.value, self.replica.applied(), self.replica.members());
    }

    /// Starts the next write, if any, and returns the messages to send immediately.
    pub(super) fn begin_write(&mut self, now: Duration) -> Vec<Message> {
        let (pending, messages) = self.replica.begin_write().unzip();
        self.pending = pending.or(self.pending.take());
        self.replica.pace(messages.unwrap_or_default(), now)
    }

    /// Completes the write, unless the process crashes. A snapshot requires a restart afterwards.
    pub(super) fn end_write(&mut self, now: Duration) -> io::Result<(Vec<Message>, OpResults)> {
        let (pending, mut responses) = (self.pending.take().unwrap(), Vec::new());
        if pending.write.snapshot.is_some() {
            return pending.write.store(self.replica.log()).map(|()| (Vec::new(), responses));
        }
        let (messages, committed) = self.replica.end_write(pending, now)?;
        committed.into_iter().for_each(|entry| self.apply(entry, &mut responses));
        Ok((self.replica.pace(messages, now), responses))
    }

    fn apply(&mut self, entry: Entry, responses: &mut OpResults) {
        if entry.entry_type == EntryType::EntryNormal
            && let Ok(value) = entry.data[..].try_into()
        {
            self.value = u64::from_be_bytes(value);
        }
        self.writes.retain(|(proposed, operation_id)| {
            if proposed.index == entry.index {
                let is_own = proposed.term == entry.term;
                responses.push((
                    *operation_id,
                    if is_own { OpResult::Done(self.value) } else { OpResult::Refused },
                ));
            }
            proposed.index != entry.index
        });
        self.applied.push(entry);
    }

    /// Returns the results that are available without a disk write.
    pub(super) fn poll_results(&mut self, now: Duration) -> OpResults {
        if !self.replica.is_leader() {
            let writes = self.writes.drain(..).map(|(_, operation_id)| operation_id);
            let reads = self.reads.drain(..).map(|(_, operation_id)| operation_id);
            return writes
                .chain(reads)
                .map(|operation_id| (operation_id, OpResult::Unknown))
                .collect();
        }
        let (replica, value) = (&self.replica, self.value);
        let completed =
            self.reads.extract_if(.., |(arrived, _)| replica.can_serve_read(*arrived, now));
        completed.map(|(_, operation_id)| (operation_id, OpResult::Done(value))).collect()
    }
}
