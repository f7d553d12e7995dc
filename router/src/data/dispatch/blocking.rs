//! Shell. Sends the attempts of a client's blocking command, and ends its wait.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use resp::redis::{RESTORING, Reply};
use shard_api::router_protocol::attempt::{self, Mode};

use super::{DispatchContext, SendResult};
use crate::commands::blocking::Step;
use crate::data::client::{ClientState, Waiter, tag_with_database};
use crate::data::upstream::Destination;
use crate::data::worker::Worker;
use crate::routing::wait_reason::WaitReason;

impl ClientState {
    /// Takes the next step of the blocking command at this position.
    pub(super) fn step_blocking(&mut self, position: usize, ctx: &DispatchContext) -> SendResult {
        if self.in_flight.count() > 0 {
            return SendResult::Stalled;
        }
        let is_leaving = !self.connection.is_open() || self.thread.is_draining.get();
        let reply = loop {
            if let Err(reply) = self.check_messaging(ctx.worker) {
                break reply;
            }
            let Some(blocking) = self.pipeline.blocking_command(position) else {
                return SendResult::Sent;
            };
            if is_leaving && !blocking.is_new() {
                // As in Redis, the connection closes without a reply, and later commands never run.
                self.connection.discard_input();
                self.stop_waiting(ctx.worker);
                self.complete(position, Bytes::new().into());
                return SendResult::Advanced;
            }
            if let Err(error) = blocking.check_role(self.session.role()) {
                break Reply::Error(error.into());
            }
            if self.thread.is_restoring.get() {
                break Reply::Error(RESTORING.into());
            }
            let (clients, id) = (&self.thread.metrics.blocked_clients, self.session.id());
            if blocking.has_waited()
                && let Some(reply) = clients.poll(id, &ctx.client.waker.borrow())
            {
                break reply;
            }
            match blocking.next_step(ctx.now, self.thread.retry_timeout()) {
                Step::TimeOut => break Reply::NullArray,
                Step::Fail(error) => break Reply::Error(error.into()),
                Step::Sleep(until) => {
                    self.retry.pause_until(Some(until));
                    return SendResult::Stalled;
                }
                Step::Send(mode) => match self.send_attempt(position, mode, ctx) {
                    Ok(()) => return SendResult::Stalled,
                    Err(reason) => {
                        self.pipeline.blocking_command(position).map(|it| it.on_failure(reason))
                    }
                },
            };
        };
        self.stop_waiting(ctx.worker);
        self.complete_with(position, &reply);
        SendResult::Advanced
    }

    fn send_attempt(
        &mut self,
        position: usize,
        mode: Mode,
        ctx: &DispatchContext,
    ) -> Result<(), WaitReason> {
        let &DispatchContext { client, worker, now } = ctx;
        let register = || Waiter { id: worker.messaging.add_waiter(client), shard: None };
        let waiter = self.waiter.get_or_insert_with(register);
        let sequence = self.pipeline.sequence_of(position);
        let Some(blocking) = self.pipeline.blocking_command(position) else { return Ok(()) };
        let writes = blocking.writes(mode);
        let for_reads = self.in_flight.choose_read_connections(writes);
        let upstream = worker.owner(blocking.point, false)?.upstream.connection_for(for_reads);
        // An attempt that waited for a connection could pop an element long after its client left.
        if !upstream.is_connected() {
            return Err(WaitReason::ConnectionLost);
        }
        upstream.check(blocking.point, false)?;
        let mut frame = attempt::frame(waiter.id, mode, &blocking.command);
        tag_with_database(&mut frame, self.session.database());
        upstream.send(
            &frame,
            Destination { client: Rc::clone(client), sequence, part: 0 },
            writes,
            now,
        );
        waiter.shard = Some(Arc::clone(&upstream.shard().name));
        self.in_flight.add();
        self.retry.pause_until(None);
        Ok(())
    }

    /// Forgets the client's blocking command, if there is one.
    pub(crate) fn stop_waiting(&mut self, worker: &Worker) {
        let Some(Waiter { id, shard }) = self.waiter.take() else { return };
        worker.messaging.remove_waiter(id);
        shard.inspect(|shard| worker.messaging.cancel(id, shard));
        self.thread.metrics.blocked_clients.remove(self.session.id());
    }
}
