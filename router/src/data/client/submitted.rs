//! Shell. A pipeline that arrived over HTTP: its remaining commands, and the replies so far.

use std::collections::VecDeque;

use bytes::Bytes;
use resp::commands::{Id, lookup};
use resp::{Command, Decoded};
use tokio::sync::oneshot;

use super::{Client, ClientState};
use crate::audit::Caller;
use crate::data::output::Output;
use crate::memory::{Account, Usage};

/// The replies to a pipeline exceed their limit. It has changed nothing.
#[derive(Debug)]
pub(crate) struct RepliesTooLarge;

/// The replies to a pipeline, and the account that they are charged to.
type Replies = (VecDeque<Bytes>, Account);

/// Takes the place of a client's socket. If it is dropped early, its sender reports that.
pub(crate) struct SubmittedPipeline {
    commands: std::vec::IntoIter<Decoded>,
    replies: Output,
    max_reply_bytes: usize,
    /// Whether a command that may write has been taken. Its reply must then be delivered.
    has_effects: bool,
    /// Who has sent the pipeline, unless the router has.
    pub(crate) caller: Option<Caller>,
    /// Whether its sender has lost the right to send it, so that no further command may start.
    pub(crate) is_revoked: Box<dyn Fn() -> bool + Send>,
    /// Whether its sender needs no order between commands on different keys.
    pub(crate) is_ordered_per_key: bool,
    submitter: Option<(oneshot::Sender<Result<Replies, RepliesTooLarge>>, Account)>,
}

impl SubmittedPipeline {
    /// `account` has reserved the memory of the commands.
    pub(crate) fn new(
        commands: Vec<Decoded>,
        account: Account,
        max_reply_bytes: usize,
        sender: oneshot::Sender<Result<Replies, RepliesTooLarge>>,
    ) -> Self {
        let submitter = Some((sender, account));
        Self {
            commands: commands.into_iter(),
            replies: Output::default(),
            max_reply_bytes,
            has_effects: false,
            caller: None,
            is_revoked: Box::new(|| false),
            is_ordered_per_key: false,
            submitter,
        }
    }

    pub(super) fn next_command(&mut self) -> Option<Decoded> {
        let next = self.commands.next();
        if let Some(Decoded::Command(command)) = &next {
            self.has_effects |= may_change_anything(command);
        }
        next
    }

    pub(super) fn has_commands(&self) -> bool {
        !self.commands.as_slice().is_empty()
    }

    /// Whether the replies so far exceed their limit, so that no further command should start.
    pub(super) fn is_over_limit(&self) -> bool {
        self.replies.len() > self.max_reply_bytes
    }

    pub(super) fn discard_commands(&mut self) {
        self.commands = std::vec::IntoIter::default();
    }

    /// The size of the replies so far, in bytes.
    pub(super) fn reply_bytes(&self) -> usize {
        self.replies.len()
    }

    /// Takes the replies in `output`. `is_complete` says that every command that was started has
    /// its reply. After the last one, hands all replies to the submitter, who may have gone away.
    pub(super) fn collect(&mut self, output: &mut Output, is_complete: bool) {
        let Some((sender, mut account)) = self.submitter.take() else { return output.clear() };
        if !self.has_effects && self.replies.len() + output.len() > self.max_reply_bytes {
            self.discard_commands();
            let _ = sender.send(Err(RepliesTooLarge));
        } else {
            output.take_chunks().iter().for_each(|chunk| self.replies.push(chunk));
            if is_complete && !self.has_commands() {
                account.set(Usage { replies: self.replies.len(), ..Usage::default() });
                let _ = sender.send(Ok((self.replies.take_chunks(), account)));
            } else {
                self.submitter = Some((sender, account));
            }
        }
        output.clear();
    }
}

/// Like [`Client::apply_users`], for a client that has not logged in. A pipeline whose sender has
/// been revoked is abandoned, as at its deadline.
pub(super) fn apply_users(client: &Client, state: &mut ClientState) -> bool {
    let is_revoked = state.connection.is_revoked();
    if is_revoked {
        state.close();
        client.wake();
    }
    !is_revoked
}

fn may_change_anything(command: &Command) -> bool {
    let is_query =
        || ["GET", "DUMP", "LIST", "EXISTS", "SHOW"].iter().any(|it| command.arg_is(1, it));
    lookup(command.name()).is_some_and(|spec| match spec.id {
        Id::FlushDb | Id::FlushAll => true,
        Id::Config | Id::Function | Id::Script => !is_query(),
        _ => spec.has_effects(),
    })
}
