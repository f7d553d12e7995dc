//! Pure. XREAD and XREADGROUP. Each is one attempt that never waits: the router implements BLOCK.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;

use btree::Corrupt;
use bytes::Bytes;
use resp::redis::parse_timeout_ms;

use super::batch::Batch;
use super::group::{Contact, Group, no_key_or_group};
use super::id::StreamId;
use super::lag::Extent;
use super::layout::{Delivery, Prefix, id_of};
use super::{ALL_IDS, Stream, UNLIMITED, entry_reply};
use crate::collection::Direction;
use crate::{CommandError, CommandResult, Context, Reply, SYNTAX_ERROR};

const UNBALANCED: &str =
    "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.";
const UNDELIVERED_WITHOUT_GROUP: &str = "ERR The > ID can be specified only when calling \
    XREADGROUP using the GROUP <group> <consumer> option.";
/// What `>` stands for. As in Redis, spelling this ID out has the same effect.
const UNDELIVERED: StreamId = StreamId::MAX;

struct Request<'a> {
    /// The names of the group and the consumer.
    reader: Option<(&'a [u8], Bytes)>,
    count: u64,
    needs_ack: bool,
    /// The position of the first key.
    keys_at: usize,
}

impl<'a> Request<'a> {
    fn parse(ctx: &Context<'a>, is_for_group: bool) -> Result<Self, CommandError> {
        let (mut reader, mut count, mut needs_ack, mut at) = (None, UNLIMITED, true, 1);
        loop {
            let n_left = ctx.command.len().saturating_sub(at + 1);
            let is = |option, n_values| n_left >= n_values && ctx.command.arg_is(at, option);
            if !is_for_group && (is("GROUP", 2) || is("NOACK", 0)) {
                let option = String::from_utf8_lossy(ctx.arg(at)).to_ascii_uppercase();
                let problem = format!("The {option} option is only supported by XREADGROUP");
                return Err(format!("ERR {problem}. You called XREAD instead.").into());
            } else if is("BLOCK", 1) {
                parse_timeout_ms(ctx.arg(at + 1))?;
                at += 2;
            } else if is("COUNT", 1) {
                let number = u64::try_from(ctx.integer(at + 1)?).ok();
                count = number.filter(|count| *count > 0).unwrap_or(UNLIMITED);
                at += 2;
            } else if is("GROUP", 2) {
                reader = Some((ctx.arg(at + 1), ctx.command.arg_bytes(at + 2).unwrap_or_default()));
                at += 3;
            } else if is("NOACK", 0) {
                needs_ack = false;
                at += 1;
            } else if !is("STREAMS", 1) {
                return Err(SYNTAX_ERROR.into());
            } else if !n_left.is_multiple_of(2) {
                return Err(UNBALANCED.into());
            } else if is_for_group && reader.is_none() {
                return Err("ERR Missing GROUP option for XREADGROUP".into());
            } else {
                return Ok(Self { reader, count, needs_ack, keys_at: at + 1 });
            }
        }
    }

    /// Checks one key with its ID argument, and returns the ID after which to read.
    fn resolve(
        &self,
        ctx: &mut Context<'_>,
        stream: &Stream,
        index: usize,
    ) -> Result<StreamId, CommandError> {
        if let Some((group, _)) = self.reader
            && Group::find(ctx, stream, group)?.is_none()
        {
            let problem = no_key_or_group(ctx.arg(self.keys_at + index), group);
            return Err(format!("{problem} in XREADGROUP with GROUP option").into());
        }
        match (ctx.arg(self.keys_at + ctx.keys.len() + index), &self.reader) {
            (b"$", None) => Ok(stream.metadata.last_id),
            (b"+", None) => before_last_entry(ctx, stream),
            (&[id @ (b'$' | b'+')], Some(_)) => Err(meaningless_in_group(id.into()).into()),
            (b">", None) => Err(UNDELIVERED_WITHOUT_GROUP.into()),
            (b">", Some(_)) => Ok(UNDELIVERED),
            (id, _) => StreamId::parse(id),
        }
    }

    /// Returns the entries of one stream, or `None` if the reply should not mention it.
    fn read(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        after: StreamId,
        batch: &mut Batch,
    ) -> Result<Option<Vec<Reply>>, CommandError> {
        let entries = match &self.reader {
            None => entries_after(ctx, stream, after, self.count, batch)?,
            Some((group, consumer)) => {
                let group = Group::find(ctx, stream, group)?.ok_or(Corrupt)?;
                if let Some(first) = after.next() {
                    return self.redeliver(ctx, stream, &group, consumer, first, batch).map(Some);
                }
                self.deliver(ctx, stream, &group, consumer, batch)?
            }
        };
        let replies = entries.iter().map(|(id, fields)| entry_reply(ctx, *id, fields));
        (!entries.is_empty()).then(|| replies.collect()).transpose()
    }

    /// Gives a consumer the entries that its group has not received yet.
    fn deliver(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        group: &Group,
        consumer: &Bytes,
        batch: &mut Batch,
    ) -> Result<Vec<(StreamId, Bytes)>, CommandError> {
        let entries = entries_after(ctx, stream, group.progress.last_id, self.count, batch)?;
        let Some(&(last_id, _)) = entries.last() else {
            return group.touch(ctx, stream, consumer, Contact::Poll).map(|()| entries);
        };
        group.touch(ctx, stream, consumer, Contact::Delivery)?;
        let progress = Extent::of(ctx, stream)?.advance(ctx, group.progress, last_id)?;
        let time_ms = ctx.keyspace.now_ms();
        let delivery = Delivery { time_ms, count: 1, consumer: consumer.clone() };
        if self.needs_ack {
            let ids = Vec::from_iter(entries.iter().map(|(id, _)| *id));
            group.deliver_all(ctx, stream, &ids, &delivery)?;
        }
        group.set_progress(ctx, stream, progress)?;
        Ok(entries)
    }

    /// Gives a consumer its pending entries again. One that has been deleted has no fields.
    fn redeliver(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        group: &Group,
        consumer: &[u8],
        first: StreamId,
        batch: &mut Batch,
    ) -> Result<Vec<Reply>, CommandError> {
        group.touch(ctx, stream, consumer, Contact::Other)?;
        let (ids, mut replies) = (first..=StreamId::MAX, Vec::new());
        let mut deliveries = Vec::new();
        let count = self.count.min(batch.max_entries());
        for (id, mut delivery) in group.deliveries(ctx, stream, Some(consumer), &ids, count)? {
            let fields = stream.entry(ctx, id)?;
            // An empty list would tell the consumer that nothing is pending in this stream.
            if !batch.admit(fields.as_ref())? && !replies.is_empty() {
                break;
            }
            let Some(fields) = fields else {
                replies.push(Reply::Array(vec![id.reply(), Reply::NullArray]));
                continue;
            };
            delivery.time_ms = ctx.keyspace.now_ms();
            delivery.count = delivery.count.saturating_add(1);
            deliveries.push((id, delivery));
            replies.push(entry_reply(ctx, id, &fields)?);
        }
        group.record(ctx, stream, deliveries.iter().map(|(id, delivery)| (*id, delivery)))?;
        Ok(replies)
    }
}

fn meaningless_in_group(id: char) -> String {
    format!(
        "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the history \
         of this consumer by specifying a proper ID, or use the > ID to get new messages. The {id} \
         ID would just return an empty result set."
    )
}

/// The ID after which a stream has only its last entry, if it has any.
fn before_last_entry(ctx: &mut Context<'_>, stream: &Stream) -> Result<StreamId, CommandError> {
    let last = stream.read(ctx, &Prefix::entries(), &ALL_IDS, 1, Direction::Backward)?.pop();
    Ok(last.and_then(|(id, _)| id.previous()).unwrap_or(stream.metadata.last_id))
}

fn entries_after(
    ctx: &mut Context<'_>,
    stream: &Stream,
    after: StreamId,
    count: u64,
    batch: &mut Batch,
) -> Result<Vec<(StreamId, Bytes)>, CommandError> {
    // A reader that has caught up, and so is about to wait, need not search the tree.
    let Some(first) = after.next().filter(|_| after < stream.metadata.last_id && !batch.is_full())
    else {
        return Ok(Vec::new());
    };
    let mut ranks = stream.ranks_of(ctx, &Prefix::entries(), &(first..=StreamId::MAX))?;
    ranks.end = ranks.end.min(ranks.start.saturating_add(count));
    let mut entries = Vec::new();
    stream.tree.visit(ctx, ranks, Direction::Forward, |key, fields| {
        if batch.admit(Some(&fields))? {
            entries.push((id_of(&key)?, fields));
        }
        Ok(if batch.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(entries)
}

pub(super) fn read(ctx: &mut Context<'_>, is_for_group: bool) -> CommandResult {
    let request = Request::parse(ctx, is_for_group)?;
    let mut batch = match &request.reader {
        Some((group, consumer)) => Batch::for_consumer(ctx, group, consumer),
        None => Batch::new(ctx),
    };
    // A key that is named twice is opened once, so that the second read sees the first.
    let (mut streams, mut found) = (BTreeMap::new(), Vec::new());
    for (index, key) in ctx.keys.iter().enumerate() {
        let stream = match streams.entry(key) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Stream::open(ctx, key)?),
        };
        let after = request.resolve(ctx, stream, index)?;
        if let Some(entries) = request.read(ctx, stream, after, &mut batch)? {
            let name = ctx.command.arg_bytes(request.keys_at + index);
            found.push((Reply::value(name), Reply::Array(entries)));
        }
    }
    if is_for_group {
        streams.into_values().try_for_each(|stream| stream.save(ctx))?;
    }
    Ok(if found.is_empty() { Reply::NullArray } else { Reply::PairMap(found) })
}
