//! Shell. Starts the commands of a client's pipeline as [`decide`] says, and retries or fails those
//! that cannot be sent.

use std::rc::Rc;

use bytes::Bytes;
use planted::Bug;
use resp::redis::{DATABASES, Namespace, RESTORING, Refusal, Reply};
use ring::Feature;
use tokio::task::spawn_local;

use super::DispatchContext;
use super::refusal::refusal;
use super::send::{SendResult, Sender, complete_later};
use super::spanning::request_of;
use crate::commands::blocking::Step;
use crate::commands::spanning::Spanning;
use crate::data::client::{
    Action, ClientState, Conditions, Decision, Halt, PipelineEntry, Run, Start, Waiter, Work,
    decide,
};
use crate::data::worker::Worker;
use crate::memory::RETRY_DELAY;
use crate::routing::wait_reason::WaitReason;

impl ClientState {
    /// Resends waiting commands if a retry is due. Returns whether new commands may be sent.
    pub(super) fn retry_waiting(&mut self, ctx: &DispatchContext) -> bool {
        let generation = self.thread.routing_generation();
        let routing_changed = self.routing.is_behind(generation);
        if (self.retry.is_stalled() || routing_changed) && self.in_flight.count() > 0 {
            self.retry.stall();
            return false;
        }
        if routing_changed {
            self.retry.reset_backoff();
            let hash = self.thread.key_hash.get();
            if self.routing.update(generation, hash) {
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
        self.in_flight.start_over();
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
    pub(super) fn try_send(&mut self, position: usize, ctx: &DispatchContext) -> SendResult {
        loop {
            let Some(entry) = self.pipeline.entry(position) else { return SendResult::Sent };
            widen_if_scattered(entry, ctx.worker);
            make_atomic(entry, ctx.worker);
            let conditions = Conditions {
                routing: &self.routing,
                version: self.thread.version.get(),
                tries_marks: ctx.worker.thread.marks.borrow().are_due(),
                is_held: |point| ctx.worker.transactions.is_queued(point),
            };
            let result = match decide(&self.pipeline, position, &self.in_flight, &conditions) {
                Decision::Skip => Some(SendResult::Sent),
                Decision::Wait => Some(SendResult::Stalled),
                Decision::Block => Some(self.step_blocking(position, ctx)),
                Decision::Reserve(n_bytes) => self.reserve_reply(position, n_bytes, ctx),
                Decision::Start(start) => Some(self.start(position, start, ctx)),
            };
            if let Some(result) = result {
                return result;
            }
        }
    }

    #[inline]
    fn start(&mut self, position: usize, start: Start, ctx: &DispatchContext) -> SendResult {
        let Some(entry) = self.pipeline.entry(position) else { return SendResult::Sent };
        if let Some(error) = refusal(entry, &mut self.connection, &self.thread, ctx.now) {
            return self.give_up(position, error);
        }
        let sent = match start {
            Start::Pipelined => {
                let traits = entry.traits();
                self.send(position, ctx).map(|()| {
                    self.in_flight.add_traits(traits);
                    SendResult::Sent
                })
            }
            Start::Exclusive => self.send(position, ctx).map(|()| SendResult::Stalled),
            Start::Marked => self.start_marked(position, ctx),
            Start::Task => self.start_task(position, ctx),
            Start::Transaction(run) => self.start_run(run, ctx),
        };
        sent.unwrap_or_else(|reason| self.postpone(position, reason, ctx))
    }

    /// Leaves the command at this position unsent, because it may belong to a run.
    pub(super) fn collect(&mut self, position: usize, ctx: &DispatchContext) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        match entry.work {
            Work::Spanning(_) => {}
            // The meaning of the next command may depend on its reply, as after WATCH.
            _ if entry.is_exclusive() => self.retry.stop_collecting(),
            _ if planted::is(Bug::PipelinePassesTransaction) => drop(self.send(position, ctx)),
            _ => {}
        }
    }

    /// The command at this position, and a sender for it.
    #[inline]
    pub(super) fn sender<'a>(
        &'a mut self,
        position: usize,
        ctx: &'a DispatchContext,
    ) -> Option<(Sender<'a>, &'a mut PipelineEntry)> {
        let sequence = self.pipeline.sequence_of(position);
        let entry = self.pipeline.entry(position)?;
        Some((Sender::new(sequence, &mut self.in_flight, &self.routing, ctx), entry))
    }

    fn send(&mut self, position: usize, ctx: &DispatchContext) -> Result<(), WaitReason> {
        let trust_table = self.retry.trusts_table();
        let Some((sender, entry)) = self.sender(position, ctx) else { return Ok(()) };
        sender.send(entry, trust_table)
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
        let is_exclusive = entry.is_exclusive();
        let failed = entry.fail(error, &mut self.session);
        self.retry.reset_backoff();
        if self.connection.write_failed() && failed.is_some() {
            // The client is gone, and each of its remaining commands could wait just as long.
            self.connection.discard_input();
        }
        match failed {
            Some(reply) => self.complete(position, reply),
            None if self.continue_after_lookup(position) => {}
            None if is_exclusive => return SendResult::Stalled,
            None => return SendResult::Sent,
        }
        SendResult::Advanced
    }

    /// Makes room for the reply of `n_bytes` to a read, which was dropped. Returns `None` if the
    /// read may now be repeated.
    #[cold]
    fn reserve_reply(
        &mut self,
        position: usize,
        n_bytes: usize,
        ctx: &DispatchContext,
    ) -> Option<SendResult> {
        if self.connection.write_failed()
            && !self.memory.delays_repeat()
            && self.pipeline.entry(position).is_some_and(|it| matches!(it.work, Work::One { .. }))
        {
            // The client has gone.
            self.complete(position, Bytes::new().into());
            return Some(SendResult::Advanced);
        }
        if !self.accounting().admit_repeat(position, n_bytes, ctx.now) {
            return Some(SendResult::Stalled);
        }
        // Waiting for memory does not count toward the timeout.
        if let Some(wait) = self.pipeline.entry(position).and_then(|entry| entry.wait.as_mut()) {
            wait.dropped_bytes = 0;
            wait.since = ctx.now;
        }
        None
    }

    /// Starts the task at this position. Nothing is in flight.
    #[cold]
    fn start_task(
        &mut self,
        position: usize,
        ctx: &DispatchContext,
    ) -> Result<SendResult, WaitReason> {
        let worker = Rc::clone(ctx.worker);
        let sequence = self.pipeline.sequence_of(position);
        let Some(entry) = self.pipeline.entry(position) else { return Ok(SendResult::Sent) };
        if let Some(Action::Subscription(..)) = entry.work.pending_action()
            && !worker.knows_shards()
        {
            return Err(WaitReason::Unowned(None));
        }
        let Work::Task(task) = &mut entry.work else { return Ok(SendResult::Sent) };
        let Some(action) = task.start() else { return Ok(SendResult::Stalled) };
        let mut sender = Sender::new(sequence, &mut self.in_flight, &self.routing, ctx);
        match action {
            Action::Rename(command) => {
                (worker.spawn_rename)(
                    command,
                    entry.context.database,
                    sender.start_request(0),
                    worker,
                );
            }
            Action::Function(command) => {
                (worker.spawn_catalog_task)(
                    Some((command, entry.context)),
                    sender.start_request(0),
                    worker,
                );
            }
            Action::RefreshCatalog => {
                (worker.spawn_catalog_task)(None, sender.start_request(0), worker);
            }
            Action::Deferred(reply) => {
                spawn_local(complete_later(reply, sender.start_request(0)));
                if !task.is_preparatory() {
                    self.pipeline.hold_messages_behind(position);
                }
            }
            Action::Subscription(id, command) => {
                let namespace = Namespace::of(self.thread.databases_of(&self.session));
                let change =
                    self.session.subscriptions.execute(id, &command, entry.protocol, namespace);
                match change.map_err(|error| Reply::Error(error.into())) {
                    Ok(change) if !change.topics.is_empty() => {
                        worker.messaging.change(self.session.id(), change, sender.start_request(0));
                        self.pipeline.hold_messages_behind(position);
                        return Ok(SendResult::Stalled);
                    }
                    Ok(change) => self.complete(position, change.reply.into()),
                    Err(reply) => self.complete_with(position, &reply),
                }
                return Ok(SendResult::Advanced);
            }
        }
        Ok(SendResult::Stalled)
    }

    /// Starts a run. Nothing is in flight.
    fn start_run(&mut self, run: Run, ctx: &DispatchContext) -> Result<SendResult, WaitReason> {
        if !ctx.worker.knows_shards() {
            return Err(WaitReason::Unowned(None));
        }
        // The replies of a transaction cannot wait in a shard until there is memory for them.
        let must_read = self.buffers().has_unread_backlog();
        self.retry.pause_until(must_read.then(|| ctx.now + RETRY_DELAY));
        if must_read {
            return Ok(SendResult::Stalled);
        }
        if let Some(result) = self.fall_back(*run.start(), ctx) {
            return Ok(result);
        }
        let is_single = run.start() == run.end();
        self.record_unmarked(*run.start(), ctx);
        for position in run {
            let sequence = self.pipeline.sequence_of(position);
            let mut sender = Sender::new(sequence, &mut self.in_flight, &self.routing, ctx);
            let Some(entry) = self.pipeline.entry(position) else { continue };
            let Some(request) = request_of(entry, &self.routing, ctx.worker) else { continue };
            if is_single && sender.offer_to_shard(entry, &request) {
                break;
            }
            entry.enter_transaction();
            sender.submit(request, entry.on_databases().cloned());
        }
        Ok(SendResult::Stalled)
    }

    /// Takes the next step of the blocking command at this position. Nothing is in flight.
    fn step_blocking(&mut self, position: usize, ctx: &DispatchContext) -> SendResult {
        let is_leaving = !self.connection.is_open() || self.thread.is_draining.get();
        let sequence = self.pipeline.sequence_of(position);
        let Some(entry) = self.pipeline.entry(position) else { return SendResult::Sent };
        let (context, stop_error) = (entry.context, entry.stop_error());
        let reply = loop {
            let Some(blocking) = self.pipeline.blocking_command(position) else {
                return SendResult::Sent;
            };
            if is_leaving && !blocking.is_new() || self.connection.patience.has_given_up() {
                // As in Redis, the connection closes without a reply, and later commands never run.
                self.connection.discard_input();
                self.stop_waiting(ctx.worker);
                self.complete(position, Bytes::new().into());
                return SendResult::Advanced;
            }
            if let Some(error) = self.connection.halt.map(Halt::error).or(stop_error) {
                break Reply::Error(error.into());
            }
            if let Err(error) = blocking.check_rights(self.session.rights()) {
                break Reply::Error(error.into());
            }
            if self.thread.is_restoring.get() {
                break Reply::Error(RESTORING.into());
            }
            let closed = self.thread.router.settings.closed();
            if let Some(error) = closed.refusal(context.database, false) {
                break Reply::Error(Refusal(error).into());
            }
            let (clients, id) = (&self.thread.router.blocked_clients, self.session.id());
            if blocking.has_waited()
                && let Some(reply) = clients.poll(id, &ctx.client.waker.borrow())
            {
                break reply;
            }
            match blocking.next_step(ctx.now, self.thread.retry_timeout()) {
                Step::TimeOut => break Reply::NullArray,
                Step::Fail(error) => break Reply::Error(error.into()),
                Step::Sleep(until) => {
                    self.retry.pause_until(Some(until));
                    return SendResult::Stalled;
                }
                Step::Send(mode) => {
                    let register = || Waiter::new(ctx.worker.messaging.add_waiter(ctx.client));
                    let waiter = self.waiter.get_or_insert_with(register);
                    self.retry.pause_until(None);
                    let mut sender = Sender::new(sequence, &mut self.in_flight, &self.routing, ctx);
                    match sender.send_attempt(blocking, mode, waiter, context) {
                        Ok(()) => return SendResult::Stalled,
                        Err(reason) => blocking.on_failure(reason),
                    }
                }
            }
        };
        self.stop_waiting(ctx.worker);
        self.complete_with(position, &reply);
        SendResult::Advanced
    }

    /// Forgets the client's blocking command, if there is one.
    pub(super) fn stop_waiting(&mut self, worker: &Worker) {
        let Some(waiter) = self.waiter.take() else { return };
        worker.messaging.remove_waiter(waiter.id());
        waiter.shards().iter().for_each(|shard| worker.messaging.cancel(waiter.id(), shard));
        self.thread.router.blocked_clients.remove(self.session.id());
    }
}

/// Makes a flush or a listing lock its databases, once the cluster is known to allow that.
#[inline]
fn make_atomic(entry: &mut PipelineEntry, worker: &Worker) {
    if let Work::Walk(walk) = &entry.work
        && entry.context.database < DATABASES
        && worker.thread.allows(Feature::DatabaseLocks)
        && let Some(kind) = walk.atomic()
    {
        entry.work = Work::Spanning(Box::new(Spanning::on_databases(walk.command(), kind)));
        entry.wait = None;
    }
}

/// Turns an atomic command into a transaction if its keys no longer have one owner.
#[inline]
fn widen_if_scattered(entry: &mut PipelineEntry, worker: &Worker) {
    if let Work::Gather(gather) = &entry.work
        && gather.is_atomic()
        && gather.in_flight() == 0
        // A dropped read has a place in the queue for memory, which only `reserve_reply` gives up.
        && entry.wait.as_ref().is_none_or(|wait| wait.dropped_bytes == 0)
        && !worker.table().has_one_owner(gather.points())
    {
        entry.widen(None);
    }
}
