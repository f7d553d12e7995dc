//! Shell. Decides whether a client's reply is received now, waits for memory, or is dropped.
//!
//! A reply that waits also delays those of other clients behind it on its connection. A read is
//! therefore soon dropped, and repeated when there is room.

use std::time::Duration;

use bytes::Bytes;

use super::{Accounting, Repeat};
use crate::data::client::entry::Work;
use crate::error_replies::{no_memory_for_reply, reply_too_large};
use crate::memory::{Lane, Need};

/// Replies up to this size never wait. They count as a part of their command.
pub(crate) const SHORT_REPLY_BYTES: usize = 256;
/// How long the reply to a read that can be repeated may delay its connection.
const MAX_READ_DELAY: Duration = Duration::from_millis(100);
/// Grace periods for which any other read's reply may wait.
const MAX_READ_WAIT: u32 = 4;
/// Grace periods for which a write's reply may wait.
const MAX_WRITE_WAIT: u32 = 10;
/// Grace periods for which one client's backlog may delay others, until it has caught up.
const MAX_DELAY_CAUSED: u32 = 5;

/// The next piece of a reply.
pub(crate) struct Piece<'a> {
    pub(crate) sequence: u64,
    pub(crate) part: u32,
    /// The size of its buffer.
    pub(crate) n_bytes: usize,
    /// Its elements, if they have arrived.
    pub(crate) elements: &'a [u8],
}

/// The state of a connection whose next reply has found no memory.
#[derive(Clone, Copy)]
pub(crate) struct Delay {
    /// How long the piece has waited.
    pub(crate) waited: Duration,
    /// The time since its previous try.
    pub(crate) since_last_try: Duration,
    /// The age of the oldest request of another client.
    pub(crate) others_waited: Option<Duration>,
}

/// What to do with a piece of a reply.
pub(crate) enum ReplyAdmission {
    /// Keep it. This many bytes are charged until [`Accounting::release_reply`].
    Keep(usize),
    Wait,
    Drop(Dropped),
}

/// What takes the place of a reply that is dropped.
#[derive(Clone)]
pub(crate) enum Dropped {
    Repeat,
    Error(Bytes),
}

/// The state of a client's replies that have not found memory at once.
#[derive(Default)]
pub(super) struct Arrivals {
    /// The sequence and part numbers of the replies that are waiting.
    waiting: Vec<(u64, u32)>,
    /// The latest command that has lost a part of its reply, and its error.
    failed: Option<(u64, Bytes)>,
    /// Memory that was granted in turn stays in use until the commands before this one are done.
    first_droppable: u64,
    /// How long the client's backlog has delayed other clients.
    delay_caused: Duration,
}

impl Accounting<'_> {
    /// Decides on a piece of a reply. `delay` is `None` on the first try.
    pub(crate) fn admit_reply(&mut self, piece: &Piece, delay: Option<Delay>) -> ReplyAdmission {
        self.memory.arrivals.waiting.retain(|it| *it != (piece.sequence, piece.part));
        let position = self.pipeline.position_of(piece.sequence);
        let Some(entry) = self.pipeline.find(piece.sequence) else {
            return ReplyAdmission::Drop(Dropped::Repeat);
        };
        let n_bytes = piece.n_bytes.saturating_add(entry.tree_bytes(piece.elements));
        let total = n_bytes.saturating_add(entry.partial_bytes);
        let limit =
            self.memory.reserved_reply_bytes.unwrap_or(self.thread.config.reply_bytes_max());
        let admission = match &self.memory.arrivals.failed {
            Some((sequence, error)) if *sequence == piece.sequence => {
                ReplyAdmission::Drop(Dropped::Error(error.clone()))
            }
            _ if total > limit => {
                self.memory.exceeding_reply_bytes = Some(total);
                ReplyAdmission::Drop(Dropped::Error(reply_too_large(limit, entry.writes())))
            }
            _ if self.memory.reserved_reply_bytes.is_some() => ReplyAdmission::Keep(0),
            _ => self.ask_for_reply(piece.sequence, n_bytes, delay),
        };
        match &admission {
            ReplyAdmission::Keep(n_bytes) => self.pipeline.resize_partial(position, 0, *n_bytes),
            ReplyAdmission::Wait => self.memory.arrivals.waiting.push((piece.sequence, piece.part)),
            ReplyAdmission::Drop(Dropped::Error(error)) => {
                self.memory.arrivals.failed = Some((piece.sequence, error.clone()));
            }
            ReplyAdmission::Drop(Dropped::Repeat) => {}
        }
        admission
    }

    fn ask_for_reply(
        &mut self,
        sequence: u64,
        n_bytes: usize,
        delay: Option<Delay>,
    ) -> ReplyAdmission {
        let grace = self.thread.config.slow_client_grace;
        let position = self.pipeline.position_of(sequence);
        let may_drop = self.may_drop(position);
        let Some(entry) = self.pipeline.entry(position) else {
            return ReplyAdmission::Drop(Dropped::Repeat);
        };
        let writes = entry.writes();
        let is_single = matches!(entry.work, Work::One { .. });
        if is_single && self.connection.write_failed() {
            // The client has gone, so it needs no reply, not even an error.
            return ReplyAdmission::Drop(Dropped::Error(Bytes::new()));
        }
        if may_drop && entry.wait.as_ref().is_some_and(|wait| wait.dropped_bytes > 0) {
            // This part would hold memory while another part waits to be repeated.
            return ReplyAdmission::Drop(Dropped::Repeat);
        }
        // The first in the queue must not depend on a reply that is stuck behind a waiting one.
        let n_waiting =
            self.memory.arrivals.waiting.iter().filter(|(it, _)| *it == sequence).count();
        let is_independent = n_waiting + 1 >= entry.awaited_replies()
            && !self.pipeline.awaits_reply_before(position);
        let waited = delay.map_or(Duration::ZERO, |delay| delay.waited);
        let others_waited = delay.and_then(|delay| delay.others_waited);
        let may_queue = self.memory.queued_reply == Some(sequence)
            || waited >= grace
            || (is_independent && (position == 0 || !may_drop));
        let usage = self.usage();
        let is_ahead_of_reader = usage.replies >= self.thread.config.clients_bytes_max / 4;
        if !(may_drop && is_ahead_of_reader) {
            if may_queue {
                self.memory.queued_reply = Some(sequence);
            }
            let is_urgent = !may_drop && others_waited.is_some_and(|time| time >= 2 * grace);
            if self.memory.account.ask(usage, Need::Reply { may_queue, is_urgent }, n_bytes).is_ok()
            {
                self.memory.reply_window =
                    usage.partial_replies + usage.replies + n_bytes + self.thread.allowance.get();
                if may_queue && (position > 0 || !is_single) {
                    self.memory.arrivals.first_droppable =
                        self.memory.arrivals.first_droppable.max(sequence + 1);
                }
                return ReplyAdmission::Keep(n_bytes);
            }
        }
        if may_drop && waited.max(others_waited.unwrap_or_default()) >= MAX_READ_DELAY {
            return ReplyAdmission::Drop(Dropped::Repeat);
        }
        delay.map_or(ReplyAdmission::Wait, |delay| self.limit_wait(delay, writes))
    }

    /// Lets a reply wait on, unless it or its client has delayed the connection for too long.
    fn limit_wait(&mut self, delay: Delay, writes: bool) -> ReplyAdmission {
        let grace = self.thread.config.slow_client_grace;
        if delay.others_waited.is_some() && self.buffers().has_unread_backlog() {
            self.memory.arrivals.delay_caused += delay.since_last_try;
        }
        if self.memory.arrivals.delay_caused > grace * MAX_DELAY_CAUSED {
            self.evict("its unread replies keep delaying other clients");
            return ReplyAdmission::Drop(Dropped::Repeat);
        }
        if delay.waited > grace * if writes { MAX_WRITE_WAIT } else { MAX_READ_WAIT } {
            return ReplyAdmission::Drop(Dropped::Error(no_memory_for_reply(writes)));
        }
        ReplyAdmission::Wait
    }

    /// Whether the command at this position can lose its reply and be repeated. It must not
    /// observe a later write, nor keep memory that was granted in turn from being freed.
    fn may_drop(&mut self, position: usize) -> bool {
        let sequence = self.pipeline.sequence_of(position);
        let is_repeatable = sequence >= self.memory.arrivals.first_droppable
            && self.pipeline.entry(position).is_some_and(|entry| {
                matches!(entry.work, Work::One { .. } | Work::Gather(_)) || entry.is_marked_read()
            });
        let is_repeated =
            matches!(self.memory.repeat, Repeat::Sent { last, .. } if sequence <= last);
        is_repeatable && !is_repeated && !self.pipeline.writes_from(position)
    }

    /// Takes back the `n_bytes` that were charged for a reply, which has ended or was dropped.
    pub(crate) fn release_reply(&mut self, sequence: u64, part: u32, n_bytes: usize) {
        self.memory.arrivals.waiting.retain(|it| *it != (sequence, part));
        self.pipeline.resize_partial(self.pipeline.position_of(sequence), n_bytes, 0);
    }

    /// Gives up the places in queues that the client no longer needs after an outcome for this
    /// command. `is_retried` says that the command cannot finish for now.
    pub(crate) fn finish_reply(&mut self, sequence: u64, is_retried: bool) {
        self.finish_repeat();
        if self.pipeline.is_empty() {
            self.memory.arrivals.delay_caused = Duration::ZERO;
        }
        if self.memory.queued_reply != Some(sequence) {
            return;
        }
        let entry = self.pipeline.find(sequence);
        if is_retried || entry.is_none_or(|entry| entry.awaited_replies() == 0) {
            self.memory.queued_reply = None;
            let usage = self.usage();
            self.memory.account.leave(Lane::Reply, usage);
        }
    }
}
