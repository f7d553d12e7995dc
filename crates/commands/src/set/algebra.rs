//! Pure. Unions, intersections and differences. All sets order their members in the same way, so a
//! result is a sorted run of tree keys, from which a [`Builder`] makes the new set.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use resp::is_keyword;
use store::RecordKey;

use super::{ENTRIES_PER_LOOKUP, all_keys, members_of, open, ordered};
use crate::collection::{Builder, Collection, Direction};
use crate::list::{NO_KEYS, at_least, bulks};
use crate::{CommandError, CommandResult, Context, Kind, Reply, SYNTAX_ERROR};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

pub(super) fn reply(ctx: &mut Context<'_>, operation: Operation) -> CommandResult {
    let members = ordered(members_of(&combine(ctx, ctx.keys, operation)?)?);
    Ok(Reply::Set(bulks(ctx, members)?))
}

pub(super) fn store(ctx: &mut Context<'_>, operation: Operation) -> CommandResult {
    let keys = combine(ctx, ctx.keys.get(1..).unwrap_or_default(), operation)?;
    let mut entries = Builder::default();
    keys.iter().for_each(|key| entries.push(key, &[]));
    if !keys.is_empty() || ctx.exists(ctx.key)? {
        Collection::new(ctx.key, Kind::Set, entries).save(ctx)?;
    }
    Ok(Reply::count(keys.len()))
}

/// Runs SINTERCARD.
pub(super) fn count_intersection(ctx: &mut Context<'_>) -> CommandResult {
    let n_keys = usize::try_from(at_least(1, ctx.arg(1), NO_KEYS)?).unwrap_or(usize::MAX);
    if n_keys > ctx.command.len() - 2 {
        return Err("ERR Number of keys can't be greater than number of args".into());
    }
    let (mut options, mut limit) = (ctx.command.args().skip(2 + n_keys), 0);
    while let Some(option) = options.next() {
        let value = options.next().filter(|_| is_keyword(option, "LIMIT")).ok_or(SYNTAX_ERROR)?;
        limit = at_least(0, value, "ERR LIMIT can't be negative")?;
    }
    let limit = if limit == 0 { u64::MAX } else { limit };
    let sets = open_all(ctx, ctx.keys, Operation::Intersection)?;
    let len = sets.first().map_or(0, Collection::len);
    // Each round examines as many members as all before it, so a low limit ends the work early.
    let (mut count, mut ranks) = (0, 0..limit.min(len));
    while count < limit && !ranks.is_empty() {
        count += filter(ctx, &sets, ranks.clone(), true)?.len() as u64;
        ranks = ranks.end..ranks.end.saturating_mul(2).min(len);
    }
    Ok(Reply::count(count.min(limit) as usize))
}

/// Opens the operands. An intersection starts with the smallest.
fn open_all(
    ctx: &mut Context<'_>,
    keys: &[RecordKey],
    operation: Operation,
) -> Result<Vec<Collection>, CommandError> {
    let mut sets = keys.iter().map(|key| open(ctx, key)).collect::<Result<Vec<_>, _>>()?;
    if operation == Operation::Intersection {
        sets.sort_by_key(Collection::len);
    }
    Ok(sets)
}

/// Returns the tree keys of the result, in ascending order.
fn combine(
    ctx: &mut Context<'_>,
    keys: &[RecordKey],
    operation: Operation,
) -> Result<Vec<Bytes>, CommandError> {
    let sets = open_all(ctx, keys, operation)?;
    if operation != Operation::Union {
        return filter(ctx, &sets, 0..u64::MAX, operation == Operation::Intersection);
    }
    let mut union = Vec::new();
    for set in &sets {
        union.append(&mut all_keys(ctx, set)?);
    }
    if sets.len() > 1 {
        // The stable sort merges runs that are already sorted.
        union.sort();
        union.dedup();
    }
    Ok(union)
}

/// Returns those keys at `ranks` of the first set that are in all of the other sets if `is_shared`,
/// and otherwise those that are in none of them.
fn filter(
    ctx: &mut Context<'_>,
    sets: &[Collection],
    ranks: Range<u64>,
    is_shared: bool,
) -> Result<Vec<Bytes>, CommandError> {
    let Some((first, others)) = sets.split_first() else { return Ok(Vec::new()) };
    let mut keys = first.read(ctx, ranks, Direction::Forward, |key, _| Ok(key))?;
    for other in others.iter().filter(|other| is_shared || !other.is_empty()) {
        let mut flags = membership(ctx, other, &keys)?.into_iter();
        keys.retain(|_| flags.next() == Some(is_shared));
    }
    Ok(keys)
}

/// Tells for each of the ascending `keys` whether it is in `set`, by looking each one up or by
/// reading the set alongside them, whichever costs less.
fn membership(
    ctx: &mut Context<'_>,
    set: &Collection,
    keys: &[Bytes],
) -> Result<Vec<bool>, CommandError> {
    let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return Ok(Vec::new()) };
    let ranks = set.find(ctx, first)?.rank..set.find(ctx, last)?.rank.saturating_add(1);
    if ranks.end.saturating_sub(ranks.start) / ENTRIES_PER_LOOKUP > keys.len() as u64 {
        return keys.iter().map(|key| Ok(set.get(ctx, key)?.is_some())).collect();
    }
    ctx.work.read(keys.len() / ENTRIES_PER_LOOKUP as usize, 0)?;
    let mut flags = Vec::with_capacity(keys.len());
    set.visit(ctx, ranks, Direction::Forward, |member, _| {
        while let Some(key) = keys.get(flags.len()).filter(|key| **key <= member) {
            flags.push(*key == member);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    flags.resize(keys.len(), false);
    Ok(flags)
}
