//! Pure. The commands that a connection has decoded ahead of their turn, with their prefetches.
//!
//! A router sends the commands of many clients over one connection, and expects the replies in
//! order. Without looking ahead, their reads from disk would happen one after another.

use std::collections::VecDeque;

use resp::{Decoded, ProtocolError};

use super::prefetch::Prefetch;

/// Limits the records that are read ahead, which must stay cached until their turn.
pub(super) const MAX_LOOKAHEAD_COMMANDS: usize = 256;
/// No further command is decoded once the queue holds this many bytes.
const MAX_LOOKAHEAD_BYTES: usize = 1 << 20;

type Input = Result<Decoded, ProtocolError>;

#[derive(Default)]
pub(super) struct Lookahead {
    queue: VecDeque<(Input, Option<Prefetch>)>,
    n_bytes: usize,
}

impl Lookahead {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) const fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// Whether more may be decoded. Nothing can be after a protocol error.
    pub(super) fn has_room(&self) -> bool {
        self.queue.len() < MAX_LOOKAHEAD_COMMANDS
            && self.n_bytes < MAX_LOOKAHEAD_BYTES
            && self.queue.back().is_none_or(|(input, _)| input.is_ok())
    }

    pub(super) fn push(&mut self, input: Input, prefetch: Option<Prefetch>) {
        self.n_bytes += size(&input);
        self.queue.push_back((input, prefetch));
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<(Input, Option<Prefetch>)> {
        self.queue.pop_front().inspect(|(input, _)| self.n_bytes -= size(input))
    }
}

fn size(input: &Input) -> usize {
    if let Ok(Decoded::Command(command)) = input { command.raw().len() } else { 0 }
}

#[cfg(test)]
mod tests {
    use resp::Command;

    use super::*;

    #[test]
    fn the_number_and_the_size_of_the_commands_are_limited() {
        for (n_bytes, n_expected) in [(1, MAX_LOOKAHEAD_COMMANDS), (MAX_LOOKAHEAD_BYTES / 2, 2)] {
            let mut lookahead = Lookahead::default();
            while lookahead.has_room() {
                lookahead.push(Ok(Decoded::Command(Command::new(&[vec![0; n_bytes]]))), None);
            }
            assert_eq!(std::iter::from_fn(|| lookahead.pop()).count(), n_expected);
            assert_eq!(lookahead.n_bytes(), 0);
        }
    }
}
