//! Pure. XACK and XPENDING: the entries that a group has received but not yet acknowledged.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::group::Group;
use super::id::StreamId;
use super::layout::Delivery;
use super::{ALL_IDS, Stream, integer, parse_ids};
use crate::collection::Direction;
use crate::{CommandResult, Context, Reply, SYNTAX_ERROR};

/// How many pending entries XPENDING reads at a time, since its IDLE option may skip most of them.
const BATCH_ENTRIES: u64 = 256;

impl Delivery {
    /// The time since the last delivery. It is 0 if the clock has gone back.
    pub(super) const fn idle_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.time_ms)
    }
}

pub(super) fn acknowledge(ctx: &mut Context<'_>) -> CommandResult {
    let mut stream = Stream::open(ctx, ctx.key)?;
    let Some(group) = Group::find(ctx, &stream, ctx.arg(2))? else { return Ok(Reply::Integer(0)) };
    let mut n_acknowledged = 0;
    for id in parse_ids(ctx, 3)? {
        n_acknowledged += usize::from(group.acknowledge(ctx, &mut stream, id)?);
    }
    stream.save(ctx)?;
    Ok(Reply::count(n_acknowledged))
}

pub(super) fn pending(ctx: &mut Context<'_>) -> CommandResult {
    match ctx.command.len() {
        3 => return summary(ctx),
        6..=9 => {}
        _ => return Err(SYNTAX_ERROR.into()),
    }
    let (min_idle_ms, at) =
        if ctx.command.arg_is(3, "IDLE") { (ctx.integer(4)?, 5) } else { (0, 3) };
    if ctx.command.len() < at + 3 {
        return Err(SYNTAX_ERROR.into());
    }
    let count = u64::try_from(ctx.integer(at + 2)?).unwrap_or(0);
    let ids = StreamId::parse_start(ctx.arg(at))?..=StreamId::parse_end(ctx.arg(at + 1))?;
    list(ctx, ids, count, u64::try_from(min_idle_ms).unwrap_or(0), ctx.command.arg(at + 3))
}

fn summary(ctx: &mut Context<'_>) -> CommandResult {
    let (stream, group) = Group::open(ctx)?;
    let pending = group.prefix.pending();
    let (n_consumers, n_pending) = group.count(ctx, &stream)?;
    let mut reply = vec![integer(n_pending)];
    for direction in [Direction::Forward, Direction::Backward] {
        let outermost = stream.read(ctx, &pending, &ALL_IDS, 1, direction)?.pop();
        reply.push(outermost.map_or(Reply::Null, |(id, _)| id.reply()));
    }
    // Either list tells who has how many entries, so the shorter one is read.
    let mut owners = BTreeMap::new();
    if n_pending < n_consumers {
        for (_, delivery) in group.deliveries(ctx, &stream, None, &ALL_IDS, n_pending)? {
            *owners.entry(delivery.consumer).or_insert(0) += 1;
        }
    } else {
        let consumers = stream.children(ctx, &group.prefix.consumers())?.into_iter();
        owners = consumers.filter(|it| it.n_below > 0).map(|it| (it.name, it.n_below)).collect();
    }
    let rows = owners.into_iter().map(|(name, n_owned)| {
        Reply::Array(vec![Reply::Bulk(name), Reply::text(n_owned.to_string())])
    });
    reply.push(if n_pending == 0 { Reply::NullArray } else { Reply::Array(rows.collect()) });
    Ok(Reply::Array(reply))
}

fn list(
    ctx: &mut Context<'_>,
    ids: RangeInclusive<StreamId>,
    count: u64,
    min_idle_ms: u64,
    consumer: Option<&[u8]>,
) -> CommandResult {
    let (stream, group) = Group::open(ctx)?;
    let (now_ms, mut rows) = (ctx.keyspace.now_ms(), Vec::new());
    let (first, last) = ids.into_inner();
    let (mut next, mut n_wanted) = (Some(first), count);
    while let Some(first) = next.filter(|_| n_wanted > 0) {
        let n_examined = if min_idle_ms == 0 { n_wanted } else { BATCH_ENTRIES };
        let batch = group.deliveries(ctx, &stream, consumer, &(first..=last), n_examined)?;
        next = batch.last().and_then(|(id, _)| id.next());
        for (id, delivery) in batch {
            let idle_ms = delivery.idle_ms(now_ms);
            if idle_ms >= min_idle_ms && n_wanted > 0 {
                let (owner, count) = (Reply::Bulk(delivery.consumer), integer(delivery.count));
                let row = vec![id.reply(), owner, integer(idle_ms), count];
                ctx.work.read(row.len(), 0)?;
                rows.push(Reply::Array(row));
                n_wanted -= 1;
            }
        }
    }
    Ok(Reply::Array(rows))
}
