//! Shell. Sends an MGET or EXISTS across shards without locks, if that is likely to succeed.

use std::collections::BTreeMap;
use std::rc::Rc;

use resp::commands::lookup;
use ring::KeyHash;
use router_protocol::{Header, marked};

use super::DispatchContext;
use super::send::{Groups, Sender};
use crate::commands::marked_read::{MAX_KEYS, MarkedRead};
use crate::commands::merge::Gather;
use crate::commands::request::ClientRequest;
use crate::commands::spanning::Stage;
use crate::data::client::{ClientState, Work};
use crate::data::worker::ResolvedOwner;

impl ClientState {
    /// Sends the first or second round of the read at this position. Nothing is in flight. Returns
    /// false if the command must run in another way.
    pub(super) fn read_with_marks(&mut self, position: usize, ctx: &DispatchContext) -> bool {
        let Some(entry) = self.pipeline.entry(position) else { return false };
        let Work::Spanning(spanning) = &mut entry.work else { return false };
        let Some(earlier) = spanning.read.take() else {
            return spanning.stage == Stage::New && self.send_marked(position, false, ctx);
        };
        let kept_bytes = entry.partial_bytes;
        self.pipeline.resize_partial(position, kept_bytes, 0);
        if earlier.may_repeat() && self.send_marked(position, true, ctx) {
            self.thread.counters.transactions.read_repeats.add(1);
            return true;
        }
        self.thread.counters.transactions.read_fallbacks.add(1);
        ctx.worker.transactions.marks.borrow_mut().record_fallback();
        false
    }

    /// Sends all parts of a round, or none. No reply can arrive meanwhile, so every mark is older
    /// than every request.
    fn send_marked(&mut self, position: usize, is_repeat: bool, ctx: &DispatchContext) -> bool {
        let sequence = self.pipeline.sequence_of(position);
        let Some(entry) = self.pipeline.entry(position) else { return false };
        let header = Header {
            client: self.session.id(),
            is_independent: true,
            is_alone: true,
            is_repeat,
            ..entry.header()
        };
        let hash = self.routing.key_hash(entry.database);
        let Work::Spanning(spanning) = &mut entry.work else { return false };
        let marks = &ctx.worker.transactions.marks;
        let is_due = |n_keys| {
            spanning.too_large.is_some()
                || n_keys <= MAX_KEYS && (is_repeat || marks.borrow_mut().take_turn())
        };
        let Some(mut gather) = gather_of(&spanning.request, hash, is_due) else { return false };
        let for_reads = self.in_flight.choose_read_connections(false);
        let Some(groups) = group_by_shard(&mut gather, for_reads, ctx) else { return false };
        let mut read = MarkedRead::new(gather, Rc::clone(marks), is_repeat);
        let mut sender =
            Sender::new(self.session.id(), sequence, &mut self.in_flight, &self.routing, ctx);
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

/// Prepares to split a request, if it can be read with marks and `is_due` agrees to its number of
/// keys.
fn gather_of(
    request: &ClientRequest,
    hash: KeyHash,
    is_due: impl FnOnce(usize) -> bool,
) -> Option<Gather> {
    let ClientRequest::Command(command) = request else { return None };
    let spec = lookup(command.name()).filter(|spec| marked::is_allowed(spec.id))?;
    is_due(command.len() - 1).then(|| Gather::new(spec, command.clone(), hash))
}

/// Takes all keys, and groups them by shard. Returns `None` if one would have to wait, or if they
/// have one owner, which needs no mark.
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
    (groups.len() > 1).then_some(groups)
}
