//! Shell. Dispatches a client's pub/sub commands.

use std::rc::Rc;

use resp::Command;
use resp::commands::{CommandSpec, Id};
use resp::redis::{Reply, Subscriptions};
use shard_api::router_protocol::feed::{NOT_UPGRADED, point_of};

use super::{DispatchContext, SendResult};
use crate::data::client::{ClientState, Scope, Work};
use crate::data::upstream::Destination;
use crate::data::worker::Worker;
use crate::error_replies::MORE_MEMORY;
use crate::routing::wait_reason::WaitReason;

const NEEDS_CONNECTION: &str = "ERR subscriptions need a RESP connection; use a Redis client";

impl ClientState {
    /// Fails while a shard may not understand pub/sub or blocking.
    pub(super) fn check_messaging(&self, worker: &Worker) -> Result<(), Reply> {
        if worker.messaging.is_supported() {
            Ok(())
        } else {
            Err(Reply::Error(NOT_UPGRADED.into()))
        }
    }

    pub(super) fn accept_pubsub(
        &mut self,
        spec: &CommandSpec,
        command: Command,
        ctx: &DispatchContext,
    ) {
        if let Err(reply) = self.check_messaging(ctx.worker) {
            return self.reply_with(&reply, false);
        }
        if matches!(spec.id, Id::Subscribe | Id::PSubscribe | Id::SSubscribe)
            && !self.admit_subscriptions(&command)
        {
            let error = format!("TRYAGAIN no memory is free for subscriptions; {MORE_MEMORY}");
            return self.reply_with(&Reply::Error(error.into()), false);
        }
        let len = command.raw().len();
        let work = if !Subscriptions::are_changed_by(spec.id) {
            let (point, writes) = (point_of(spec.id, &command), spec.has_effects());
            Work::One { frame: command.into_raw(), point, writes, scope: Scope::Slot, sent: false }
        } else if self.connection.is_stream() {
            Work::Subscription(spec.id, Some(Box::new(command)))
        } else {
            return self.reply_with(&Reply::Error(NEEDS_CONNECTION.into()), false);
        };
        // Channels belong to no database.
        self.enqueue(Some(spec.id), 0, len, work, ctx);
    }

    /// Executes the change of subscriptions at this position. Nothing is in flight.
    pub(super) fn change_subscriptions(
        &mut self,
        position: usize,
        ctx: &DispatchContext,
    ) -> Result<SendResult, WaitReason> {
        if !ctx.worker.knows_shards() {
            return Err(WaitReason::Unowned(None));
        }
        if let Err(reply) = self.check_messaging(ctx.worker) {
            self.complete_with(position, &reply);
            return Ok(SendResult::Advanced);
        }
        let sequence = self.pipeline.sequence_of(position);
        let Some(entry) = self.pipeline.entry(position) else { return Ok(SendResult::Sent) };
        let Work::Subscription(id, command) = &mut entry.work else { return Ok(SendResult::Sent) };
        let (id, Some(command)) = (*id, command.take()) else { return Ok(SendResult::Sent) };
        match self.session.subscriptions.execute(id, &command, entry.protocol) {
            Err(error) => self.complete_with(position, &Reply::Error(error.into())),
            Ok(change) if change.topics.is_empty() => self.complete(position, change.reply.into()),
            Ok(change) => {
                let to = Destination { client: Rc::clone(ctx.client), sequence, part: 0 };
                ctx.worker.messaging.change(self.session.id(), change, to);
                self.pipeline.hold_messages_behind(position);
                self.in_flight.add();
                return Ok(SendResult::Stalled);
            }
        }
        Ok(SendResult::Advanced)
    }

    /// Removes all of the client's subscriptions.
    pub(crate) fn unsubscribe_all(&mut self, worker: &Worker) {
        if self.session.subscriptions.n_bytes() > 0 {
            worker.messaging.update(self.session.id(), self.session.subscriptions.take_all(), None);
        }
    }
}
