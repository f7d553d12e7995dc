//! Shell. Applies the outcome of a request to its command in the client's pipeline.

use std::time::Duration;

use bytes::Bytes;
use invariant::invariant;
use resp::redis::is_refusal_frame;
use resp::{PIECE_BYTES, Rope};

use super::entry::{Scope, Work};
use super::memory::replies::SHORT_REPLY_BYTES;
use super::{ClientState, Order, RequestOutcome};
use crate::PipelineOrder;
use crate::commands::blocking::Path;
use crate::commands::spanning::Stage;
use crate::error_replies::may_have_crashed;
use crate::routing::wait_reason::WaitReason;

/// Once the first command has taken this long, the replies that wait for it are copied, so that
/// they do not keep whole read buffers alive.
const DETACH_AFTER_MICROS: u64 = 10_000;
/// How long a client stays with its worker after a lost reply. The request may still be on its way
/// to the shard, where another worker's connection could overtake it.
const STAY_AFTER_LOSS: Duration = Duration::from_secs(60);

impl ClientState {
    #[inline]
    pub(super) fn apply_outcome(&mut self, sequence: u64, part: u32, outcome: RequestOutcome) {
        let position = self.pipeline.position_of(sequence);
        if position >= self.pipeline.len() {
            // An error from one shard ends a blocking command, while others may still be peeking.
            invariant!(self.waiter.is_some(), "only a blocking command ends before its requests");
            return;
        }
        match outcome {
            RequestOutcome::Reply(reply)
                if self.in_flight.has_dropped_read
                    && self.in_flight.round.is_none()
                    && self.pipeline.entry(position).is_some_and(|it| !it.writes()) =>
            {
                // It has overtaken a dropped read. Only reads are in flight behind one.
                self.drop_reply(position, part, reply.n_bytes());
            }
            RequestOutcome::Reply(reply) => self.apply_reply(position, part, reply),
            RequestOutcome::TooLarge(error) => self.take_back(position, Some(error)),
            RequestOutcome::Returned => self.take_back(position, None),
            RequestOutcome::Retry(WaitReason::Escaped)
                if self
                    .pipeline
                    .entry(position)
                    .is_some_and(|it| it.add_libraries(self.thread.now())) =>
            {
                self.requeue(position, part, WaitReason::Escaped);
            }
            RequestOutcome::Retry(WaitReason::Escaped)
                if self
                    .pipeline
                    .entry(position)
                    .is_some_and(|it| matches!(it.work, Work::One { .. })) =>
            {
                self.widen(position);
            }
            RequestOutcome::Retry(reason) => self.requeue(position, part, reason),
            RequestOutcome::Dropped(n_bytes) => self.drop_reply(position, part, n_bytes),
            RequestOutcome::Unknown(error) => self.apply_loss(position, part, error),
            RequestOutcome::Crashed { shard, connected_at, lost_at } => {
                let Some(entry) = self.pipeline.entry(position) else { return };
                let now = self.thread.now();
                let wait = entry.record_wait(WaitReason::ConnectionLost, now);
                // Connections that were open at the first crash may have ended for the same reason.
                if *wait.crashed_at.get_or_insert(lost_at) >= connected_at {
                    self.requeue(position, part, WaitReason::ConnectionLost);
                } else {
                    let error = may_have_crashed(&shard, entry.writes());
                    self.apply_loss(position, part, error);
                }
            }
        }
    }

    /// Applies the encoded error of the command at this position to the commands behind it.
    #[cold]
    pub(super) fn on_error(&mut self, position: usize, error: &[u8]) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        if self.thread.config.options.pipeline_order == PipelineOrder::Strict {
            let halt = entry.if_lost.and_then(|halt| halt.after(error));
            self.connection.halt = self.connection.halt.max(halt);
        }
        if is_refusal_frame(error) {
            self.stop_behind(position, error);
        }
    }

    /// Whether every command that has arrived behind a lost or refused one has been dealt with. The
    /// replies then wait until the socket has been read again, so that no command is taken for a
    /// reaction to them.
    #[inline]
    pub(crate) fn is_halt_ending(&self) -> bool {
        let is_halted = self.connection.halt.is_some();
        (if is_halted { self.pipeline.is_empty() } else { self.is_stop_answered() })
            && self.connection.is_open()
            && !self.connection.has_input()
            && !self.is_paused()
    }

    #[cold]
    pub(super) fn add_answers(&mut self, position: usize, reply: Rope) -> Rope {
        let answers = self.answers.remove(&self.pipeline.sequence_of(position));
        match answers.zip(self.pipeline.entry(position)) {
            Some((answers, entry)) => answers.insert_into(reply, entry.protocol),
            None => reply,
        }
    }

    /// Fails a request that was lost with its shard. Workers exit if a blocking command fails, but
    /// expect a failover to close their connection. That must not hide another command's outcome.
    #[cold]
    fn apply_loss(&mut self, position: usize, part: u32, error: Bytes) {
        self.postpone_move(STAY_AFTER_LOSS);
        if self.pipeline.blocking_command(position).is_none() {
            self.apply_reply(position, part, error.into());
        } else if self.pipeline.len() > 1 || self.connection.has_input() {
            self.complete(position, error.into());
        } else {
            self.thread.counters.blocked_clients_disconnected.add(1);
            self.connection.discard_input();
            self.complete(position, Bytes::new().into());
        }
    }

    #[inline]
    fn apply_reply(&mut self, position: usize, part: u32, mut reply: Rope) {
        if position > 0
            && let Some(first) = self.pipeline.entry(0)
            && first.timing.read_at_micros + DETACH_AFTER_MICROS
                < self.thread.stall_clock.elapsed_micros()
            && let Rope::Whole(bytes) = &mut reply
            && bytes.len() < PIECE_BYTES
        {
            *bytes = Bytes::copy_from_slice(bytes);
        }
        if self.in_flight.round.is_some() {
            return self.hold_reply(position, part, reply);
        }
        // The keys of a command in parts are no longer known once it has its reply.
        if is_refusal_frame(reply.start())
            && self.pipeline.get(position).is_some_and(|it| matches!(it.work, Work::Gather(_)))
        {
            self.stop_behind(position, reply.start());
        }
        let Some(entry) = self.pipeline.entry(position) else { return };
        if entry.is_cached_script() && entry.is_at_shard(&self.routing) {
            self.has_untracked_reply = true;
        }
        let writes = entry.writes();
        let is_kept = matches!(entry.work, Work::Gather(_) | Work::Walk(_))
            && reply.n_bytes() > SHORT_REPLY_BYTES;
        let kept_bytes = if is_kept {
            reply.pieces().iter().map(|piece| piece.len() + entry.tree_bytes(piece)).sum()
        } else {
            0
        };
        let reply = entry.on_reply(part, reply, &mut self.session);
        if let Some(wait) = entry.take_wait_record(reply.is_some()) {
            self.retry.reset_backoff();
            if wait.includes_handoff && writes {
                self.thread.router.metrics.record_write_pause(wait.last_sent_at - wait.since);
            }
        }
        let history = &self.thread.script_history;
        match (&entry.work, &reply) {
            (Work::Spanning(spanning), None) if let Some(script) = spanning.script => {
                let has_escaped = !entry.add_libraries(self.thread.now());
                if has_escaped {
                    history.borrow_mut().record_escape(script);
                }
            }
            // After an error, the shard may still know the waiter, so that must be canceled.
            (Work::Blocking(blocking), Some(reply))
                if blocking.path == Path::Shard && !reply.start().starts_with(b"-") =>
            {
                if let Some(waiter) = &mut self.waiter {
                    waiter.on_served();
                }
            }
            _ => {}
        }
        if let Some(reply) = reply {
            self.complete(position, reply);
        } else {
            self.pipeline.resize_partial(position, 0, kept_bytes);
            self.continue_after_lookup(position);
        }
    }

    /// Arranges to repeat a read once there is memory for its reply of `n_bytes`.
    #[cold]
    fn drop_reply(&mut self, position: usize, part: u32, n_bytes: usize) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        if entry.is_marked_read() {
            // It continues as a transaction, which reserves its own memory.
            return self.requeue(position, part, WaitReason::Memory);
        }
        entry.record_wait(WaitReason::Memory, self.thread.now()).dropped_bytes += n_bytes;
        self.in_flight.has_dropped_read |= entry.marking.is_in_round
            || entry.order == Order::Strict && matches!(entry.work, Work::One { .. });
        self.requeue(position, part, WaitReason::Memory);
    }

    fn requeue(&mut self, position: usize, part: u32, reason: WaitReason) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        if let Work::Blocking(blocking) = &mut entry.work {
            return blocking.on_failure(reason);
        }
        let now = self.thread.now();
        if let Some(reply) = entry.requeue(part, &mut self.session) {
            return self.complete(position, reply);
        }
        if reason == WaitReason::Locked {
            let wait = entry.record_wait(reason, now);
            wait.lock_refusals += 1;
            return self.retry.wait_for_lock(now);
        }
        entry.record_wait(reason, now);
        // A command that runs exclusively keeps its client stalled throughout, but must still back
        // off between retries.
        if !self.retry.is_stalled() || entry.is_exclusive() {
            self.retry.refused(now);
        }
    }

    /// Prepares to rerun a script that has left its slot.
    #[cold]
    fn widen(&mut self, position: usize) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        let script = match entry.work {
            Work::One { scope: Scope::Script(script), .. } => Some(script),
            _ => None,
        };
        if let Some(script) = script {
            self.thread.script_history.borrow_mut().record_escape(script);
        }
        entry.widen(script);
        self.retry.stall();
    }

    /// Takes back a request that the transaction service has not run.
    #[cold]
    fn take_back(&mut self, position: usize, too_large: Option<Bytes>) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        match (&mut entry.work, too_large) {
            (Work::Blocking(_), Some(error)) => self.complete(position, error.into()),
            (Work::Blocking(blocking), None) => blocking.on_failure(WaitReason::Memory),
            (Work::Spanning(spanning), Some(error)) => {
                spanning.too_large = Some(error);
                spanning.stage = Stage::New;
            }
            (Work::Spanning(spanning), None) => spanning.stage = Stage::NeedsTransaction,
            (Work::One { sent, .. }, None) => *sent = false,
            (Work::One { sent, .. }, Some(_)) => {
                *sent = false;
                // A command that has waited goes to its shard before it joins again.
                entry.record_wait(WaitReason::Locked, self.thread.now());
            }
            _ => {}
        }
    }
}
