//! Shell. Applies a [`Stop`] to the commands behind a refusal, until their client can have seen it.

use std::ops::Range;

use resp::Command;
use resp::commands::Id;
use resp::redis::has_undeclared_keys;

use super::entry::{Order, PipelineEntry, Work};
use super::halt::Halt;
use super::stop::{Stop, Stopped, removes_data};
use super::task::Action;
use super::{ClientState, Connection};
use crate::commands::request::ClientRequest;

impl ClientState {
    /// Stops the commands behind the one at this position, which has got this encoded refusal.
    #[cold]
    pub(super) fn stop_behind(&mut self, position: usize, refusal: &[u8]) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        let stopped = match entry.if_lost.take() {
            None => return,
            Some(Halt::Temporary) => match entry.commands() {
                Some(read) if !has_undeclared_keys(refusal) => Stopped::behind_read(&read),
                _ => Stopped::Writes,
            },
            Some(_) => Stopped::All,
        };
        self.stop_from(position + 1, stopped);
    }

    /// Stops the commands behind one that the router has refused before it could join the pipeline.
    #[cold]
    pub(crate) fn stop_next(&mut self, stopped: Stopped) {
        if !self.is_internal() && !self.thread.is_restoring.get() {
            self.stop_from(self.pipeline.len(), stopped);
        }
    }

    fn stop_from(&mut self, first: usize, stopped: Stopped) {
        let next_sequence = self.pipeline.sequence_of(first);
        let mut new = Stop { stopped, next_sequence };
        for position in first..self.pipeline.len() {
            if let Some(entry) = self.pipeline.entry(position) {
                entry.apply_stop(&mut new);
            }
        }
        match &mut self.connection.stop {
            Some(stop) => {
                stop.stopped.add(new.stopped);
                stop.next_sequence = stop.next_sequence.max(next_sequence);
            }
            none => *none = Some(Box::new(new)),
        }
    }

    /// Whether the replies to all refused commands are ready to be sent. An open transaction may
    /// have begun before them, or contain one, so the commands behind its EXEC must still stop.
    pub(super) fn is_stop_answered(&self) -> bool {
        let is_answered = |stop: &Stop| stop.next_sequence <= self.pipeline.sequences().start;
        self.connection.stop.as_deref().is_some_and(is_answered) && !self.session.is_in_multi()
    }

    /// Lets new commands run again, now that all earlier input has been read. After a refused write
    /// more may be on its way, so a connection that pipelines is closed instead.
    pub(crate) fn end_halt(&mut self) {
        self.connection.end_halt();
        if self.is_stop_answered()
            && self.connection.stop.take().is_some_and(|stop| stop.stopped == Stopped::All)
            && self.connection.has_pipelined
        {
            self.connection.stop_reading();
        }
    }
}

impl Connection {
    /// Applies the earlier refusals to the last of the `unfinished` commands. Under the per-key
    /// order, also makes a deletion wait for the earlier commands that may still be refused.
    #[inline]
    pub(crate) fn heed_refusals(&mut self, entry: &mut PipelineEntry, unfinished: Range<u64>) {
        if let Some(stop) = &mut self.stop {
            entry.apply_stop(stop);
        }
        if entry.order == Order::PerKey {
            if self.last_copy.is_some_and(|it| unfinished.contains(&it)) && entry.removes_data() {
                entry.order = Order::Strict;
            }
            if entry.may_be_copy() {
                self.last_copy = Some(unfinished.end - 1);
            }
        }
    }
}

impl PipelineEntry {
    #[cold]
    fn apply_stop(&mut self, stop: &mut Stop) {
        let is_stopped = match self.commands() {
            Some(commands) => stop.stopped.stops(&commands),
            None => self.writes() || stop.stopped == Stopped::All,
        };
        if is_stopped {
            // Its own error must not halt the other commands.
            (self.is_stopped, self.if_lost) = (true, None);
        }
    }

    /// The client's commands, unless the work no longer has them.
    fn commands(&self) -> Option<Vec<Command>> {
        match &self.work {
            Work::Gather(gather) if gather.is_transaction() => None,
            Work::Lookup { then, .. } => Some(then.commands().to_vec()),
            Work::Blocking(blocking) => Some(vec![blocking.command.clone()]),
            work if let Some(Action::Function(command)) = work.pending_action() => {
                Some(vec![command.clone()])
            }
            _ => self.request().map(|request| match request {
                ClientRequest::Command(command) => vec![command],
                ClientRequest::Transaction(transaction) => transaction.commands,
            }),
        }
    }

    fn removes_data(&self) -> bool {
        self.spec().is_some_and(|spec| match spec.id {
            Id::Exec => self.commands().is_none_or(|commands| removes_data(&commands)),
            _ => spec.removes_data(),
        })
    }

    /// Whether it may store data, or is a read in parts, behind which no shard stops its client.
    fn may_be_copy(&self) -> bool {
        (self.writes() || matches!(self.work, Work::Gather(_)))
            && self.spec().is_none_or(|spec| !spec.removes_data())
    }
}
