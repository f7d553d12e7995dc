//! Pure. The stream commands. A stream, with its consumer groups, is one collection; [`layout`]
//! describes its keys.

mod batch;
mod claim;
mod delete;
mod entries;
mod group;
mod id;
mod info;
mod lag;
pub(crate) mod layout;
mod pending;
mod read;
mod references;
mod trim;

use std::ops::{ControlFlow, Range, RangeInclusive};

use btree::Corrupt;
use bytes::Bytes;
use resp::commands::Id;
use store::{Kind, RecordKey};

use super::collection::{Collection, Direction};
use super::{CommandError, CommandResult, Context, Reply, not_a_command};
use id::StreamId;
use layout::{Key, Metadata, Prefix, decode_fields, id_of};

/// Maximum length of the name of a consumer group or a consumer. Every pending entry repeats both.
pub(crate) const MAX_NAME_BYTES: usize = 1_024;

/// A listing steps over this many keys of one group or consumer. Beyond that, a lookup is faster.
const MAX_STEPPED_KEYS: u64 = 16;
/// A listing counts its work after this many groups or consumers.
const BATCH_CHILDREN: usize = 256;

const ALL_IDS: RangeInclusive<StreamId> = StreamId::MIN..=StreamId::MAX;
/// The count that stands for no limit.
const UNLIMITED: u64 = u64::MAX;
const NO_SUCH_KEY: &str = "ERR no such key";

pub(super) fn run(id: Id, ctx: &mut Context<'_>) -> CommandResult {
    match id {
        Id::XAck => pending::acknowledge(ctx),
        Id::XAckDel => delete::acknowledge_and_delete(ctx),
        Id::XAdd => entries::add(ctx),
        Id::XAutoClaim => claim::auto_claim(ctx),
        Id::XClaim => claim::claim(ctx),
        Id::XDel => delete::delete(ctx),
        Id::XDelEx => delete::delete_ex(ctx),
        Id::XGroup => group::manage(ctx),
        Id::XInfo => info::info(ctx),
        Id::XLen => Ok(integer(Stream::open(ctx, ctx.key)?.len(ctx)?)),
        Id::XPending => pending::pending(ctx),
        Id::XRange => entries::range(ctx, Direction::Forward),
        Id::XRead | Id::XReadGroup => read::read(ctx, id == Id::XReadGroup),
        Id::XRevRange => entries::range(ctx, Direction::Backward),
        Id::XSetId => entries::set_id(ctx),
        Id::XTrim => entries::trim(ctx),
        other => Err(not_a_command(other)),
    }
}

/// A stream that a command is working on. Entries come first in its tree, so the rank of an entry
/// is also its position in the stream.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) tree: Collection,
    pub(crate) metadata: Metadata,
}

/// A group or a consumer in a listing.
#[derive(Debug)]
pub(crate) struct Child {
    pub(crate) name: Bytes,
    pub(crate) stored: Bytes,
    /// The number of keys that belong to it. Those of a consumer are its pending entries.
    pub(crate) n_below: u64,
}

impl Stream {
    fn open(ctx: &mut Context<'_>, key: &RecordKey) -> Result<Self, CommandError> {
        Self::of(Collection::open(ctx, key, Kind::Stream)?)
    }

    /// Interprets a collection as a stream, which is empty if its key is missing.
    pub(crate) fn of(tree: Collection) -> Result<Self, CommandError> {
        let metadata = tree.exists().then(|| Metadata::decode(tree.metadata())).transpose()?;
        Ok(Self { tree, metadata: metadata.unwrap_or_default() })
    }

    /// Writes the changes, if there are any. Creates the stream if it is missing.
    fn save(mut self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        self.tree.set_metadata(self.metadata.encode());
        self.tree.save(ctx)
    }

    /// The number of entries.
    pub(crate) fn len(&self, ctx: &mut Context<'_>) -> Result<u64, CommandError> {
        self.rank(ctx, &Prefix::entries().end())
    }

    /// The ID of the first entry, or `0-0` if there is none.
    pub(crate) fn first_id(&self, ctx: &mut Context<'_>) -> Result<StreamId, CommandError> {
        Ok(match self.item_at(ctx, 0)? {
            Some((Key::Entry(id), _)) => id,
            _ => StreamId::MIN,
        })
    }

    /// The number of keys that have `prefix`.
    pub(crate) fn count(
        &self,
        ctx: &mut Context<'_>,
        prefix: &Prefix,
    ) -> Result<u64, CommandError> {
        let ranks = self.ranks_under(ctx, prefix)?;
        Ok(ranks.end - ranks.start)
    }

    /// Lists the groups, or the consumers of a group.
    pub(crate) fn children(
        &self,
        ctx: &mut Context<'_>,
        parent: &Prefix,
    ) -> Result<Vec<Child>, CommandError> {
        let (mut children, mut ranks) = (Vec::new(), self.ranks_under(ctx, parent)?);
        while !ranks.is_empty() {
            let mut batch: Vec<(Bytes, Bytes, u64)> = Vec::new();
            self.tree.walk(ctx, ranks.clone(), Direction::Forward, |key, stored| {
                let is_full = batch.len() == BATCH_CHILDREN;
                match batch.last_mut().filter(|(last, ..)| key.starts_with(last)) {
                    Some((.., MAX_STEPPED_KEYS)) => return ControlFlow::Break(()),
                    Some((.., n_below)) => *n_below += 1,
                    None if is_full => return ControlFlow::Break(()),
                    None => batch.push((key, stored, 0)),
                }
                ControlFlow::Continue(())
            })?;
            if batch.is_empty() {
                return Err(Corrupt.into());
            }
            for (key, stored, mut n_below) in batch {
                ctx.work.read(1, key.len() + stored.len())?;
                let (Key::Group(name) | Key::Consumer(name)) = Key::decode(&key)? else {
                    return Err(Corrupt.into());
                };
                if n_below == MAX_STEPPED_KEYS {
                    let end = self.rank(ctx, &parent.clone().named(&name).end())?;
                    n_below = end.saturating_sub(ranks.start + 1);
                }
                ranks.start += 1 + n_below;
                children.push(Child { name, stored: Bytes::copy_from_slice(&stored), n_below });
            }
        }
        Ok(children)
    }

    fn rank(&self, ctx: &mut Context<'_>, key: &[u8]) -> Result<u64, CommandError> {
        Ok(self.tree.find(ctx, key)?.rank)
    }

    fn item_at(
        &self,
        ctx: &mut Context<'_>,
        rank: u64,
    ) -> Result<Option<(Key, Bytes)>, CommandError> {
        let decode = |key: Bytes, value| Ok((Key::decode(&key)?, value));
        Ok(self.tree.read(ctx, rank..rank.saturating_add(1), Direction::Forward, decode)?.pop())
    }

    fn ranks_under(
        &self,
        ctx: &mut Context<'_>,
        prefix: &Prefix,
    ) -> Result<Range<u64>, CommandError> {
        let start = self.rank(ctx, prefix.key())?;
        Ok(start..self.rank(ctx, &prefix.end())?.max(start))
    }

    /// The ranks of the entries or pending entries under `prefix` whose ID is in `ids`.
    fn ranks_of(
        &self,
        ctx: &mut Context<'_>,
        prefix: &Prefix,
        ids: &RangeInclusive<StreamId>,
    ) -> Result<Range<u64>, CommandError> {
        let start = self.rank(ctx, &prefix.id(*ids.start()))?;
        Ok(start..self.rank_after(ctx, prefix, *ids.end())?.max(start))
    }

    /// The rank of the first key that follows `id` under `prefix`.
    fn rank_after(
        &self,
        ctx: &mut Context<'_>,
        prefix: &Prefix,
        id: StreamId,
    ) -> Result<u64, CommandError> {
        // No key is this long, so the lookup does not count a value as read.
        self.rank(ctx, &[&prefix.id(id)[..], &[0]].concat())
    }

    /// Returns the IDs and the values of up to `count` entries or pending entries.
    fn read(
        &self,
        ctx: &mut Context<'_>,
        prefix: &Prefix,
        ids: &RangeInclusive<StreamId>,
        count: u64,
        direction: Direction,
    ) -> Result<Vec<(StreamId, Bytes)>, CommandError> {
        let Range { start, end } = self.ranks_of(ctx, prefix, ids)?;
        let ranks = match direction {
            Direction::Forward => start..end.min(start.saturating_add(count)),
            Direction::Backward => start.max(end.saturating_sub(count))..end,
        };
        self.tree.read(ctx, ranks, direction, |key, value| Ok((id_of(&key)?, value)))
    }

    /// Returns the encoded fields of an entry.
    fn entry(&self, ctx: &mut Context<'_>, id: StreamId) -> Result<Option<Bytes>, CommandError> {
        self.tree.get(ctx, &Prefix::entries().id(id))
    }

    /// Returns the replies for up to `count` entries.
    fn range(
        &self,
        ctx: &mut Context<'_>,
        ids: &RangeInclusive<StreamId>,
        count: u64,
        direction: Direction,
    ) -> Result<Vec<Reply>, CommandError> {
        let entries = self.read(ctx, &Prefix::entries(), ids, count, direction)?;
        entries.iter().map(|(id, fields)| entry_reply(ctx, *id, fields)).collect()
    }
}

/// Each field and each value counts as an element, because each takes memory in the reply.
fn entry_reply(ctx: &mut Context<'_>, id: StreamId, fields: &Bytes) -> CommandResult {
    let words = decode_fields(fields)?;
    ctx.work.read(words.len(), 0)?;
    Ok(Reply::Array(vec![id.reply(), Reply::Array(words.into_iter().map(Reply::Bulk).collect())]))
}

fn integer(number: u64) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

/// Parses the IDs from argument `first` to the end.
fn parse_ids(ctx: &Context<'_>, first: usize) -> Result<Vec<StreamId>, CommandError> {
    ctx.command.args().skip(first).map(StreamId::parse).collect()
}

/// Returns an argument as Redis quotes it in an error: up to its first NUL, and on one line.
fn quoted(word: &[u8]) -> String {
    let shown = word.split(|byte| *byte == 0).next().unwrap_or_default();
    let shown = shown.get(..MAX_NAME_BYTES).unwrap_or(shown);
    format!("'{}'", String::from_utf8_lossy(shown).replace(['\r', '\n'], " "))
}

/// Checks the subcommand of the command `id`, and finds it by its name in `known`.
fn subcommand<T: Copy>(ctx: &Context<'_>, id: Id, known: &[(&str, T)]) -> Result<T, CommandError> {
    resp::redis::check_subcommand(id, ctx.command)?;
    let found = known.iter().find(|(name, _)| ctx.command.arg_is(1, name));
    found.map(|(_, action)| *action).ok_or_else(|| subcommand_syntax_error(ctx))
}

fn subcommand_syntax_error(ctx: &Context<'_>) -> CommandError {
    let container = String::from_utf8_lossy(ctx.arg(0)).to_ascii_uppercase();
    let name = quoted(ctx.arg(1));
    format!("ERR unknown subcommand or wrong number of arguments for {name}. Try {container} HELP.")
        .into()
}
