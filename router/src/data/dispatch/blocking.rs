//! Shell. Sends the attempts of a client's blocking command, and ends its wait.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use resp::redis::{RESTORING, Reply};
use ring::Point;
use runner::Body;
use shard_api::router_protocol::alone;
use shard_api::router_protocol::attempt::{self, Mode};

use super::{DispatchContext, SendResult};
use crate::commands::blocking::{Path, Step};
use crate::data::client::{ClientState, Waiter, tag_with_database};
use crate::data::upstream::{Destination, Upstream};
use crate::data::worker::Worker;
use crate::error_replies::crossslot;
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
            if blocking.spans_slots && !self.thread.supports_transactions.get() {
                break Reply::Error(crossslot(self.key_hash).into());
            }
            let (clients, id) = (&self.thread.router.blocked_clients, self.session.id());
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
        let worker = ctx.worker;
        let hash = self.key_hash();
        let register =
            || Waiter { id: worker.messaging.add_waiter(ctx.client), shards: Vec::new() };
        self.waiter.get_or_insert_with(register);
        let Some(blocking) = self.pipeline.blocking_command(position) else { return Ok(()) };
        let points = || blocking.points.iter().copied();
        let needs_transaction = blocking.avoids_shard()
            || !worker.has_one_owner(points())
            || points().any(|point| worker.transactions.is_queued(point));
        self.retry.pause_until(None);
        if mode == Mode::Peek || !needs_transaction || !self.thread.supports_transactions.get() {
            blocking.path = if mode == Mode::Peek { Path::Peeks } else { Path::Shard };
            return self.send_to_shards(position, mode, ctx);
        }
        points().try_for_each(|point| connection(worker, point, false).map(drop))?;
        blocking.path = Path::Transaction;
        let body = Body::Attempt(mode, blocking.command.clone());
        self.submit(position, worker.transactions.request(hash, body), ctx);
        Ok(())
    }

    /// Sends an attempt to the owners of the awaited keys. Only a peek may have several.
    fn send_to_shards(
        &mut self,
        position: usize,
        mode: Mode,
        ctx: &DispatchContext,
    ) -> Result<(), WaitReason> {
        let &DispatchContext { client, worker, now } = ctx;
        let sequence = self.pipeline.sequence_of(position);
        let Some(blocking) = self.pipeline.blocking_command(position) else { return Ok(()) };
        let Some(waiter) = &mut self.waiter else { return Ok(()) };
        let writes = blocking.writes(mode);
        let for_reads = self.in_flight.choose_read_connections(writes);
        let mut owners = BTreeMap::new();
        for (index, point) in blocking.awaited_points().enumerate() {
            let upstream = connection(worker, point, for_reads)?;
            upstream.check(point, client, blocking.spans_slots)?;
            let name = Arc::clone(&upstream.shard().name);
            owners.entry(name).or_insert((upstream, Vec::new())).1.push(index);
        }
        waiter.shards.clear();
        for ((name, (upstream, indexes)), part) in owners.into_iter().zip(0..) {
            let mut frame = if blocking.spans_slots && mode == Mode::Peek {
                attempt::frame(waiter.id, mode, &blocking.restricted_to(&indexes))
            } else {
                attempt::frame(waiter.id, mode, &blocking.command)
            };
            if blocking.spans_slots {
                frame = alone::frame(&frame, self.session.database());
            } else {
                tag_with_database(&mut frame, self.session.database());
            }
            let to = Destination { client: Rc::clone(client), sequence, part };
            upstream.send(&frame, to, writes, now);
            waiter.shards.push(name);
            self.in_flight.add();
        }
        Ok(())
    }

    /// Forgets the client's blocking command, if there is one.
    pub(crate) fn stop_waiting(&mut self, worker: &Worker) {
        let Some(Waiter { id, shards }) = self.waiter.take() else { return };
        worker.messaging.remove_waiter(id);
        shards.iter().for_each(|shard| worker.messaging.cancel(id, shard));
        self.thread.router.blocked_clients.remove(self.session.id());
    }
}

/// The open connection to the owner of a point. An attempt that waited for a connection could pop
/// an element long after its client left.
fn connection(worker: &Worker, point: Point, for_reads: bool) -> Result<Rc<Upstream>, WaitReason> {
    let upstream = worker.owner(point, false)?.upstream.connection_for(for_reads);
    if upstream.is_connected() { Ok(upstream) } else { Err(WaitReason::ConnectionLost) }
}
