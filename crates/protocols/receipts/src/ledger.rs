//! Pure. A shard's sessions and their receipts. It says what each batch must store, so that the
//! ledger on disk always describes the committed writes. Once its batch is sealed, a reply is only
//! on disk, so its size does not count against the limit on memory.

mod forwarded;
mod journal;
mod loading;
mod settling;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use invariant::invariant;
use planted::Bug;
use resp::Protocol;
use resp::redis::Reply;

use crate::format::{HEADER_BYTES, put_entry, put_receipts};
use crate::messages::SessionId;
use crate::slots::{SlotChange, Slots};
use journal::{JOURNAL, Journal};

/// A larger message is not stored, nor is a larger reply unless it is
/// [irreplaceable](Effect::Irreplaceable). Its receipt says only that the write has taken effect.
pub const MAX_REPLY_BYTES: usize = 1 << 20;
/// A request that has changed nothing gets no receipt if its reply is larger than this.
pub(crate) const MAX_UNCHANGED_REPLY_BYTES: usize = 512;
/// The most memory that receipts may take. Beyond it, the oldest replaceable ones are dropped, and
/// the others may take as much again.
pub(crate) const MAX_BYTES: usize = 16 << 20;
/// How long a closed session is kept.
pub(crate) const RETENTION: Duration = Duration::from_secs(30);
/// The most closed sessions that are kept.
pub(crate) const MAX_CLOSED_SESSIONS: usize = 1_024;
/// How often receipts that nobody needs are erased from slots that have not been reused.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// A session keeps a buffer of at most this size between batches.
const RETAINED_BUFFER_BYTES: usize = 16 << 10;
/// The first byte of slot 0.
const FORMAT: u8 = 1;
/// The value of `complete_from` while a session records no receipts.
const SUSPENDED: u64 = u64::MAX;

/// What a request has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It has added to the open batch.
    Changed,
    /// It has done so, and its reply may be the only copy of what it has removed. Such a receipt
    /// is stored at any size, and kept until it is acknowledged or its session is forgotten.
    Irreplaceable,
    /// It has changed nothing, but could observe its client's later writes if it were repeated.
    Unchanged,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// The session is open on the connection with this ID.
    Open(u64),
    Closed {
        /// Orders the sessions by when they were closed, even across failovers.
        rank: usize,
        /// When the session is forgotten. The next [`ReceiptLedger::expire`] sets it.
        deadline: Option<Duration>,
    },
}

impl State {
    const fn closed(rank: usize) -> Self {
        Self::Closed { rank, deadline: None }
    }

    const fn rank(self) -> usize {
        if let Self::Closed { rank, .. } = self { rank } else { usize::MAX }
    }
}

/// The receipts that one session has in one slot.
#[derive(Clone, Copy, Debug)]
struct Stored {
    slot: usize,
    /// Their numbers are below this one.
    end: u64,
    /// Orders the slots by age.
    batch: u64,
    /// Whether any of them may be [irreplaceable](Effect::Irreplaceable).
    is_irreplaceable: bool,
}

#[derive(Debug)]
struct SessionRecord {
    state: State,
    /// The requests below this number may have lost their receipts.
    complete_from: u64,
    stored: VecDeque<Stored>,
    /// The receipts that wait for the next batch.
    pending: BytesMut,
    /// Their numbers are below this one. It is 0 unless the session is in `ReceiptLedger::writers`.
    pending_end: u64,
    /// The numbers of the irreplaceable ones among them.
    irreplaceable: Vec<u64>,
}

impl SessionRecord {
    fn new(state: State, complete_from: u64) -> Self {
        let (stored, pending) = (VecDeque::new(), BytesMut::new());
        Self { state, complete_from, stored, pending, pending_end: 0, irreplaceable: Vec::new() }
    }

    /// Adds a pending entry, and returns its size. `id` is that of this session.
    #[inline]
    fn append(
        &mut self,
        id: SessionId,
        writers: &mut Vec<SessionId>,
        number: u64,
        encode: impl FnOnce(&mut BytesMut),
    ) -> usize {
        if self.pending_end == 0 {
            writers.push(id);
        }
        self.pending_end = self.pending_end.max(number + 1);
        put_entry(&mut self.pending, number, encode)
    }
}

/// The sessions of one shard. A [`Duration`] is a time on the shard's monotonic clock.
#[derive(Debug)]
pub struct ReceiptLedger {
    sessions: BTreeMap<SessionId, SessionRecord>,
    journal: Journal,
    /// Of each value, they have only the journal's entries.
    slots: Slots,
    /// The sessions that have recorded a receipt since the last batch.
    writers: Vec<SessionId>,
    pending_bytes: usize,
    /// See [`Self::long_reply_bytes`].
    long_reply_bytes: usize,
    max_bytes: usize,
    n_batches: u64,
    next_rank: usize,
    has_changed_sessions: bool,
    needs_commit: bool,
    is_sweep_due: bool,
    sweep_at: Duration,
}

impl ReceiptLedger {
    /// Lowers the limit on memory to `max_bytes`.
    pub fn limit(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes.min(MAX_BYTES);
    }

    /// The memory of the receipts, in bytes, without [`Self::long_reply_bytes`].
    pub const fn n_bytes(&self) -> usize {
        self.slots.n_bytes() + self.pending_bytes.saturating_sub(self.long_reply_bytes)
    }

    /// The size of the long irreplaceable replies that wait for the next batch, in bytes. The
    /// caller must limit it, together with the writes of that batch.
    #[inline]
    pub const fn long_reply_bytes(&self) -> usize {
        self.long_reply_bytes
    }

    /// Whether so many batches have unacknowledged receipts that a write with an irreplaceable
    /// reply must wait.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.slots.overhead_bytes() / 2 > self.max_bytes
    }

    /// Opens a session on a connection. It records nothing until it is [resumed](Self::resume).
    /// Returns false if the ID is taken.
    pub fn open(&mut self, id: SessionId, connection: u64) -> bool {
        let is_new = !self.sessions.contains_key(&id);
        self.sessions
            .entry(id)
            .or_insert_with(|| SessionRecord::new(State::Open(connection), SUSPENDED));
        is_new
    }

    /// Makes a session that records no receipts do so from request number `from` on, none of which
    /// may have run. That [needs a commit](Self::needs_commit).
    pub fn resume(&mut self, id: SessionId, from: u64) {
        let session = self.sessions.get_mut(&id);
        let Some(session) = session.filter(|it| it.complete_from == SUSPENDED) else { return };
        session.complete_from = from;
        self.has_changed_sessions = true;
        self.needs_commit = true;
    }

    /// Whether any router has opened a session.
    pub fn has_sessions(&self) -> bool {
        !self.sessions.is_empty()
    }

    /// Whether a session gets receipts, so that a request without one counts as not applied.
    pub fn is_recording(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.complete_from != SUSPENDED)
    }

    /// Whether a session is open, or has been closed recently.
    pub fn knows(&self, id: SessionId) -> bool {
        self.sessions.contains_key(&id)
    }

    /// Closes a session if it is open, so that none of its requests runs any more.
    pub fn close(&mut self, id: SessionId) {
        if let Some(SessionRecord { state: State::Open(connection), .. }) = self.sessions.get(&id) {
            self.disconnect(*connection);
        }
    }

    /// Whether a session may still write.
    #[inline]
    pub fn is_open(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| matches!(session.state, State::Open(_)))
            || planted::is(Bug::SettledSessionWrites)
    }

    /// Adds a receipt to the next batch.
    #[inline]
    pub fn record(
        &mut self,
        id: SessionId,
        number: u64,
        reply: &Reply,
        protocol: Protocol,
        effect: Effect,
    ) {
        let n_bytes = reply.n_bytes();
        if effect == Effect::Unchanged
            && (n_bytes > MAX_UNCHANGED_REPLY_BYTES || planted::is(Bug::NoReceiptWithoutChange))
        {
            return;
        }
        let encode = |out: &mut BytesMut| reply.encode(out, protocol);
        if effect == Effect::Irreplaceable {
            self.put_irreplaceable(id, number, n_bytes, encode);
        } else {
            self.put(id, number, n_bytes, encode);
        }
    }

    /// Adds an entry of about `n_bytes` to the next batch, even if its session is suspended.
    fn put_irreplaceable(
        &mut self,
        id: SessionId,
        number: u64,
        n_bytes: usize,
        encode: impl FnOnce(&mut BytesMut),
    ) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        // A session that was never resumed may be missing from the stored list.
        self.has_changed_sessions |= session.complete_from == SUSPENDED;
        session.irreplaceable.push(number);
        let n_added = session.append(id, &mut self.writers, number, encode);
        self.pending_bytes += n_added;
        if n_bytes > MAX_UNCHANGED_REPLY_BYTES {
            self.long_reply_bytes += n_added;
            self.needs_commit = true;
        }
    }

    /// Adds an entry of about `n_bytes` to the next batch. If it is too large, it stays empty.
    #[inline]
    fn put(
        &mut self,
        id: SessionId,
        number: u64,
        n_bytes: usize,
        encode: impl FnOnce(&mut BytesMut),
    ) {
        let is_stored = n_bytes <= MAX_REPLY_BYTES.min(self.max_bytes / 2);
        let has_room = self.make_room(if is_stored { n_bytes } else { HEADER_BYTES });
        let Some(session) = self.sessions.get_mut(&id) else { return };
        if session.complete_from == SUSPENDED {
            return;
        }
        if !has_room {
            session.complete_from = session.complete_from.max(number + 1);
            self.has_changed_sessions = true;
            return;
        }
        self.pending_bytes += session.append(id, &mut self.writers, number, |out| {
            if is_stored {
                encode(out);
            }
        });
    }

    #[inline]
    fn make_room(&mut self, n_bytes: usize) -> bool {
        while self.n_bytes() + n_bytes > self.max_bytes {
            if !self.drop_oldest() {
                return false;
            }
        }
        true
    }

    /// Drops the oldest stored receipts of one session. Returns false if no session's oldest are
    /// replaceable.
    #[cold]
    fn drop_oldest(&mut self) -> bool {
        let ages = self.sessions.iter().filter_map(|(id, session)| {
            Some((session.stored.front().filter(|it| !it.is_irreplaceable)?.batch, *id))
        });
        ages.min().is_some_and(|(_, id)| self.drop_oldest_of(id))
    }

    fn drop_oldest_of(&mut self, id: SessionId) -> bool {
        let Some(session) = self.sessions.get_mut(&id) else { return false };
        let Some(Stored { slot, end, .. }) = session.stored.pop_front() else { return false };
        if !planted::is(Bug::DroppedReceiptMeansNoEffect) {
            session.complete_from = session.complete_from.max(end);
        }
        self.slots.release(slot);
        self.has_changed_sessions = true;
        true
    }

    /// Drops the receipts of a session whose numbers are below `unanswered`.
    pub fn acknowledge(&mut self, id: SessionId, unanswered: u64) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        while let Some(stored) = session.stored.pop_front_if(|stored| stored.end <= unanswered) {
            self.slots.release(stored.slot);
        }
        let pending = mem::take(&mut session.pending);
        if session.pending_end > unanswered {
            put_receipts(&mut session.pending, &pending, |number| number >= unanswered);
        }
        session.irreplaceable.retain(|number| *number >= unanswered);
        self.pending_bytes -= pending.len() - session.pending.len();
    }

    /// Closes the session of a connection that has ended, if it has one.
    pub fn disconnect(&mut self, connection: u64) {
        for session in self.sessions.values_mut() {
            if matches!(session.state, State::Open(id) if id == connection) {
                session.state = State::closed(self.next_rank);
                self.next_rank += 1;
            }
        }
    }

    /// Forgets the sessions that have been closed for long. Call it every few seconds.
    pub fn expire(&mut self, now: Duration) {
        self.check_invariants();
        let mut closed = Vec::new();
        for (id, session) in &mut self.sessions {
            if let State::Closed { rank, deadline } = &mut session.state {
                closed.push((*deadline.get_or_insert(now + RETENTION), *rank, *id));
            }
        }
        closed.sort_unstable();
        let n_expired = closed.partition_point(|(deadline, ..)| *deadline <= now);
        closed.truncate(n_expired.max(closed.len().saturating_sub(MAX_CLOSED_SESSIONS)));
        let is_early = closed.len() > n_expired;
        closed.into_iter().for_each(|(.., id)| self.forget(id));
        if is_early {
            self.note_loss();
        }
        self.trim_journal(now);
        if self.sweep_at <= now {
            self.sweep_at = now + SWEEP_INTERVAL;
            // Replies hold users' values, so a sweep waits only one interval for another batch.
            self.needs_commit |= self.is_sweep_due && self.slots.has_stale();
            self.is_sweep_due = true;
        }
    }

    fn check_invariants(&self) {
        let sessions = || self.sessions.values();
        invariant!(
            sessions().map(|session| session.pending.len()).sum::<usize>() == self.pending_bytes,
            "each pending receipt is charged once"
        );
        invariant!(
            sessions().flat_map(|it| &it.stored).all(|it| self.slots.value(it.slot).is_some()),
            "a slot is not reused while a session has receipts in it"
        );
    }

    /// Drops a session and its receipts, which leaves the outcomes of its writes unknown.
    pub fn forget(&mut self, id: SessionId) {
        let Some(session) = self.sessions.remove(&id) else { return };
        session.stored.iter().for_each(|stored| self.slots.release(stored.slot));
        self.pending_bytes -= session.pending.len();
        self.writers.retain(|writer| *writer != id);
        self.has_changed_sessions = true;
    }

    /// Asks for a batch, even if nothing else is written.
    pub const fn request_commit(&mut self) {
        self.needs_commit = true;
    }

    /// Whether there must be a batch. Other changes wait for one that is sealed anyway.
    #[inline]
    pub const fn needs_commit(&self) -> bool {
        self.needs_commit
    }

    /// Whether the next batch would store receipts.
    #[inline]
    pub const fn has_pending(&self) -> bool {
        self.pending_bytes > 0
    }

    /// Returns what the batch that is being sealed must store.
    pub fn seal(&mut self) -> Vec<SlotChange> {
        let mut changes = Vec::from_iter(self.store_pending());
        self.long_reply_bytes = 0;
        invariant!(
            self.sessions.values().all(|session| session.pending.is_empty()),
            "a batch takes the receipts of all its writes with it"
        );
        if mem::take(&mut self.is_sweep_due) {
            self.slots.sweep(&mut changes);
        }
        // A commit needs at least one change.
        let lacks_change = mem::take(&mut self.needs_commit) && changes.is_empty();
        if mem::take(&mut self.has_changed_sessions) || lacks_change {
            changes.push((0, Some(self.encode_sessions())));
        }
        changes
    }

    fn store_pending(&mut self) -> Option<SlotChange> {
        if self.writers.is_empty() {
            return None;
        }
        let (slot, batch) = (self.slots.next(), self.n_batches);
        let n_bytes = mem::take(&mut self.pending_bytes) + self.writers.len() * HEADER_BYTES;
        let mut value = BytesMut::with_capacity(n_bytes);
        let (mut n_sessions, mut messages) = (0, Bytes::new());
        for id in self.writers.drain(..) {
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            let end = mem::take(&mut session.pending_end);
            let is_irreplaceable = !session.irreplaceable.is_empty();
            session.irreplaceable.clear();
            if session.pending.is_empty() {
                continue;
            }
            if id == JOURNAL {
                messages = Bytes::copy_from_slice(&session.pending);
            }
            put_entry(&mut value, id.0, |out| out.put_slice(&session.pending));
            session.stored.push_back(Stored { slot, end, batch, is_irreplaceable });
            session.pending.clear();
            if session.pending.capacity() > RETAINED_BUFFER_BYTES {
                (session.pending, session.irreplaceable) = Default::default();
            }
            n_sessions += 1;
        }
        let value = (n_sessions > 0).then(|| value.freeze())?;
        self.n_batches += 1;
        self.slots.fill(messages, n_sessions);
        Some((slot, Some(value)))
    }

    /// Lists the open sessions last. A new leader restarts the retention of all sessions, so after
    /// many failovers in a row it must know which to forget first.
    fn encode_sessions(&self) -> Bytes {
        let mut sessions = Vec::from_iter(&self.sessions);
        sessions.sort_by_key(|(_, session)| session.state.rank());
        let mut list = BytesMut::from(&[FORMAT][..]);
        self.encode_journal_feeds(&mut list);
        for (id, session) in sessions {
            put_entry(&mut list, id.0, |out| out.put_u64(session.complete_from));
        }
        list.freeze()
    }
}
