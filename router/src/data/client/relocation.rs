//! Shell. Brings a client to a quiet point, and carries its state to another worker (ADR 4).

use std::mem::{replace, take};
use std::rc::Rc;
use std::time::Duration;

use resp::redis::{Discovery, Session};
use tokio::time::Instant;

pub(crate) use self::departure::Departure;
use super::activity::Activity;
use super::connection::{Connection, Sink};
use super::in_flight::InFlight;
use super::pipeline::Pipeline;
use super::reply_mode::ReplyMode;
use super::{Client, ClientState};
use crate::data::thread::Thread;
use crate::user_clients::UserPermit;

mod departure;

/// What a quiet client consists of. All its other parts are empty, or belong to its worker.
pub(crate) struct MovingClient {
    connection: Connection,
    session: Session,
    user_permit: Option<UserPermit>,
    discovery: Discovery,
    in_flight: InFlight,
    reply_mode: ReplyMode,
    activity: Activity,
    /// Replaces the time in `activity`, because each worker has its own clock.
    idle_time: Duration,
    /// The slow log tells a client's commands apart by their sequence numbers.
    next_sequence: u64,
}

impl ClientState {
    /// Records a read from the socket, and plans a move if the client belongs elsewhere.
    #[inline]
    pub(crate) fn record_input(&mut self, now: Instant) {
        self.activity.record_input(now);
        let is_misplaced = self.thread.destination(self.session.id()).is_some() && !self.listens();
        self.departure.on_input(is_misplaced, now);
    }

    /// Keeps the client from moving for this long.
    pub(crate) fn postpone_move(&mut self, delay: Duration) {
        self.departure = Departure::Postponed(self.thread.now() + delay);
    }

    /// Whether the client is registered with its worker for messages.
    fn listens(&self) -> bool {
        self.session.subscriptions.n_bytes() > 0
            || self.tracking.is_some()
            || self.activity.is_monitor()
    }

    /// Whether nothing but the requests in flight can keep the client from being quiet. Any other
    /// client must be read: to go on, or to notice that it has left.
    fn is_settling(&self) -> bool {
        let connection = &self.connection;
        connection.is_open()
            && !connection.is_halted_or_stopped()
            && (connection.is_flushed() || connection.awaits_exec)
            && !connection.has_partial_request()
            // With the index of its arguments, even a shorter command can be counted until it ends.
            && connection.input_bytes() <= self.thread.allowance.get()
            && !self.session.is_in_multi()
            && !self.session.is_watching()
            // A transaction or another exclusive request stalls its client while it is in flight.
            && (!self.retry.is_stalled() || self.in_flight.count() > 0)
            && !self.memory.is_waiting()
            && self.waiter.is_none()
            && !self.listens()
            && !self.thread.is_draining.get()
    }

    /// Until when the client is not read, so that it becomes quiet.
    #[inline]
    pub(crate) fn pause_for_move(&self, now: Instant) -> Option<Instant> {
        self.departure.pause_end(now).filter(|_| self.is_settling())
    }

    /// Whether the client can move: every command that it has dispatched has its reply on the
    /// socket, and neither its worker nor the memory budget holds anything for it.
    pub(crate) fn is_quiet(&self) -> bool {
        self.pipeline.is_empty()
            && self.in_flight.count() == 0
            && self.connection.is_flushed()
            && !self.memory.is_counted()
            && self.is_settling()
    }

    /// Whether the client can move now, although it has not planned to.
    pub(crate) fn may_be_moved(&self) -> bool {
        self.is_quiet()
            && !matches!(self.departure, Departure::Postponed(until) if self.thread.now() < until)
    }

    /// Takes a quiet client apart. What remains is a closed client, to which the worker may still
    /// have references.
    pub(crate) fn pack(&mut self) -> MovingClient {
        let now = self.thread.now();
        let session = Session::new(self.session.id(), String::new(), String::new(), 0);
        let connection = Connection::new(Sink::Once(None), self.thread.limits_for(&session));
        let moving = MovingClient {
            connection: replace(&mut self.connection, connection),
            session: replace(&mut self.session, session),
            user_permit: self.user_permit.take(),
            discovery: replace(&mut self.discovery, Discovery::new(None)),
            in_flight: take(&mut self.in_flight),
            reply_mode: self.reply_mode,
            idle_time: self.activity.idle_time(now),
            activity: replace(&mut self.activity, Activity::new(now)),
            next_sequence: self.pipeline.sequence_of(0),
        };
        self.close();
        self.departure = Departure::Moved;
        moving
    }
}

impl MovingClient {
    /// Puts the client together on the current thread, under that thread's limits and users.
    pub(crate) fn unpack(mut self, thread: &Rc<Thread>) -> Rc<Client> {
        let now = thread.now();
        self.activity.record_input(now.checked_sub(self.idle_time).unwrap_or(now));
        self.connection.reregister();
        let client = Client::new(Sink::Once(None), thread);
        {
            let state = &mut *client.state.borrow_mut();
            state.connection = self.connection;
            state.session = self.session;
            state.user_permit = self.user_permit;
            state.discovery = self.discovery;
            state.in_flight = self.in_flight;
            state.reply_mode = self.reply_mode;
            state.activity = self.activity;
            state.pipeline = Pipeline::starting_at(self.next_sequence);
            state.departure = Departure::Unplanned;
        }
        // This worker may have applied a change that the other one had yet to see.
        client.update_limits();
        client.apply_users();
        client
    }
}
