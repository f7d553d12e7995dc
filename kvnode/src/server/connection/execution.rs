//! Shell. Runs a connection's commands in order, and queues their replies.

use std::time::Duration;

use resp::redis::Reply;
use resp::{Command, CommandDecoder, Decoded, ProtocolError, ReadAhead};
use router_protocol::exec;
use shard_api::delta::Tag;
use store::BatchNo;
use tokio::time::Instant;

use super::super::held::{Held, is_cancelled_by_drain};
use super::super::lookahead::{Lookahead, Queued};
use super::super::prefetch::{self, PrefetchTask};
use super::{Connection, Turn, limits};
use crate::executor::{CommandOutcome, Hold, Prefetch};

/// Maximum number of commands that a connection runs before it yields.
const MAX_COMMANDS_PER_TURN: usize = 1_024;
/// Maximum time that a connection runs before it yields. It is checked every
/// `COMMANDS_PER_TIME_CHECK` commands, and after each command that can be slow.
pub(super) const MAX_TURN_TIME: Duration = Duration::from_millis(10);
const COMMANDS_PER_TIME_CHECK: usize = 16;
/// Commands that have waited for the disk run in much shorter turns, so that new ones can overtake
/// them or start their own reads.
const MAX_QUEUED_TURN_TIME: Duration = Duration::from_micros(500);
/// How long a command may still wait for the disk if its time has run out behind other commands.
const MIN_READ_WAIT: Duration = Duration::from_millis(100);
/// How long RINGKV.WATCH waits for a change.
const WATCH_HEARTBEAT: Duration = Duration::from_secs(1);

impl Connection {
    /// Runs the complete commands in the input buffer while the output buffer has room.
    pub(super) async fn run_commands(&mut self) -> Turn {
        let started = Instant::now();
        // Commands that overtake can keep the connection from ever waiting for the held one.
        if self.held.as_ref().is_some_and(|held| held.is_prefetched() || held.deadline <= started) {
            self.retry_held().await;
        }
        for index in 1..=MAX_COMMANDS_PER_TURN {
            if self.held.is_some() || self.feed.is_some() {
                return Turn::Done;
            }
            if !self.has_output_room() {
                return Turn::Full;
            }
            let (decoded, prefetch_task, read_deadline) = self.next_request();
            let command = match decoded {
                Ok(None) if self.read_ahead.refill(&mut self.input) => continue,
                Ok(None) if self.wakes_parked_request() => continue,
                Ok(None) => return Turn::Done,
                Ok(Some(Decoded::Command(command))) => command,
                Ok(Some(Decoded::Rejected(refusal))) => {
                    self.session.client.reject_command();
                    self.session.stop_pipeline();
                    self.number_reply(0);
                    self.output.push(0, 0, |out| refusal.encode(out));
                    continue;
                }
                Err(error) => {
                    if !self.is_closing {
                        self.number_reply(0);
                        self.output.push(0, 0, |out| error.encode(out));
                        self.is_closing = true;
                    }
                    self.discard_input();
                    return Turn::Done;
                }
            };
            if self.is_draining && command.name_is("RINGKV.HELLO") {
                self.push_drain_error();
                continue;
            }
            let transaction = self.session.client.end_transaction(&command);
            let command = transaction.map_or(command, |transaction| exec(&transaction));
            let prefetch =
                if prefetch_task.is_some() { Prefetch::Ahead } else { Prefetch::NotStarted };
            if let Some(deadline) = read_deadline
                && prefetch_task.as_ref().is_some_and(|task| !task.is_finished())
            {
                self.held =
                    Some(Held { command, hold: Hold::Read, deadline, prefetch_task, prefetch });
                return Turn::Done;
            }
            let outcome = self.execute(&command, prefetch);
            let deadline =
                read_deadline.filter(|_| matches!(outcome, CommandOutcome::Hold(Hold::Read)));
            self.handle_outcome(outcome, command, prefetch, deadline).await;
            let has_queued = !self.lookahead.is_empty() && self.held.is_none();
            if has_queued && started.elapsed() > MAX_QUEUED_TURN_TIME {
                break;
            }
            let checks_time = index.is_multiple_of(COMMANDS_PER_TIME_CHECK)
                || self.thread.executor.borrow().may_have_been_slow();
            if checks_time && started.elapsed() > MAX_TURN_TIME {
                break;
            }
        }
        Turn::Yield
    }

    /// Whether this turn has unblocked a request, which can then still join its batch.
    fn wakes_parked_request(&mut self) -> bool {
        if self.parked.is_empty() {
            return false;
        }
        self.handle_wakeups();
        self.has_woken_request()
    }

    /// Takes a woken request, or else the next in turn. If that was decoded ahead, also returns its
    /// prefetch and the deadline for that.
    #[inline]
    fn next_request(
        &mut self,
    ) -> (Result<Option<Decoded>, ProtocolError>, Option<PrefetchTask>, Option<Instant>) {
        if self.has_woken_request() {
            return (Ok(self.unpark().map(Decoded::Command)), None, None);
        }
        let Some(Queued { input, header, number, prefetch_task, deadline }) = self.lookahead.pop()
        else {
            self.session.request_number = self.session.n_requests;
            let decoded = self.decode();
            if let Ok(Some(_)) = decoded {
                self.session.header = self.header.take();
            }
            return (decoded, None, None);
        };
        self.session.header = header;
        self.session.request_number = number;
        (input.map(Some), prefetch_task, Some(deadline.max(Instant::now() + MIN_READ_WAIT)))
    }

    pub(super) fn discard_input(&mut self) {
        self.lookahead = Lookahead::default();
        self.header = None;
        self.input.clear();
        self.read_ahead = ReadAhead::default();
    }

    fn execute(&mut self, command: &Command, prefetch: Prefetch) -> CommandOutcome {
        self.retry_rx.mark_unchanged();
        self.session.check_pipeline();
        let was_locked = self.session.is_locked();
        let was_router = self.session.is_router;
        let thread = &self.thread;
        let mut executor = thread.executor.borrow_mut();
        let outcome =
            executor.execute(&mut self.session, command, prefetch, || thread.server_info());
        thread.end_request(&mut executor, &mut self.output);
        if let CommandOutcome::ReplyLazily(_, batch) = outcome {
            if batch > 0 || executor.has_open_writes() {
                thread.commit_lazily();
            }
        } else if executor.has_open_writes() {
            thread.seal_soon();
        }
        if let Some(execution) = executor.take_execution()
            && let CommandOutcome::Reply(_, batch) = outcome
            && self.session.header.is_some()
        {
            let encode = |out: &mut _| execution.encode(out, self.session.wants_reports);
            self.output.push(batch, executor.released_batch(), encode);
        }
        // A held or queued command would run before those in the input.
        if matches!(outcome, CommandOutcome::Reply(..)) && self.lookahead.is_empty() {
            let has_headers = self.session.is_router && self.decoder.is_at_start();
            executor.preload(self.session.client.database(), &self.input, has_headers);
        }
        if !was_router && self.session.is_router && thread.config.adapts_value_limit {
            self.decoder.admit_stored_values(shard_api::value_limit::MAX_BYTES);
        }
        if self.session.is_locked() != was_locked {
            self.decoder.set_limits(limits(thread, &self.session));
        }
        outcome
    }

    async fn handle_outcome(
        &mut self,
        outcome: CommandOutcome,
        command: Command,
        prefetch: Prefetch,
        deadline: Option<Instant>,
    ) {
        match outcome {
            CommandOutcome::Reply(reply, batch) => {
                self.session.heed_refusal(&reply);
                self.push_reply(reply, batch);
            }
            CommandOutcome::ReplyWhenDurable(reply, batch) => {
                self.push_reply_when_durable(reply, batch);
                // The command may have unlocked a key that others wait for.
                self.thread.retry_tx.send_replace(());
            }
            CommandOutcome::ReplyLazily(reply, 0) => self.push_reply(reply, 0),
            CommandOutcome::ReplyLazily(reply, batch) => self.push_durable_reply(reply, batch),
            CommandOutcome::Close(reply) => {
                self.push_reply(reply, 0);
                self.is_closing = true;
                self.discard_input();
                // Nothing after QUIT is read, so the decoder's state can be discarded.
                self.decoder = CommandDecoder::new(limits(&self.thread, &self.session));
            }
            CommandOutcome::Hold(hold) if self.is_draining && is_cancelled_by_drain(&hold) => {
                self.reject_for_drain();
            }
            CommandOutcome::Hold(hold @ Hold::Read) => {
                let wait = self.thread.config.hold_wait;
                let deadline = deadline.unwrap_or_else(|| Instant::now() + wait);
                let context = self.session.header_or_default(self.session.header);
                let budget = self.lookahead.observe_miss();
                let prefetch_task =
                    Some(prefetch::start_after_miss(&self.thread, context, &command, budget));
                let prefetch = Prefetch::AfterMiss;
                self.held = Some(Held { command, hold, deadline, prefetch_task, prefetch });
            }
            CommandOutcome::Hold(hold) => {
                let deadline = deadline.unwrap_or_else(|| {
                    self.thread.metrics.held.inc();
                    Instant::now() + self.thread.config.hold_wait
                });
                self.held = Some(Held { command, hold, deadline, prefetch_task: None, prefetch });
            }
            CommandOutcome::Parked(_) if self.is_draining => self.reject_for_drain(),
            CommandOutcome::Parked(transaction) => self.park(transaction, command),
            CommandOutcome::WatchView(number, known) => self.reply_with_view(number, known).await,
            CommandOutcome::OpenFeed(id) => self.feed = Some(id),
        }
    }

    /// Queues the reply to the running request.
    #[inline]
    pub(super) fn push_reply(&mut self, reply: Reply, batch: BatchNo) {
        self.number_reply(batch);
        self.push_bare_reply(reply, batch);
    }

    /// Queues a reply that needs no number, or whose number has been queued.
    pub(super) fn push_bare_reply(&mut self, reply: Reply, batch: BatchNo) {
        if let Reply::Error(_) = reply {
            self.thread.metrics.errors.inc();
        }
        let protocol = self.session.protocol();
        let released = self.thread.executor.borrow().released_batch();
        self.output.push_reply(batch, released, reply, protocol);
    }

    fn push_reply_when_durable(&mut self, reply: Reply, batch: BatchNo) {
        self.thread.executor.borrow_mut().request_sync();
        self.push_durable_reply(reply, batch);
    }

    /// Retries the held command, or fails it if its deadline has passed.
    pub(super) async fn retry_held(&mut self) {
        let Some(Held { command, hold, deadline, prefetch, .. }) = self.held.take() else { return };
        if Instant::now() >= deadline {
            self.session.stop_pipeline();
            return self.push_reply(Reply::Error(hold.timeout_error()), 0);
        }
        let outcome = self.execute(&command, prefetch);
        self.handle_outcome(outcome, command, prefetch, Some(deadline)).await;
    }

    async fn reply_with_view(&mut self, number: u64, known: Tag) {
        let changed = self.view.wait_for(|view| view.number != number);
        let drain = self.drain.clone();
        let view = tokio::select! {
            view = changed => view.ok().map(|view| view.revision.reply(known)),
            () = tokio::time::sleep(WATCH_HEARTBEAT) => None,
            () = drain.signaled() => None,
        };
        let view = view.unwrap_or_else(|| self.view.borrow().revision.reply(known));
        self.push_reply(Reply::Bulk(view), 0);
    }
}
