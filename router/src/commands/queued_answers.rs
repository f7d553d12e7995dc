//! Pure. The replies to the commands in a MULTI that the router answers itself.
//!
//! Such a command travels as a PING, which every release can run, and whose reply is then replaced.

use std::collections::BTreeMap;

use bytes::BytesMut;
use resp::commands::{CommandSpec, Id, lookup};
use resp::redis::{CommandResult, Reply, is_answered_by_router};
use resp::{Command, Protocol, Rope};

/// Once the answered commands of a transaction and their replies have this size, further ones fail.
pub(super) const MAX_ANSWERED_BYTES: usize = 1 << 20;
const TOO_MANY: &str =
    "ERR the transaction has too many commands without keys; send this one outside MULTI";

/// The answers for one transaction, by the index of their command.
#[derive(Debug, Default)]
pub(crate) struct QueuedAnswers {
    /// `None` stands for [`TOO_MANY`].
    replies: BTreeMap<usize, Option<Reply>>,
    n_bytes: usize,
}

impl QueuedAnswers {
    /// Answers the router's commands among those that `is_ready` selects.
    pub(crate) fn answer(
        &mut self,
        commands: &mut [Command],
        is_ready: impl Fn(Id) -> bool,
        mut execute: impl FnMut(&'static CommandSpec, &Command) -> CommandResult,
    ) {
        for (index, command) in commands.iter_mut().enumerate() {
            let Some(spec) = lookup(command.name()) else { continue };
            if !is_answered_by_router(spec, command) || !is_ready(spec.id) {
                continue;
            }
            let reply = (self.n_bytes < MAX_ANSWERED_BYTES)
                .then(|| execute(spec, command).unwrap_or_else(Reply::Error));
            self.n_bytes += command.raw().len() + size_of::<Reply>();
            self.n_bytes += reply.as_ref().map_or(0, Reply::n_bytes);
            self.replies.insert(index, reply);
            *command = Command::new(&["PING"]);
        }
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
            answer.unwrap_or_else(|| Reply::Error(TOO_MANY.into())).encode(&mut out, protocol);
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
        let mut commands = vec![Command::new(&["INFO"]); 2];
        let mut answers = QueuedAnswers::default();
        answers.answer(
            &mut commands,
            |_| true,
            |_, _| Ok(Reply::text("x".repeat(MAX_ANSWERED_BYTES))),
        );
        let reply = Rope::Whole("*2\r\n+PONG\r\n+PONG\r\n".into());
        let reply = answers.insert_into(reply, Protocol::Resp2).pieces().concat();
        assert!(reply.ends_with(format!("x\r\n-{TOO_MANY}\r\n").as_bytes()));
    }
}
