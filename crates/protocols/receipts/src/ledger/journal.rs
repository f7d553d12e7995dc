//! Pure. The *journal* holds a shard's recently published messages, so that its next leader can
//! replay them to subscribers (ADR 63).
//!
//! It is stored as a closed session whose entries are numbered messages. It therefore shares the
//! batches and the memory limit of receipts, and expires unless the shard keeps renewing it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use invariant::invariant;
use resp::redis::Message;

use super::{ReceiptLedger, SessionRecord, State};
use crate::format::{entries, put_entry, put_receipts};
use crate::messages::SessionId;

pub(super) const JOURNAL: SessionId = SessionId(u64::MAX);
/// How long a message is kept. A connected router learns the journal's position every second.
const MESSAGE_RETENTION: Duration = Duration::from_secs(4);
/// How long a new leader keeps all messages, because routers may take that long to find it.
const FIRST_RETENTION: Duration = Duration::from_secs(16);
/// Far more messages than the memory limit lets a journal hold.
const MAX_MESSAGES: u64 = 1 << 24;
/// The `complete_from` of a stored session that stands for a feed. Release 0.5.0 lets it expire.
const FEED: u64 = u64::MAX - 1;

#[derive(Debug, Default)]
pub(super) struct Journal {
    /// The number of the next message.
    position: u64,
    /// Earlier positions, each with the time at which the messages before it are dropped.
    checkpoints: VecDeque<(Duration, u64)>,
    /// The feeds that the next leader must wait for (ADR 63).
    feeds: Vec<u64>,
}

impl ReceiptLedger {
    /// Continues after the journal's loaded messages. The slots may still hold those of an earlier
    /// journal, whose numbers are far from its own.
    pub(super) fn load_journal(&mut self) {
        let feeds = self.sessions.extract_if(.., |_, session| session.complete_from == FEED);
        self.journal.feeds = feeds.map(|(id, _)| id.0).collect();
        let Some(session) = self.sessions.get_mut(&JOURNAL) else { return };
        let limit = session.complete_from.saturating_add(MAX_MESSAGES);
        while let Some(earlier) = session.stored.pop_back_if(|stored| stored.end > limit) {
            self.slots.release(earlier.slot);
        }
        let end = session.stored.back().map_or(0, |stored| stored.end);
        self.journal.position = end.max(session.complete_from);
    }

    /// The number of the next message, if there is a journal. A router may rely on it once all
    /// changes of the journal so far are committed.
    pub fn journal_position(&self) -> Option<u64> {
        self.sessions.contains_key(&JOURNAL).then_some(self.journal.position)
    }

    /// Starts an empty journal, which [needs a commit](Self::needs_commit). Its first position is
    /// derived from `random`, so that a position in an earlier journal is not valid in this one.
    pub fn open_journal(&mut self, random: u64) {
        self.close_journal();
        let position = random >> 1;
        self.journal = Journal { position, ..Journal::default() };
        self.sessions.insert(JOURNAL, SessionRecord::new(State::closed(self.next_rank), position));
        self.has_changed_sessions = true;
        self.needs_commit = true;
    }

    /// Restarts the time after which the journal expires.
    pub fn renew_journal(&mut self) {
        if let Some(session) = self.sessions.get_mut(&JOURNAL) {
            session.state = State::closed(self.next_rank);
        }
    }

    /// Makes all positions so far invalid, which [needs a commit](Self::needs_commit).
    pub fn cut_journal(&mut self) {
        if let Some(session) = self.sessions.get_mut(&JOURNAL) {
            self.journal.position += 1;
            session.complete_from = self.journal.position;
            self.has_changed_sessions = true;
            self.needs_commit = true;
        }
    }

    /// Whether the journal has stored a message that a router could still ask for.
    pub fn has_recent_messages(&self) -> bool {
        self.sessions.get(&JOURNAL).is_some_and(|session| {
            session.stored.back().is_some_and(|stored| stored.end > session.complete_from)
        })
    }

    /// The IDs of the feeds that are stored with the journal.
    pub fn journal_feeds(&self) -> &[u64] {
        if self.sessions.contains_key(&JOURNAL) { &self.journal.feeds } else { &[] }
    }

    /// Replaces those IDs. Returns whether that is a change, which
    /// [needs a commit](Self::needs_commit).
    pub fn set_journal_feeds(&mut self, feeds: Vec<u64>) -> bool {
        let is_new = self.sessions.contains_key(&JOURNAL) && self.journal.feeds != feeds;
        if is_new {
            self.journal.feeds = feeds;
            self.has_changed_sessions = true;
            self.needs_commit = true;
        }
        is_new
    }

    pub(super) fn encode_journal_feeds(&self, list: &mut BytesMut) {
        for feed in self.journal_feeds() {
            put_entry(list, *feed, |out| out.put_u64(FEED));
        }
    }

    /// Drops the journal with the next batch.
    pub fn close_journal(&mut self) {
        self.forget(JOURNAL);
    }

    /// Adds a message to the next batch, and returns its number. Returns `None` without a journal.
    pub fn append_message(&mut self, message: &Message) -> Option<u64> {
        let number = self.journal_position()?;
        self.journal.position += 1;
        // Dropping rewrites the list of sessions, so it must not happen in every batch.
        if self.n_bytes() > self.max_bytes / 4 * 3 {
            while self.n_bytes() > self.max_bytes / 2 && self.drop_oldest_of(JOURNAL) {}
        }
        let n_bytes = message.channel.len() + message.payload.len();
        self.put(JOURNAL, number, n_bytes, |out| encode(message, out));
        invariant!(
            self.sessions.get(&JOURNAL).is_some_and(|journal| {
                journal.pending_end.max(journal.complete_from) >= self.journal.position
            }),
            "a message is in the next batch, or a replay reports the gap"
        );
        Some(number)
    }

    /// Returns the messages from `position` on, with their numbers, or `None` if any is missing.
    pub fn messages_from(&self, position: u64) -> Option<Vec<(u64, Message)>> {
        let session = self.sessions.get(&JOURNAL)?;
        if !(session.complete_from..=self.journal.position).contains(&position) {
            return None;
        }
        let mut list = BytesMut::new();
        for stored in session.stored.iter().filter(|stored| stored.end > position) {
            put_receipts(&mut list, self.slots.value(stored.slot)?, |number| number >= position);
        }
        put_receipts(&mut list, &session.pending, |number| number >= position);
        let list = list.freeze();
        let decode = |(number, entry)| Some((number, decode(&list.slice_ref(entry))?));
        entries(&list)?.into_iter().map(decode).collect()
    }

    pub(super) fn trim_journal(&mut self, now: Duration) {
        let Journal { position, checkpoints, .. } = &mut self.journal;
        let retention = if checkpoints.is_empty() { FIRST_RETENTION } else { MESSAGE_RETENTION };
        checkpoints.push_back((now + retention, *position));
        let due = std::iter::from_fn(|| checkpoints.pop_front_if(|(at, _)| *at <= now));
        let Some((_, end)) = due.last() else { return };
        let is_due =
            |session: &SessionRecord| session.stored.front().is_some_and(|it| it.end <= end);
        while self.sessions.get(&JOURNAL).is_some_and(is_due) {
            self.drop_oldest_of(JOURNAL);
        }
    }
}

/// Writes four bytes for the tag, four for the length of the channel, the channel, and the payload.
fn encode(message: &Message, out: &mut BytesMut) {
    let Message { channel, payload, .. } = message;
    out.put_u32(message.tag());
    out.put_u32(u32::try_from(channel.len()).unwrap_or(u32::MAX));
    out.put_slice(channel);
    out.put_slice(payload);
}

/// Returns `None` for a message that was too large to store.
fn decode(entry: &Bytes) -> Option<Message> {
    let (tag, rest) = entry.split_first_chunk::<4>()?;
    let (len, rest) = rest.split_first_chunk::<4>()?;
    let (channel, payload) = rest.split_at_checked(u32::from_be_bytes(*len).try_into().ok()?)?;
    let [channel, payload] = [channel, payload].map(|part| entry.slice_ref(part));
    Message::from_parts(u32::from_be_bytes(*tag), channel, payload)
}
