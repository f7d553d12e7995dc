//! Shell. Plans a client's pub/sub commands.

use resp::Command;
use resp::commands::{CommandSpec, Id};
use resp::redis::{Namespace, Reply, Session, Subscriptions};
use router_protocol::feed::point_of;

use crate::data::client::{Accounting, Action, ClientState, Scope, Work};
use crate::data::worker::Worker;
use crate::error_replies::MORE_MEMORY;

const NEEDS_CONNECTION: &str = "ERR subscriptions need a RESP connection; use a Redis client";

/// Plans a pub/sub command, or returns its error reply.
pub(super) fn plan(
    spec: &CommandSpec,
    command: Command,
    is_stream: bool,
    accounting: &mut Accounting,
) -> Result<Work, Reply> {
    if matches!(spec.id, Id::Subscribe | Id::PSubscribe | Id::SSubscribe)
        && !accounting.admit_subscriptions(&command)
    {
        let error = format!("TRYAGAIN no memory is free for subscriptions; {MORE_MEMORY}");
        return Err(Reply::Error(error.into()));
    }
    if !Subscriptions::are_changed_by(spec.id) {
        let point = point_of(spec.id, &command);
        let writes = spec.has_effects();
        Ok(Work::one(command.into_raw(), point, writes, Scope::Slot))
    } else if is_stream {
        Ok(Work::task(Action::Subscription(spec.id, command)))
    } else {
        Err(Reply::Error(NEEDS_CONNECTION.into()))
    }
}

/// Removes all of the client's subscriptions.
pub(super) fn unsubscribe_all(session: &mut Session, worker: &Worker) {
    if session.subscriptions.n_bytes() > 0 {
        worker.messaging.update(session.id(), session.subscriptions.take_all(), None);
    }
}

impl ClientState {
    /// Closes the connection, after its pending replies, if its user may no longer have its
    /// subscriptions. Returns whether that is so. Moving or ending them instead would hide a gap.
    pub(crate) fn close_if_channels_changed(&mut self) -> bool {
        let namespace = Namespace::of(self.thread.databases_of(&self.session));
        let subscriptions = &self.session.subscriptions;
        let has_changed = subscriptions.are_outside(namespace)
            || subscriptions.are_forbidden_by(self.session.rights().rules());
        if has_changed {
            let client = self.session.client_address();
            tracing::info!(client, "disconnecting a subscriber whose user has other channels now");
            self.connection.discard_input();
        }
        has_changed
    }
}
