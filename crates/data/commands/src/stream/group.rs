//! Pure. A consumer group with its consumers and pending entries, and the XGROUP command.

use std::ops::RangeInclusive;

use btree::Corrupt;
use bytes::Bytes;
use resp::commands::Id;

use super::id::StreamId;
use super::layout::{Activity, Delivery, Prefix, Progress};
use super::{
    ALL_IDS, MAX_NAME_BYTES, Stream, integer, quoted, subcommand, subcommand_syntax_error,
};
use crate::collection::Direction;
use crate::{CommandError, CommandResult, Context, EventClasses, Reply, notify};

/// A consumer that finds nothing is recorded as seen at most this often, because that is a write.
const POLL_RECORDING_INTERVAL_MS: u64 = 1_000;

/// Why a consumer is recorded as seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contact {
    /// It has read or claimed entries that it did not have.
    Delivery,
    /// It has tried to, but there were none.
    Poll,
    /// It was created, or has read its pending entries.
    Other,
}

/// A consumer group. Its methods keep its pending entries and those of its consumers in step.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) prefix: Prefix,
    pub(super) progress: Progress,
}

impl Group {
    pub(super) fn find(
        ctx: &mut Context<'_>,
        stream: &Stream,
        name: &[u8],
    ) -> Result<Option<Self>, CommandError> {
        let stored = stream.tree.get(ctx, Prefix::groups().named(name).key())?;
        Ok(stored.map(|stored| Self::decode(name, &stored)).transpose()?)
    }

    pub(super) fn decode(name: &[u8], stored: &[u8]) -> Result<Self, Corrupt> {
        Ok(Self { prefix: Prefix::groups().named(name), progress: Progress::decode(stored)? })
    }

    /// Opens the stream and the group that a command's first two arguments name.
    pub(super) fn open(ctx: &mut Context<'_>) -> Result<(Stream, Self), CommandError> {
        let (stream, name) = (Stream::open(ctx, ctx.key)?, ctx.arg(2));
        let group = Self::find(ctx, &stream, name)?;
        Ok((stream, group.ok_or_else(|| no_key_or_group(ctx.arg(1), name))?))
    }

    /// Finds the group that a subcommand names after its key.
    pub(super) fn of_subcommand(
        ctx: &mut Context<'_>,
        stream: &Stream,
    ) -> Result<Self, CommandError> {
        let (key, name) = (ctx.arg(2), ctx.arg(3));
        Self::find(ctx, stream, name)?.ok_or_else(|| {
            let (key, name) = (quoted(key), quoted(name));
            format!("NOGROUP No such consumer group {name} for key name {key}").into()
        })
    }

    pub(super) fn consumer(&self, name: &[u8]) -> Prefix {
        self.prefix.consumers().named(name)
    }

    /// Counts the consumers and the pending entries. Each of these has one key below a consumer.
    pub(super) fn count(
        &self,
        ctx: &mut Context<'_>,
        stream: &Stream,
    ) -> Result<(u64, u64), CommandError> {
        let n_pending = stream.count(ctx, &self.prefix.pending())?;
        Ok((stream.count(ctx, &self.prefix.consumers())?.saturating_sub(n_pending), n_pending))
    }

    pub(super) fn set_progress(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        progress: Progress,
    ) -> Result<(), CommandError> {
        stream.tree.insert(ctx, self.prefix.key(), &progress.encode()).map(drop)
    }

    /// Records that a consumer was seen just now, and creates it if necessary.
    pub(super) fn touch(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        consumer: &[u8],
        contact: Contact,
    ) -> Result<(), CommandError> {
        check_name(consumer)?;
        let consumer = self.consumer(consumer);
        let now_ms = ctx.keyspace.now_ms();
        let mut activity = Activity { seen_ms: now_ms, active_ms: Some(now_ms) };
        if contact != Contact::Delivery {
            let stored = stream.tree.get(ctx, consumer.key())?;
            let previous = stored.as_deref().map(Activity::decode).transpose()?;
            let is_recent = |it: Activity| now_ms.abs_diff(it.seen_ms) < POLL_RECORDING_INTERVAL_MS;
            if contact == Contact::Poll && previous.is_some_and(is_recent) {
                return Ok(());
            }
            activity.active_ms = previous.and_then(|it| it.active_ms);
        }
        if stream.tree.insert(ctx, consumer.key(), &activity.encode())?.is_none() {
            let event = (EventClasses::STREAM, "xgroup-createconsumer");
            notify(ctx.keyspace, event, stream.tree.key());
        }
        Ok(())
    }

    /// Returns the state of an entry, if it is pending.
    pub(super) fn delivery(
        &self,
        ctx: &mut Context<'_>,
        stream: &Stream,
        id: StreamId,
    ) -> Result<Option<Delivery>, CommandError> {
        let stored = stream.tree.get(ctx, &self.prefix.pending().id(id))?;
        Ok(stored.as_ref().map(Delivery::decode).transpose()?)
    }

    /// Returns the first `count` pending entries within `ids`, of one consumer or of all.
    pub(super) fn deliveries(
        &self,
        ctx: &mut Context<'_>,
        stream: &Stream,
        consumer: Option<&[u8]>,
        ids: &RangeInclusive<StreamId>,
        count: u64,
    ) -> Result<Vec<(StreamId, Delivery)>, CommandError> {
        let prefix =
            consumer.map_or_else(|| self.prefix.pending(), |name| self.consumer(name).pending());
        let found = stream.read(ctx, &prefix, ids, count, Direction::Forward)?;
        let decode = |(id, stored)| match consumer {
            Some(_) => Ok((id, self.delivery(ctx, stream, id)?.ok_or(Corrupt)?)),
            None => Ok((id, Delivery::decode(&stored)?)),
        };
        found.into_iter().map(decode).collect()
    }

    /// Makes an entry pending, or changes its state. The caller must also touch the consumer.
    pub(super) fn deliver(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        id: StreamId,
        delivery: &Delivery,
    ) -> Result<(), CommandError> {
        let owned = |consumer: &[u8]| self.consumer(consumer).pending().id(id);
        let (key, value) = self.encode(ctx, id, delivery)?;
        if let Some(previous) = stream.tree.insert(ctx, &key, &value)? {
            let previous = Delivery::decode(&previous)?;
            if previous.consumer == delivery.consumer {
                return Ok(());
            }
            stream.tree.remove(ctx, &owned(&previous.consumer))?;
        }
        stream.tree.insert(ctx, &owned(&delivery.consumer), &[]).map(drop)
    }

    /// Like [`Self::deliver`] for ascending IDs, with one update for each leaf if none is pending.
    pub(super) fn deliver_all(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        ids: &[StreamId],
        delivery: &Delivery,
    ) -> Result<(), CommandError> {
        // Finding out whether any is pending costs as much as delivering one.
        let are_new = match *ids {
            [first, _, .., last] => {
                stream.ranks_of(ctx, &self.prefix.pending(), &(first..=last))?.is_empty()
            }
            _ => false,
        };
        if !are_new {
            return ids.iter().try_for_each(|id| self.deliver(ctx, stream, *id, delivery));
        }
        self.record(ctx, stream, ids.iter().map(|id| (*id, delivery)))?;
        let owned = self.consumer(&delivery.consumer).pending();
        let keys = Vec::from_iter(ids.iter().map(|id| owned.id(*id)));
        stream.tree.insert_sorted(ctx, keys.iter().map(|key| (&key[..], &[][..])))
    }

    /// Stores the states of pending entries with ascending IDs. It does not change their owners.
    pub(super) fn record<'d>(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        deliveries: impl Iterator<Item = (StreamId, &'d Delivery)>,
    ) -> Result<(), CommandError> {
        let encoded = deliveries.map(|(id, delivery)| self.encode(ctx, id, delivery));
        let encoded = encoded.collect::<Result<Vec<_>, _>>()?;
        stream.tree.insert_sorted(ctx, encoded.iter().map(|(key, value)| (&key[..], &value[..])))
    }

    /// Returns the key and the value of a pending entry.
    fn encode(
        &self,
        ctx: &mut Context<'_>,
        id: StreamId,
        delivery: &Delivery,
    ) -> Result<(Vec<u8>, Vec<u8>), CommandError> {
        let (key, value) = (self.prefix.pending().id(id), delivery.encode());
        // Long names, written for each of many entries, would otherwise be bounded by nothing.
        ctx.work.read(0, 2 * (key.len() + value.len()))?;
        Ok((key, value))
    }

    /// Removes an entry from the pending ones, and returns whether it was among them.
    pub(super) fn acknowledge(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        id: StreamId,
    ) -> Result<bool, CommandError> {
        let Some(stored) = stream.tree.remove(ctx, &self.prefix.pending().id(id))? else {
            return Ok(false);
        };
        let owner = self.consumer(&Delivery::decode(&stored)?.consumer);
        stream.tree.remove(ctx, &owner.pending().id(id))?;
        Ok(true)
    }
}

pub(super) fn no_key_or_group(key: &[u8], group: &[u8]) -> String {
    format!("NOGROUP No such key {} or consumer group {}", quoted(key), quoted(group))
}

pub(super) fn check_name(name: &[u8]) -> Result<(), CommandError> {
    if name.len() <= MAX_NAME_BYTES {
        return Ok(());
    }
    Err(CommandError::limit(format!(
        "ERR the name of a consumer group or a consumer may have at most {MAX_NAME_BYTES} bytes; \
         use a shorter one"
    )))
}

/// The options of XGROUP CREATE and XGROUP SETID.
#[derive(Default)]
struct Options {
    may_create_stream: bool,
    n_read: Option<u64>,
}

impl Options {
    fn parse(ctx: &Context<'_>) -> Result<Self, CommandError> {
        let (mut options, mut at) = (Self::default(), 5);
        while at < ctx.command.len() {
            if ctx.command.arg_is(at, "MKSTREAM") && ctx.command.arg_is(1, "CREATE") {
                options.may_create_stream = true;
                at += 1;
            } else if ctx.command.arg_is(at, "ENTRIESREAD") && at + 1 < ctx.command.len() {
                let n_read = ctx.integer(at + 1)?;
                if n_read < -1 {
                    return Err("ERR value for ENTRIESREAD must be positive or -1".into());
                }
                options.n_read = u64::try_from(n_read).ok();
                at += 2;
            } else {
                return Err(subcommand_syntax_error(ctx));
            }
        }
        Ok(options)
    }

    /// The progress of a group at `last_id`. It cannot have read more entries than were added.
    fn progress(&self, stream: &Stream, last_id: StreamId) -> Progress {
        Progress { last_id, n_read: self.n_read.map(|n_read| n_read.min(stream.metadata.n_added)) }
    }
}

type Action = fn(&mut Context<'_>, &mut Stream, &Options) -> CommandResult;

pub(super) fn manage(ctx: &mut Context<'_>) -> CommandResult {
    let actions: [(_, Action); 5] = [
        ("create", create),
        ("setid", set_id),
        ("destroy", destroy),
        ("createconsumer", create_consumer),
        ("delconsumer", delete_consumer),
    ];
    let action = subcommand(ctx, Id::XGroup, &actions)?;
    let options = Options::parse(ctx)?;
    let mut stream = Stream::open(ctx, ctx.key)?;
    if !stream.tree.exists() && !options.may_create_stream {
        let text = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you \
                    may want to use the MKSTREAM option to create an empty stream automatically.";
        return Err(text.into());
    }
    let reply = action(ctx, &mut stream, &options)?;
    stream.save(ctx)?;
    Ok(reply)
}

fn create(ctx: &mut Context<'_>, stream: &mut Stream, options: &Options) -> CommandResult {
    if ctx.command.len() > 8 {
        return Err(subcommand_syntax_error(ctx));
    }
    let (name, id) = (ctx.arg(3), ctx.arg(4));
    let last_id = if id == b"$" { stream.metadata.last_id } else { StreamId::parse(id)? };
    check_name(name)?;
    let progress = options.progress(stream, last_id);
    match stream.tree.insert(ctx, Prefix::groups().named(name).key(), &progress.encode())? {
        Some(_) => Err("BUSYGROUP Consumer Group name already exists".into()),
        None => Ok(Reply::Ok),
    }
}

fn set_id(ctx: &mut Context<'_>, stream: &mut Stream, options: &Options) -> CommandResult {
    let group = Group::of_subcommand(ctx, stream)?;
    if ctx.command.len() > 7 {
        return Err(subcommand_syntax_error(ctx));
    }
    let id = ctx.arg(4);
    let last_id = if id == b"$" { stream.metadata.last_id } else { StreamId::parse_bound(id, 0)? };
    let progress = options.progress(stream, last_id);
    group.set_progress(ctx, stream, progress)?;
    Ok(Reply::Ok)
}

fn destroy(ctx: &mut Context<'_>, stream: &mut Stream, _: &Options) -> CommandResult {
    let ranks = stream.ranks_under(ctx, &Prefix::groups().named(ctx.arg(3)))?;
    let reply = Reply::flag(!ranks.is_empty());
    stream.tree.remove_range(ctx, ranks)?;
    Ok(reply)
}

fn create_consumer(ctx: &mut Context<'_>, stream: &mut Stream, _: &Options) -> CommandResult {
    let (group, name) = (Group::of_subcommand(ctx, stream)?, ctx.arg(4));
    let is_new = stream.tree.get(ctx, group.consumer(name).key())?.is_none();
    if is_new {
        group.touch(ctx, stream, name, Contact::Other)?;
    }
    Ok(Reply::flag(is_new))
}

fn delete_consumer(ctx: &mut Context<'_>, stream: &mut Stream, _: &Options) -> CommandResult {
    let group = Group::of_subcommand(ctx, stream)?;
    let consumer = group.consumer(ctx.arg(4));
    let owned = consumer.pending();
    let n_owned = stream.count(ctx, &owned)?;
    let first = stream.read(ctx, &owned, &ALL_IDS, 1, Direction::Forward)?.pop();
    let last = stream.read(ctx, &owned, &ALL_IDS, 1, Direction::Backward)?.pop();
    if let Some(((first, _), (last, _))) = first.zip(last) {
        let ranks = stream.ranks_of(ctx, &group.prefix.pending(), &(first..=last))?;
        let name = ctx.arg(4);
        stream.tree.retain(ctx, ranks, |_, stored| {
            !Delivery::decode(&Bytes::copy_from_slice(stored)).is_ok_and(|it| it.consumer == name)
        })?;
    }
    let ranks = stream.ranks_under(ctx, &consumer)?;
    stream.tree.remove_range(ctx, ranks)?;
    Ok(integer(n_owned))
}
