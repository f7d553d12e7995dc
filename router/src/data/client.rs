//! Shell. The state of one client: its connection, its pending commands, and their replies.
//!
//! Replies are written in command order. When a command is refused or cannot be sent, the client
//! stalls: it sends nothing new until every request in flight has a reply, and then resends the
//! waiting commands in order, using the newest routing table. It also stalls if the table changes
//! while requests are in flight. Commands on one key therefore stay in order when the key moves to
//! another shard.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use planted::Bug;
use resp::redis::{DATABASES, Reply, SCRIPT_DATABASE, Session, SlowCommand};
use ring::KeyHash;
use shard_api::Users;
use shard_api::router_protocol::MARKER_DATABASE;
use shard_api::router_protocol::attempt::WaiterId;
use shell::budget::{MemoryUsage, Share};
use tokio::time::Instant;

use crate::commands::blocking::Hint;
use crate::data::thread::Thread;
use crate::routing::wait_reason::WaitReason;

mod connection;
mod in_flight;
mod pipeline;
mod retry;
mod slot;
mod submitted;

use connection::Connection;
pub(crate) use connection::Sink;
use in_flight::InFlight;
use pipeline::Pipeline;
use retry::Retry;
pub(crate) use slot::{PipelineSlot, Timing, Work, tag_with_database};
pub(crate) use submitted::{RepliesTooLarge, SubmittedPipeline};

/// Growth of a client's unwritten replies, in bytes, that triggers the next memory check.
const MEMORY_CHECK_BYTES: usize = 1024 * 1024;
/// Output size at which a flush also wakes the client's task, which may have paused because of that
/// output.
const WAKE_OUTPUT_BYTES: usize = 64 * 1024;
/// A subscriber is disconnected if a message arrives while it has more unread bytes than this.
const MAX_SUBSCRIBER_BYTES: usize = 32 << 20;

/// The result of sending a command, or one part of it, to a shard.
#[derive(Debug)]
pub(crate) enum RequestOutcome {
    /// The request completed with this reply.
    Reply(Bytes),
    /// The request is safe to resend, because it was not applied or is read-only.
    Retry(WaitReason),
}

/// A client served by one data thread.
pub(crate) struct Client {
    pub(crate) state: RefCell<ClientState>,
    pub(crate) waker: RefCell<Waker>,
    /// Whether the client is already queued for a flush.
    is_flush_queued: Cell<bool>,
}

/// The state of a client. The methods that send its commands are in [`crate::data::dispatch`].
pub(crate) struct ClientState {
    pub(crate) thread: Rc<Thread>,
    pub(crate) session: Session,
    pub(crate) connection: Connection,
    pub(crate) pipeline: Pipeline,
    pub(crate) in_flight: InFlight,
    pub(crate) retry: Retry,
    /// The generation of the table that routed the commands in flight.
    pub(crate) generation: u64,
    /// The hash function that placed the commands in the pipeline, for database 0.
    pub(crate) key_hash: KeyHash,
    /// Whether this client may send to a range that is refused for other clients. Set for a rename
    /// step, which must not queue behind the commands that are waiting for that rename.
    pub(crate) bypasses_refusals: bool,
    /// Set from the first attempt of a blocking command until its reply.
    pub(crate) waiter: Option<Waiter>,
    /// This client's share of the memory budget for all clients.
    memory_share: Share,
    /// Size of the unwritten replies, in bytes, that triggers the next
    /// [`ClientState::check_memory`].
    check_memory_at: usize,
}

/// Where a blocked client is registered.
pub(crate) struct Waiter {
    pub(crate) id: WaiterId,
    /// The shard of the latest attempt, unless that attempt ended the wait.
    pub(crate) shard: Option<Arc<str>>,
}

/// The client was disconnected because it used too much memory.
pub(crate) struct Disconnected;

impl Client {
    pub(crate) fn new(sink: Sink, thread: &Rc<Thread>) -> Rc<Self> {
        let (peer, local) = sink.addresses();
        let mut session =
            Session::new(thread.next_client_id(), peer, local, thread.clock.unix_ms());
        // Only RESP clients log in here; the HTTP layer authenticates its own clients.
        if matches!(sink, Sink::Stream(_)) && thread.accounts.are_required() {
            session = session.locked();
        }
        if matches!(sink, Sink::Pipeline(_)) {
            session = session.with_reserved_databases(&[SCRIPT_DATABASE, MARKER_DATABASE]);
        }
        let state = ClientState {
            thread: Rc::clone(thread),
            connection: Connection::new(sink, thread.limits_for(&session)),
            session,
            pipeline: Pipeline::default(),
            in_flight: InFlight::default(),
            retry: Retry::default(),
            generation: thread.routing_generation(),
            key_hash: thread.key_hash.get(),
            bypasses_refusals: false,
            waiter: None,
            memory_share: thread.metrics.clients_memory.share(),
            check_memory_at: MEMORY_CHECK_BYTES,
        };
        let waker = RefCell::new(Waker::noop().clone());
        Rc::new(Self { state: RefCell::new(state), waker, is_flush_queued: Cell::new(false) })
    }

    pub(crate) fn wake(&self) {
        self.waker.borrow().wake_by_ref();
    }

    /// Delivers the outcome of a request. Returns true if the caller must queue the client for a
    /// flush.
    pub(crate) fn complete(&self, sequence: u64, part: u32, outcome: RequestOutcome) -> bool {
        let mut state = self.state.borrow_mut();
        let was_full = state.is_full();
        state.in_flight.remove();
        if state.connection.is_closed() {
            return false;
        }
        state.apply_outcome(sequence, part, outcome);
        let has_room = was_full && !state.is_full();
        if state.may_retry() || has_room || state.reply_bytes() > state.check_memory_at {
            self.wake();
        }
        !state.connection.output.is_empty() && !self.is_flush_queued.replace(true)
    }

    /// Queues a published message, or disconnects the client if it reads too slowly.
    pub(crate) fn deliver(&self, message: &Bytes) {
        let state = &mut *self.state.borrow_mut();
        if !state.connection.is_open() {
            return;
        }
        if state.reply_bytes() > MAX_SUBSCRIBER_BYTES {
            let client = state.session.client_address();
            tracing::warn!(client, "disconnected a subscriber that reads its messages too slowly");
            state.thread.counters.clients_disconnected.add(1);
            state.close();
        } else {
            let protocol = state.session.protocol();
            state.pipeline.push_message(protocol, message, &mut state.connection.output);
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

    /// Applies a changed users file. If the client's user was removed, the connection closes after
    /// the replies to the commands that have started.
    pub(crate) fn apply_users(&self, users: &Users) {
        let state = &mut *self.state.borrow_mut();
        let Some(user) = state.session.user() else { return };
        if let Some(role) = state.thread.accounts.role_under(users, user) {
            return state.session.set_role(role);
        }
        let client = state.session.client_address();
        tracing::info!(client, user = &*user.name, "disconnecting a client whose user was removed");
        state.connection.discard_input();
        self.wake();
    }

    /// Adds the command with this sequence number to the slow log.
    #[cold]
    pub(crate) fn record_slow(&self, sequence: u64, duration: Duration) {
        let state = &mut *self.state.borrow_mut();
        if state.session.database() == MARKER_DATABASE {
            return;
        }
        let position = state.pipeline.position_of(sequence);
        let Some(command) = state.pipeline.slot(position).and_then(|slot| slot.command()) else {
            return;
        };
        state.thread.metrics.slow_log.lock().record(SlowCommand {
            id: (state.session.id(), sequence),
            finished_at: Duration::from_millis(state.thread.clock.unix_ms()),
            duration,
            command,
            client: state.session.client_address().to_owned(),
            client_name: state.session.name().clone(),
        });
    }

    /// Writes the replies that are ready. If more requests are in flight, leaves that to the
    /// client's task, so that replies from several shards share one write.
    pub(crate) fn flush(&self) {
        self.is_flush_queued.set(false);
        let mut state = self.state.borrow_mut();
        let waker = self.waker.borrow();
        if state.in_flight.count() > 0 && !state.connection.awaits_exec {
            return waker.wake_by_ref();
        }
        let is_large = state.connection.output.len() >= WAKE_OUTPUT_BYTES;
        state.flush(&mut Context::from_waker(&waker));
        let is_ending = !state.connection.is_open() || state.thread.is_draining.get();
        let is_finished = is_ending && state.pipeline.is_empty();
        if state.connection.is_closed()
            || is_large
            || is_finished
            || state.memory_share.is_counted()
        {
            waker.wake_by_ref();
        }
    }
}

impl ClientState {
    fn apply_outcome(&mut self, sequence: u64, part: u32, outcome: RequestOutcome) {
        let position = self.pipeline.position_of(sequence);
        let Some(slot) = self.pipeline.slot(position) else { return };
        match outcome {
            RequestOutcome::Reply(reply) => {
                let writes = slot.writes();
                let reply = slot.on_reply(part, reply, &mut self.session);
                if let Some(wait) = slot.take_wait_record(reply.is_some()) {
                    self.retry.reset_backoff();
                    if wait.includes_handoff && writes {
                        self.thread.metrics.record_write_pause(wait.last_sent_at - wait.since);
                    }
                }
                if let Some(reply) = reply {
                    if let Some(waiter) = &mut self.waiter {
                        waiter.shard = None;
                    }
                    self.complete(position, reply);
                } else {
                    self.continue_after_lookup(position);
                }
            }
            RequestOutcome::Retry(reason) if let Work::Blocking(blocking) = &mut slot.work => {
                blocking.on_failure(reason);
            }
            RequestOutcome::Retry(reason) => {
                let now = self.thread.now();
                if let Some(reply) = slot.requeue(part, &mut self.session) {
                    return self.complete(position, reply);
                }
                slot.record_wait(reason, now);
                // A command that runs exclusively keeps its client stalled throughout, but must
                // still back off between retries.
                if !self.retry.is_stalled() || slot.is_exclusive() {
                    self.retry.refused(now);
                }
            }
        }
    }

    /// Ends the command at this position with its reply, and records its latency.
    pub(crate) fn complete(&mut self, position: usize, reply: Bytes) {
        if let Some(slot) = self.pipeline.slot(position)
            && let Timing { command: Some(command), read_at_micros } = slot.timing
        {
            let micros = self.thread.stall_clock.elapsed_micros().saturating_sub(read_at_micros);
            self.thread.counters.latencies.record(command, micros);
        }
        if reply.starts_with(b"-") && !self.is_internal() {
            self.thread.counters.errors.observe(&reply);
        }
        self.pipeline.complete(position, reply, &mut self.connection.output);
    }

    /// Whether the commands are the cluster's own, so that no application sees their replies.
    fn is_internal(&self) -> bool {
        self.bypasses_refusals || self.session.database() >= DATABASES
    }

    /// Like [`Self::complete`], but encodes the reply in the command's protocol.
    pub(crate) fn complete_with(&mut self, position: usize, reply: &Reply) {
        let Some(slot) = self.pipeline.slot(position) else { return };
        let mut out = BytesMut::new();
        reply.encode(&mut out, slot.protocol);
        self.complete(position, out.freeze());
    }

    /// Queues an immediate reply behind the replies to all earlier commands.
    pub(crate) fn push_reply(&mut self, writer: impl FnOnce(&mut BytesMut)) {
        let errors = &self.thread.counters.errors;
        let writer = |out: &mut BytesMut| {
            let start = out.len();
            writer(out);
            errors.observe(out.get(start..).unwrap_or_default());
        };
        if self.pipeline.is_empty() {
            return self.connection.output.write(writer);
        }
        let mut reply = BytesMut::new();
        writer(&mut reply);
        self.pipeline.push_reply(self.session.protocol(), reply.freeze());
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
        self.connection.close();
        self.pipeline = Pipeline::default();
    }

    /// Whether the last reply has been written and no further command can arrive.
    pub(crate) fn is_finished(&self) -> bool {
        !self.connection.is_open()
            && !self.retry.is_stalled()
            && self.pipeline.is_empty()
            && self.connection.is_flushed()
    }

    /// Whether the replies to all received commands have been written.
    pub(crate) fn is_idle(&self) -> bool {
        self.pipeline.is_empty() && self.connection.is_idle()
    }

    /// Whether the client is stalled and has nothing in flight.
    pub(crate) fn may_retry(&self) -> bool {
        self.retry.is_stalled() && self.in_flight.count() == 0
    }

    /// Whether a limit keeps the client from accepting another command.
    pub(crate) fn is_full(&self) -> bool {
        let config = &self.thread.config;
        self.pipeline.len() >= config.pipeline_commands_max
            || self.pipeline.command_bytes() >= config.pipeline_bytes_max
            || self.reply_bytes() >= config.output_bytes_pause
    }

    /// Whether newly read input must wait before it is decoded.
    pub(crate) fn is_paused(&self) -> bool {
        self.retry.is_stalled() || self.is_full()
    }

    /// Whether to read from the socket. A backlog of unread replies pauses execution, but the
    /// router still reads ahead, because many clients send a whole pipeline before reading any
    /// reply. It also reads ahead during a blocking command, to notice a disconnection.
    pub(crate) fn may_read(&self) -> bool {
        let may_read_ahead =
            || (self.has_unread_backlog() || self.waiter.is_some()) && !self.is_read_ahead_full();
        self.connection.is_open() && (!self.is_paused() || may_read_ahead())
    }

    /// Reports the client's memory to the shared budget, and disconnects it if that is too much.
    /// Returns the deadline by which the client must read some output, if there is one.
    pub(crate) fn check_memory(
        &mut self,
        now: Instant,
        cx: &Context<'_>,
    ) -> Result<Option<Instant>, Disconnected> {
        let output_bytes_max = self.thread.config.output_bytes_max;
        self.check_memory_at = self.reply_bytes() + MEMORY_CHECK_BYTES;
        let usage = MemoryUsage {
            bytes: self.connection.input().len()
                + self.connection.ahead_bytes()
                + self.connection.submitted_bytes()
                + self.pipeline.command_bytes()
                + self.session.queued_bytes()
                + self.reply_bytes(),
            unread_bytes: self.connection.output.len(),
            must_read: self.has_unread_backlog() && self.is_read_ahead_full(),
        };
        let reason = match self.memory_share.update(usage, || now, cx.waker()) {
            Err(excess) => excess.to_string(),
            Ok(_) if self.reply_bytes() > output_bytes_max => {
                format!("its replies are over the limit of {output_bytes_max} bytes")
            }
            Ok(until) => return Ok(until),
        };
        let client = self.session.client_address();
        tracing::warn!(client, ?usage, reason, "disconnected a client");
        self.thread.counters.clients_disconnected.add(1);
        self.close();
        Err(Disconnected)
    }

    fn has_unread_backlog(&self) -> bool {
        self.connection.output.len() >= self.thread.config.output_bytes_pause
    }

    fn is_read_ahead_full(&self) -> bool {
        self.connection.ahead_bytes() >= self.thread.config.ahead_bytes_max
    }

    /// Bytes of the replies that have not been written.
    fn reply_bytes(&self) -> usize {
        self.connection.output.len() + self.pipeline.reply_bytes()
    }
}
