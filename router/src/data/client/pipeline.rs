//! Pure. The queue of a client's commands, which releases their replies in command order.

use std::collections::VecDeque;
use std::ops::Range;

use invariant::invariant;
use planted::Bug;
use resp::{Protocol, Rope};
use ring::KeyHash;
use router_protocol::RequestContext;

use super::entry::{Order, PipelineEntry, Timing, Work};
use super::round::Marking;
use crate::commands::blocking::BlockingCommand;
use crate::data::output::Output;

/// The memory that a command takes in this queue and in that of its shard, besides its frame.
pub(super) const ENTRY_BYTES: usize = 256;

/// The commands whose replies have not reached the output buffer. A command's *sequence* number
/// never changes; its *position* is its index from the front of the queue.
#[derive(Default)]
pub(crate) struct Pipeline {
    entries: VecDeque<PipelineEntry>,
    /// The sequence number of the first entry.
    first_sequence: u64,
    command_bytes: usize,
    reply_bytes: usize,
    /// The sequence number of the last entry that published messages must not overtake.
    messages_behind: Option<u64>,
}

impl Pipeline {
    /// An empty queue whose first command will have this sequence number.
    pub(super) fn starting_at(first_sequence: u64) -> Self {
        Self { first_sequence, ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Total size of the queued commands, in bytes.
    pub(super) fn command_bytes(&self) -> usize {
        self.command_bytes
    }

    /// The memory that the queued commands take, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.command_bytes + self.entries.len() * ENTRY_BYTES
    }

    /// Replaces `old` bytes of the partial reply at this position with `new` bytes.
    pub(crate) fn resize_partial(&mut self, position: usize, old: usize, new: usize) {
        if let Some(entry) = self.entries.get_mut(position) {
            entry.partial_bytes = entry.partial_bytes - old + new;
            self.reply_bytes = self.reply_bytes - old + new;
        }
    }

    /// Whether a command before this position is in flight.
    pub(super) fn awaits_reply_before(&self, position: usize) -> bool {
        self.entries.iter().take(position).any(|entry| entry.awaited_replies() > 0)
    }

    /// Whether an unfinished command at or after this position writes.
    pub(super) fn writes_from(&self, position: usize) -> bool {
        self.entries.iter().skip(position).any(PipelineEntry::writes)
    }

    /// Frees the capacity that a deep pipeline has left behind, beyond `n_bytes`.
    pub(super) fn shrink_to(&mut self, n_bytes: usize) {
        self.entries.shrink_to(n_bytes / ENTRY_BYTES);
    }

    /// Total size of the replies that are partial or wait for an earlier command, in bytes.
    pub(super) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// The position of a command. It is out of bounds if the command has left the queue.
    pub(crate) fn position_of(&self, sequence: u64) -> usize {
        usize::try_from(sequence.wrapping_sub(self.first_sequence)).unwrap_or(usize::MAX)
    }

    pub(crate) fn sequence_of(&self, position: usize) -> u64 {
        self.first_sequence + position as u64
    }

    /// The sequence numbers of the commands in the queue.
    pub(crate) fn sequences(&self) -> Range<u64> {
        self.first_sequence..self.sequence_of(self.len())
    }

    /// The command at this position, which must be in the queue. For one that may have left it, use
    /// [`Self::find`].
    #[inline]
    pub(crate) fn entry(&mut self, position: usize) -> Option<&mut PipelineEntry> {
        // Within bounds, this costs nothing beyond the bounds check of the lookup.
        if position >= self.len() {
            report_missing_entry(position, self.len());
            return None;
        }
        self.entries.get_mut(position)
    }

    #[inline]
    pub(super) fn get(&self, position: usize) -> Option<&PipelineEntry> {
        self.entries.get(position)
    }

    /// The command with this sequence number, unless it has left the queue. It can leave before
    /// its replies arrive, if its client is disconnected or if it is a blocking command.
    pub(crate) fn find(&self, sequence: u64) -> Option<&PipelineEntry> {
        self.entries.get(self.position_of(sequence))
    }

    /// The commands behind this position, each with its own position.
    pub(crate) fn behind(&self, position: usize) -> impl Iterator<Item = (usize, &PipelineEntry)> {
        self.entries.iter().enumerate().skip(position + 1)
    }

    /// The command at this position, if it is a blocking one.
    pub(crate) fn blocking_command(&mut self, position: usize) -> Option<&mut BlockingCommand> {
        if let Work::Blocking(blocking) = &mut self.entries.get_mut(position)?.work {
            Some(blocking)
        } else {
            None
        }
    }

    /// Takes the reply that the first command holds, and whether its keys may have changed.
    #[inline]
    pub(super) fn take_held_reply(&mut self) -> Option<(Rope, bool)> {
        let marking = &mut self.entries.front_mut()?.marking;
        Some((marking.reply.take()?, marking.has_changed))
    }

    /// Keeps messages from overtaking the reply at this position.
    pub(crate) fn hold_messages_behind(&mut self, position: usize) {
        self.messages_behind = Some(self.sequence_of(position));
    }

    /// Moves a published message to `output`, or queues it behind the reply that it must follow.
    pub(super) fn push_message(&mut self, protocol: Protocol, message: &Rope, output: &mut Output) {
        if self.messages_behind.is_none_or(|sequence| sequence < self.first_sequence) {
            return output.push_rope(message);
        }
        self.hold_messages_behind(self.len());
        self.push_reply(protocol, message.clone());
    }

    /// Moves an invalidation to `output`, or queues it behind the pending replies, which may hold
    /// the outdated value. It does not wait for a blocking command.
    pub(super) fn push_invalidation(&mut self, message: &Rope, output: &mut Output) {
        let is_blocking = |entry: &PipelineEntry| matches!(entry.work, Work::Blocking(_));
        let position = self.entries.iter().position(is_blocking).unwrap_or(self.len());
        if position == 0 || planted::is(Bug::InvalidationOvertakesReply) {
            return output.push_rope(message);
        }
        self.push_reply(Protocol::Resp3, message.clone());
        // A blocking command is sent only from the front, so nothing refers to its sequence number.
        invariant!(
            self.entries.range(position..).all(|entry| entry.awaited_replies() == 0),
            "a command in flight keeps its sequence number"
        );
        if let Some(entry) = self.entries.pop_back() {
            self.entries.insert(position, entry);
        }
        let inserted = self.sequence_of(position);
        self.messages_behind = self.messages_behind.map(|last| last + u64::from(last >= inserted));
    }

    /// Gives the command at this position the work that a new plan has chosen.
    pub(crate) fn replace_work(&mut self, position: usize, database: u8, work: Work) {
        let Some(entry) = self.entry(position) else { return };
        entry.context.database = database;
        entry.work = work;
        entry.wait = None;
        // A request that has waited for a lookup may turn out to be a read.
        entry.if_lost = entry.if_lost.and(entry.halt_if_lost());
    }

    /// Makes an unfinished EXEC switch its connection to `database` if it succeeds.
    pub(crate) fn select_after(&mut self, sequence: u64, database: u8) {
        let position = self.position_of(sequence);
        if let Some(entry) = self.entries.get_mut(position)
            && !matches!(entry.work, Work::Done(_))
        {
            entry.selects = Some(database);
        }
    }

    pub(crate) fn rehash(&mut self, hash: KeyHash) {
        self.entries.iter_mut().for_each(|entry| entry.rehash(hash));
    }

    /// Appends a command of `len` bytes.
    pub(crate) fn push(
        &mut self,
        protocol: Protocol,
        context: RequestContext,
        len: usize,
        work: Work,
        timing: Timing,
    ) {
        self.command_bytes += len;
        self.entries.push_back(PipelineEntry {
            protocol,
            context,
            len,
            partial_bytes: 0,
            work,
            timing,
            drops_reply: false,
            order: Order::Bulk,
            marking: Marking::default(),
            if_lost: None,
            is_stopped: false,
            selects: None,
            wait: None,
        });
    }

    /// Appends a reply that is already known. The queue must not be empty.
    pub(super) fn push_reply(&mut self, protocol: Protocol, reply: Rope) {
        self.reply_bytes += reply.n_bytes();
        self.push(protocol, RequestContext::anonymous(0), 0, Work::Done(reply), Timing::default());
    }

    /// Records a command's reply, and moves the replies that are now in order to `output`.
    pub(super) fn complete(&mut self, position: usize, reply: Rope, output: &mut Output) {
        if position > 0 {
            self.reply_bytes += reply.n_bytes();
            if let Some(entry) = self.entries.get_mut(position) {
                self.reply_bytes -= std::mem::take(&mut entry.partial_bytes);
                entry.work = Work::Done(reply);
            }
            return;
        }
        if let Some(entry) = self.entries.pop_front() {
            self.first_sequence += 1;
            self.command_bytes -= entry.len;
            self.reply_bytes -= entry.partial_bytes;
        }
        output.push_rope(&reply);
        while let Some(PipelineEntry { work: Work::Done(reply), len, .. }) = self.entries.front() {
            self.reply_bytes -= reply.n_bytes();
            self.command_bytes -= len;
            output.push_rope(reply);
            self.entries.pop_front();
            self.first_sequence += 1;
        }
    }

    /// Checks the totals and the order. It takes linear time, so it cannot run for each command.
    pub(super) fn check_invariants(&self, n_in_flight: usize) {
        let sum = |term: fn(&PipelineEntry) -> usize| self.entries.iter().map(term).sum::<usize>();
        let reply_bytes = |entry: &PipelineEntry| match &entry.work {
            Work::Done(reply) => reply.n_bytes(),
            _ => entry.partial_bytes,
        };
        invariant!(self.command_bytes == sum(|entry| entry.len), "each command is charged once");
        invariant!(self.reply_bytes == sum(reply_bytes), "each reply is charged once");
        invariant!(
            sum(PipelineEntry::awaited_replies) <= n_in_flight,
            "each awaited reply has a request in flight"
        );
        invariant!(
            self.entries.front().is_none_or(|first| !matches!(first.work, Work::Done(_))),
            "a reply waits only for an earlier command"
        );
    }
}

#[cold]
fn report_missing_entry(position: usize, len: usize) {
    invariant!(position < len, "a command stays in its pipeline until it has its reply");
}

#[cfg(test)]
mod tests {
    use ring::Point;

    use super::super::entry::Scope;
    use super::*;

    /// A pipeline of two reads that are in flight.
    fn two_reads() -> Pipeline {
        let mut pipeline = Pipeline::default();
        for point in [Point(1), Point(2)] {
            let work = Work::One {
                frame: "get".into(),
                point,
                writes: false,
                scope: Scope::Key,
                sent: true,
                pinned: None,
            };
            pipeline.push(
                Protocol::Resp2,
                RequestContext::anonymous(0),
                3,
                work,
                Timing::default(),
            );
        }
        pipeline
    }

    #[test]
    fn replies_leave_in_command_order_and_release_their_memory() {
        let mut pipeline = two_reads();
        let mut output = Output::default();
        pipeline.resize_partial(1, 0, 100);
        pipeline.check_invariants(2);
        pipeline.complete(1, Rope::Whole("second".into()), &mut output);
        pipeline.check_invariants(1);
        assert!(output.is_empty());
        pipeline.complete(0, Rope::Whole("first ".into()), &mut output);
        assert_eq!(output.take(), "first second");
        assert_eq!(pipeline.memory_bytes() + pipeline.reply_bytes(), 0);
        assert!(pipeline.find(1).is_none());
    }

    #[test]
    #[should_panic(expected = "each awaited reply has a request in flight")]
    fn a_lost_request_violates_an_invariant() {
        invariant::enable();
        two_reads().check_invariants(1);
    }

    #[test]
    #[should_panic(expected = "a command stays in its pipeline")]
    fn a_missing_command_violates_an_invariant() {
        invariant::enable();
        two_reads().entry(2);
    }
}
