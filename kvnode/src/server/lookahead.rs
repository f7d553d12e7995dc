//! Pure. The commands that a connection has decoded ahead of their turn, with their prefetches.
//!
//! A router sends the commands of many clients over one connection. Without looking ahead, their
//! reads from disk would happen one after another.

use std::collections::VecDeque;

use resp::{Decoded, ProtocolError};
use tokio::time::Instant;

use super::prefetch::PrefetchTask;

/// Limits the records that are read ahead, which must stay cached until their turn.
pub(super) const MAX_LOOKAHEAD_COMMANDS: usize = 256;
/// No further command is decoded once the queue holds this many bytes.
const MAX_LOOKAHEAD_BYTES: usize = 1 << 20;

type Input = Result<Decoded, ProtocolError>;

/// A command that awaits its turn.
pub(super) struct Queued {
    pub(super) input: Input,
    pub(super) prefetch_task: Option<PrefetchTask>,
    /// When it stops waiting for the disk.
    pub(super) deadline: Instant,
}

#[derive(Default)]
pub(super) struct Lookahead {
    queue: VecDeque<Queued>,
    n_bytes: usize,
}

impl Lookahead {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) const fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// Whether more may be decoded. Nothing can be after a protocol error.
    pub(super) fn has_room(&self) -> bool {
        self.queue.len() < MAX_LOOKAHEAD_COMMANDS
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
