//! Shell. Sends a client's command, or its parts, to shards or to the transaction service.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::BytesMut;
use resp::redis::Reply;
use ring::Point;
use router_protocol::attempt::{self, Mode};
use router_protocol::{Header, RequestContext};
use runner::{Body, Request};

use super::DispatchContext;
use crate::commands::blocking::{BlockingCommand, Path};
use crate::commands::merge::Gather;
use crate::commands::request::ClientRequest;
use crate::commands::spanning::{DatabaseRequest, Stage};
use crate::commands::walk::Walk;
use crate::data::client::{
    DeferredReply, InFlight, PipelineEntry, RequestOutcome, Routing, Scope, Waiter, Work,
    full_frame,
};
use crate::data::transactions::{Submission, Track};
use crate::data::upstream::{Destination, Upstream};
use crate::data::worker::{ResolvedOwner, Worker};
use crate::routing::wait_reason::WaitReason;

/// The result of trying to send one command of a pipeline.
pub(super) enum SendResult {
    /// The command has nothing left to send.
    Sent,
    /// The command failed or finished its script lookup, so the pipeline has changed.
    Advanced,
    /// The command, or the commands behind it, cannot be sent yet.
    Stalled,
}

/// Sends the requests of one command, and counts them as in flight. Its caller has established that
/// the order of the pipeline allows this.
pub(super) struct Sender<'a> {
    sequence: u64,
    in_flight: &'a mut InFlight,
    routing: &'a Routing,
    ctx: &'a DispatchContext<'a>,
}

impl<'a> Sender<'a> {
    pub(super) const fn new(
        sequence: u64,
        in_flight: &'a mut InFlight,
        routing: &'a Routing,
        ctx: &'a DispatchContext<'a>,
    ) -> Self {
        Self { sequence, in_flight, routing, ctx }
    }

    /// Counts a request as in flight, and returns where its outcome must be delivered.
    #[inline]
    pub(super) fn start_request(&mut self, part: u32) -> Destination {
        self.in_flight.add();
        Destination { client: Rc::clone(self.ctx.client), sequence: self.sequence, part }
    }

    #[inline]
    fn header(&self, entry: &PipelineEntry) -> Header {
        let has_documents =
            self.ctx.worker.thread.router.settings.documents().contains(entry.context.database);
        Header { has_documents, ..Header::new(entry.context) }
    }

    /// Sends as many unsent parts as possible. With `trust_table`, those for frozen ranges wait.
    #[inline]
    pub(super) fn send(
        mut self,
        entry: &mut PipelineEntry,
        trust_table: bool,
    ) -> Result<(), WaitReason> {
        let &DispatchContext { client, worker, now } = self.ctx;
        let for_reads = self.in_flight.choose_read_connections(entry.writes());
        let mut header = self.header(entry);
        let PipelineEntry { work, wait, .. } = entry;
        if let Some(wait) = wait {
            wait.last_sent_at = now;
        }
        match work {
            Work::Done(_) | Work::Blocking(_) | Work::Task(_) | Work::Spanning(_) => {}
            Work::One { frame, point, writes, scope, sent, pinned } => {
                let upstream =
                    worker.owner(*point, trust_table)?.upstream.connection_for(for_reads);
                upstream.check(*point, client, self.routing.bypasses_refusals())?;
                header.point = *point;
                header.is_key_point = *scope == Scope::Key;
                header.is_independent = self.in_flight.count() == 0;
                let to = self.start_request(0);
                if *scope == Scope::Key {
                    upstream.send(&header, frame, to, *writes, now);
                } else if wait.as_ref().is_some_and(|wait| wait.needs_libraries)
                    && let Some(request) = ClientRequest::from_frame(frame)
                {
                    let frame = worker.thread.scripts.frame_with_libraries(request);
                    upstream.send(&header, &frame, to, *writes, now);
                } else if let Scope::Script(_) = scope
                    && !wait.as_ref().is_some_and(|wait| may_have_missed(&wait.reason))
                    && let Some(frame) = upstream.abbreviate(frame, pinned.as_deref())
                {
                    header.has_digests = true;
                    upstream.send(&header, &frame, to, *writes, now);
                } else {
                    upstream.send(&header, &full_frame(frame, pinned.as_deref()), to, *writes, now);
                }
                *sent = true;
            }
            Work::Gather(gather) | Work::Lookup { gather, .. } => {
                let (groups, result) = group_by_shard(gather, self.ctx, trust_table, for_reads);
                self.send_keys(gather, groups, header);
                result?;
            }
            Work::Walk(walk) if walk.writes() => self.send_flushes(walk, &header, trust_table)?,
            Work::Walk(walk) => self.send_round(walk, &header, trust_table, for_reads)?,
        }
        Ok(())
    }

    /// Sends a read for one shard as a part of the round with marks.
    #[inline]
    pub(super) fn send_marked(
        mut self,
        entry: &mut PipelineEntry,
        trust_table: bool,
    ) -> Result<(), WaitReason> {
        let &DispatchContext { client, worker, now } = self.ctx;
        let mut header = self.header(entry);
        let Work::One { frame, point, scope, sent, .. } = &mut entry.work else { return Ok(()) };
        let ResolvedOwner { shard, upstream, .. } = worker.owner(*point, trust_table)?;
        let upstream = upstream.connection_for(self.in_flight.choose_read_connections(false));
        upstream.check(*point, client, true)?;
        let marks = &worker.thread.marks;
        header.point = *point;
        header.is_key_point = *scope == Scope::Key;
        header.is_alone = true;
        header.is_repeat = entry.marking.is_counted;
        header.since = Some(marks.borrow().since(shard));
        header.wants_mark = self.in_flight.join_round().asks(shard);
        upstream.send(&header, frame, self.start_request(shard), false, now);
        *sent = true;
        entry.marking.enter_round();
        Ok(())
    }

    /// Sends keys of a multi-key command, in one request for each shard.
    fn send_keys(mut self, gather: &mut Gather, groups: Groups, mut header: Header) {
        header.is_independent = self.in_flight.count() == 0;
        for (upstream, keys) in groups.into_values() {
            if keys.len() > 1 && !gather.is_atomic() {
                let points = keys.iter().map(|key| gather.point(*key));
                points.for_each(|point| self.in_flight.add_key(point, gather.writes()));
            }
            let frame = gather.frame(&keys);
            let to = self.start_request(gather.record_sent(keys));
            upstream.send(&header, &frame, to, gather.writes(), self.ctx.now);
        }
    }

    /// Sends the next round of a walk that reads.
    fn send_round(
        mut self,
        walk: &mut Walk,
        header: &Header,
        trust_table: bool,
        for_reads: bool,
    ) -> Result<(), WaitReason> {
        let &DispatchContext { client, worker, now } = self.ctx;
        let mut upstreams = BTreeMap::new();
        let round = walk.take_round(now, |point| {
            let ResolvedOwner { shard, upstream, range } = worker.owner(point, trust_table)?;
            let upstream = upstream.connection_for(for_reads);
            upstream.check_range(range, client)?;
            // The ranges before those of an unreachable shard may have enough keys.
            if !upstream.is_connected() && !upstreams.is_empty() {
                return Err(WaitReason::ConnectionLost);
            }
            upstreams.insert(shard, upstream);
            Ok((shard, range.last()))
        })?;
        for (shard, part, frame) in round {
            upstreams[&shard].send(header, &frame, self.start_request(part), false, now);
        }
        Ok(())
    }

    /// Sends the chunks of a flush that are ready.
    fn send_flushes(
        mut self,
        walk: &mut Walk,
        header: &Header,
        trust_table: bool,
    ) -> Result<(), WaitReason> {
        let &DispatchContext { client, worker, now } = self.ctx;
        while let Some(start) = walk.next_start() {
            let ResolvedOwner { shard, upstream, .. } = worker.owner(start, trust_table)?;
            let owned = worker.claimed_ranges(shard);
            owned.iter().try_for_each(|range| upstream.check_range(range, client))?;
            if let Some((part, frame)) = walk.take_flush(&owned) {
                upstream.send(header, &frame, self.start_request(part), true, now);
            }
        }
        Ok(())
    }

    /// Hands a request to the transaction service.
    pub(super) fn submit(&mut self, request: Request, on_databases: Option<DatabaseRequest>) {
        let RequestContext { client, is_tracked, .. } = *request.context();
        let to = self.start_request(0);
        let track = is_tracked.then(|| -> Track {
            let worker = Rc::clone(self.ctx.worker);
            Box::new(move |key| worker.messaging.caches.track(client, [key].into_iter()))
        });
        let request = Arc::new(request);
        self.ctx.worker.transactions.submit(Submission { request, to, track, on_databases });
    }

    /// Sends a spanning request to the shard that owns all its keys, which needs no
    /// locks. Returns false if there is no such shard, or if it would probably decline.
    pub(super) fn offer_to_shard(&mut self, entry: &mut PipelineEntry, request: &Request) -> bool {
        let &DispatchContext { client, worker, .. } = self.ctx;
        let is_cached_script = entry.is_cached_script();
        let header = self.header(entry);
        let Work::Spanning(spanning) = &mut entry.work else { return false };
        let points = || request.keys().iter().map(|key| key.point());
        if spanning.stage != Stage::New
            || spanning.request.has_too_many_arguments()
            || request.spans_databases()
            || !worker.table().has_one_owner(points())
        {
            return false;
        }
        let history = &mut *worker.thread.script_history.borrow_mut();
        let may_decline = points().any(|point| worker.transactions.is_queued(point))
            || worker.has_several_shards()
                && (request.keys().is_empty()
                    || spanning.script.is_some_and(|script| !history.tries_shard(script)));
        if (may_decline || is_cached_script) && spanning.too_large.is_none() {
            return false;
        }
        let point = points().next().unwrap_or(request.hash().confine(Point::MIN));
        let Ok(owner) = worker.owner(point, true) else { return false };
        let for_reads = self.in_flight.choose_read_connections(spanning.writes);
        let upstream = owner.upstream.connection_for(for_reads);
        if !upstream.is_connected() || upstream.check(point, client, true).is_err() {
            return false;
        }
        let frame = if entry.wait.as_ref().is_some_and(|wait| wait.needs_libraries) {
            worker.thread.scripts.frame_with_libraries(spanning.request.clone())
        } else {
            spanning.request.frame()
        };
        // After a miss, the request runs as a transaction, so it must not be too large for one.
        let may_abbreviate = spanning.script.is_some() && spanning.too_large.is_none();
        let abbreviated = may_abbreviate.then(|| upstream.abbreviate(&frame, None)).flatten();
        let has_digests = abbreviated.is_some();
        let header = Header { point, has_digests, is_independent: true, is_alone: true, ..header };
        let frame = abbreviated.unwrap_or(frame);
        upstream.send(&header, &frame, self.start_request(0), spanning.writes, self.ctx.now);
        spanning.stage = Stage::AtShard;
        true
    }

    /// Sends an attempt of a blocking command, to shards or as a transaction.
    pub(super) fn send_attempt(
        &mut self,
        blocking: &mut BlockingCommand,
        mode: Mode,
        waiter: &mut Waiter,
        context: RequestContext,
    ) -> Result<(), WaitReason> {
        let worker = self.ctx.worker;
        let points = || blocking.points.iter().copied();
        let needs_transaction = blocking.avoids_shard()
            || !worker.table().has_one_owner(points())
            || points().any(|point| worker.transactions.is_queued(point));
        if mode == Mode::Peek || !needs_transaction {
            blocking.path = if mode == Mode::Peek { Path::Peeks } else { Path::Shard };
            return self.send_to_shards(blocking, mode, waiter, Header::new(context));
        }
        points().try_for_each(|point| connection(worker, point, false).map(drop))?;
        blocking.path = Path::Transaction;
        let body = Body::Attempt(mode, blocking.command.clone());
        self.submit(worker.transactions.request(context, self.routing.key_hash(0), body), None);
        Ok(())
    }

    /// Sends an attempt to the owners of the awaited keys. Only a peek may have several.
    fn send_to_shards(
        &mut self,
        blocking: &BlockingCommand,
        mode: Mode,
        waiter: &mut Waiter,
        mut header: Header,
    ) -> Result<(), WaitReason> {
        header.is_alone = blocking.spans_slots;
        let &DispatchContext { client, worker, .. } = self.ctx;
        let writes = blocking.writes(mode);
        let for_reads = self.in_flight.choose_read_connections(writes);
        let mut owners = BTreeMap::new();
        for (index, point) in blocking.awaited_points().enumerate() {
            let upstream = connection(worker, point, for_reads)?;
            upstream.check(point, client, blocking.spans_slots)?;
            let name = Arc::clone(&upstream.shard().name);
            owners.entry(name).or_insert((upstream, Vec::new())).1.push(index);
        }
        waiter.on_attempt(owners.keys().cloned());
        for ((upstream, indexes), part) in owners.into_values().zip(0..) {
            let frame = if blocking.spans_slots && mode == Mode::Peek {
                attempt::frame(waiter.id(), mode, &blocking.restricted_to(&indexes))
            } else {
                attempt::frame(waiter.id(), mode, &blocking.command)
            };
            upstream.send(&header, &frame, self.start_request(part), writes, self.ctx.now);
        }
        Ok(())
    }
}

/// The open connection to the owner of a point. An attempt that waited for a connection could pop
/// an element long after its client left.
fn connection(worker: &Worker, point: Point, for_reads: bool) -> Result<Rc<Upstream>, WaitReason> {
    let upstream = worker.owner(point, false)?.upstream.connection_for(for_reads);
    if upstream.is_connected() { Ok(upstream) } else { Err(WaitReason::ConnectionLost) }
}

/// Delivers a deferred reply once it is ready.
pub(super) async fn complete_later(reply: DeferredReply, to: Destination) {
    let reply = reply.await.unwrap_or_else(Reply::Error);
    let mut encoded = BytesMut::new();
    // No later command has started, but a delayed HELLO has changed the protocol itself.
    reply.encode(&mut encoded, to.client.state.borrow().session.protocol());
    if to.client.complete(to.sequence, to.part, RequestOutcome::Reply(encoded.freeze().into())) {
        to.client.flush();
    }
}

/// Whether a retry may be due to a script that its shard lacks. It then carries the text, so that
/// it cannot miss again.
fn may_have_missed(reason: &WaitReason) -> bool {
    *reason != WaitReason::Locked
}

/// The connection and the keys of each shard.
pub(super) type Groups = BTreeMap<u32, (Rc<Upstream>, Vec<u32>)>;

/// Takes the unsent keys and groups them by shard. Keys that must wait stay in `gather`, and the
/// first reason is returned.
fn group_by_shard(
    gather: &mut Gather,
    ctx: &DispatchContext,
    trust_table: bool,
    for_reads: bool,
) -> (Groups, Result<(), WaitReason>) {
    let (mut groups, mut waiting, mut result) = (Groups::new(), Vec::new(), Ok(()));
    for key in gather.take_unsent() {
        let point = gather.point(key);
        let found = ctx.worker.owner(point, trust_table).and_then(
            |ResolvedOwner { shard, upstream, .. }| {
                let upstream = upstream.connection_for(for_reads);
                upstream.check(point, ctx.client, false)?;
                groups.entry(shard).or_insert_with(|| (upstream, Vec::new())).1.push(key);
                Ok(())
            },
        );
        if found.is_err() {
            waiting.push(key);
            result = result.and(found);
        }
    }
    if result.is_err() && (gather.is_transaction() || gather.is_atomic()) {
        // A shard applies its part of a transaction atomically, so it needs the whole part at once.
        waiting.extend(std::mem::take(&mut groups).into_values().flat_map(|(_, keys)| keys));
    }
    gather.put_back(waiting);
    (groups, result)
}
