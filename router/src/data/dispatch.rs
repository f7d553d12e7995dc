//! Shell. Accepts a client's commands: executes them locally, or plans them and queues their work.
//! A client is *stalled* while it has a command that must be sent or finish before any new one.

use std::rc::Rc;

use planted::Bug;
use renaming::Request;
use resp::commands::{CommandSpec, Id, Kind, Rights, Spread, lookup};
use resp::redis::{Blocking, DATABASES, Reply, Transaction, is_answered_by_router, is_json_name};
use resp::{Command, Decoded, Protocol, Value, encode};
use ring::{KeyHash, Point};
use router_protocol::{MARKER_DATABASE, RequestContext};
use shell::rng::{OsRng, Rng as _};
use tokio::time::Instant;

use self::plan::Planner;
use self::scripts::ScriptResolver;
use self::send::SendResult;
use crate::PipelineOrder;
use crate::commands::blocking::BlockingCommand;
use crate::commands::merge::KEY_BYTES;
use crate::commands::queued_answers::QueuedAnswers;
use crate::commands::request::ClientRequest;
use crate::commands::route::{Route, route};
use crate::commands::tracking::invalidation;
use crate::data::client::{
    Action, Client, ClientState, CommandAdmission, Order, PipelineEntry, Scope, Stopped, Timing,
    Work, needs_admission,
};
use crate::data::thread::Thread;
use crate::data::worker::Worker;

mod diagnostics;
mod documents;
mod fallback;
mod local;
mod login;
mod marked_read;
mod order;
mod plan;
mod pubsub;
mod refusal;
mod reopening;
mod scripts;
mod send;
mod spanning;
mod tracking;
mod transaction;

pub(crate) use spanning::deliver;

const RIGHTS_CHANGED: &str =
    "TRYAGAIN the user's rights have changed; the command was not applied; try again";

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
            if !self.retry.is_collecting() {
                break;
            }
            self.retry.stop_collecting();
        }
        self.connection.awaits_exec = self.connection.awaits_exec && self.may_hold_back_output();
    }

    #[inline]
    fn accept_input(&mut self, ctx: &DispatchContext) {
        while !self.connection.is_closed()
            && self.retry_waiting(ctx)
            && (!self.is_full() || self.accounting().widen_pipeline())
        {
            match self.connection.decode(self.thread.allowance.get()) {
                Ok(None) => {
                    let wanted = self.connection.wanted_bytes(self.thread.allowance.get());
                    if !wanted.is_some_and(|n_bytes| self.accounting().grow_input(n_bytes)) {
                        break;
                    }
                }
                Ok(Some(Decoded::Command(command)))
                    if needs_admission(&command, &self.session, &self.connection) =>
                {
                    match self.accounting().admit(command) {
                        CommandAdmission::Granted(command) => self.accept(command, ctx),
                        CommandAdmission::Denied if self.memory.delays_request() => break,
                        CommandAdmission::Denied => {}
                        CommandAdmission::TooLarge(error) => {
                            self.push_reply(|out| encode::error(out, &error));
                        }
                    }
                    self.accounting().finish_request();
                }
                Ok(Some(Decoded::Command(command))) => self.accept(command, ctx),
                Ok(Some(Decoded::Rejected(refusal))) => {
                    self.session.reject_command();
                    self.audit_if_aborted();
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
        self.routing.bypass_refusals();
        let (hash, [key, _]) = (self.key_hash(), request.keys());
        let (frame, point) = (request.command().into_raw(), hash.point(key));
        let work = Work::one(frame, point, true, Scope::Key);
        self.enqueue(None, hash.database, 0, work, ctx);
    }

    #[inline]
    pub(crate) fn accept(&mut self, command: Command, ctx: &DispatchContext) {
        if self.tracking.is_some() {
            self.accept_tracked(command, ctx);
        } else {
            self.dispatch(command, ctx);
        }
    }

    /// Accepts a tracking client's command. The invalidation for its own write follows the reply
    /// at once, because client libraries rely on that to read their own writes.
    #[cold]
    fn accept_tracked(&mut self, command: Command, ctx: &DispatchContext) {
        let track = |current| tracking::track(current, &self.session, &command, ctx.worker);
        let outdated = self.tracking.as_deref_mut().map(track).unwrap_or_default();
        self.dispatch(command, ctx);
        if !outdated.is_empty() {
            self.push_invalidation(&invalidation(Some(&outdated), Protocol::Resp3).into());
        }
    }

    fn dispatch(&mut self, command: Command, ctx: &DispatchContext) {
        // The router polls the markers, which must not look like traffic.
        self.thread.counters.commands.add(usize::from(self.session.database() != MARKER_DATABASE));
        ctx.worker.monitors.observe(&self.session, &command);
        if is_json_name(command.name()) && self.intercept_json(&command, ctx)
            || self.session.is_restricted() && self.intercept(&command, ctx)
        {
            return;
        }
        let (len, hash) = (command.raw().len(), self.key_hash());
        let route = route_command(&self.thread, &command, self.session.rights(), hash);
        if !matches!(route, Route::One { .. }) || self.audit.covers_writes {
            self.audit_route(&route, &command);
        }
        let (id, work) = match route {
            Route::Local(spec) if spec.kind == Kind::PubSub => {
                return self.accept_pubsub(spec, command, ctx);
            }
            Route::Local(spec)
                if !matches!(spec.id, Id::Script | Id::Function) || is_kill(&command) =>
            {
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
                (spec.id, Work::one(command.into_raw(), point, writes, scope))
            }
            Route::Spanning(spec) if !spec.is_script() => {
                match planner(&self.thread, hash).spanning(ClientRequest::Command(command)) {
                    Ok(work) => (spec.id, work),
                    Err(error) => return self.push_reply(|out| encode::error(out, &error)),
                }
            }
            route @ (Route::Local(spec) | Route::One { spec, .. } | Route::Spanning(spec)) => {
                let request = ClientRequest::Command(command);
                return self.accept_script_request(spec.id, request, Some(route), ctx);
            }
            Route::Gather(spec) => {
                (spec.id, planner(&self.thread, hash).gather(spec, command, &ctx.worker.table()))
            }
            Route::Walk(id @ (Id::FlushAll | Id::FlushDb), _)
                if let Some(reply) = self.plan_reopening(id, &command, ctx) =>
            {
                (id, Work::task(Action::Deferred(reply)))
            }
            Route::Walk(id, walk) => (id, Work::Walk(walk)),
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
            Some(reply) => {
                if self.audit.covers_writes && self.session.is_in_multi() {
                    self.audit_queued(command);
                }
                self.reply_with(&reply, false);
            }
            None => return false,
        }
        true
    }

    fn accept_exec(&mut self, mut transaction: Transaction, ctx: &DispatchContext) {
        if self.audit.covers_writes {
            self.audit_transaction();
        }
        let selected = transaction.selected().filter(|it| *it != self.session.database());
        let mut needs_answers = false;
        for command in &transaction.commands {
            let Some(spec) = lookup(command.name()) else { continue };
            self.thread.counters.calls.record_untimed(spec.id);
            needs_answers |= is_answered_by_router(spec, command);
        }
        transaction.simplify(self.session.database());
        if selected.is_some() {
            // It must not be sent before it has been marked below.
            self.retry.start_collecting();
        }
        let sequence = self.pipeline.sequence_of(self.pipeline.len());
        if needs_answers {
            // SCRIPT is answered once its scripts have been looked up.
            let mut answers = QueuedAnswers::default();
            let answered = answers.answer(
                &mut transaction.commands,
                |id| id != Id::Script,
                |spec, command| self.execute_immediately(spec, command, ctx),
            );
            if let Err(reply) = answered {
                return self.reply_with(&reply, false);
            }
            if !answers.is_empty() || transaction.commands.iter().any(|it| it.name_is("SCRIPT")) {
                self.answers.insert(sequence, answers);
            }
        }
        self.accept_script_request(Id::Exec, ClientRequest::Transaction(transaction), None, ctx);
        if needs_answers && let Some(answers) = self.answers.get(&sequence) {
            let position = self.pipeline.position_of(sequence);
            self.pipeline.resize_partial(position, 0, answers.n_bytes());
        }
        self.connection.awaits_exec = self.retry.is_collecting() || self.in_flight.count() > 0;
        if let Some(database) = selected {
            self.pipeline.select_after(sequence, database);
            self.retry.stop_collecting();
        }
    }

    /// Accepts a request that may refer to scripts, and first looks up any that are not cached.
    /// `route` is that of a single command.
    fn accept_script_request(
        &mut self,
        id: Id,
        mut request: ClientRequest,
        route: Option<Route>,
        ctx: &DispatchContext,
    ) {
        let position = self.pipeline.len();
        let mut len = request.n_bytes();
        if let Some(rules) = self.session.rights().script_rules() {
            len += request.attach_rules(rules);
        }
        match self.script_resolver(position).look_up_or_plan(request, route) {
            Ok((database, work)) => self.enqueue(Some(id), database, len, work, ctx),
            Err(reply) => {
                self.answers.remove(&self.pipeline.sequence_of(position));
                self.reply_with(&reply, false);
            }
        }
    }

    /// If the lookup at this position has finished, replaces it with the original command or
    /// that command's reply, and returns true.
    pub(crate) fn continue_after_lookup(&mut self, position: usize) -> bool {
        let lookup = self.pipeline.entry(position).and_then(PipelineEntry::take_lookup);
        let Some((gather, then)) = lookup else { return false };
        let had_rules = self.pipeline.entry(position).map(|entry| entry.context.has_script_rules);
        let planned = match gather {
            // The request would run with neither the former role nor the new rules.
            _ if had_rules != Some(self.session.rights().script_rules().is_some()) => {
                Err(Reply::Error(RIGHTS_CHANGED.into()))
            }
            Some(gather) => match gather.finish(&mut self.session) {
                Value::Error(error) if then.needs_lookup(self.connection.is_pipelining()) => {
                    Err(Reply::Error(String::from_utf8_lossy(&error).into_owned().into()))
                }
                replies => {
                    self.thread.scripts.cache_fetched(replies);
                    self.script_resolver(position).plan(then, None)
                }
            },
            None => self.script_resolver(position).plan_after_task(then),
        };
        match planned {
            Ok((database, work)) => self.pipeline.replace_work(position, database, work),
            Err(reply) => self.complete_with(position, &reply),
        }
        true
    }

    fn accept_pubsub(&mut self, spec: &CommandSpec, command: Command, ctx: &DispatchContext) {
        let len = command.raw().len();
        let is_stream = self.connection.is_stream();
        match pubsub::plan(spec, command, is_stream, &mut self.accounting()) {
            // Channels belong to no database.
            Ok(work) => self.enqueue(Some(spec.id), 0, len, work, ctx),
            Err(reply) => self.reply_with(&reply, false),
        }
    }

    /// Ends the subscriptions, the tracking and the wait of `client`, which is this client.
    pub(crate) fn unregister(&mut self, client: &Rc<Client>, worker: &Worker) {
        pubsub::unsubscribe_all(&mut self.session, worker);
        self.set_tracking(None, client, worker);
        self.stop_waiting(worker);
        self.user_permit = None;
    }

    /// Answers a command that may not run with an error.
    #[cold]
    fn reject(&mut self, command: &Command, error: &str) {
        let spec = lookup(command.name()).filter(|spec| spec.kind != Kind::Internal);
        if let Some(spec) = spec {
            self.thread.counters.calls.record_rejection(spec.id);
            self.audit_rejection(spec, command);
        }
        self.audit_if_aborted();
        if self.queue_reply(|out| encode::error(out, error)) {
            // In a transaction, it also fails the writes.
            let is_read =
                spec.is_some_and(|it| it.kind == Kind::Read) && !self.session.is_in_multi();
            let commands = std::slice::from_ref(command);
            self.stop_next(if is_read { Stopped::behind_read(commands) } else { Stopped::All });
        }
    }

    /// A resolver for the request that is, or will be, at this position in the pipeline.
    fn script_resolver(&mut self, position: usize) -> ScriptResolver<'_> {
        let hash = self.key_hash();
        let answers = self.answers.get_mut(&self.pipeline.sequence_of(position));
        ScriptResolver::new(&self.thread, self.session.rights(), hash, answers)
    }

    /// The hash function for the keys of the next command.
    fn key_hash(&self) -> KeyHash {
        self.routing.key_hash(self.session.database())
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
        self.activity.record_command(Some(command));
    }

    /// Appends work to the pipeline and tries to send it. Its latency counts for `command`.
    fn enqueue(
        &mut self,
        command: Option<Id>,
        database: u8,
        mut len: usize,
        work: Work,
        ctx: &DispatchContext,
    ) {
        if let Work::One { frame, point, pinned, .. } = &work {
            if ctx.worker.transactions.is_queued(*point) {
                self.retry.start_collecting();
            }
            // A script counts in full, because the entry keeps it alive and may have to send it.
            len = frame.len() + pinned.as_ref().map_or(0, |source| source.text.len());
        } else if let Work::Gather(gather) = &work {
            // The parts are copies.
            len = 2 * len + gather.unsent().len() * KEY_BYTES;
        } else if let Work::Spanning(spanning) = &work {
            len = spanning.memory_bytes();
            self.retry.start_collecting();
        }
        let tracking = self.tracking.as_deref();
        let context = RequestContext {
            database,
            user: self.session.user_id(),
            client: self.session.id(),
            role: Some(scripts::role_of(self.session.rights())),
            databases: self.thread.databases_of(&self.session),
            is_no_touch: command.is_some_and(|id| self.session.is_no_touch(id)),
            is_no_loop: tracking.is_some_and(|tracking| tracking.is_no_loop),
            is_tracked: tracking.is_some_and(|tracking| tracking.is_caching),
            is_bulk: self.connection.is_pipeline(),
            has_script_rules: self.session.rights().script_rules().is_some(),
        };
        // Commands in the reserved databases are the cluster's own, not its clients'.
        let is_clients = self.session.database() < DATABASES;
        if is_clients {
            self.thread.user_meter.count_command(context.user, &self.thread.counters.users);
        }
        let command = command.filter(|_| is_clients);
        let read_at_micros = self.thread.stall_clock.elapsed_micros();
        let timing = Timing { command, read_at_micros, execution_micros: 0 };
        self.pipeline.push(self.session.protocol(), context, len, work, timing);
        self.activity.record_command(command);
        self.apply_modes();
        if self.retry.is_collecting() {
            self.collect(self.pipeline.len() - 1, ctx);
        } else if let SendResult::Stalled | SendResult::Advanced =
            self.try_send(self.pipeline.len() - 1, ctx)
        {
            self.retry.stall();
        }
    }

    /// Applies the order and the reply mode of the connection to its newest command.
    fn apply_modes(&mut self) {
        let is_internal = self.is_internal();
        let is_pipelined = self.pipeline.len() > 1 || self.connection.has_more_commands();
        let unfinished = self.pipeline.sequences();
        let Some(entry) = self.pipeline.entry(self.pipeline.len() - 1) else { return };
        // Confirmations are messages, not replies.
        entry.drops_reply = self.reply_mode.drops_next()
            && !matches!(entry.work.pending_action(), Some(Action::Subscription(..)));
        let is_bulk = is_internal
            || matches!(entry.timing.command, Some(Id::RingkvInsert | Id::RingkvLoad))
            || self.thread.is_restoring.get()
            || entry.context.is_bulk && self.connection.is_ordered_per_key();
        entry.order = match self.thread.config.options.pipeline_order {
            _ if is_bulk => Order::Bulk,
            PipelineOrder::Strict if !planted::is(Bug::StrictPipelineFansOut) => Order::Strict,
            PipelineOrder::Strict | PipelineOrder::PerKey => Order::PerKey,
        };
        if entry.order != Order::Bulk {
            entry.if_lost = entry.halt_if_lost();
            let is_unanswered = entry.drops_reply || self.connection.is_halted_or_stopped();
            self.connection.has_pipelined |= is_pipelined || is_unanswered;
        }
        self.connection.heed_refusals(entry, unfinished);
        if is_pipelined && entry.is_ordered() {
            self.retry.start_collecting();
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

/// Whether a SCRIPT or FUNCTION command is KILL, which must not wait for a shard's data thread.
fn is_kill(command: &Command) -> bool {
    command.len() == 2 && command.arg_is(1, "KILL")
}

#[inline]
fn route_command(thread: &Thread, command: &Command, rights: &Rights, hash: KeyHash) -> Route {
    route(command, rights, hash, || Point(OsRng.next_u128()), thread.config.keys_reply_bytes_max)
}

/// A planner with the thread's current settings.
fn planner(thread: &Thread, hash: KeyHash) -> Planner {
    Planner {
        hash,
        split_multi_key: thread.config.options.split_multi_key,
        is_restoring: thread.is_restoring.get(),
    }
}
