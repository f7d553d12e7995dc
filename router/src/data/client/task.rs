//! Pure. A command that is not a request to the owner of a key, but a task that runs exclusively:
//! it starts once all earlier commands have their replies, and later commands wait for it.

use futures_util::future::LocalBoxFuture;
use resp::Command;
use resp::commands::Id;
use resp::redis::CommandResult;

use crate::commands::request::ClientRequest;

/// Computes a reply, which published messages do not overtake. It must end within a bounded time.
pub(crate) type DeferredReply = LocalBoxFuture<'static, CommandResult>;

/// What a task does.
pub(crate) enum Action {
    /// A RENAME that takes the steps of `renaming`.
    Rename(Command),
    /// A command such as SUBSCRIBE.
    Subscription(Id, Command),
    /// A command such as CLIENT LIST, which involves other workers.
    Deferred(DeferredReply),
    /// A FUNCTION command.
    Function(Command),
    /// Makes the catalog valid for a request that calls functions.
    RefreshCatalog,
}

/// The progress of a task.
enum Stage {
    New(Action),
    Running,
    /// The request that waits for the task can be planned.
    Succeeded,
}

/// An exclusive task, from when its command is accepted until it has a reply.
pub(crate) struct Task {
    stage: Stage,
    writes: bool,
    needs_transcoding: bool,
    /// The request that takes the task's place if it succeeds.
    then: Option<ClientRequest>,
}

impl Task {
    pub(super) const fn new(action: Action, then: Option<ClientRequest>) -> Self {
        Self {
            writes: !matches!(action, Action::Subscription(..) | Action::Deferred(_)),
            needs_transcoding: matches!(action, Action::Function(_)),
            stage: Stage::New(action),
            then,
        }
    }

    /// The action, until the task starts.
    pub(super) const fn pending_action(&self) -> Option<&Action> {
        if let Stage::New(action) = &self.stage { Some(action) } else { None }
    }

    /// Takes the action, which the caller must run. Returns `None` if the task has started before.
    pub(crate) fn start(&mut self) -> Option<Action> {
        match std::mem::replace(&mut self.stage, Stage::Running) {
            Stage::New(action) => Some(action),
            started => {
                self.stage = started;
                None
            }
        }
    }

    /// Whether the task only prepares for a request, which provides the reply.
    pub(crate) const fn is_preparatory(&self) -> bool {
        self.then.is_some()
    }

    pub(super) const fn writes(&self) -> bool {
        self.writes
    }

    /// Whether the task encodes its reply as a shard does, and not in the client's protocol.
    pub(super) const fn needs_transcoding(&self) -> bool {
        self.needs_transcoding
    }

    /// Records the task's reply. Returns whether that is also the client's reply.
    pub(super) fn finish(&mut self, is_error: bool) -> bool {
        if !is_error {
            self.stage = Stage::Succeeded;
        }
        is_error || self.then.is_none()
    }

    /// Takes the request that was waiting, if the task has succeeded.
    pub(super) fn take_request(&mut self) -> Option<ClientRequest> {
        self.then.take_if(|_| matches!(self.stage, Stage::Succeeded))
    }
}
