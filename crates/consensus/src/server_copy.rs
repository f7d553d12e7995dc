//! Pure. One copy of a server. Its host tells it the time and what others send, writes to disk what
//! it says, and applies what is committed.

use std::io;
use std::time::Duration;

use planted::Bug;
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType};
use raft::{Config, INVALID_ID, RawNode, Ready, SnapshotStatus, StateRole};

use crate::followers::{Follower, Followers};
use crate::guard::{self, LogFault};
use crate::lease::Lease;
use crate::log::{Log, Write, committed_change};
use crate::pacing::{MAX_UNANSWERED, Pacing};
use crate::timing::{
    CAMPAIGN_TICKS, CONFIRM_EACH, ELECTION_TICKS, HEARTBEAT_TICKS, PRE_VOTE_HASTE, PROMISE, TICK,
};
use crate::{CopyId, members};

/// Bytes of entries in a message, at least one entry.
const MAX_MESSAGE_BYTES: u64 = 1 << 20;
/// Bytes of entries that are applied at once, at least one entry.
const MAX_APPLIED_BYTES: u64 = 16 << 20;

/// Where a proposed entry will be, if it is committed. Another entry that is committed at this
/// index has another term, and takes its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// Its place in the log.
    pub index: u64,
    /// The term of the leader.
    pub term: u64,
}

/// Why a copy cannot take part.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// It is not such a log.
    #[error("the log of a copy cannot be used: {0}")]
    Log(#[from] raft::Error),
    /// The disk failed.
    #[error("the log of a copy cannot be written: {0}")]
    Write(#[from] io::Error),
}

/// See the module.
///
/// Its host calls [`ServerCopy::begin_write`] once it has told what there is, and again after each
/// [`ServerCopy::end_write`], until there is nothing to write.
pub struct ServerCopy<L: Log> {
    node: RawNode<L>,
    /// Until then it votes for nobody, since a leader's lease may rest on its answer. The library
    /// has such a rule too, but drops it at any message of a later term.
    promised_until: Duration,
    ticked: Duration,
    /// The term and the vote on disk.
    stored_vote: (u64, CopyId),
    /// The leader's last append showed that entries are missing here.
    lacks_entries: bool,
    /// Both begin anew each time that this copy does not lead.
    lease: Lease,
    followers: Followers,
    pacing: Pacing,
}

/// A write that is under way, with what has to wait for it.
pub struct Writing {
    /// What is written.
    pub write: Write,
    ready: Ready,
}

impl<L: Log> ServerCopy<L> {
    /// Starts a copy with the disk that it had. Gives what is known to be committed beyond its
    /// tables. `now` is the time of a clock that goes on while the machine sleeps.
    ///
    /// # Errors
    /// The log cannot be read or written.
    pub fn start(id: CopyId, log: L, now: Duration) -> Result<(Self, Vec<Entry>), StartError> {
        let config = Config {
            id,
            election_tick: ELECTION_TICKS as usize,
            heartbeat_tick: HEARTBEAT_TICKS as usize,
            max_size_per_msg: MAX_MESSAGE_BYTES,
            max_inflight_msgs: MAX_UNANSWERED,
            max_committed_size_per_ready: MAX_APPLIED_BYTES,
            // They learn it with the next entries, or with the next sign of life.
            skip_bcast_commit: true,
            check_quorum: true,
            pre_vote: true,
            applied: log.in_tables(),
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let committed_change = committed_change(&log);
        let mut node = RawNode::new(&config, log, &logger)?;
        node.raft.raft_log.commit_to(committed_change);
        let mut copy = Self {
            // It may have confirmed a leader just before it was started, and does not know that.
            promised_until: if planted::is(Bug::VoteAfterStart) { now } else { now + PROMISE },
            ticked: now,
            stored_vote: (node.raft.term, node.raft.vote),
            lacks_entries: false,
            lease: Lease::default(),
            followers: Followers::default(),
            pacing: Pacing::default(),
            node,
        };
        copy.choose_timeout();
        // Only then it knows who belongs to the group.
        let mut committed = Vec::new();
        while let Some((writing, _)) = copy.begin_write() {
            committed.extend(copy.end_write(writing, now)?.1);
        }
        if copy.voters() == [id] {
            // Nobody else can, so there is nothing to wait for.
            copy.node.campaign()?;
        }
        Ok((copy, committed))
    }

    /// The last entry that was given to be applied.
    pub fn applied(&self) -> u64 {
        self.node.raft.raft_log.applied
    }

    /// Who belongs to the group after these entries, which were given last; `None` where they have
    /// not changed that.
    pub fn members_after(&self, committed: &[Entry]) -> Option<ConfState> {
        let changes = committed.iter().any(|it| it.entry_type != EntryType::EntryNormal);
        changes.then(|| self.members())
    }

    /// Who belongs to the group after [`ServerCopy::applied`], for tables that are written now.
    pub fn members(&self) -> ConfState {
        self.node.raft.prs().conf().to_conf_state()
    }

    /// The copies that vote, in order, as far as this one knows; none while that changes.
    pub fn voters(&self) -> Vec<CopyId> {
        let mut members = self.members();
        members.voters.sort_unstable();
        if members.voters_outgoing.is_empty() { members.voters } else { Vec::new() }
    }

    /// Takes the next step towards a group of exactly these copies, each of which is there. To be
    /// called now and then, by whichever copy leads, until [`ServerCopy::voters`] names them.
    pub fn settle(&mut self, copies: &[CopyId]) {
        self.step_towards(copies, true);
    }

    /// The same where only some of the copies are known: they are filled, and the voters stay.
    pub fn prepare(&mut self, copies: &[CopyId]) {
        self.step_towards(copies, false);
    }

    fn step_towards(&mut self, copies: &[CopyId], are_all: bool) {
        if self.leads()
            && let Some(change) =
                members::next_step(&self.node.raft, &self.followers, copies, are_all)
        {
            // Refused while the leadership is handed over; the next call tries again.
            let _ = self.node.propose_conf_change(members::encode(&change), change);
        }
    }

    /// Its own name.
    pub fn id(&self) -> CopyId {
        self.node.raft.id
    }

    /// The disk of this copy.
    pub fn log(&mut self) -> &mut L {
        self.node.mut_store()
    }

    /// The copy that leads, as far as this one knows.
    pub fn leader(&self) -> Option<CopyId> {
        Some(self.node.raft.leader_id).filter(|leader| *leader != 0)
    }

    /// That of the leader that this copy knows of, or of a vote.
    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// The other copies, where this one leads.
    pub fn followers(&self, now: Duration) -> Vec<Follower> {
        self.followers.all(&self.members().voters, now)
    }

    /// Whether this copy leads, as far as it knows.
    pub fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Another copy can be reached again. What it has missed does not wait for the next heartbeat.
    pub fn reached(&mut self) {
        self.node.ping();
    }

    /// Whether it has all that the present leader is known to have committed, which includes all of
    /// earlier terms.
    pub fn has_caught_up(&self) -> bool {
        let keeps_up = self.leads() || (self.leader().is_some() && !self.lacks_entries);
        keeps_up && self.node.raft.commit_to_current_term()
    }

    /// Takes note of the time. To be called at least once a [`TICK`].
    pub fn tick(&mut self, now: Duration) {
        // While it stood still itself it could hear nobody, so that is no silence of others. To
        // count less time is always safe: leases go by the clock.
        self.ticked = self.ticked.max(now.saturating_sub(HEARTBEAT_TICKS * TICK));
        while self.ticked + TICK <= now {
            self.ticked += TICK;
            let is_hasty = self.node.raft.state == StateRole::PreCandidate;
            for _ in 0..if is_hasty { PRE_VOTE_HASTE } else { 1 } {
                self.node.tick();
                self.choose_timeout();
            }
        }
        if self.leads() {
            self.followers.tick(&self.node.raft, now);
            if self.lease.asked_at().is_none_or(|asked| asked + CONFIRM_EACH <= now) {
                self.confirm(now);
            }
        }
    }

    /// Takes a message from another copy.
    ///
    /// # Errors
    /// The message shows that this copy's log is wrong, and it must end.
    pub fn receive(&mut self, mut message: Message, now: Duration) -> Result<(), LogFault> {
        use MessageType::{MsgAppend, MsgHeartbeat, MsgSnapshot};
        // Else time that passed before it would count as silence after it.
        self.tick(now);
        let (kind, from, raft) = (message.msg_type, message.from, &self.node.raft);
        if !guard::is_valid(&message, raft) || self.would_break_promise(&message, now) {
            return Ok(());
        }
        let is_from_leader =
            matches!(kind, MsgAppend | MsgHeartbeat | MsgSnapshot) && message.term >= raft.term;
        if is_from_leader {
            guard::compare_logs(&mut message, &raft.raft_log)?;
            if !planted::is(Bug::PromiseLeftToLibrary) {
                self.promised_until = now + PROMISE;
            }
        }
        let needed = message.index.max(message.commit);
        // Of an earlier term, or from a copy that is gone.
        let _ = self.node.step(message);
        if is_from_leader && kind == MsgAppend {
            self.lacks_entries = self.node.raft.raft_log.last_index() < needed;
        }
        if matches!(kind, MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse) {
            self.followers.heard(from, &self.node.raft, now);
            self.pacing.heard(from, &self.node.raft);
        }
        self.choose_timeout();
        Ok(())
    }

    fn would_break_promise(&self, message: &Message, now: Duration) -> bool {
        use MessageType::{MsgRequestPreVote, MsgRequestVote};
        // A leader gives up its lease before it has another copy ask.
        let is_handover = message.context == raft::CAMPAIGN_TRANSFER;
        let asks_for_vote = matches!(message.msg_type, MsgRequestVote | MsgRequestPreVote);
        asks_for_vote && now < self.promised_until && !is_handover
    }

    /// Proposes an entry, which must not be empty. `None` where this copy does not lead, is about
    /// to hand over, or has proposed too much.
    pub fn propose(&mut self, entry: Vec<u8>) -> Option<Proposed> {
        if !self.leads() {
            // The library would send it to the leader, and nobody would know what came of it.
            return None;
        }
        self.node.propose(Vec::new(), entry).ok()?;
        let raft = &self.node.raft;
        Some(Proposed { index: raft.raft_log.last_index(), term: raft.term })
    }

    /// Has the leadership given to another copy once that has all entries. Nothing is proposed
    /// meanwhile.
    pub fn hand_over(&mut self, to: CopyId) {
        if self.leads() {
            self.lease.give_up();
            self.node.transfer_leader(to);
        }
    }

    /// The host has sent tables to a copy, or could not. Until it says so, nothing else is sent
    /// there.
    pub fn tables_sent(&mut self, to: CopyId, have_arrived: bool) {
        let status = if have_arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(to, status);
    }

    /// Whether a read that came at `asked` may be answered now, from what was applied so far. Where
    /// not, it may be soon: see [`ServerCopy::confirm`].
    pub fn may_answer(&self, asked: Duration, now: Duration) -> bool {
        let is_covered = self.lease.covers(asked, self.applied(), now);
        self.leads() && (is_covered || planted::is(Bug::ReadWithoutLease))
    }

    /// Until when reads may be answered without asking again, from what is applied.
    pub fn answers_until(&self) -> Option<Duration> {
        if self.leads() { self.lease.until(self.applied()) } else { None }
    }

    /// Reads that came until then may be answered from what is applied, without any lease.
    pub fn confirmed_at(&self) -> Option<Duration> {
        self.lease.confirmed(self.applied()).filter(|_| self.leads())
    }

    /// Asks the other copies whether this one still leads, for reads that came before.
    pub fn confirm(&mut self, now: Duration) {
        // Before that nobody would answer.
        if self.leads() && self.node.raft.commit_to_current_term() {
            let number = self.lease.ask(now);
            self.node.read_index(number.to_be_bytes().to_vec());
        }
    }

    /// The next write, if there is anything to do. Gives the messages that need not wait for it.
    pub fn begin_write(&mut self) -> Option<(Writing, Vec<Message>)> {
        if !self.node.has_ready() {
            return None;
        }
        let mut ready = self.node.ready();
        let state =
            ready.hs().filter(|state| (state.term, state.vote) != self.stored_vote).cloned();
        // A sole voter leads before its term is on disk, and must not use that term twice.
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
        let tables = Some(ready.snapshot().clone()).filter(|tables| !tables.is_empty());
        let entries = ready.take_entries();
        let write = Write { state, tables, entries };
        Some((Writing { write, ready }, messages))
    }

    /// Writes, which takes as long as the disk does. Gives the messages that had to wait for that,
    /// and the entries that are committed, to be applied at once; some may be empty. Not for a
    /// write with tables: the host calls [`Write::store`] for that, and starts the copy again.
    ///
    /// # Errors
    /// Nobody knows what is on disk: the copy must not go on.
    pub fn end_write(
        &mut self,
        writing: Writing,
        now: Duration,
    ) -> io::Result<(Vec<Message>, Vec<Entry>)> {
        let Writing { write, mut ready } = writing;
        write.store(self.log())?;
        self.stored_vote = write.state.map_or(self.stored_vote, |state| (state.term, state.vote));
        let mut messages = ready.take_messages();
        messages.extend(ready.take_persisted_messages());
        let mut committed = ready.take_committed_entries();
        let reads = ready.take_read_states();
        let mut done = self.node.advance_append(ready);
        messages.extend(done.take_messages());
        committed.extend(done.take_committed_entries());
        self.apply_members(&committed)?;
        self.node.advance_apply();
        if !self.leads() {
            (self.lease, self.followers) = Default::default();
        }
        if !reads.is_empty() && !self.members().voters.contains(&self.id()) {
            // It is about to be removed, and a sole voter that remains waits for nobody.
            self.lease.give_up();
        }
        for read in reads {
            let number = read.request_ctx.try_into().map(u64::from_be_bytes).unwrap_or_default();
            self.lease.confirm(number, read.index, now);
        }
        Ok((messages, committed))
    }

    /// Which of these messages, and of earlier ones, are to be sent now. Entries may wait for a
    /// copy that commits do not need: until [`ServerCopy::next_due`].
    pub fn pace(&mut self, messages: Vec<Message>, now: Duration) -> Vec<Message> {
        self.pacing.pass(messages, now)
    }

    /// When [`ServerCopy::pace`] has more to send.
    pub fn next_due(&self) -> Option<Duration> {
        self.pacing.next_due()
    }

    /// A copy that forgot a change at a restart would ask the wrong ones for their votes. So it is
    /// on disk that the change is committed before anybody hears of this copy again.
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
        // It has inherited its own removal from an earlier leader. The library would let it lead
        // on, confirm reads without a quorum, and panic at the next commit.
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

    /// The library would draw it by chance. Here the copies take turns, term by term, which is also
    /// the same whenever a history is repeated.
    fn choose_timeout(&mut self) {
        let raft = &mut self.node.raft;
        let voters = raft.prs().conf().voters();
        let place =
            raft.prs().iter().filter(|(id, _)| **id < raft.id && voters.contains(**id)).count();
        let turn = place.wrapping_add(raft.term as usize) % CAMPAIGN_TICKS.len();
        raft.set_randomized_election_timeout(CAMPAIGN_TICKS[turn]);
    }
}
