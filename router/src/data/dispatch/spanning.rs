//! Shell. Hands a client's requests to the transaction service, and receives their results.
//!
//! A *run* is a series of requests in a pipeline that span slots, together with the plain commands
//! between them. It is submitted at once, so that it shares its commits. To keep the client's
//! order, a run starts when nothing is in flight, and later commands wait until it has ended.

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use resp::Protocol;
use resp::redis::{Reply, SLOW_THRESHOLD};
use ring::{KeyHash, Point};
use runner::{Body, Request};
use shard_api::router_protocol::alone;

use super::transaction::split;
use super::{DispatchContext, SendResult};
use crate::commands::request::ClientRequest;
use crate::commands::spanning::Stage;
use crate::data::client::{ClientState, RequestOutcome, Timing, Work};
use crate::data::transactions::{Completion, Submission};
use crate::data::upstream::Destination;
use crate::memory::RETRY_DELAY;
use crate::routing::wait_reason::WaitReason;

/// A longer series of plain commands ends a run, because it would fill a batch of its own.
const MAX_PLAIN_COMMANDS: usize = 256;

/// Passes the result of a submitted request to its client. Returns true if the caller must flush
/// the client.
pub(crate) fn deliver(to: &Destination, completion: Completion) -> bool {
    let outcome = match completion {
        Completion::Ran(reply) => {
            let mut out = BytesMut::with_capacity(reply.n_bytes());
            reply.encode(&mut out, Protocol::Resp3WithResp2Nulls);
            let duration = to.client.state.borrow_mut().time_since_read(to.sequence);
            if duration >= SLOW_THRESHOLD {
                to.client.record_slow(to.sequence, duration);
            }
            RequestOutcome::Reply(out.freeze().into())
        }
        Completion::Failed(error) => RequestOutcome::Reply(error.into()),
        Completion::TooLarge(error) => RequestOutcome::TooLarge(error),
        Completion::Returned => RequestOutcome::Returned,
    };
    let needs_flush = to.client.complete(to.sequence, to.part, outcome);
    to.client.state.borrow_mut().charge_replies();
    needs_flush
}

impl ClientState {
    /// Starts the run at this position. Nothing is in flight.
    pub(super) fn start_run(
        &mut self,
        first: usize,
        ctx: &DispatchContext,
    ) -> Result<SendResult, WaitReason> {
        if !ctx.worker.knows_shards() {
            return Err(WaitReason::Unowned(None));
        }
        // The replies of a transaction cannot wait in a shard until there is memory for them.
        let must_read = self.has_unread_backlog();
        self.retry.pause_until(must_read.then(|| ctx.now + RETRY_DELAY));
        if must_read {
            return Ok(SendResult::Stalled);
        }
        if let Some(result) = self.fall_back(first, ctx) {
            return Ok(result);
        }
        let run = self.run_from(first, ctx);
        let is_single = run.start() == run.end();
        let overtakers = self.pipeline.overtakers();
        for position in run {
            let Some(mut request) = self.request_at(position, ctx) else { continue };
            let later = overtakers.iter().filter(|(other, _)| *other > position);
            let mut slots: Vec<_> = later.map(|(_, slot)| *slot).collect();
            if request.has_script() && !slots.is_empty() {
                // Nobody knew its keys when those commands ran, and it must not see their effects.
                slots.sort_unstable();
                request = request.avoiding(slots);
            } else if is_single && self.offer_to_shard(position, &request, ctx) {
                break;
            }
            if let Some(entry) = self.pipeline.entry(position) {
                entry.enter_transaction();
            }
            self.submit(position, request, ctx);
        }
        Ok(SendResult::Stalled)
    }

    pub(super) fn submit(&mut self, position: usize, request: Request, ctx: &DispatchContext) {
        let sequence = self.pipeline.sequence_of(position);
        ctx.worker.transactions.submit(Submission {
            client_id: self.session.id(),
            request: Arc::new(request),
            to: Destination { client: Rc::clone(ctx.client), sequence, part: 0 },
        });
        self.in_flight.add();
    }

    fn run_from(&mut self, first: usize, ctx: &DispatchContext) -> RangeInclusive<usize> {
        let mut last = first;
        let mut n_plain = 0;
        for position in first + 1.. {
            let Some(entry) = self.pipeline.entry(position) else { break };
            if matches!(entry.work, Work::Done(_)) {
                continue;
            }
            if entry.needs_transaction(self.key_hash, |it| ctx.worker.transactions.is_queued(it)) {
                last = position;
                n_plain = 0;
            } else if n_plain < MAX_PLAIN_COMMANDS && entry.may_join_transaction(self.key_hash) {
                n_plain += 1;
            } else {
                break;
            }
        }
        first..=last
    }

    fn request_at(&mut self, position: usize, ctx: &DispatchContext) -> Option<Request> {
        let entry = self.pipeline.entry(position)?;
        let body = match entry.request()? {
            ClientRequest::Command(command) => Body::Command(command),
            ClientRequest::Transaction(transaction) => Body::Exec(transaction),
        };
        let hash = KeyHash { database: entry.database, ..self.key_hash };
        let request = ctx.worker.transactions.request(hash, body);
        Some(request.with_catalog(|| self.thread.scripts.functions.catalog()))
    }

    /// Sends the request at this position to the shard that owns all its keys, which needs no
    /// locks. Returns false if there is no such shard, or if it would probably decline.
    fn offer_to_shard(
        &mut self,
        position: usize,
        request: &Request,
        ctx: &DispatchContext,
    ) -> bool {
        let &DispatchContext { client, worker, now } = ctx;
        let sequence = self.pipeline.sequence_of(position);
        let Some(entry) = self.pipeline.entry(position) else { return false };
        let Work::Spanning(spanning) = &mut entry.work else { return false };
        let points = || request.keys().iter().map(|key| key.point());
        if spanning.stage != Stage::New || !worker.has_one_owner(points()) {
            return false;
        }
        let history = &mut *self.thread.script_history.borrow_mut();
        let may_decline = points().any(|point| worker.transactions.is_queued(point))
            || worker.has_several_shards()
                && spanning.script.is_some_and(|script| !history.tries_shard(script));
        if may_decline && spanning.too_large.is_none() {
            return false;
        }
        let point = points().next().unwrap_or(Point::MIN);
        let Ok(owner) = worker.owner(point, true) else { return false };
        let for_reads = self.in_flight.choose_read_connections(spanning.writes);
        let upstream = owner.upstream.connection_for(for_reads);
        if !upstream.is_connected() || upstream.check(point, client, true).is_err() {
            return false;
        }
        let frame = if entry.wait.as_ref().is_some_and(|wait| wait.needs_libraries) {
            self.thread.scripts.frame_with_libraries(spanning.request.clone())
        } else {
            spanning.request.frame()
        };
        let frame = alone::frame(&frame, entry.database);
        let to = Destination { client: Rc::clone(client), sequence, part: 0 };
        upstream.mark_independent();
        upstream.send(&frame, to, spanning.writes, now);
        spanning.stage = Stage::AtShard;
        self.in_flight.add();
        true
    }

    /// Handles a request that cannot be a transaction: it is too large, or was accepted before the
    /// router learned that the cluster has none. Returns `None` for any other request.
    fn fall_back(&mut self, position: usize, ctx: &DispatchContext) -> Option<SendResult> {
        let entry = self.pipeline.entry(position)?;
        let Work::Spanning(spanning) = &entry.work else { return None };
        let too_large = spanning.too_large.clone();
        if too_large.is_none() && self.thread.supports_transactions.get() {
            return None;
        }
        let hash = KeyHash { database: entry.database, ..self.key_hash };
        match (split(&spanning.request, hash), too_large) {
            (Ok(work), None) => self.replace_work(position, hash.database, work),
            (Err(error), None) => self.complete_with(position, &Reply::Error(error.into())),
            (Ok(work @ (Work::Gather(_) | Work::Rename(_))), Some(_)) => {
                let is_split = matches!(work, Work::Gather(_));
                self.thread.counters.transactions.splits.add(usize::from(is_split));
                self.replace_work(position, hash.database, work);
            }
            (_, Some(error)) => {
                // A shard fetches nothing, so it can run more than a router.
                let request = self.request_at(position, ctx)?;
                if self.pipeline.overtakers().is_empty()
                    && self.offer_to_shard(position, &request, ctx)
                {
                    return Some(SendResult::Stalled);
                }
                self.thread.counters.transactions.failures.add(1);
                self.complete(position, error.into());
            }
        }
        Some(SendResult::Advanced)
    }

    /// Zero for a command that is not timed.
    fn time_since_read(&mut self, sequence: u64) -> Duration {
        let timing = self.pipeline.entry(self.pipeline.position_of(sequence)).map(|it| it.timing);
        let Some(Timing { command: Some(_), read_at_micros }) = timing else {
            return Duration::ZERO;
        };
        Duration::from_micros(
            self.thread.stall_clock.elapsed_micros().saturating_sub(read_at_micros),
        )
    }
}
