//! Shell. Sends a client's command, or its parts, to the shards that own the keys.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use resp::Protocol;
use resp::redis::Reply;
use ring::RingRange;

use super::DispatchContext;
use crate::commands::merge::Gather;
use crate::commands::request::ClientRequest;
use crate::commands::walk::Walk;
use crate::data::client::{
    ClientState, DeferredReply, PipelineEntry, RequestOutcome, Scope, TaskStage, Work,
    tag_with_database,
};
use crate::data::upstream::{Destination, Upstream};
use crate::data::worker::ResolvedOwner;
use crate::routing::table::ShardIndex;
use crate::routing::wait_reason::WaitReason;

impl ClientState {
    /// Sends as many unsent parts of the command at this position as possible.
    pub(super) fn send(
        &mut self,
        position: usize,
        ctx: &DispatchContext,
    ) -> Result<(), WaitReason> {
        let &DispatchContext { client, worker, now } = ctx;
        let trust_table = self.retry.trusts_table();
        let sequence = self.pipeline.sequence_of(position);
        let Some(entry) = self.pipeline.entry(position) else { return Ok(()) };
        let for_reads = self.in_flight.choose_read_connections(entry.writes());
        let is_independent = self.in_flight.count() == 0;
        let to = |part| Destination { client: Rc::clone(client), sequence, part };
        let PipelineEntry { work, wait, database, protocol, .. } = entry;
        if let Some(wait) = wait {
            wait.last_sent_at = now;
        }
        match work {
            Work::Done(_) | Work::Blocking(_) | Work::Subscription(..) | Work::Spanning(_) => {}
            Work::One { frame, point, writes, scope, sent } => {
                let upstream =
                    worker.owner(*point, trust_table)?.upstream.connection_for(for_reads);
                upstream.check(*point, client, self.bypasses_refusals)?;
                if is_independent {
                    upstream.mark_independent();
                }
                if wait.as_ref().is_some_and(|wait| wait.needs_libraries)
                    && let Some(request) = ClientRequest::from_frame(frame)
                {
                    let mut frame = self.thread.scripts.frame_with_libraries(request);
                    tag_with_database(&mut frame, *database);
                    upstream.send(&frame, to(0), *writes, now);
                } else {
                    upstream.send(frame, to(0), *writes, now);
                }
                *sent = true;
                if let Scope::Script(_) = scope {
                    self.in_flight.add_script(*point);
                }
                self.in_flight.add();
            }
            Work::Rename(command) => {
                if let Some(command) = command.take() {
                    (worker.spawn_rename)(*command, *database, to(0), Rc::clone(worker));
                    self.in_flight.add();
                }
            }
            Work::Deferred(reply) => {
                if let Some(reply) = reply.take() {
                    tokio::task::spawn_local(complete_later(reply, *protocol, to(0)));
                    self.in_flight.add();
                    self.pipeline.hold_messages_behind(position);
                }
            }
            Work::Catalog { request, stage } => {
                *stage = TaskStage::Running;
                let command = request.function_command().cloned();
                (worker.spawn_catalog_task)(command, to(0), Rc::clone(worker));
                self.in_flight.add();
            }
            Work::Gather(_) | Work::Lookup { .. } => self.send_keys(position, for_reads, ctx)?,
            Work::Walk(_) => self.send_chunks(position, for_reads, ctx)?,
        }
        Ok(())
    }

    /// Sends the unsent keys of a multi-key command, in one request for each shard.
    fn send_keys(
        &mut self,
        position: usize,
        for_reads: bool,
        ctx: &DispatchContext,
    ) -> Result<(), WaitReason> {
        let &DispatchContext { client, now, .. } = ctx;
        let trust_table = self.retry.trusts_table();
        let sequence = self.pipeline.sequence_of(position);
        let to = |part| Destination { client: Rc::clone(client), sequence, part };
        let is_independent = self.in_flight.count() == 0;
        let Some(PipelineEntry { work, database, .. }) = self.pipeline.entry(position) else {
            return Ok(());
        };
        let (Work::Gather(gather) | Work::Lookup { gather, .. }) = work else { return Ok(()) };
        let (groups, result) = group_by_shard(gather, ctx, trust_table, for_reads);
        for (upstream, keys) in groups.into_values() {
            if keys.len() > 1 {
                let points = keys.iter().map(|key| gather.point(*key));
                points.for_each(|at| self.in_flight.add_key(at, gather.writes()));
            }
            let mut frame = gather.frame(&keys);
            tag_with_database(&mut frame, *database);
            if is_independent {
                upstream.mark_independent();
            }
            upstream.send(&frame, to(gather.record_sent(keys)), gather.writes(), now);
            self.in_flight.add();
        }
        result
    }

    /// Sends the chunks of a walk that are ready.
    fn send_chunks(
        &mut self,
        position: usize,
        for_reads: bool,
        ctx: &DispatchContext,
    ) -> Result<(), WaitReason> {
        let &DispatchContext { client, worker, now } = ctx;
        let trust_table = self.retry.trusts_table();
        let sequence = self.pipeline.sequence_of(position);
        let to = |part| Destination { client: Rc::clone(client), sequence, part };
        let Some(PipelineEntry { work, database, .. }) = self.pipeline.entry(position) else {
            return Ok(());
        };
        let Work::Walk(walk) = work else { return Ok(()) };
        while let Some(start) = walk.next_start() {
            let owner = worker.owner(start, trust_table)?;
            let upstream = owner.upstream.connection_for(for_reads);
            let chunk = take_chunk(walk, ctx, owner.shard, owner.range, &upstream)?;
            if let Some((part, mut frame)) = chunk {
                tag_with_database(&mut frame, *database);
                upstream.send(&frame, to(part), walk.writes(), now);
                self.in_flight.add();
            }
        }
        Ok(())
    }
}

async fn complete_later(reply: DeferredReply, protocol: Protocol, to: Destination) {
    let mut encoded = BytesMut::new();
    reply.await.unwrap_or_else(Reply::Error).encode(&mut encoded, protocol);
    if to.client.complete(to.sequence, to.part, RequestOutcome::Reply(encoded.freeze().into())) {
        to.client.flush();
    }
}

/// Takes the walk's next chunk, which starts in `range` and is for `shard`.
fn take_chunk(
    walk: &mut Walk,
    ctx: &DispatchContext,
    shard: ShardIndex,
    range: RingRange,
    upstream: &Upstream,
) -> Result<Option<(u32, Bytes)>, WaitReason> {
    if walk.writes()
        && let Some(owned) = ctx.worker.flushable_ranges(shard)
    {
        owned.iter().try_for_each(|range| upstream.check_range(range, ctx.client))?;
        return Ok(walk.take_flush(&owned));
    }
    upstream.check_range(range, ctx.client)?;
    Ok(walk.take_chunk(range.last()))
}

type Groups = BTreeMap<u32, (Rc<Upstream>, Vec<u32>)>;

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
