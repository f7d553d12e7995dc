//! Pure. The set commands. A set is a collection with one [`member_key`] for each member, and empty
//! values.

mod algebra;

use bytes::Bytes;
use resp::commands::Id;
use store::RecordKey;

use super::collection::{
    Batch, Collection, Direction, Operation, is_worth_sorting, member_key, member_of, random_ranks,
};
use super::list::{NOT_POSITIVE, at_least, bulks, check_elements, length, negatable};
use super::{
    CommandError, CommandResult, Context, Kind, Reply, SYNTAX_ERROR, not_a_command, parse_integer,
};

/// Redis keeps a set of up to this many integers in numeric order, which applications come to
/// rely on.
const MAX_ORDERED_INTEGERS: usize = 512;
/// How many entries can be read in order for the price of one lookup.
const ENTRIES_PER_LOOKUP: u64 = 5;
/// SPOP takes members from about this many random places at most, and so changes as many leaves.
/// For a larger count, it takes several neighbors in the order of their hashes from each.
const MAX_POPPED_RUNS: u64 = 4_096;

pub(super) fn run(id: Id, ctx: &mut Context<'_>) -> CommandResult {
    match id {
        Id::SAdd => add(ctx),
        Id::SRem => remove(ctx),
        Id::SMove => move_member(ctx),
        Id::SPop => pop(ctx),
        Id::SCard => Ok(length(&open(ctx, ctx.key)?)),
        Id::SIsMember => contains(&open(ctx, ctx.key)?, ctx, 2).map(Reply::flag),
        Id::SMIsMember => {
            let set = open(ctx, ctx.key)?;
            let flags = (2..ctx.command.len()).map(|at| contains(&set, ctx, at).map(Reply::flag));
            flags.collect::<Result<_, _>>().map(Reply::Array)
        }
        Id::SRandMember => random_members(ctx),
        Id::SScan => scan(ctx),
        Id::SMembers | Id::SUnion => algebra::reply(ctx, Operation::Union),
        Id::SInter => algebra::reply(ctx, Operation::Intersection),
        Id::SDiff => algebra::reply(ctx, Operation::Difference),
        Id::SUnionStore => algebra::store(ctx, Operation::Union),
        Id::SInterStore => algebra::store(ctx, Operation::Intersection),
        Id::SDiffStore => algebra::store(ctx, Operation::Difference),
        Id::SInterCard => algebra::count_intersection(ctx),
        _ => Err(not_a_command(id)),
    }
}

fn open(ctx: &mut Context<'_>, key: &RecordKey) -> Result<Collection, CommandError> {
    Collection::open(ctx, key, Kind::Set)
}

/// Whether the argument at `index` is a member.
fn contains(set: &Collection, ctx: &mut Context<'_>, index: usize) -> Result<bool, CommandError> {
    Ok(set.get(ctx, &member_key(&[], ctx.arg(index)))?.is_some())
}

/// Reads the tree keys of all members, which are in ascending order.
fn all_keys(ctx: &mut Context<'_>, set: &Collection) -> Result<Vec<Bytes>, CommandError> {
    set.read(ctx, 0..u64::MAX, Direction::Forward, |key, _| Ok(key))
}

/// Converts tree keys into members.
fn members_of(keys: &[Bytes]) -> Result<Vec<Bytes>, CommandError> {
    keys.iter().map(|key| Ok(member_of(&[], key)?)).collect()
}

/// Sorts a small set of integers, and leaves any other set as it is.
fn ordered(mut members: Vec<Bytes>) -> Vec<Bytes> {
    let is_integer = |member: &Bytes| parse_integer(member).is_some();
    if members.len() <= MAX_ORDERED_INTEGERS && members.iter().all(is_integer) {
        members.sort_by_cached_key(|member| parse_integer(member));
    }
    members
}

fn add(ctx: &mut Context<'_>) -> CommandResult {
    let mut set = open(ctx, ctx.key)?;
    check_elements(ctx, 2)?;
    let (len_before, n_members) = (set.len(), ctx.command.len() - 2);
    let keys = ctx.command.args().skip(2).map(|member| member_key(&[], member));
    if is_worth_sorting(ctx, n_members) {
        ctx.work.look_up(n_members)?;
        let mut keys: Vec<_> = keys.collect();
        keys.sort_unstable();
        keys.dedup();
        set.insert_sorted(ctx, keys.iter().map(|key| (&key[..], &[][..])))?;
    } else {
        for key in keys {
            set.insert(ctx, &key, &[])?;
        }
    }
    let n_added = (set.len() - len_before) as usize;
    if n_added > 0 {
        set.save(ctx)?;
    }
    Ok(Reply::count(n_added))
}

fn remove(ctx: &mut Context<'_>) -> CommandResult {
    let set = open(ctx, ctx.key)?;
    remove_named(ctx, set)
}

/// Removes the members or fields that follow the key, and replies with how many there were.
pub(super) fn remove_named(ctx: &mut Context<'_>, mut collection: Collection) -> CommandResult {
    let mut n_removed = 0;
    for name in ctx.command.args().skip(2) {
        n_removed += usize::from(collection.remove(ctx, &member_key(&[], name))?.is_some());
    }
    collection.save(ctx).map(|()| Reply::count(n_removed))
}

fn move_member(ctx: &mut Context<'_>) -> CommandResult {
    let mut source = open(ctx, ctx.key)?;
    let other_key = ctx.keys.get(1).filter(|key| *key != ctx.key && source.exists());
    let Some(other_key) = other_key else { return contains(&source, ctx, 3).map(Reply::flag) };
    let (mut destination, key) = (open(ctx, other_key)?, member_key(&[], ctx.arg(3)));
    let is_moved = source.remove(ctx, &key)?.is_some();
    if is_moved && destination.insert(ctx, &key, &[])?.is_none() {
        destination.save(ctx)?;
    }
    source.save(ctx).map(|()| Reply::flag(is_moved))
}

/// Parses the arguments that follow the key of a command such as HRANDFIELD: the count, if there
/// is one, and whether `values_keyword` follows it.
pub(super) fn random_count(
    ctx: &Context<'_>,
    values_keyword: &str,
) -> Result<Option<(i64, bool)>, CommandError> {
    if ctx.command.len() < 3 {
        return Ok(None);
    }
    let count = negatable(ctx.integer(2)?)?;
    match ctx.command.len() {
        3 => Ok(Some((count, false))),
        4 if !ctx.command.arg_is(3, values_keyword) => Err(SYNTAX_ERROR.into()),
        4 if count.abs() > i64::MAX / 2 => Err("ERR value is out of range".into()),
        4 => Ok(Some((count, true))),
        _ => Err(SYNTAX_ERROR.into()),
    }
}

/// Picks entries of a set or a large hash; see [`random_ranks`] for the meaning of `count`.
pub(super) fn random_entries(
    ctx: &mut Context<'_>,
    collection: &Collection,
    count: i64,
) -> Result<Vec<(Bytes, Bytes)>, CommandError> {
    let read = |ctx: &mut Context<'_>, ranks| {
        collection.read(ctx, ranks, Direction::Forward, |key, value| Ok((key, value)))
    };
    if count.unsigned_abs() >= collection.len() / ENTRIES_PER_LOOKUP {
        // Refuse before reading if the picks would exceed the limit afterwards.
        if !u64::try_from(count).is_ok_and(|count| count >= collection.len())
            && !collection.is_empty()
        {
            ctx.work.reserve(collection.len().saturating_add(count.unsigned_abs()))?;
        }
        let all = read(ctx, 0..u64::MAX)?;
        return random_items(ctx, all, count);
    }
    let mut entries = Vec::new();
    for rank in random_ranks(ctx, collection.len(), count)? {
        entries.append(&mut read(ctx, rank..rank + 1)?);
    }
    Ok(entries)
}

/// Like [`random_entries`], for items in memory. If all are picked, they stay in order.
pub(super) fn random_items<T: Clone>(
    ctx: &mut Context<'_>,
    items: Vec<T>,
    count: i64,
) -> Result<Vec<T>, CommandError> {
    if usize::try_from(count).is_ok_and(|count| count >= items.len()) {
        return Ok(items);
    }
    let ranks = random_ranks(ctx, items.len() as u64, count)?;
    Ok(ranks.into_iter().filter_map(|rank| items.get(rank as usize).cloned()).collect())
}

fn random_keys(
    ctx: &mut Context<'_>,
    set: &Collection,
    count: i64,
) -> Result<Vec<Bytes>, CommandError> {
    Ok(random_entries(ctx, set, count)?.into_iter().map(|(key, _)| key).collect())
}

fn random_members(ctx: &mut Context<'_>) -> CommandResult {
    if ctx.command.len() > 3 {
        return Err(SYNTAX_ERROR.into());
    }
    let count = random_count(ctx, "")?.map(|(count, _)| count);
    let set = open(ctx, ctx.key)?;
    let keys = random_keys(ctx, &set, count.unwrap_or(1))?;
    let mut members = members_of(&keys)?;
    Ok(if count.is_some() {
        Reply::Array(bulks(ctx, members)?)
    } else {
        Reply::value(members.pop())
    })
}

/// Removes up to `count` random members, and returns their keys.
fn take_random(
    ctx: &mut Context<'_>,
    set: &mut Collection,
    count: u64,
) -> Result<Vec<Bytes>, CommandError> {
    let n_kept = set.len().saturating_sub(count);
    let mut batch = Batch::new(ctx.max_reply_bytes);
    while set.len() > n_kept {
        let mut ranks = 0..set.len();
        if n_kept > 0 {
            let run = count.div_ceil(MAX_POPPED_RUNS).min(set.len() - n_kept);
            ranks.start = ctx.keyspace.random() % set.len();
            ranks.end = ranks.end.min(ranks.start.saturating_add(run));
        }
        batch.take(ctx, set, ranks.clone(), Direction::Forward)?;
        set.remove_range(ctx, ranks)?;
    }
    Ok(batch.elements)
}

fn pop(ctx: &mut Context<'_>) -> CommandResult {
    if ctx.command.len() > 3 {
        return Err(SYNTAX_ERROR.into());
    }
    let count = ctx.command.arg(2).map(|word| at_least(0, word, NOT_POSITIVE)).transpose()?;
    let mut set = open(ctx, ctx.key)?;
    let mut members = members_of(&take_random(ctx, &mut set, count.unwrap_or(1))?)?;
    let reply = if count.is_some() {
        Reply::Set(bulks(ctx, members)?)
    } else {
        Reply::value(members.pop())
    };
    set.save(ctx).map(|()| reply)
}

fn scan(ctx: &mut Context<'_>) -> CommandResult {
    resp::redis::parse_cursor(ctx.arg(2)).ok_or("ERR invalid cursor")?;
    open(ctx, ctx.key)?
        .scan(ctx, &[], |members| Ok(ordered(members.into_iter().map(|(name, _)| name).collect())))
}
