//! Pure. One replica of a shard, wrapping a raft-rs node. The caller supplies the time and incoming
//! messages, drives the writes, sends outgoing messages and applies committed entries.

mod election;

use std::io;
use std::time::Duration;

use planted::Bug;
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType};
use raft::{Config, INVALID_ID, RawNode, Ready, SnapshotStatus, StateRole};

use crate::followers::{Follower, Followers};
use crate::guard::{self, LogFault};
use crate::holdoff::Holdoff;
use crate::lease::Lease;
use crate::log::{Log, Write, committed_change};
use crate::pacing::{MAX_INFLIGHT, Pacing};
use crate::timeout_margin::TimeoutMargin;
use crate::timing::{ELECTION_TICKS, HEARTBEAT_TICKS, LeaseDuration, MAX_TIMEOUT_MARGIN, ticks_in};
use crate::{ReplicaId, members};
use election::EarlyCampaign;

/// Limit on the size of the entries in one message. A single entry may exceed it.
const MAX_MESSAGE_BYTES: u64 = 1 << 20;
/// Limit on the size of the entries applied in one batch. A single entry may exceed it.
const MAX_APPLIED_BYTES: u64 = 4 << 20;

/// The log position of a proposal. If an entry with a different term is committed at this index,
/// the proposal has been overwritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The entry's index.
    pub index: u64,
    /// The term of the leader that proposed it.
    pub term: u64,
}

/// An error from starting a replica.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log is unreadable or invalid.
    #[error("the replica's log is unusable: {0}")]
    Log(#[from] raft::Error),
    /// A write to the log failed.
    #[error("cannot write the replica's log: {0}")]
    Write(#[from] io::Error),
}

/// One member of a Raft group.
///
/// After supplying input, the caller alternates [`Replica::begin_write`] and
/// [`Replica::end_write`] until there is nothing left to write.
pub struct Replica<L: Log> {
    node: RawNode<L>,
    /// The lease that this replica announces as leader; `None` without fast failover.
    announced_lease: Option<LeaseDuration>,
    holdoff: Holdoff,
    early_campaign: Option<EarlyCampaign>,
    timeout_margin: TimeoutMargin,
    /// Whether the replica has written to its disk since it was last told the time.
    has_written: bool,
    last_tick: Duration,
    n_ticks: u64,
    /// The term and the vote on disk.
    stored_vote: (u64, ReplicaId),
    /// Whether the leader's last append showed that the local log is missing entries.
    lacks_entries: bool,
    /// Reset, along with `followers`, whenever this replica is not the leader.
    lease: Lease,
    followers: Followers,
    pacing: Pacing,
}

/// A write in progress, with the messages and committed entries that depend on it.
pub struct PendingWrite {
    /// The state to persist.
    pub write: Write,
    ready: Ready,
}

impl<L: Log> Replica<L> {
    /// Starts a replica from its stored state, and returns it with the entries after the snapshot
    /// that are known to be committed. `now` must come from a clock that counts system suspend.
    ///
    /// # Errors
    /// Fails if the log cannot be read or written.
    pub fn start(id: ReplicaId, log: L, now: Duration) -> Result<(Self, Vec<Entry>), StartError> {
        let config = Config {
            id,
            election_tick: ELECTION_TICKS as usize,
            max_election_tick: (2 * ELECTION_TICKS + ticks_in(MAX_TIMEOUT_MARGIN)) as usize,
            heartbeat_tick: HEARTBEAT_TICKS as usize,
            max_size_per_msg: MAX_MESSAGE_BYTES,
            max_inflight_msgs: MAX_INFLIGHT,
            max_committed_size_per_ready: MAX_APPLIED_BYTES,
            // Followers get the commit index with the next append or heartbeat.
            skip_bcast_commit: true,
            check_quorum: true,
            pre_vote: true,
            applied: log.snapshot_index(),
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let committed_change = committed_change(&log);
        let mut node = RawNode::new(&config, log, &logger)?;
        node.raft.raft_log.commit_to(committed_change);
        let mut replica = Self {
            announced_lease: None,
            holdoff: Holdoff::at_start(now),
            early_campaign: None,
            timeout_margin: TimeoutMargin::default(),
            has_written: false,
            last_tick: now,
            n_ticks: 0,
            stored_vote: (node.raft.term, node.raft.vote),
            lacks_entries: false,
            lease: Lease::default(),
            followers: Followers::default(),
            pacing: Pacing::default(),
            node,
        };
        // The membership is only known once the committed entries have been applied.
        let mut committed = Vec::new();
        while let Some((pending, _)) = replica.begin_write() {
            committed.extend(replica.end_write(pending, now)?.1);
        }
        if replica.voters() == [id] {
            // A sole voter need not wait for an election timeout.
            replica.node.campaign()?;
        }
        Ok((replica, committed))
    }

    /// As leader, sends a follower the entries that the log could not return when it last asked.
    pub fn resume_replication(&mut self, follower: ReplicaId) {
        if self.is_leader() && self.node.raft.prs().get(follower).is_some() {
            self.node.raft.send_append(follower);
        }
    }

    /// The index of the last committed entry that was handed to the caller to apply.
    pub fn applied(&self) -> u64 {
        self.node.raft.raft_log.applied
    }

    /// Returns the new membership if the latest batch of committed entries changed it.
    pub fn members_after(&self, committed: &[Entry]) -> Option<ConfState> {
        let has_changed = committed.iter().any(|it| it.entry_type != EntryType::EntryNormal);
        has_changed.then(|| self.members())
    }

    /// The membership as of [`Replica::applied`], to be stored with a snapshot taken now.
    pub fn members(&self) -> ConfState {
        self.node.raft.prs().conf().to_conf_state()
    }

    /// The sorted ids of the voters known to this replica; empty during joint consensus.
    pub fn voters(&self) -> Vec<ReplicaId> {
        let mut members = self.members();
        members.voters.sort_unstable();
        if members.voters_outgoing.is_empty() { members.voters } else { Vec::new() }
    }

    /// Proposes the next membership change towards exactly these replicas, which must all exist.
    /// Call it periodically on the leader until [`Replica::voters`] returns them.
    pub fn reconcile_members(&mut self, replicas: &[ReplicaId]) {
        self.step_towards(replicas, true);
    }

    /// Adds these replicas as learners, so that they catch up, and leaves the voters unchanged.
    pub fn add_learners(&mut self, replicas: &[ReplicaId]) {
        self.step_towards(replicas, false);
    }

    fn step_towards(&mut self, replicas: &[ReplicaId], is_full_list: bool) {
        if self.is_leader()
            && let Some(change) =
                members::next_step(&self.node.raft, &self.followers, replicas, is_full_list)
        {
            // This fails during a leadership transfer; the next call retries.
            let _ = self.node.propose_conf_change(members::encode(&change), change);
        }
    }

    /// This replica's id.
    pub fn id(&self) -> ReplicaId {
        self.node.raft.id
    }

    /// This replica's storage.
    pub fn log(&mut self) -> &mut L {
        self.node.mut_store()
    }

    /// The current leader, if known.
    pub fn leader(&self) -> Option<ReplicaId> {
        Some(self.node.raft.leader_id).filter(|leader| *leader != 0)
    }

    /// This replica's current term.
    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// The state of the other replicas; empty unless this replica is the leader.
    pub fn followers(&self, now: Duration) -> Vec<Follower> {
        self.followers.states(&self.members().voters, now)
    }

    /// Whether this replica considers itself the leader.
    pub fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Sends heartbeats at once, so that a peer that has just reconnected catches up without delay.
    pub fn on_peer_connected(&mut self) {
        self.node.ping();
    }

    /// Messages that prevent an election while this replica is busy: a leader's heartbeats, or a
    /// follower's response. They commit nothing, acknowledge nothing and confirm no read, so they
    /// may be sent at any later time, any number of times.
    pub fn keepalives(&self) -> Vec<Message> {
        let from = self.id();
        let term = self.term();
        let message = |msg_type, to| Message { msg_type, from, to, term, ..Message::default() };
        match self.leader().filter(|_| term == self.stored_vote.0) {
            Some(leader) if leader == from => {
                let others = self.node.raft.prs().iter().filter(|(id, _)| **id != from);
                others.map(|(id, _)| message(MessageType::MsgHeartbeat, *id)).collect()
            }
            Some(leader) => vec![message(MessageType::MsgHeartbeatResponse, leader)],
            None => Vec::new(),
        }
    }

    /// Whether this replica has every entry that the current leader is known to have committed,
    /// which includes all committed entries from earlier terms.
    pub fn has_caught_up(&self) -> bool {
        let is_in_sync = self.is_leader() || (self.leader().is_some() && !self.lacks_entries);
        is_in_sync && self.node.raft.commit_to_current_term()
    }

    /// Handles a message from another replica. Invalid messages are ignored.
    ///
    /// # Errors
    /// Fails if the message shows that the local log is inconsistent. The replica must then stop.
    pub fn receive(&mut self, mut message: Message, now: Duration) -> Result<(), LogFault> {
        use MessageType::{MsgAppend, MsgHeartbeat, MsgSnapshot};
        // Tick first, or time that passed before the message would count as silence after it.
        self.tick(now);
        let (kind, from, raft) = (message.msg_type, message.from, &self.node.raft);
        if !guard::is_valid(&message, raft) || self.would_violate_lease(&message, now) {
            return Ok(());
        }
        let is_from_leader =
            matches!(kind, MsgAppend | MsgHeartbeat | MsgSnapshot) && message.term >= raft.term;
        if is_from_leader {
            // A delayed message must not restart the holdoff for a leader that is gone.
            if self.holdoff.has_exited(message.term) {
                return Ok(());
            }
            guard::compare_logs(&mut message, &raft.raft_log)?;
            self.on_leader_message(&message, now);
        }
        self.settle_rivalry(&message, now);
        let needed = message.index.max(message.commit);
        // A message that raft-rs rejects, such as a response from a removed replica, is dropped.
        let _ = self.node.step(message);
        if is_from_leader && kind == MsgAppend {
            self.lacks_entries = self.node.raft.raft_log.last_index() < needed;
        }
        if matches!(kind, MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse) {
            self.followers.on_response(from, &self.node.raft, now);
            self.pacing.on_response(from, &self.node.raft);
        }
        Ok(())
    }

    fn would_violate_lease(&self, message: &Message, now: Duration) -> bool {
        use MessageType::{MsgRequestPreVote, MsgRequestVote};
        // A leader revokes its lease before it starts a transfer, so the resulting election is
        // safe.
        let is_transfer = message.context == raft::CAMPAIGN_TRANSFER;
        let is_vote_request = matches!(message.msg_type, MsgRequestVote | MsgRequestPreVote);
        is_vote_request && self.holdoff.is_active(now) && !is_transfer
    }

    /// Proposes an entry, which must not be empty. Returns `None` if this replica is not the leader
    /// or raft-rs drops the proposal, as it does during a leadership transfer.
    pub fn propose(&mut self, entry: Vec<u8>) -> Option<Proposal> {
        if !self.is_leader() {
            // raft-rs would forward the proposal to the leader, and its outcome would be unknown.
            return None;
        }
        self.node.propose(Vec::new(), entry).ok()?;
        let raft = &self.node.raft;
        Some(Proposal { index: raft.raft_log.last_index(), term: raft.term })
    }

    /// Starts a leadership transfer to `to`, which takes over once it has all entries. Proposals
    /// are rejected in the meantime.
    pub fn transfer_leadership(&mut self, to: ReplicaId) {
        if self.is_leader() {
            self.lease.revoke();
            self.node.transfer_leader(to);
        }
    }

    /// Reports whether a snapshot transfer to `to` succeeded. Replication to that replica is paused
    /// until this is called.
    pub fn report_snapshot(&mut self, to: ReplicaId, succeeded: bool) {
        let status = if succeeded { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(to, status);
    }

    /// Whether a read that arrived at the given time may now be served from the applied state. If
    /// not, call [`Replica::confirm_leadership`] and check again later.
    pub fn can_serve_read(&self, arrived: Duration, now: Duration) -> bool {
        let is_covered = self.lease.covers(arrived, self.applied(), now);
        self.is_leader() && (is_covered || planted::is(Bug::ReadWithoutLease))
    }

    /// Until when reads may be served from the applied state; `None` without a lease.
    pub fn lease_expiry(&self) -> Option<Duration> {
        if self.is_leader() { self.lease.expiry(self.applied()) } else { None }
    }

    /// When the latest ReadIndex request that a quorum has confirmed was sent. Reads that arrived
    /// by then may be served from the applied state, even without a lease.
    pub fn confirmed_at(&self) -> Option<Duration> {
        self.lease.confirmed(self.applied()).filter(|_| self.is_leader())
    }

    /// Sends a ReadIndex request, which confirms leadership for earlier reads and renews the lease.
    pub fn confirm_leadership(&mut self, now: Duration) {
        // raft-rs drops the request until the leader has committed an entry in its term.
        if self.is_leader() && self.node.raft.commit_to_current_term() {
            self.node.read_index(self.lease.request(self.announced_lease, now));
        }
    }

    /// Returns the next write, if there is work to do, and the messages that may be sent before it.
    pub fn begin_write(&mut self) -> Option<(PendingWrite, Vec<Message>)> {
        if !self.node.has_ready() {
            return None;
        }
        let mut ready = self.node.ready();
        let state =
            ready.hs().filter(|state| (state.term, state.vote) != self.stored_vote).cloned();
        // A sole voter becomes leader before its term is on disk. It must send nothing until then,
        // or it could reuse the term after a crash.
        let mut messages = if state.is_none() { ready.take_messages() } else { Vec::new() };
        if planted::is(Bug::ConfirmBeforeSync) {
            messages.extend(ready.take_persisted_messages());
        }
        let state = state.map(|mut state| {
            if planted::is(Bug::VoteForgotten) {
                state.vote = 0;
            }
            state
        });
        let snapshot = Some(ready.snapshot().clone()).filter(|snapshot| !snapshot.is_empty());
        let entries = ready.take_entries();
        let write = Write { state, snapshot, entries };
        Some((PendingWrite { write, ready }, messages))
    }

    /// Performs the write, blocking on the disk. Returns the messages that were waiting for it, and
    /// the committed entries. The caller must apply those at once; some may have no data. For a
    /// write with a snapshot, call [`Write::store`] instead and restart the replica.
    ///
    /// # Errors
    /// After an error the state of the disk is unknown, and the replica must stop.
    pub fn end_write(
        &mut self,
        pending: PendingWrite,
        now: Duration,
    ) -> io::Result<(Vec<Message>, Vec<Entry>)> {
        let PendingWrite { write, mut ready } = pending;
        write.store(self.log())?;
        self.has_written |= write.state.is_some() || !write.entries.is_empty();
        self.stored_vote = write.state.map_or(self.stored_vote, |state| (state.term, state.vote));
        let mut messages = ready.take_messages();
        messages.extend(ready.take_persisted_messages());
        let mut committed = ready.take_committed_entries();
        let reads = ready.take_read_states();
        let mut light_ready = self.node.advance_append(ready);
        messages.extend(light_ready.take_messages());
        committed.extend(light_ready.take_committed_entries());
        self.apply_members(&committed)?;
        self.node.advance_apply();
        if !self.is_leader() {
            (self.lease, self.followers) = Default::default();
        }
        if !reads.is_empty() && !self.members().voters.contains(&self.id()) {
            // This leader is being removed. If only one voter remains, that voter can elect itself
            // without waiting for the lease to expire.
            self.lease.revoke();
        }
        for read in reads {
            self.lease.confirm(&read.request_ctx, read.index, now);
            self.timeout_margin
                .on_delay(now.saturating_sub(self.lease.renewed_at().unwrap_or(now)));
        }
        Ok((messages, committed))
    }

    /// Returns the new and held messages that should be sent now. Appends to a follower that is not
    /// needed for commits may be held until [`Replica::next_send_time`].
    pub fn pace(&mut self, messages: Vec<Message>, now: Duration) -> Vec<Message> {
        self.pacing.pace(messages, now)
    }

    /// When [`Replica::pace`] will next release held messages.
    pub fn next_send_time(&self) -> Option<Duration> {
        self.pacing.next_send_time()
    }

    /// Applies committed membership changes and persists the commit index before anything more is
    /// sent. A replica that forgot a change on restart would request votes from the wrong voters.
    fn apply_members(&mut self, committed: &[Entry]) -> io::Result<()> {
        let changes = committed.iter().filter(|it| it.entry_type == EntryType::EntryConfChangeV2);
        let mut has_changed = false;
        for entry in changes {
            let change = members::decode(&entry.context).ok_or(io::ErrorKind::InvalidData)?;
            self.node.apply_conf_change(&change).map_err(io::Error::other)?;
            has_changed = true;
        }
        if !has_changed {
            return Ok(());
        }
        let raft = &mut self.node.raft;
        // This leader has committed its own removal, proposed by an earlier leader. raft-rs would
        // let it keep leading, confirm reads without a quorum, and panic at the next commit.
        if raft.state == StateRole::Leader
            && !raft.promotable()
            && !planted::is(Bug::RemovedLeaderStays)
        {
            let term = raft.term;
            raft.become_follower(term, INVALID_ID);
        }
        let committed = raft.raft_log.committed;
        self.log().sync()?;
        self.log().store_commit(committed)
    }
}
