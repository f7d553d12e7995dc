//! Shell. Holds the replies of a [round](super::round), and accepts them in order.

use planted::Bug;
use resp::Rope;
use router_protocol::alone;
use router_protocol::marked::Notice;

use super::ClientState;
use super::entry::{Work, for_protocol};
use super::memory::replies::SHORT_REPLY_BYTES;
use crate::commands::spanning::Stage;
use crate::routing::wait_reason::WaitReason;

impl ClientState {
    /// Records the reply to a read in the round. The part of a whole read is its shard's index.
    #[inline]
    pub(super) fn hold_reply(&mut self, position: usize, part: u32, mut reply: Rope) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        match &mut entry.work {
            Work::Spanning(spanning) => {
                let marks = &mut *self.thread.marks.borrow_mut();
                let value =
                    spanning.on_marked_reply(part, Some((&reply, marks)), &mut self.session);
                entry.marking.is_counted = true;
                let Some(value) = value else {
                    if spanning.stage != Stage::Marked {
                        self.retry.stall();
                    }
                    let kept_bytes = Some(reply.n_bytes()).filter(|n| *n > SHORT_REPLY_BYTES);
                    return self.pipeline.resize_partial(position, 0, kept_bytes.unwrap_or(0));
                };
                reply = Rope::encode(value, entry.protocol);
            }
            Work::One { sent, .. } if alone::is_declined(reply.start()) => {
                *sent = false;
                return self.retry.stall();
            }
            _ => {
                let notice = Notice::take(&mut reply);
                if let Some(notice) = notice {
                    self.thread.marks.borrow_mut().insert(part, notice.mark.into());
                }
                entry.marking.has_changed = notice.is_some_and(|notice| notice.has_changed);
                entry.marking.is_counted = true;
                reply = for_protocol(reply, entry.protocol);
            }
        }
        if entry.wait.take().is_some() {
            self.retry.reset_backoff();
        }
        let (old_bytes, new_bytes) = (entry.partial_bytes, reply.n_bytes());
        entry.marking.reply = Some(reply);
        self.pipeline.resize_partial(position, old_bytes, new_bytes);
    }

    /// Accepts the replies that no earlier read can outdate, and ends the round after the last.
    #[inline]
    pub(super) fn advance_round(&mut self) {
        while self.in_flight.round.as_ref().is_some_and(|round| !round.is_cut)
            && let Some((reply, has_changed)) = self.pipeline.take_held_reply()
        {
            let halt = self.connection.halt;
            self.complete(0, reply);
            self.thread.counters.transactions.reads.add(1);
            let cuts = has_changed && !planted::is(Bug::RunKeepsLaterReads)
                || self.connection.halt != halt;
            if cuts && let Some(round) = &mut self.in_flight.round {
                round.is_cut = true;
                self.retry.stall();
            }
        }
        if self.in_flight.count() == 0
            && self.in_flight.round.take().is_some()
            && !self.take_back_reads()
        {
            self.thread.marks.borrow_mut().record_success();
        }
    }

    /// Prepares to repeat the reads that a round has not answered. Returns whether there are any.
    fn take_back_reads(&mut self) -> bool {
        let mut has_reads = false;
        for position in 0..self.pipeline.len() {
            let Some(entry) = self.pipeline.entry(position) else { continue };
            if !std::mem::take(&mut entry.marking.is_in_round) {
                continue;
            }
            has_reads = true;
            let discarded = entry.marking.reply.take();
            match &mut entry.work {
                Work::Spanning(spanning) if spanning.stage == Stage::Marked => {
                    spanning.stage = Stage::New;
                }
                Work::One { sent, .. } => {
                    *sent = false;
                    if self.in_flight.has_dropped_read {
                        // The reads are repeated as memory allows, which may take many rounds.
                        entry.marking.n_rounds -= 1;
                        entry.marking.is_counted = true;
                        let wait = entry.record_wait(WaitReason::Memory, self.thread.now());
                        wait.dropped_bytes += discarded.map_or(0, |reply| reply.n_bytes());
                    }
                }
                _ => {}
            }
            let kept_bytes = entry.partial_bytes;
            self.pipeline.resize_partial(position, kept_bytes, 0);
        }
        if has_reads {
            self.retry.stall();
        }
        has_reads
    }
}
