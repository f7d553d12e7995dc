//! Shell. Dispatches a client's commands in order: executes them locally or sends them to shards.
//! A client is *stalled* while it has a command that must be sent or finish before any new one.

use std::rc::Rc;

use bytes::Bytes;
use planted::Bug;
use renaming::Request;
use resp::commands::{CommandSpec, Id, Kind, Spread, lookup};
use resp::redis::{Blocking, DATABASES, RESTORING, Reply, Transaction};
use resp::{Command, Decoded, encode};
use ring::{KeyHash, Point};
use shard_api::router_protocol::{MARKER_DATABASE, in_database_from};
use shell::rng::{OsRng, Rng as _};
use tokio::time::Instant;

use crate::commands::blocking::BlockingCommand;
use crate::commands::merge::KEY_BYTES;
use crate::commands::request::ClientRequest;
use crate::commands::route::{Route, route};
use crate::data::client::{Client, ClientState, Scope, Timing, Work, tag_with_database};
use crate::data::worker::Worker;
use crate::routing::wait_reason::WaitReason;

mod blocking;
mod diagnostics;
mod local;
mod plan;
mod pubsub;
mod send;
mod spanning;
mod tracking;
mod transaction;

pub(crate) use spanning::deliver;

const ONE_DATABASE: &str = "ERR only database 0 is available until every shard has been upgraded";

/// The arguments that stay the same while a batch of one client's commands is dispatched.
pub(crate) struct DispatchContext<'a> {
    pub(crate) client: &'a Rc<Client>,
    pub(crate) worker: &'a Rc<Worker>,
    pub(crate) now: Instant,
}

impl ClientState {
    /// Sends everything that can be sent now.
    pub(crate) fn pump(&mut self, ctx: &DispatchContext) {
        self.memory.start_round();
        loop {
            self.accept_input(ctx);
            if !std::mem::take(&mut self.is_collecting) {
                break;
            }
            // A stalled client sends its waiting commands first.
            self.retry.stall();
        }
        self.connection.awaits_exec = self.connection.awaits_exec && self.may_hold_back_output();
    }

    #[inline]
    fn accept_input(&mut self, ctx: &DispatchContext) {
        while !self.connection.is_closed()
            && self.retry_waiting(ctx)
            && (!self.is_full() || self.widen_pipeline())
        {
            match self.connection.decode(self.thread.allowance.get()) {
                Ok(None) if self.grow_input() => {}
                Ok(None) => break,
                Ok(Some(Decoded::Command(command))) if self.needs_admission(&command) => {
                    match self.admit(command) {
                        Some(command) => self.accept(command, ctx),
                        None if self.memory.delays_request() => break,
                        None => {}
                    }
                    self.finish_request();
                }
                Ok(Some(Decoded::Command(command))) => self.accept(command, ctx),
                Ok(Some(Decoded::Rejected(refusal))) => {
                    self.session.reject_command();
                    self.push_reply(|out| refusal.encode(out));
                }
                Err(error) => {
                    self.push_reply(|out| error.encode(out));
                    self.connection.discard_input();
                    break;
                }
            }
        }
    }

    /// Queues one step of a rename, which may overtake the commands that wait for that rename.
    pub(crate) fn accept_step(&mut self, request: &Request, ctx: &DispatchContext) {
        self.bypasses_refusals = true;
        let (hash, [key, _]) = (self.key_hash(), request.keys());
        let (frame, point) = (request.command().into_raw(), hash.point(key));
        let work = Work::One { frame, point, writes: true, scope: Scope::Key, sent: false };
        self.enqueue(None, hash.database, 0, work, ctx);
    }

    /// Resends waiting commands if a retry is due. Returns whether new commands may be sent.
    fn retry_waiting(&mut self, ctx: &DispatchContext) -> bool {
        let routing_changed = self.generation != self.thread.routing_generation();
        if (self.retry.is_stalled() || routing_changed) && self.in_flight.count() > 0 {
            self.retry.stall();
            return false;
        }
        self.generation = self.thread.routing_generation();
        if routing_changed {
            self.retry.reset_backoff();
            let hash = self.thread.key_hash.get();
            if std::mem::replace(&mut self.key_hash, hash) != hash {
                self.pipeline.rehash(hash);
            }
        }
        if !self.retry.is_stalled() {
            return true;
        }
        // A blocking command keeps its own schedule, and also reacts to other events.
        let is_due = self.retry.retry_at().is_none_or(|at| at <= ctx.now)
            || self.waiter.is_some()
            || self.memory.delays_repeat();
        if !is_due && !routing_changed {
            return false;
        }
        self.in_flight.repeated_keys.clear();
        let mut position = 0;
        while position < self.pipeline.len() {
            match self.try_send(position, ctx) {
                SendResult::Sent => position += 1,
                // Completing a command may have shifted the queue, so start over.
                SendResult::Advanced => position = 0,
                SendResult::Stalled => return false,
            }
        }
        self.stop_waiting(ctx.worker);
        self.retry.resume();
        true
    }

    /// Sends the unsent parts of the command at this position, if ordering allows it. Fails the
    /// command instead if it has waited too long, or if the cluster is being restored.
    fn try_send(&mut self, position: usize, ctx: &DispatchContext) -> SendResult {
        let Some(entry) = self.pipeline.entry(position) else { return SendResult::Sent };
        if let Work::Gather(gather) = &entry.work
            && gather.is_atomic()
            && gather.in_flight() == 0
            // A dropped read has a place in the queue for memory, which only `repeat` gives up.
            && entry.wait.as_ref().is_none_or(|wait| wait.dropped_bytes == 0)
            && !ctx.worker.has_one_owner(gather.points())
        {
            entry.widen(None);
        }
        let needs_transaction =
            entry.needs_transaction(self.key_hash, |it| ctx.worker.transactions.is_queued(it));
        let is_exclusive = needs_transaction || entry.is_exclusive();
        // An exclusive command runs alone, so it stalls later commands even after it is sent.
        let once_sent = if is_exclusive { SendResult::Stalled } else { SendResult::Sent };
        if !entry.has_unsent_parts() {
            return once_sent;
        }
        if let Work::Blocking(_) = entry.work {
            return self.step_blocking(position, ctx);
        }
        if let Some(n_bytes @ 1..) = entry.wait.as_ref().map(|wait| wait.dropped_bytes) {
            return self.repeat(position, n_bytes, ctx);
        }
        // Checking here also covers a command that arrived before the first routing table. The
        // restore itself writes through `POST /pipeline`, and its libraries go beside the markers.
        let error = if self.thread.is_restoring.get()
            && !self.connection.is_pipeline()
            && entry.database != MARKER_DATABASE
            && !matches!(entry.work, Work::Deferred(_))
        {
            Some(RESTORING.to_owned())
        } else if let Some(wait) = &entry.wait
            && wait.since + entry.timeout(self.thread.retry_timeout()) <= ctx.now
        {
            Some(wait.reason.error(ctx.now - wait.since))
        } else {
            None
        };
        if let Some(error) = error {
            return self.give_up(position, error);
        }
        let is_subscription = matches!(entry.work, Work::Subscription(..));
        let may_publish = matches!(entry.work, Work::One { scope, .. } if scope != Scope::Key);
        if self.in_flight.count() > 0
            && (is_exclusive
                || entry.has_conflict(&self.in_flight)
                || may_publish && self.pipeline.delays_publishing(position))
        {
            return SendResult::Stalled;
        }
        let sent = if needs_transaction {
            self.start_run(position, ctx)
        } else if is_subscription {
            self.change_subscriptions(position, ctx)
        } else {
            self.send(position, ctx).map(|()| once_sent)
        };
        sent.unwrap_or_else(|reason| self.postpone(position, reason, ctx))
    }

    /// Schedules another attempt to send the command at this position.
    fn postpone(&mut self, position: usize, why: WaitReason, ctx: &DispatchContext) -> SendResult {
        if why == WaitReason::Locked {
            self.retry.wait_for_lock(ctx.now);
        } else {
            self.retry.not_sent(ctx.now);
        }
        if let Some(entry) = self.pipeline.entry(position) {
            entry.record_wait(why, ctx.now);
        }
        SendResult::Stalled
    }

    /// Fails the unsent parts of the command at this position.
    #[cold]
    fn give_up(&mut self, position: usize, error: String) -> SendResult {
        let Some(entry) = self.pipeline.entry(position) else { return SendResult::Sent };
        let failed = entry.fail(error, &mut self.session);
        self.retry.reset_backoff();
        if self.connection.write_failed() && failed.is_some() {
            // The client is gone, and each of its remaining commands could wait just as long.
            self.connection.discard_input();
        }
        match failed {
            Some(reply) => self.complete(position, reply),
            None if self.continue_after_lookup(position) => {}
            None => return SendResult::Sent,
        }
        SendResult::Advanced
    }

    /// Sends a read again once there is room for its reply of `n_bytes`, which was dropped.
    fn repeat(&mut self, position: usize, n_bytes: usize, ctx: &DispatchContext) -> SendResult {
        if self.connection.write_failed()
            && !self.memory.delays_repeat()
            && self.pipeline.entry(position).is_some_and(|it| matches!(it.work, Work::One { .. }))
        {
            // The client has gone.
            self.complete(position, Bytes::new().into());
            return SendResult::Advanced;
        }
        if !self.admit_repeat(position, n_bytes, ctx.now) {
            return SendResult::Stalled;
        }
        // Waiting for memory does not count toward the timeout.
        if let Some(wait) = self.pipeline.entry(position).and_then(|entry| entry.wait.as_mut()) {
            wait.dropped_bytes = 0;
            wait.since = ctx.now;
        }
        self.try_send(position, ctx)
    }

    #[inline]
    pub(crate) fn accept(&mut self, command: Command, ctx: &DispatchContext) {
        if self.tracking.is_some() {
            self.accept_tracked(command, ctx);
        } else {
            self.dispatch(command, ctx);
        }
    }

    fn dispatch(&mut self, command: Command, ctx: &DispatchContext) {
        // The router polls the markers, which must not look like traffic.
        self.thread.counters.commands.add(usize::from(self.session.database() != MARKER_DATABASE));
        ctx.worker.monitors.observe(&self.session, &command);
        if self.session.is_restricted() && self.intercept(&command, ctx) {
            return;
        }
        let (len, hash) = (command.raw().len(), self.key_hash());
        let needs_databases =
            |spec: &CommandSpec| matches!(spec.id, Id::Select | Id::Move | Id::Copy);
        let (id, work) = match self.route(&command) {
            Route::Local(spec) | Route::One { spec, .. }
                if needs_databases(spec)
                    && !self.thread.supports_databases.get()
                    && !command.arg_is(1, "0") =>
            {
                return self.push_reply(|out| encode::error(out, ONE_DATABASE));
            }
            Route::Local(spec) if spec.kind == Kind::PubSub => {
                return self.accept_pubsub(spec, command, ctx);
            }
            Route::Local(spec) if !matches!(spec.id, Id::Script | Id::Function) => {
                return self.execute_locally(spec, &command, ctx);
            }
            Route::Refuse(error) => return self.reject(&command, &error),
            Route::Unlisted => return self.handle_unlisted(&command),
            // Over HTTP, a blocking command is a single attempt, as inside MULTI.
            Route::One { spec, .. } | Route::Spanning(spec)
                if spec.spread == Spread::Together
                    && let Some(blocking) = Blocking::of(spec.id, &command)
                    && self.connection.is_stream() =>
            {
                let blocking =
                    BlockingCommand::new(spec, &command, hash, blocking.timeout, ctx.now);
                // Its latency is not recorded, because it is mostly waiting.
                let work = Work::Blocking(Box::new(blocking));
                return self.enqueue_untimed(spec.id, hash.database, len, work, ctx);
            }
            Route::One { point, writes, spec } if !spec.is_script() => {
                let is_multi_key = spec.spread == Spread::Together || spec.id == Id::Move;
                let scope = if is_multi_key { Scope::Slot } else { Scope::Key };
                (
                    spec.id,
                    Work::One { frame: command.into_raw(), point, writes, scope, sent: false },
                )
            }
            Route::Spanning(spec) if !spec.is_script() => {
                match self.plan_spanning(ClientRequest::Command(command)) {
                    Ok(work) => (spec.id, work),
                    Err(error) => return self.push_reply(|out| encode::error(out, &error)),
                }
            }
            route @ (Route::Local(spec) | Route::One { spec, .. } | Route::Spanning(spec)) => {
                let request = ClientRequest::Command(command);
                return self.accept_script_request(spec.id, request, Some(route), ctx);
            }
            Route::Gather(spec) => (spec.id, self.plan_gather(spec, command, ctx.worker)),
            Route::Walk(id, mut walk) => {
                if !self.thread.supports_databases.get() {
                    walk.restrict_to_one_database();
                }
                (id, Work::Walk(walk))
            }
        };
        self.enqueue(Some(id), hash.database, len, work, ctx);
    }

    /// Handles the command of a restricted session. Returns false if it is routed as usual.
    fn intercept(&mut self, command: &Command, ctx: &DispatchContext) -> bool {
        if let Some(transaction) = self.session.end_transaction(command) {
            self.accept_exec(transaction, ctx);
            return true;
        }
        match self.session.intercept(command) {
            Some(Reply::Error(error)) => self.reject(command, &error),
            Some(reply) => self.reply_with(&reply, false),
            None => return false,
        }
        true
    }

    fn accept_exec(&mut self, transaction: Transaction, ctx: &DispatchContext) {
        let is_pubsub = |it: &Command| lookup(it.name()).is_some_and(|it| it.kind == Kind::PubSub);
        if let Err(reply) = self.check_messaging(ctx.worker)
            && transaction.commands.iter().any(is_pubsub)
        {
            return self.reply_with(&reply, false);
        }
        for spec in transaction.commands.iter().filter_map(|command| lookup(command.name())) {
            self.thread.counters.calls.record_untimed(spec.id);
        }
        self.accept_script_request(Id::Exec, ClientRequest::Transaction(transaction), None, ctx);
        self.connection.awaits_exec = self.is_collecting || self.in_flight.count() > 0;
    }

    /// Answers a command that may not run with an error.
    #[cold]
    fn reject(&mut self, command: &Command, error: &str) {
        if let Some(spec) = lookup(command.name()).filter(|spec| spec.kind != Kind::Internal) {
            self.thread.counters.calls.record_rejection(spec.id);
        }
        self.push_reply(|out| encode::error(out, error));
    }

    fn route(&self, command: &Command) -> Route {
        let max_keys_bytes = self.thread.config.keys_reply_bytes_max;
        let role = self.session.role();
        route(command, role, self.key_hash(), || Point(OsRng.next_u128()), max_keys_bytes)
    }

    /// The hash function for the keys of the next command.
    fn key_hash(&self) -> KeyHash {
        KeyHash { database: self.session.database(), ..self.key_hash }
    }

    /// Like [`Self::enqueue`], but only counts the call.
    fn enqueue_untimed(
        &mut self,
        command: Id,
        database: u8,
        len: usize,
        work: Work,
        ctx: &DispatchContext,
    ) {
        self.thread.counters.calls.record_untimed(command);
        self.enqueue(None, database, len, work, ctx);
        self.activity.last_command = Some(command);
    }

    /// Appends work to the pipeline and tries to send it. Its latency counts for `command`.
    fn enqueue(
        &mut self,
        command: Option<Id>,
        database: u8,
        mut len: usize,
        mut work: Work,
        ctx: &DispatchContext,
    ) {
        if let Work::One { frame, point, writes, .. } = &mut work {
            self.is_collecting |= ctx.worker.transactions.is_queued(*point);
            let is_no_loop = self.tracking.as_ref().is_some_and(|tracking| tracking.is_no_loop);
            if is_no_loop && *writes && !matches!(command, Some(Id::Publish | Id::SPublish)) {
                *frame = in_database_from(frame, database, self.session.id());
            } else {
                tag_with_database(frame, database);
            }
            // Resolving a script may make the frame longer than what the client sent.
            len = frame.len();
        } else if let Work::Gather(gather) = &work {
            // The parts are copies.
            len = 2 * len + gather.unsent().len() * KEY_BYTES;
        } else if let Work::Spanning(spanning) = &work {
            len = spanning.memory_bytes();
            self.is_collecting = true;
        }
        // Commands in the reserved databases are the cluster's own, not its clients'.
        let command = command.filter(|_| self.session.database() < DATABASES);
        let timing = Timing { command, read_at_micros: self.thread.stall_clock.elapsed_micros() };
        self.pipeline.push(self.session.protocol(), database, len, work, timing);
        self.activity.last_command = command;
        if self.reply_mode.drops_next()
            && let Some(entry) = self.pipeline.entry(self.pipeline.len() - 1)
        {
            // Confirmations are messages, not replies.
            entry.drops_reply = !matches!(entry.work, Work::Subscription(..));
        }
        if self.is_collecting {
            self.collect(self.pipeline.len() - 1, ctx);
        } else if let SendResult::Stalled | SendResult::Advanced =
            self.try_send(self.pipeline.len() - 1, ctx)
        {
            self.retry.stall();
        }
    }

    /// Leaves the command at this position unsent, because it may belong to a run.
    fn collect(&mut self, position: usize, ctx: &DispatchContext) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        match entry.work {
            Work::Spanning(_) => {}
            // The meaning of the next command may depend on its reply, as after WATCH.
            _ if entry.is_exclusive() => {
                self.is_collecting = false;
                self.retry.stall();
            }
            _ if planted::is(Bug::PipelinePassesTransaction) => drop(self.send(position, ctx)),
            _ => {}
        }
    }

    /// Queues a reply. If `closes` is set, accepts no further commands from the client.
    fn reply_with(&mut self, reply: &Reply, closes: bool) {
        let protocol = self.session.protocol();
        self.push_reply(|out| reply.encode(out, protocol));
        if closes {
            self.connection.discard_input();
        }
    }
}

/// The result of trying to send one command of a pipeline.
enum SendResult {
    /// The command has nothing left to send.
    Sent,
    /// The command failed or finished its script lookup, so the pipeline has changed.
    Advanced,
    /// The command, or the commands behind it, cannot be sent yet.
    Stalled,
}
