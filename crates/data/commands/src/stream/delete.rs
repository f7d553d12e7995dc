//! Pure. XDEL, XDELEX and XACKDEL, which delete entries by their IDs.

use std::ops::Range;

use super::group::Group;
use super::id::StreamId;
use super::layout::Prefix;
use super::references::{Groups, Policy};
use super::{Stream, parse_ids};
use crate::{
    CommandError, CommandResult, Context, EventClasses, Reply, SYNTAX_ERROR, notify, parse_integer,
};

// The replies for single IDs.
const NOT_FOUND: Reply = Reply::Integer(-1);
const DELETED: Reply = Reply::Integer(1);
const STILL_NEEDED: Reply = Reply::Integer(2);

/// The arguments of XDELEX and XACKDEL that follow the key and the group.
struct Options {
    policy: Policy,
    /// The positions of the IDs.
    ids: Range<usize>,
}

impl Options {
    fn parse(ctx: &Context<'_>, mut at: usize) -> Result<Self, CommandError> {
        let mut policy = None;
        let mut ids = None;
        while at < ctx.command.len() {
            if let Some(given) = Policy::parse(ctx.arg(at)).filter(|_| policy.is_none()) {
                policy = Some(given);
                at += 1;
            } else if ctx.command.arg_is(at, "IDS") && at + 1 < ctx.command.len() {
                let count = parse_integer(ctx.arg(at + 1)).filter(|count| *count > 0);
                let count = count.ok_or("ERR Number of IDs must be a positive integer")?;
                let first = at + 2;
                let count = usize::try_from(count).ok();
                let count = count.filter(|count| *count <= ctx.command.len() - first);
                at = first
                    + count
                        .ok_or("ERR The `numids` parameter must match the number of arguments")?;
                ids = Some(first..at);
            } else {
                return Err(SYNTAX_ERROR.into());
            }
        }
        Ok(Self { policy: policy.unwrap_or(Policy::Keep), ids: ids.ok_or(SYNTAX_ERROR)? })
    }

    /// The reply if the stream or the group is missing. As in Redis, the IDs are not parsed then.
    fn none_found(&self) -> Reply {
        Reply::Array(vec![NOT_FOUND; self.ids.len()])
    }
}

pub(super) fn delete(ctx: &mut Context<'_>) -> CommandResult {
    let mut stream = Stream::open(ctx, ctx.key)?;
    if !stream.tree.exists() {
        return Ok(Reply::Integer(0));
    }
    let mut n_removed = 0;
    for id in parse_ids(ctx, 2)? {
        n_removed += usize::from(remove_entry(ctx, &mut stream, id)?);
    }
    stream.save(ctx)?;
    Ok(Reply::count(n_removed))
}

pub(super) fn delete_ex(ctx: &mut Context<'_>) -> CommandResult {
    let stream = Stream::open(ctx, ctx.key)?;
    let options = Options::parse(ctx, 2)?;
    if stream.tree.exists() {
        delete_each(ctx, stream, &options, None)
    } else {
        Ok(options.none_found())
    }
}

pub(super) fn acknowledge_and_delete(ctx: &mut Context<'_>) -> CommandResult {
    let stream = Stream::open(ctx, ctx.key)?;
    let options = Options::parse(ctx, 3)?;
    match Group::find(ctx, &stream, ctx.arg(2))? {
        Some(group) => delete_each(ctx, stream, &options, Some(&group)),
        None => Ok(options.none_found()),
    }
}

/// With a `group`, deletes only the entries that are pending in it, after acknowledging them.
fn delete_each(
    ctx: &mut Context<'_>,
    mut stream: Stream,
    options: &Options,
    group: Option<&Group>,
) -> CommandResult {
    let ids = options.ids.clone().map(|at| StreamId::parse(ctx.arg(at)));
    let ids = ids.collect::<Result<Vec<_>, _>>()?;
    let groups = Groups::affected_by(ctx, &stream, options.policy)?;
    let mut replies = Vec::with_capacity(ids.len());
    let mut has_deleted = false;
    for id in ids {
        if let Some(group) = group
            && !group.acknowledge(ctx, &mut stream, id)?
        {
            replies.push(NOT_FOUND);
        } else if options.policy == Policy::Respect && groups.need(ctx, &stream, id)? {
            replies.push(STILL_NEEDED);
        } else {
            if options.policy == Policy::Delete {
                groups.acknowledge(ctx, &mut stream, id)?;
            }
            let existed = remove_entry(ctx, &mut stream, id)?;
            has_deleted |= existed;
            replies.push(if existed || group.is_some() { DELETED } else { NOT_FOUND });
        }
    }
    stream.save(ctx)?;
    if has_deleted {
        notify(ctx.keyspace, (EventClasses::STREAM, "xdel"), ctx.key);
    }
    Ok(Reply::Array(replies))
}

/// Returns whether the entry existed.
fn remove_entry(
    ctx: &mut Context<'_>,
    stream: &mut Stream,
    id: StreamId,
) -> Result<bool, CommandError> {
    let existed = stream.tree.remove(ctx, &Prefix::entries().id(id))?.is_some();
    if existed {
        stream.metadata.max_deleted_id = stream.metadata.max_deleted_id.max(id);
    }
    Ok(existed)
}
