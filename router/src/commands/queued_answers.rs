//! Pure. The replies to the commands in a MULTI that the router answers itself.
//!
//! Such a command travels as a PING, which every release can run, and whose reply is then replaced.

use std::collections::BTreeMap;

use bytes::BytesMut;
use resp::commands::{CommandSpec, Id, lookup};
use resp::redis::{CommandResult, Reply, is_answered_by_router};
use resp::{Command, Protocol, Rope};

/// Once the answered commands of a transaction and their replies have this size, a further one
/// aborts it.
pub(super) const MAX_ANSWERED_BYTES: usize = 1 << 20;
const TOO_MANY: &str = resp::refusal!(
    "EXECABORT Transaction discarded because of: it has too many commands \
    without keys; send them outside MULTI"
);

/// The answers for one transaction, by the index of their command.
#[derive(Debug, Default)]
pub(crate) struct QueuedAnswers {
    replies: BTreeMap<usize, Reply>,
    n_bytes: usize,
}

impl QueuedAnswers {
    /// Answers the router's commands among those that `is_ready` selects.
    ///
    /// # Errors
    /// Returns the reply to EXEC if they exceed their limit. The transaction must not run then.
    pub(crate) fn answer(
        &mut self,
        commands: &mut [Command],
        is_ready: impl Fn(Id) -> bool,
        mut execute: impl FnMut(&'static CommandSpec, &Command) -> CommandResult,
    ) -> Result<(), Reply> {
        for (index, command) in commands.iter_mut().enumerate() {
            let Some(spec) = lookup(command.name()) else { continue };
            if !is_answered_by_router(spec, command) || !is_ready(spec.id) {
                continue;
            }
            if self.n_bytes >= MAX_ANSWERED_BYTES {
                return Err(Reply::Error(TOO_MANY.into()));
            }
            let reply = execute(spec, command).unwrap_or_else(Reply::Error);
            self.n_bytes += command.raw().len() + size_of::<Reply>() + reply.n_bytes();
            self.replies.insert(index, reply);
            *command = Command::new(&["PING"]);
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }

    /// Their approximate memory, in bytes.
    pub(crate) const fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// Puts the answers into the reply to EXEC, unless the transaction has not run.
    pub(crate) fn insert_into(self, reply: Rope, protocol: Protocol) -> Rope {
        let mut out = BytesMut::new();
        let encoded = self.replies.into_iter().map(|(index, answer)| {
            answer.encode(&mut out, protocol);
            (index, out.split().freeze())
        });
        reply.replace_elements(&Vec::from_iter(encoded))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answers_of_a_transaction_are_bounded() {
        let answer = |n_commands| {
            QueuedAnswers::default().answer(
                &mut vec![Command::new(&["INFO"]); n_commands],
                |_| true,
                |_, _| Ok(Reply::text("x".repeat(MAX_ANSWERED_BYTES))),
            )
        };
        assert_eq!([1, 2].map(answer), [Ok(()), Err(Reply::Error(TOO_MANY.into()))]);
    }
}
