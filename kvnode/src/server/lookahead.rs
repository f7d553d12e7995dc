//! Pure. The commands that a connection has decoded ahead of their turn, with their prefetches.
//!
//! A router sends the commands of many clients over one connection. Without looking ahead, their
//! reads from disk would happen one after another.

use std::collections::VecDeque;

use resp::{Decoded, ProtocolError};
use router_protocol::Header;
use tokio::time::Instant;

use super::prefetch::PrefetchTask;
use super::readers::{MAX_PREFETCH_BYTES, ReadBudget};

/// Limits the records that are read ahead, which must stay cached until their turn.
pub(super) const MAX_LOOKAHEAD_COMMANDS: usize = 256;
/// The limit while it is unknown how much the commands read.
const INITIAL_LOOKAHEAD_COMMANDS: usize = 64;
/// The limit for commands that read very much.
const MIN_LOOKAHEAD_COMMANDS: usize = 4;
/// No further command is decoded once the queue holds this many bytes.
const MAX_LOOKAHEAD_BYTES: usize = 1 << 20;

type Input = Result<Decoded, ProtocolError>;

/// A command that awaits its turn.
pub(super) struct Queued {
    pub(super) input: Input,
    pub(super) header: Option<Header>,
    /// How many requests the connection had decoded before it.
    pub(super) number: u64,
    pub(super) prefetch_task: Option<PrefetchTask>,
    /// When it stops waiting for the disk.
    pub(super) deadline: Instant,
}

#[derive(Default)]
pub(super) struct Lookahead {
    queue: VecDeque<Queued>,
    n_bytes: usize,
    /// What is being read for the last command that missed the caches.
    last_miss: ReadBudget,
    /// The limit on commands before that miss, if any were queued.
    earlier_limit: Option<usize>,
}

impl Lookahead {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) const fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// Returns the budget for a command that has missed the caches. The commands behind it are
    /// expected to read as much as it does.
    pub(super) fn observe_miss(&mut self) -> ReadBudget {
        self.earlier_limit = (!self.is_empty()).then(|| self.max_commands());
        self.last_miss = ReadBudget::default();
        self.last_miss.clone()
    }

    fn max_commands(&self) -> usize {
        let n_fitting = MAX_PREFETCH_BYTES.checked_div(self.last_miss.spent_bytes());
        let limit = n_fitting.or(self.earlier_limit).unwrap_or(INITIAL_LOOKAHEAD_COMMANDS);
        limit.clamp(MIN_LOOKAHEAD_COMMANDS, MAX_LOOKAHEAD_COMMANDS)
    }

    /// Whether more may be decoded. Nothing can be after a protocol error.
    pub(super) fn has_room(&self) -> bool {
        self.queue.len() < self.max_commands()
            && self.n_bytes < MAX_LOOKAHEAD_BYTES
            && self.queue.back().is_none_or(|last| last.input.is_ok())
    }

    pub(super) fn push(&mut self, queued: Queued) {
        self.n_bytes += size(&queued.input);
        self.queue.push_back(queued);
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<Queued> {
        self.queue.pop_front().inspect(|queued| self.n_bytes -= size(&queued.input))
    }
}

fn size(input: &Input) -> usize {
    if let Ok(Decoded::Command(command)) = input { command.raw().len() } else { 0 }
}

#[cfg(test)]
mod tests;
