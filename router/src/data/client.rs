//! Shell. The state of one client: its connection, its pending commands, and their replies.
//!
//! Replies are written in command order. When a command is refused or cannot be sent, the client
//! stalls: it sends nothing new until every request in flight has a reply, and then resends the
//! waiting commands in order, using the newest routing table. It also stalls if the table changes
//! while requests are in flight. Commands on one key therefore stay in order when the key moves to
//! another shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};

use bytes::{Bytes, BytesMut};
use planted::Bug;
use resp::Rope;
use resp::redis::{
    ConnectionStatus, DATABASES, Discovery, Reply, SCRIPT_DATABASE, Session, is_refusal_frame,
};
use router_protocol::MARKER_DATABASE;
use tokio::time::Instant;

use crate::commands::blocking::Hint;
use crate::commands::queued_answers::QueuedAnswers;
use crate::commands::tracking::Tracking;
use crate::data::thread::Thread;
use crate::routing::wait_reason::WaitReason;
use crate::user_clients::UserPermit;

mod activity;
mod audit_trail;
mod buffers;
mod connection;
mod entry;
mod halt;
mod in_flight;
mod intake;
mod marked_replies;
mod memory;
mod ordering;
mod outcome;
mod patience;
mod pipeline;
mod refusals;
pub(crate) mod relocation;
mod reply_mode;
mod retry;
mod round;
mod routing;
mod slow_command;
mod stop;
mod submitted;
mod task;
mod waiter;

use activity::Activity;
use audit_trail::AuditTrail;
use buffers::Buffers;
pub(crate) use connection::{Connection, Sink};
pub(crate) use entry::{Order, PipelineEntry, Scope, Timing, Work, full_frame};
pub(crate) use halt::Halt;
pub(crate) use in_flight::InFlight;
use memory::Memory;
pub(crate) use memory::replies::{Delay, Dropped, Piece, ReplyAdmission, SHORT_REPLY_BYTES};
pub(crate) use memory::{Accounting, CommandAdmission, Disconnected, needs_admission};
pub(crate) use ordering::{Conditions, Decision, Run, Start, decide};
pub(crate) use pipeline::Pipeline;
use relocation::Departure;
pub(crate) use reply_mode::ReplyMode;
use retry::Retry;
pub(crate) use routing::Routing;
pub(crate) use stop::Stopped;
pub(crate) use submitted::{RepliesTooLarge, SubmittedPipeline};
pub(crate) use task::{Action, DeferredReply};
pub(crate) use waiter::Waiter;

/// Output size at which a flush also wakes the client's task, which may have paused because of that
/// output.
const WAKE_OUTPUT_BYTES: usize = 64 * 1024;
/// A subscriber is disconnected if a message arrives while it has more unread bytes than this.
const MAX_SUBSCRIBER_BYTES: usize = 32 << 20;

/// The result of sending a command, or one part of it, to a shard.
#[derive(Debug)]
pub(crate) enum RequestOutcome {
    /// The request completed with this reply.
    Reply(Rope),
    /// The request is safe to resend, because it was not applied or is read-only.
    Retry(WaitReason),
    /// The reply to a read, of this many bytes, was dropped for lack of memory.
    Dropped(usize),
    /// The request had no effect, and its connection has ended without notice, as in a crash.
    Crashed { shard: Arc<str>, connected_at: Instant, lost_at: Instant },
    /// The reply is lost, and the request may have been applied. Holds the encoded error.
    Unknown(Bytes),
    /// The request exceeds the limits of a transaction, and had no effect. Holds the encoded error.
    TooLarge(Bytes),
    /// The transaction service has handed the request back without running it.
    Returned,
}

/// A client served by one data thread.
pub(crate) struct Client {
    pub(super) state: RefCell<ClientState>,
    pub(super) waker: RefCell<Waker>,
    /// Whether the client is already queued for a flush.
    is_flush_queued: Cell<bool>,
}

/// The parts of a client. Its own methods only coordinate them: those that accept and send commands
/// are in [`crate::data::dispatch`].
pub(crate) struct ClientState {
    pub(super) thread: Rc<Thread>,
    pub(super) session: Session,
    /// Counts the connection for the user of its last login, even after RESET.
    pub(super) user_permit: Option<UserPermit>,
    pub(super) discovery: Discovery,
    pub(super) connection: Connection,
    pub(super) pipeline: Pipeline,
    pub(super) in_flight: InFlight,
    pub(super) retry: Retry,
    pub(super) routing: Routing,
    /// The router's own replies for the transactions in the pipeline, by sequence number.
    pub(super) answers: BTreeMap<u64, QueuedAnswers>,
    /// Set from the first attempt of a blocking command until its reply.
    pub(super) waiter: Option<Waiter>,
    pub(super) memory: Memory,
    pub(super) activity: Activity,
    pub(super) audit: AuditTrail,
    /// Set while CLIENT TRACKING is on.
    pub(super) tracking: Option<Box<Tracking>>,
    /// Whether a reply has arrived that the client caches, although its keys are not tracked.
    pub(super) has_untracked_reply: bool,
    pub(super) reply_mode: ReplyMode,
    pub(super) departure: Departure,
}

impl Client {
    pub(crate) fn new(sink: Sink, thread: &Rc<Thread>) -> Rc<Self> {
        let (peer, local) = sink.addresses();
        let is_stream = matches!(sink, Sink::Stream(_));
        let id = if is_stream { thread.next_connection_id() } else { thread.next_client_id() };
        let discovery = Discovery::new(local.parse().ok());
        let mut session = Session::new(id, peer, local, thread.clock.unix_ms()).on_router();
        if is_stream {
            // Each command of a transaction is charged to the memory budget.
            session = session.without_transaction_limit();
        }
        // Only RESP clients log in here; the HTTP layer authenticates its own clients.
        if is_stream && thread.router.accounts.are_required() {
            session = session.locked();
        }
        if matches!(sink, Sink::Pipeline(_)) {
            session = session.with_reserved_databases(&[SCRIPT_DATABASE, MARKER_DATABASE]);
        }
        let state = ClientState {
            thread: Rc::clone(thread),
            connection: Connection::new(sink, thread.limits_for(&session)),
            session,
            user_permit: None,
            discovery,
            pipeline: Pipeline::default(),
            in_flight: InFlight::default(),
            retry: Retry::default(),
            routing: Routing::new(thread.routing_generation(), thread.key_hash.get()),
            answers: BTreeMap::new(),
            waiter: None,
            memory: Memory::new(thread.router.budget.account(), thread.allowance.get()),
            tracking: None,
            has_untracked_reply: false,
            activity: Activity::new(thread.now()),
            audit: AuditTrail::new(thread.audited_keys.is_some()),
            reply_mode: ReplyMode::On,
            departure: Departure::New(0),
        };
        let waker = RefCell::new(Waker::noop().clone());
        Rc::new(Self { state: RefCell::new(state), waker, is_flush_queued: Cell::new(false) })
    }

    /// Whether the client has a RESP connection that has not closed.
    pub(crate) fn is_connected(&self) -> bool {
        let connection = &self.state.borrow().connection;
        connection.is_stream() && !connection.is_closed()
    }

    /// The error for a request that is waiting for a shard or a key, if it must no longer start.
    pub(crate) fn refusal_of(&self, waiting_since: Instant) -> Option<&'static str> {
        let state = &mut *self.state.borrow_mut();
        state.connection.refusal_after(state.thread.now() - waiting_since)
    }

    /// Whether a command was lost, so that those behind it must not start.
    pub(crate) fn is_halted(&self) -> bool {
        self.state.borrow().connection.halt.is_some()
    }

    pub(crate) fn check_invariants(&self) {
        let state = self.state.borrow();
        state.pipeline.check_invariants(state.in_flight.count());
    }

    pub(crate) fn wake(&self) {
        self.waker.borrow().wake_by_ref();
    }

    /// Delivers the outcome of a request. Returns true if the caller must queue the client for a
    /// flush.
    pub(crate) fn complete(&self, sequence: u64, part: u32, outcome: RequestOutcome) -> bool {
        let mut state = self.state.borrow_mut();
        let was_full = state.buffers().is_at_limit();
        state.in_flight.remove();
        if state.connection.is_closed() {
            return false;
        }
        let is_retried = !matches!(outcome, RequestOutcome::Reply(_) | RequestOutcome::Unknown(_));
        state.apply_outcome(sequence, part, outcome);
        state.advance_round();
        if state.memory.is_counted() {
            state.accounting().finish_reply(sequence, is_retried);
        }
        let has_room = was_full && !state.buffers().is_at_limit();
        let has_output = !state.connection.output.is_empty();
        // After a dropped reply there is no flush, which would notice that the client is finished.
        if state.may_retry() || has_room || (!has_output && state.pipeline.is_empty()) {
            self.wake();
        }
        has_output && !self.is_flush_queued.replace(true)
    }

    /// Queues a published message, or disconnects the client if it reads too slowly.
    pub(crate) fn deliver(&self, message: &Rope) {
        self.deliver_with(|state| {
            let protocol = state.session.protocol();
            state.pipeline.push_message(protocol, message, &mut state.connection.output);
        });
    }

    /// Like [`Self::deliver`], for a message that must follow the pending replies.
    pub(crate) fn deliver_after_replies(&self, message: &Rope) {
        self.deliver_with(|state| state.push_invalidation(message));
    }

    fn deliver_with(&self, push: impl FnOnce(&mut ClientState)) {
        let state = &mut *self.state.borrow_mut();
        if !state.connection.is_open() {
            return;
        }
        if state.buffers().reply_bytes()
            > MAX_SUBSCRIBER_BYTES.min(state.thread.config.reply_bytes_max())
        {
            let client = state.session.client_address();
            tracing::warn!(client, "disconnected a subscriber that reads its messages too slowly");
            state.thread.counters.clients_disconnected.add(1);
            state.close();
        } else {
            push(state);
        }
        self.wake();
    }

    /// Closes the connection. Returns false if it was closed already.
    pub(crate) fn disconnect(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let was_closed = state.connection.is_closed();
        state.close();
        self.wake();
        !was_closed
    }

    /// Tells a blocked client to try again.
    pub(crate) fn hint(&self, hint: Hint) {
        // A blocking command is sent only after all earlier ones have their replies.
        if let Some(blocking) = self.state.borrow_mut().pipeline.blocking_command(0) {
            blocking.hint(hint);
            self.wake();
        }
    }

    /// Lets the client resend the commands that have met a lock.
    pub(crate) fn on_unlocked(&self) {
        let state = &mut *self.state.borrow_mut();
        state.retry.pause_until(None);
        if let Some(blocking) = state.pipeline.blocking_command(0) {
            blocking.on_unlocked();
        }
        self.wake();
    }

    /// Applies a changed limit on values.
    pub(crate) fn update_limits(&self) {
        let state = &mut *self.state.borrow_mut();
        state.connection.set_limits(state.thread.limits_for(&state.session));
    }

    /// Applies changed users. Returns false if the user can no longer log in. The connection
    /// then closes after the replies to the commands that it has accepted.
    pub(crate) fn apply_users(&self) -> bool {
        let state = &mut *self.state.borrow_mut();
        let Some(user) = state.session.user() else { return submitted::apply_users(self, state) };
        if let Some(rights) = state.thread.router.accounts.rights_of(user) {
            state.session.set_rights(rights);
            if state.close_if_channels_changed() {
                self.wake();
            }
            return true;
        }
        let client = state.session.client_address();
        tracing::info!(client, user = &*user.name, "disconnecting a user who can no longer log in");
        state.connection.discard_input();
        self.wake();
        false
    }

    /// The client's ID, if it has commands without a reply.
    pub(crate) fn id_if_busy(&self) -> Option<u64> {
        let state = self.state.borrow();
        (!state.pipeline.is_empty()).then(|| state.session.id())
    }

    /// Writes the replies that are ready. If more requests are in flight, leaves that to the
    /// client's task, so that replies from several shards share one write.
    pub(crate) fn flush(&self) {
        self.is_flush_queued.set(false);
        let mut state = self.state.borrow_mut();
        let waker = self.waker.borrow();
        if state.in_flight.count() > 0 && !state.connection.awaits_exec
            || state.connection.is_halted_or_stopped()
        {
            return waker.wake_by_ref();
        }
        let is_large = state.connection.output.len() >= WAKE_OUTPUT_BYTES;
        state.flush(&mut Context::from_waker(&waker));
        let is_ending = !state.connection.is_open() || state.thread.is_draining.get();
        let is_finished = (is_ending || state.departure.is_planned()) && state.pipeline.is_empty();
        if state.connection.is_closed() || is_large || is_finished || state.memory.is_counted() {
            waker.wake_by_ref();
        }
    }
}

impl ClientState {
    #[inline]
    pub(crate) fn buffers(&self) -> Buffers<'_> {
        Buffers::new(&self.thread.config, &self.connection, &self.pipeline)
    }

    #[inline]
    pub(crate) fn accounting(&mut self) -> Accounting<'_> {
        let Self { memory, connection, pipeline, session, retry, in_flight, thread, .. } = self;
        Accounting { memory, connection, pipeline, session, retry, in_flight, thread }
    }

    /// The client's line in CLIENT LIST.
    pub(crate) fn describe(&self) -> String {
        let status = ConnectionStatus {
            idle: self.activity.idle_time(self.thread.now()),
            command: self.activity.last_command(),
            subcommand: self.activity.last_subcommand(),
            is_blocked: self.waiter.is_some(),
            redirect: self.tracking.as_ref().map(|tracking| tracking.redirect.unwrap_or(0)),
            is_monitor: self.activity.is_monitor(),
            input_bytes: self.connection.input_bytes() + self.connection.ahead_bytes(),
            command_bytes: self.pipeline.command_bytes(),
            output_bytes: self.buffers().reply_bytes(),
        };
        self.session.describe(self.thread.clock.unix_ms(), &status)
    }

    /// Whether the output may wait for a reply in flight, because nobody needs its memory.
    pub(crate) fn may_hold_back_output(&self) -> bool {
        self.in_flight.count() > 0
            && self.connection.output.memory_bytes() <= self.thread.allowance.get()
    }

    /// Ends the command at this position with its reply, and records its latency.
    pub(crate) fn complete(&mut self, position: usize, mut reply: Rope) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        entry.apply_selection(&reply, &mut self.session);
        let PipelineEntry { timing, drops_reply, .. } = *entry;
        let Timing { command, read_at_micros, .. } = timing;
        let counters = &self.thread.counters;
        if let Some(command) = command {
            let micros = self.thread.stall_clock.elapsed_micros().saturating_sub(read_at_micros);
            counters.latencies.record(command, micros);
        }
        if reply.start().starts_with(b"-") {
            if !self.is_internal() {
                counters.errors.observe(reply.start());
                command.into_iter().for_each(|command| counters.calls.record_failure(command));
            }
            self.on_error(position, reply.start());
        }
        self.audit.finish(self.pipeline.sequence_of(position), &reply);
        if !self.answers.is_empty() {
            reply = self.add_answers(position, reply);
        }
        if drops_reply {
            reply = Bytes::new().into();
        }
        self.pipeline.complete(position, reply, &mut self.connection.output);
    }

    /// Whether the commands are the cluster's own, so that no application sees their replies.
    pub(super) fn is_internal(&self) -> bool {
        self.routing.bypasses_refusals() || self.session.database() >= DATABASES
    }

    /// Like [`Self::complete`], but encodes the reply in the command's protocol.
    pub(crate) fn complete_with(&mut self, position: usize, reply: &Reply) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        let mut out = BytesMut::new();
        reply.encode(&mut out, entry.protocol);
        self.complete(position, out.freeze().into());
    }

    /// Queues an immediate reply behind the replies to all earlier commands. A refusal counts as
    /// that of a write.
    #[inline]
    pub(crate) fn push_reply(&mut self, writer: impl FnOnce(&mut BytesMut)) {
        if self.queue_reply(writer) {
            self.stop_next(Stopped::All);
        }
    }

    /// Like [`Self::push_reply`]. Returns whether the reply is a refusal, and stops nothing.
    #[must_use]
    pub(crate) fn queue_reply(&mut self, writer: impl FnOnce(&mut BytesMut)) -> bool {
        let (errors, audit) = (&self.thread.counters.errors, &mut self.audit);
        let sequence = self.pipeline.sequence_of(self.pipeline.len());
        let mut is_refusal = false;
        let writer = |out: &mut BytesMut| {
            let start = out.len();
            writer(out);
            let reply = out.get(start..).unwrap_or_default();
            errors.observe(reply);
            audit.finish_immediately(sequence, reply);
            is_refusal = is_refusal_frame(reply);
        };
        if self.reply_mode.drops_next() {
            writer(&mut BytesMut::new());
        } else if self.pipeline.is_empty() {
            self.connection.output.write(writer);
        } else {
            let mut reply = BytesMut::new();
            writer(&mut reply);
            self.pipeline.push_reply(self.session.protocol(), reply.freeze().into());
        }
        is_refusal
    }

    /// Queues an invalidation behind the pending replies.
    pub(crate) fn push_invalidation(&mut self, message: &Rope) {
        self.pipeline.push_invalidation(message, &mut self.connection.output);
    }

    /// Writes as much output as the socket accepts.
    pub(crate) fn flush(&mut self, cx: &mut Context<'_>) {
        self.connection.flush(self.pipeline.is_empty(), &self.thread.counters, cx);
        // A deliberately planted bug, which checks that the tests detect it.
        if self.connection.write_failed() && planted::is(Bug::CloseDropsCommands) {
            self.close();
        }
    }

    /// Disconnects the client, and drops its commands and replies.
    pub(crate) fn close(&mut self) {
        self.accounting().close();
        self.audit.abandon();
    }

    /// Whether the requests in flight should no longer start. In particular, a blocking command
    /// must pop nothing for a client that has left.
    pub(crate) fn has_abandoned_requests(&mut self) -> bool {
        let blocking = self.pipeline.blocking_command(0).filter(|_| !self.connection.is_open());
        self.connection.refusal().is_some()
            || blocking.is_some_and(|it| it.may_be_withdrawn(self.thread.now()))
    }

    /// Whether the last reply has been written and no further command can arrive.
    pub(crate) fn is_finished(&self) -> bool {
        !self.connection.is_open()
            && !self.retry.is_stalled()
            && !self.memory.is_waiting()
            && self.pipeline.is_empty()
            && self.connection.is_flushed()
    }

    /// Whether the replies to all received commands have been written, and no transaction is open.
    pub(crate) fn is_idle(&self) -> bool {
        let is_in_transaction = self.session.is_watching() || self.session.is_in_multi();
        self.pipeline.is_empty() && self.connection.is_idle() && !is_in_transaction
    }

    /// Whether the client is stalled and has nothing in flight.
    pub(crate) fn may_retry(&self) -> bool {
        self.retry.is_stalled() && self.in_flight.count() == 0
    }
}
