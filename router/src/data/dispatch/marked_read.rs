//! Shell. Sends reads with marks, which keep their order across shards without locks.

use std::collections::BTreeMap;

use resp::commands::lookup;
use ring::KeyHash;
use router_protocol::{Header, marked};

use super::DispatchContext;
use super::send::{Groups, SendResult, Sender};
use crate::commands::marked_read::MarkedRead;
use crate::commands::merge::Gather;
use crate::commands::request::ClientRequest;
use crate::commands::spanning::Stage;
use crate::data::client::{ClientState, Work};
use crate::data::worker::ResolvedOwner;
use crate::routing::wait_reason::WaitReason;

impl ClientState {
    /// Sends the read at this position. Only reads with marks are in flight.
    #[inline]
    pub(super) fn start_marked(
        &mut self,
        position: usize,
        ctx: &DispatchContext,
    ) -> Result<SendResult, WaitReason> {
        let (trust_table, is_first) = (self.retry.trusts_table(), self.in_flight.count() == 0);
        let Some((sender, entry)) = self.sender(position, ctx) else { return Ok(SendResult::Sent) };
        if is_first && entry.marking.is_repeat() {
            ctx.worker.thread.counters.transactions.read_repeats.add(1);
        }
        match entry.work {
            Work::One { .. } => {
                return sender.send_marked(entry, trust_table).map(|()| SendResult::Sent);
            }
            Work::Gather(_) => entry.widen(None),
            _ => {}
        }
        if self.send_marked_parts(position, ctx) {
            return Ok(SendResult::Sent);
        }
        if let Some(Work::Spanning(spanning)) = self.pipeline.entry(position).map(|it| &mut it.work)
        {
            spanning.stage = Stage::NeedsTransaction;
        }
        Ok(SendResult::Advanced)
    }

    /// Records that a transaction starts with the command at this position, which may be a read.
    pub(super) fn record_unmarked(&mut self, position: usize, ctx: &DispatchContext) {
        let Some(entry) = self.pipeline.entry(position) else { return };
        let marks = &mut *ctx.worker.thread.marks.borrow_mut();
        if entry.marking.is_repeat() {
            self.thread.counters.transactions.read_fallbacks.add(1);
            marks.record_fallback();
        } else if !entry.writes() {
            marks.record_skip();
        }
    }

    /// Sends all parts of an MGET or EXISTS, or none. No reply can arrive meanwhile, so every mark
    /// is older than every request. Returns false if the command must run in another way.
    pub(super) fn send_marked_parts(&mut self, position: usize, ctx: &DispatchContext) -> bool {
        let sequence = self.pipeline.sequence_of(position);
        let Some(entry) = self.pipeline.entry(position) else { return false };
        let header = Header {
            is_independent: self.in_flight.count() == 0,
            is_alone: true,
            is_repeat: entry.marking.is_counted,
            ..Header::new(entry.context)
        };
        let hash = self.routing.key_hash(entry.context.database);
        let Work::Spanning(spanning) = &mut entry.work else { return false };
        let marks = &ctx.worker.thread.marks;
        if spanning.stage != Stage::New || !entry.marking.has_rounds_left() {
            return false;
        }
        let Some(mut gather) = gather_of(&spanning.request, hash) else { return false };
        let for_reads = self.in_flight.choose_read_connections(false);
        let Some(groups) = group_by_shard(&mut gather, for_reads, ctx) else { return false };
        let mut read = MarkedRead::new(gather);
        self.in_flight.join_round();
        entry.marking.enter_round();
        let mut sender = Sender::new(sequence, &mut self.in_flight, &self.routing, ctx);
        for (shard, (upstream, keys)) in groups {
            let header = header.with_mark(marks.borrow().of(shard));
            let frame = read.gather().frame(&keys);
            let to = sender.start_request(read.record_sent(shard, keys));
            upstream.send(&header, &frame, to, false, ctx.now);
        }
        spanning.read = Some(Box::new(read));
        spanning.stage = Stage::Marked;
        true
    }
}

/// Prepares to split a request, if its parts can be read with marks.
fn gather_of(request: &ClientRequest, hash: KeyHash) -> Option<Gather> {
    let ClientRequest::Command(command) = request else { return None };
    let spec = lookup(command.name()).filter(|spec| marked::may_be_split(spec.id))?;
    Some(Gather::new(spec, command.clone(), hash))
}

/// Takes all keys, and groups them by shard. Returns `None` if one would have to wait.
fn group_by_shard(gather: &mut Gather, for_reads: bool, ctx: &DispatchContext) -> Option<Groups> {
    let mut groups: Groups = BTreeMap::new();
    for key in gather.take_unsent() {
        let point = gather.point(key);
        let ResolvedOwner { shard, upstream, .. } = ctx.worker.owner(point, true).ok()?;
        let (upstream, keys) =
            groups.entry(shard).or_insert_with(|| (upstream.connection_for(for_reads), Vec::new()));
        if !upstream.is_connected() || ctx.worker.transactions.is_queued(point) {
            return None;
        }
        upstream.check(point, ctx.client, true).ok()?;
        keys.push(key);
    }
    Some(groups)
}
