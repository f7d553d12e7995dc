//! Pure. XINFO, which describes a stream, its groups and their consumers.

use resp::commands::Id;

use super::group::Group;
use super::lag::Extent;
use super::layout::{Activity, Prefix};
use super::trim::BLOCK_ENTRIES;
use super::{
    ALL_IDS, Child, NO_SUCH_KEY, Stream, UNLIMITED, integer, subcommand, subcommand_syntax_error,
};
use crate::collection::Direction;
use crate::{CommandError, CommandResult, Context, Reply};

/// The length of the lists in the reply to XINFO STREAM FULL without a COUNT option.
const DEFAULT_COUNT: u64 = 10;
/// Stands for the time of something that has not happened.
const NEVER: Reply = Reply::Integer(-1);

type Describe = fn(&mut Context<'_>, &Stream) -> CommandResult;

pub(super) fn info(ctx: &mut Context<'_>) -> CommandResult {
    let subcommands: [(_, Describe); 3] =
        [("stream", stream), ("groups", groups), ("consumers", consumers)];
    let describe = subcommand(ctx, Id::XInfo, &subcommands)?;
    let stream = Stream::open(ctx, ctx.key)?;
    if stream.tree.exists() { describe(ctx, &stream) } else { Err(NO_SUCH_KEY.into()) }
}

fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::Bulk(name.into()), value)).collect())
}

/// Lists the groups, or the consumers of a group.
fn list(
    ctx: &mut Context<'_>,
    stream: &Stream,
    parent: &Prefix,
    mut describe: impl FnMut(&mut Context<'_>, Child) -> CommandResult,
) -> CommandResult {
    let children = stream.children(ctx, parent)?.into_iter();
    let replies = children.map(|child| describe(ctx, child));
    replies.collect::<Result<_, _>>().map(Reply::Array)
}

fn progress_fields(
    ctx: &mut Context<'_>,
    extent: &Extent<'_>,
    group: &Group,
) -> Result<[(&'static str, Reply); 3], CommandError> {
    Ok([
        ("last-delivered-id", group.progress.last_id.reply()),
        ("entries-read", group.progress.n_read.map_or(Reply::Null, integer)),
        ("lag", extent.lag(ctx, group.progress)?.map_or(Reply::Null, integer)),
    ])
}

fn groups(ctx: &mut Context<'_>, stream: &Stream) -> CommandResult {
    let extent = Extent::of(ctx, stream)?;
    list(ctx, stream, &Prefix::groups(), |ctx, Child { name, stored, .. }| {
        let group = Group::decode(&name, &stored)?;
        let (n_consumers, n_pending) = group.count(ctx, stream)?;
        let fields = [
            ("name", Reply::Bulk(name)),
            ("consumers", integer(n_consumers)),
            ("pending", integer(n_pending)),
        ];
        Ok(map(fields.into_iter().chain(progress_fields(ctx, &extent, &group)?)))
    })
}

fn consumers(ctx: &mut Context<'_>, stream: &Stream) -> CommandResult {
    let group = Group::of_subcommand(ctx, stream)?;
    list(ctx, stream, &group.prefix.consumers(), |ctx, Child { name, stored, n_below }| {
        let Activity { seen_ms, active_ms } = Activity::decode(&stored)?;
        let since = |time_ms| integer(ctx.keyspace.now_ms().saturating_sub(time_ms));
        Ok(map([
            ("name", Reply::Bulk(name)),
            ("pending", integer(n_below)),
            ("idle", since(seen_ms)),
            ("inactive", active_ms.map_or(NEVER, since)),
        ]))
    })
}

/// Returns the maximum length of each list, if the FULL option is given.
fn parse_full(ctx: &Context<'_>) -> Result<Option<u64>, CommandError> {
    let is_full = ctx.command.arg_is(3, "FULL");
    match ctx.command.len() {
        3 => Ok(None),
        4 if is_full => Ok(Some(DEFAULT_COUNT)),
        6 if is_full && ctx.command.arg_is(4, "COUNT") => Ok(Some(match ctx.integer(5)? {
            0 => UNLIMITED,
            count => u64::try_from(count).unwrap_or(DEFAULT_COUNT),
        })),
        _ => Err(subcommand_syntax_error(ctx)),
    }
}

fn stream(ctx: &mut Context<'_>, stream: &Stream) -> CommandResult {
    let (full_count, extent) = (parse_full(ctx)?, Extent::of(ctx, stream)?);
    // There is no radix tree, so report the size that Redis' would roughly have.
    let n_nodes = extent.len.div_ceil(BLOCK_ENTRIES);
    let mut fields = vec![
        ("length", integer(extent.len)),
        ("radix-tree-keys", integer(n_nodes)),
        ("radix-tree-nodes", integer(n_nodes + 1)),
        ("last-generated-id", stream.metadata.last_id.reply()),
        ("max-deleted-entry-id", stream.metadata.max_deleted_id.reply()),
        ("entries-added", integer(stream.metadata.n_added)),
        ("recorded-first-entry-id", extent.first_id.reply()),
    ];
    if let Some(count) = full_count {
        let entries = stream.range(ctx, &ALL_IDS, count, Direction::Forward)?;
        let groups = list(ctx, stream, &Prefix::groups(), |ctx, Child { name, stored, .. }| {
            let group = Group::decode(&name, &stored)?;
            let fields = [("name", Reply::Bulk(name))].into_iter();
            let fields = fields.chain(progress_fields(ctx, &extent, &group)?);
            Ok(map(fields.chain(group_details(ctx, stream, &group, count)?)))
        })?;
        fields.extend([("entries", Reply::Array(entries)), ("groups", groups)]);
    } else {
        fields.push(("groups", Reply::count(stream.children(ctx, &Prefix::groups())?.len())));
        for (name, end) in
            [("first-entry", Direction::Forward), ("last-entry", Direction::Backward)]
        {
            fields.push((name, stream.range(ctx, &ALL_IDS, 1, end)?.pop().unwrap_or(Reply::Null)));
        }
    }
    Ok(map(fields))
}

/// Describes the pending entries and the consumers of a group.
fn group_details(
    ctx: &mut Context<'_>,
    stream: &Stream,
    group: &Group,
    count: u64,
) -> Result<[(&'static str, Reply); 3], CommandError> {
    let pending = |ctx: &mut Context<'_>, consumer: Option<&[u8]>| -> CommandResult {
        let mut rows = Vec::new();
        for (id, delivery) in group.deliveries(ctx, stream, consumer, &ALL_IDS, count)? {
            let mut row = vec![id.reply()];
            row.extend(consumer.is_none().then_some(Reply::Bulk(delivery.consumer)));
            row.extend([integer(delivery.time_ms), integer(delivery.count)]);
            ctx.work.read(row.len(), 0)?;
            rows.push(Reply::Array(row));
        }
        Ok(Reply::Array(rows))
    };
    let consumers =
        list(ctx, stream, &group.prefix.consumers(), |ctx, Child { name, stored, n_below }| {
            let Activity { seen_ms, active_ms } = Activity::decode(&stored)?;
            Ok(map([
                ("name", Reply::Bulk(name.clone())),
                ("seen-time", integer(seen_ms)),
                ("active-time", active_ms.map_or(NEVER, integer)),
                ("pel-count", integer(n_below)),
                ("pending", pending(ctx, Some(&name))?),
            ]))
        })?;
    Ok([
        ("pel-count", integer(stream.count(ctx, &group.prefix.pending())?)),
        ("pending", pending(ctx, None)?),
        ("consumers", consumers),
    ])
}
