//! Pure. Batches appends to the slower follower. A commit needs only the leader and one follower,
//! so under load the faster follower gets each entry at once, and the other syncs once per batch.
//!
//! To Raft this looks like a slow network, so it cannot affect safety
//! (docs/adr/0020-pacing-the-third-replica.md).

use std::collections::BTreeMap;
use std::time::Duration;

use raft::eraftpb::{Message, MessageType};
use raft::{Raft, Storage};

use crate::ReplicaId;
use crate::timing::{BATCH_INTERVAL, HEDGE_DELAY};

/// Maximum number of unacknowledged appends to one follower.
pub(crate) const MAX_INFLIGHT: usize = 32;
/// Number of entries at which a batch is sent. raft-rs counts held appends as in flight, and pauses
/// replication at [`MAX_INFLIGHT`].
pub(crate) const MAX_HELD: usize = MAX_INFLIGHT / 2;
/// Total entry size at which a batch is sent.
pub(crate) const MAX_HELD_BYTES: usize = 256 << 10;

/// The appends that a leader is holding back, per follower.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    /// The follower that first acknowledged the newest entry. `None` disables batching.
    fastest: Option<ReplicaId>,
    outboxes: BTreeMap<ReplicaId, Outbox>,
}

#[derive(Debug, Default)]
struct Outbox {
    held: Option<Held>,
    /// [`BATCH_INTERVAL`] after the previous batch was sent.
    next_send_at: Duration,
}

#[derive(Debug)]
struct Held {
    append: Message,
    n_bytes: usize,
    /// When the batch began to wait for the fastest follower to acknowledge the same entries.
    /// `None` once that follower has acknowledged them all.
    unconfirmed_since: Option<Duration>,
}

impl Pacing {
    /// Updates the fastest follower after a response from `id`.
    pub(crate) fn on_response<L: Storage>(&mut self, id: ReplicaId, raft: &Raft<L>) {
        let matched = |id| raft.prs().get(id).map(|progress| progress.matched);
        // Batch only in a group of exactly three voters.
        if raft.prs().iter().len() != 3 || !raft.prs().conf().learners().is_empty() {
            self.fastest = None;
        } else if matched(id) > self.fastest.and_then(matched) {
            self.fastest = Some(id);
        }
        let confirmed = self.fastest.and_then(matched);
        for held in self.outboxes.values_mut().filter_map(|outbox| outbox.held.as_mut()) {
            held.unconfirmed_since.take_if(|_| confirmed >= Some(last_index(&held.append)));
        }
    }

    /// Returns the new and held messages that should be sent now, in order for each follower.
    pub(crate) fn pace(&mut self, messages: Vec<Message>, now: Duration) -> Vec<Message> {
        let mut sent = Vec::new();
        for message in messages {
            let can_wait = message.msg_type == MessageType::MsgAppend
                && !message.entries.is_empty()
                && self.fastest.is_some_and(|fastest| fastest != message.to);
            if can_wait {
                sent.extend(self.outboxes.entry(message.to).or_default().hold(message, now));
            } else {
                sent.extend(self.outboxes.get_mut(&message.to).and_then(|it| it.take(now)));
                sent.push(message);
            }
        }
        self.outboxes.retain(|_, outbox| {
            if outbox.send_at().is_some_and(|due| due <= now) {
                sent.extend(outbox.take(now));
            }
            now < outbox.next_send_at
        });
        sent
    }

    pub(crate) fn next_send_time(&self) -> Option<Duration> {
        self.outboxes.values().filter_map(Outbox::send_at).min()
    }
}

impl Outbox {
    /// Adds `append` to the batch. If there is a gap, starts a new batch and returns the old one.
    fn hold(&mut self, append: Message, now: Duration) -> Option<Message> {
        let n_bytes = append.entries.iter().map(|entry| entry.data.len()).sum();
        let end = |held: &Held| (held.append.term, last_index(&held.append));
        let Some(held) = self.held.as_mut().filter(|held| end(held) == (append.term, append.index))
        else {
            let before = self.held.replace(Held { append, n_bytes, unconfirmed_since: Some(now) });
            return before.map(|before| before.append);
        };
        held.append.commit = append.commit;
        held.append.entries.extend(append.entries);
        held.n_bytes += n_bytes;
        held.unconfirmed_since.get_or_insert(now);
        None
    }

    fn send_at(&self) -> Option<Duration> {
        let held = self.held.as_ref()?;
        let is_full = held.append.entries.len() >= MAX_HELD || held.n_bytes >= MAX_HELD_BYTES;
        let overdue = held.unconfirmed_since.map_or(Duration::MAX, |since| since + HEDGE_DELAY);
        Some(if is_full { Duration::ZERO } else { self.next_send_at.min(overdue) })
    }

    fn take(&mut self, now: Duration) -> Option<Message> {
        let held = self.held.take()?;
        self.next_send_at = now + BATCH_INTERVAL;
        Some(held.append)
    }
}

fn last_index(append: &Message) -> u64 {
    append.index + append.entries.len() as u64
}
