//! Shell. A client's account with the memory budget, and the admission of its requests.

use std::task::Context;
use std::time::Duration;

use resp::redis::{Refusal, Session};
use resp::{Command, PIECE_BYTES};
use tokio::time::Instant;

use self::replies::Arrivals;
use super::buffers::Buffers;
use super::connection::Connection;
use super::in_flight::InFlight;
use super::pipeline::{ENTRY_BYTES, Pipeline};
use super::retry::Retry;
use crate::commands::footprint::{footprint, is_forwarded_unchanged};
use crate::commands::request::n_script_calls;
use crate::data::thread::Thread;
use crate::error_replies::MORE_MEMORY;
use crate::memory::{Account, Denied, Evicted, Lane, Need, RETRY_DELAY, Usage};

pub(super) mod replies;

/// Commands and transactions up to this size are admitted without looking at them.
const SHORT_COMMAND_BYTES: usize = 2 << 10;
/// Dropped reads are repeated in batches whose replies take this many allowances.
const REPEAT_BATCH_ALLOWANCES: usize = 16;
/// How long enlarged buffers are kept for the client's next burst.
const SHRINK_DELAY: Duration = Duration::from_millis(10);

/// What a client has from the budget, and what it is waiting for.
pub(crate) struct Memory {
    account: Account,
    /// The size up to which commands in flight and replies may grow without asking.
    pipeline_window: usize,
    /// The size up to which replies may grow without asking.
    reply_window: usize,
    /// What the client's task was denied in its latest round, and when it asks again.
    denied: Option<(Need, Duration)>,
    /// Whether the client may have a place in the queue for requests.
    has_queued_request: bool,
    /// The command for whose reply the client may have a place in the queue for replies.
    queued_reply: Option<u64>,
    repeat: Repeat,
    /// The size of a closed client's commands, which the queues to the shards may still hold.
    abandoned_bytes: usize,
    /// For a client that must read to go on, its unread bytes and when they last changed.
    unread: Option<(usize, Instant)>,
    /// When to free the buffers that a burst has enlarged.
    shrink_at: Option<Instant>,
    arrivals: Arrivals,
    reserved_reply_bytes: Option<usize>,
    exceeding_reply_bytes: Option<usize>,
}

/// A client's [`Memory`], together with the parts of the client that it pays for or pauses.
pub(crate) struct Accounting<'a> {
    pub(super) memory: &'a mut Memory,
    pub(super) connection: &'a mut Connection,
    pub(super) pipeline: &'a mut Pipeline,
    pub(super) session: &'a mut Session,
    pub(super) retry: &'a mut Retry,
    pub(super) in_flight: &'a InFlight,
    pub(super) thread: &'a Thread,
}

/// Whether there is memory to dispatch a command.
pub(crate) enum CommandAdmission {
    Granted(Command),
    /// The connection keeps the command for later, unless the client was disconnected.
    Denied,
    /// The command can never fit. Holds the text of its error reply.
    TooLarge(String),
}

/// The client was disconnected because it used too much memory.
pub(crate) struct Disconnected;

/// Whether [`Accounting::admit`] has to see this command.
#[inline]
pub(crate) fn needs_admission(
    command: &Command,
    session: &Session,
    connection: &Connection,
) -> bool {
    command.raw().len() + session.transaction().n_bytes() > SHORT_COMMAND_BYTES
        && connection.is_stream()
}

/// The progress of repeating reads whose replies were dropped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repeat {
    None,
    /// The client must first read its earlier replies.
    Blocked,
    Queued,
    /// The commands up to the sequence number `last` have been sent again.
    Sent {
        last: u64,
        batch: usize,
        bytes_left: usize,
    },
}

impl Memory {
    pub(super) fn new(account: Account, allowance: usize) -> Self {
        Self {
            account,
            pipeline_window: allowance,
            reply_window: allowance,
            denied: None,
            has_queued_request: false,
            queued_reply: None,
            repeat: Repeat::None,
            abandoned_bytes: 0,
            unread: None,
            shrink_at: None,
            arrivals: Arrivals::default(),
            reserved_reply_bytes: None,
            exceeding_reply_bytes: None,
        }
    }

    /// Forgets the last denial, because the client's task is about to try everything again.
    pub(crate) const fn start_round(&mut self) {
        self.denied = None;
    }

    /// Whether the budget knows of this client, which it does not within the allowance.
    pub(super) const fn is_counted(&self) -> bool {
        self.account.is_counted()
    }

    /// Whether the client's task was denied memory in its latest round.
    pub(super) const fn is_waiting(&self) -> bool {
        self.denied.is_some()
    }

    /// Whether a limit keeps the client from accepting another command.
    #[inline]
    pub(super) fn is_full(&self, buffers: Buffers) -> bool {
        buffers.is_at_limit() || buffers.pipeline_bytes() >= self.pipeline_window
    }

    /// Whether newly read input must wait before it is decoded.
    #[inline]
    pub(super) fn pauses_input(&self, buffers: Buffers) -> bool {
        self.is_full(buffers) || self.delays_request()
    }

    /// Whether the client may take a reply of `n_bytes` without asking.
    #[inline]
    pub(crate) fn has_room_for_reply(&self, buffers: Buffers, n_bytes: usize) -> bool {
        buffers.held_reply_bytes() + n_bytes <= self.reply_window
    }

    /// Records that the submitter has reserved `n_bytes` for the reply. A larger one fails.
    pub(crate) const fn set_reserved_reply_bytes(&mut self, n_bytes: usize) {
        self.reserved_reply_bytes = Some(n_bytes);
    }

    /// The size of a reply that has exceeded its limit, as far as it is known.
    pub(crate) const fn exceeding_reply_bytes(&self) -> Option<usize> {
        self.exceeding_reply_bytes
    }

    pub(crate) const fn delays_request(&self) -> bool {
        matches!(self.denied, Some((Need::Request, _)))
    }

    pub(crate) const fn delays_repeat(&self) -> bool {
        matches!(self.repeat, Repeat::Blocked | Repeat::Queued)
    }
}

impl Accounting<'_> {
    fn buffers(&self) -> Buffers<'_> {
        Buffers::new(&self.thread.config, self.connection, self.pipeline)
    }

    fn usage(&self) -> Usage {
        // Whoever submits commands without a socket has reserved the memory for them.
        let is_stream = self.connection.is_stream();
        let requests = if is_stream {
            self.pipeline.memory_bytes()
        } else {
            self.pipeline.len() * ENTRY_BYTES
        };
        Usage {
            partial_requests: self.connection.input_bytes() + self.transaction_bytes(),
            backlog: self.connection.ahead_bytes() + self.session.subscriptions.n_bytes(),
            requests: requests + self.memory.abandoned_bytes,
            partial_replies: self.pipeline.reply_bytes() + self.connection.submitted_bytes(),
            replies: self.connection.output.memory_bytes(),
            expected: if let Repeat::Sent { batch, .. } = self.memory.repeat { batch } else { 0 },
        }
    }

    fn transaction_bytes(&self) -> usize {
        self.session.transaction().memory_bytes()
    }

    /// Asks the budget on behalf of the client's task, which asks again if this returns false.
    fn ask(&mut self, usage: Usage, need: Need, n_bytes: usize) -> bool {
        self.memory.has_queued_request |= need == Need::Request;
        match self.memory.account.ask(usage, need, n_bytes) {
            Ok(()) => return true,
            Err(Denied::Wait(delay)) => {
                self.memory.denied = self.memory.denied.or(Some((need, delay)));
            }
            Err(Denied::Exhausted) => self.evict("no memory became free for its command"),
        }
        false
    }

    /// Tries to make room for another command in a pipeline that is full.
    #[cold]
    pub(crate) fn widen_pipeline(&mut self) -> bool {
        let step = self.thread.allowance.get();
        let is_granted =
            !self.buffers().is_at_limit() && self.ask(self.usage(), Need::Pipelining, step);
        if is_granted {
            self.memory.pipeline_window = self.buffers().pipeline_bytes() + step;
        }
        is_granted
    }

    /// Gives an incomplete command a buffer of `wanted` bytes. Returns false if it must wait.
    pub(crate) fn grow_input(&mut self, wanted: usize) -> bool {
        // The decoder has refused every command that needs more.
        let n_bytes = wanted.min(self.thread.config.request_bytes_max() + 2 * PIECE_BYTES);
        let is_granted = self.ask(self.usage(), Need::Request, n_bytes);
        if is_granted {
            self.connection.grow_input(n_bytes);
        }
        is_granted
    }

    /// Reserves the memory for dispatching a command.
    pub(crate) fn admit(&mut self, command: Command) -> CommandAdmission {
        let len = command.raw().len();
        let held = self.transaction_bytes() + len;
        let queued = &self.session.transaction().commands;
        let is_exec = command.name_is("EXEC");
        let size = if is_exec {
            let overhead = queued.iter().map(|it| footprint(it) - it.raw().len()).sum::<usize>();
            let rules = self.session.rights().script_rules();
            let attached = rules.map_or(0, |rules| rules.len() * n_script_calls(queued));
            held + overhead + attached + self.thread.scripts.expansion_bytes(queued)
        } else {
            held - len + footprint(&command)
        };
        let limit = self.thread.config.request_bytes_max();
        let ends_transaction =
            ["DISCARD", "RESET", "QUIT", "UNWATCH"].iter().any(|it| command.name_is(it));
        if size > limit && !ends_transaction {
            return CommandAdmission::TooLarge(self.refuse(&command, limit));
        }
        let is_copied = self.session.database() != 0
            || self.session.is_restricted()
            || !is_forwarded_unchanged(&command);
        let peak = size + if is_exec { size } else { len * usize::from(is_copied) };
        let mut usage = self.usage();
        usage.partial_requests += len;
        let is_free = peak <= self.thread.allowance.get()
            || (!is_copied && peak - held <= SHORT_COMMAND_BYTES);
        if is_free || self.ask(usage, Need::Request, peak - held) {
            return CommandAdmission::Granted(command);
        }
        if !self.connection.is_closed() {
            self.connection.defer(command);
        }
        CommandAdmission::Denied
    }

    fn refuse(&mut self, command: &Command, limit: usize) -> String {
        let subject = if self.session.end_transaction(command).is_some() {
            "EXECABORT Transaction discarded because it"
        } else if self.session.transaction().commands.is_empty() {
            "ERR command"
        } else {
            "ERR transaction"
        };
        self.session.reject_command();
        let reason = format!(
            "{subject} is over the limit of {limit} bytes of memory; split it, or {MORE_MEMORY}"
        );
        Refusal(reason).to_string()
    }

    /// Charges the replies that a transaction has delivered without asking the budget.
    pub(crate) fn charge_replies(&mut self) {
        if !self.memory.has_room_for_reply(self.buffers(), 0) && !self.connection.is_closed() {
            let usage = self.usage();
            self.memory.account.set(usage);
        }
    }

    /// Whether the client has begun a long command or a transaction.
    fn is_assembling(&self) -> bool {
        self.connection.has_partial_request() || !self.session.transaction().commands.is_empty()
    }

    /// Lets the next client receive its request, if this one's is complete.
    pub(crate) fn finish_request(&mut self) {
        if self.memory.has_queued_request && !self.is_assembling() && !self.memory.delays_request()
        {
            self.memory.has_queued_request = false;
            let usage = self.usage();
            self.memory.account.leave(Lane::Request, usage);
        }
    }

    /// Whether there is memory to read ahead once more.
    pub(crate) fn admit_read_ahead(&mut self) -> bool {
        self.connection.ahead_bytes() == 0 || self.ask(self.usage(), Need::Backlog, PIECE_BYTES)
    }

    /// Whether there is memory for the subscriptions in this command. They are never freed by
    /// waiting, so the caller refuses them otherwise.
    pub(crate) fn admit_subscriptions(&mut self, command: &Command) -> bool {
        let usage = self.usage();
        let n_bytes = command.raw().len() + command.len() * ENTRY_BYTES;
        usage.backlog + n_bytes <= self.thread.allowance.get()
            || self.memory.account.ask(usage, Need::Backlog, n_bytes).is_ok()
    }

    /// Whether to repeat the read at this position, whose reply of `n_bytes` was dropped.
    #[cold]
    pub(crate) fn admit_repeat(&mut self, position: usize, n_bytes: usize, now: Instant) -> bool {
        let last = self.pipeline.sequence_of(position);
        if self.in_flight.count() > 0 {
            self.retry.pause_until(None);
            let Repeat::Sent { batch, bytes_left, .. } = self.memory.repeat else { return false };
            let Some(bytes_left) = bytes_left.checked_sub(n_bytes) else { return false };
            self.memory.repeat = Repeat::Sent { last, batch, bytes_left };
            return true;
        }
        let batch = n_bytes.max(REPEAT_BATCH_ALLOWANCES * self.thread.allowance.get());
        let batch = batch.min(self.thread.config.reply_bytes_max());
        let usage = self.usage();
        self.memory.repeat = if self.buffers().has_unread_backlog() {
            self.memory.account.leave(Lane::Repeat, usage);
            Repeat::Blocked
        } else if self.ask(usage, Need::Repeat, batch) {
            Repeat::Sent { last, batch, bytes_left: batch.saturating_sub(n_bytes) }
        } else {
            Repeat::Queued
        };
        let is_delayed = self.memory.delays_repeat();
        self.retry.pause_until(is_delayed.then(|| now + RETRY_DELAY));
        !is_delayed
    }

    /// Lets other clients repeat their reads, if this one's are no longer in flight.
    #[inline]
    fn finish_repeat(&mut self) {
        if let Repeat::Sent { last, .. } = self.memory.repeat
            && (self.in_flight.count() == 0 || self.pipeline.sequence_of(0) > last)
        {
            self.memory.repeat = Repeat::None;
            let usage = self.usage();
            self.memory.account.set(usage);
        }
    }

    /// Reports the client's memory to the budget, and disconnects it if it holds up other work.
    /// Returns when its task must run again at the latest.
    pub(crate) fn check_memory(
        &mut self,
        now: Instant,
        cx: &Context<'_>,
    ) -> Result<Option<Instant>, Disconnected> {
        self.finish_repeat();
        let usage = self.usage();
        let allowance = self.thread.allowance.get();
        let transferred_bytes = std::mem::take(&mut self.connection.transferred_bytes);
        if !self.memory.account.is_counted() && usage.total() <= allowance {
            self.memory.pipeline_window = self.memory.pipeline_window.min(2 * allowance);
            self.memory.reply_window = allowance;
            if self.memory.shrink_at.take_if(|at| *at <= now).is_some() {
                self.connection.shrink();
                self.pipeline.shrink_to(allowance);
            }
            return Ok(self.memory.shrink_at);
        }
        self.finish_request();
        let awaits_peer = (usage.replies > 0 && !self.connection.awaits_exec)
            || (self.is_assembling()
                && !self.retry.is_stalled()
                && !self.memory.pauses_input(self.buffers()));
        let pipeline_bytes = self.buffers().pipeline_bytes();
        let memory = &mut self.memory;
        memory.pipeline_window = memory.pipeline_window.min(pipeline_bytes + allowance);
        memory.reply_window =
            memory.reply_window.min(usage.partial_replies + usage.replies + allowance);
        let is_queued = memory.has_queued_request
            || memory.queued_reply.is_some()
            || memory.repeat != Repeat::None;
        if usage.total() <= allowance && !is_queued && memory.denied.is_none() {
            memory.account.release();
            memory.unread = None;
            memory.shrink_at = Some(now + SHRINK_DELAY);
            return Ok(memory.shrink_at);
        }
        memory.account.set(usage);
        memory.account.transferred(transferred_bytes);
        if let Err(Evicted) = memory.account.check_pace(awaits_peer, cx.waker()) {
            self.evict("it sends or reads too slowly, while other clients wait for memory");
            return Err(Disconnected);
        }
        let read_by = self.read_deadline(now);
        if read_by.is_some_and(|deadline| deadline <= now) {
            self.evict("the client keeps sending commands without reading the replies");
            return Err(Disconnected);
        }
        Ok(self.memory.denied.map(|(_, delay)| now + delay).or(read_by))
    }

    /// By when the client must read something, if nothing else lets it go on.
    fn read_deadline(&mut self, now: Instant) -> Option<Instant> {
        let must_read = self.buffers().has_unread_backlog() && self.buffers().is_read_ahead_full();
        let n_bytes = self.connection.output.len();
        let unchanged = self.memory.unread.filter(|(known, _)| *known == n_bytes);
        self.memory.unread = must_read.then(|| unchanged.unwrap_or((n_bytes, now)));
        self.memory.unread.map(|(_, since)| since + self.thread.config.unread_timeout)
    }

    /// Disconnects the client. Only the commands that are in flight stay charged.
    pub(super) fn close(&mut self) {
        self.pipeline.check_invariants(self.in_flight.count());
        let requests = if self.in_flight.count() > 0 { self.usage().requests } else { 0 };
        self.connection.close();
        *self.pipeline = Pipeline::default();
        self.session.reject_command();
        self.memory.account.release();
        self.memory.abandoned_bytes = requests;
        if requests > 0 {
            self.memory.account.set(Usage { requests, ..Usage::default() });
        }
    }

    fn evict(&mut self, reason: &str) {
        let client = self.session.client_address();
        tracing::warn!(client, usage = ?self.usage(), reason, "disconnected a client");
        self.thread.counters.clients_disconnected.add(1);
        self.close();
    }
}
