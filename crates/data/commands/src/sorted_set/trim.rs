//! Pure. Removes a range of members. The index by score drops whole subtrees, but the members are
//! scattered over the index by name. How they are removed from it depends on their share of the
//! set.

use std::ops::Range;

use btree::Corrupt;
use bytes::Bytes;

use super::layout::{Member, encode_score, n_members, name_key, name_of};
use super::{copy_members, member_at};
use crate::collection::{Batch, Collection, Direction};
use crate::{CommandError, Context};

/// Up to this many members are always removed one by one.
const MAX_FEW_MEMBERS: u64 = 64;
/// A pass over the index by name examines this many members in the time that it takes to remove or
/// to copy one.
const MEMBERS_PER_UPDATE: u64 = 16;

/// Removes the members in `ranks`, which must lie within the set.
pub(super) fn remove_ranks(
    ctx: &mut Context<'_>,
    set: &mut Collection,
    ranks: Range<u64>,
) -> Result<(), CommandError> {
    let len = n_members(set);
    let n_removed = ranks.end - ranks.start;
    let cost_of_pass = len / MEMBERS_PER_UPDATE;
    if n_removed <= cost_of_pass.max(MAX_FEW_MEMBERS) {
        remove_in_batches(ctx, set, ranks)
    } else if len - n_removed <= cost_of_pass {
        let rest = copy_members(ctx, set, [0..ranks.start, ranks.end..len], set.key())?;
        set.replace_entries(rest);
        Ok(())
    } else {
        remove_in_one_pass(ctx, set, ranks)
    }
}

/// Like [`remove_ranks`], for members whose keys in the index by score have been read.
pub(super) fn remove_read(
    ctx: &mut Context<'_>,
    set: &mut Collection,
    ranks: Range<u64>,
    score_keys: &[Bytes],
) -> Result<(), CommandError> {
    if ranks.end - ranks.start <= MAX_FEW_MEMBERS {
        remove_each(ctx, set, ranks, score_keys)
    } else {
        remove_ranks(ctx, set, ranks)
    }
}

fn remove_in_batches(
    ctx: &mut Context<'_>,
    set: &mut Collection,
    mut ranks: Range<u64>,
) -> Result<(), CommandError> {
    while !ranks.is_empty() {
        let mut batch = Batch::new(ctx.keyspace.max_buffer_bytes());
        let read = batch.fill(ctx, set, ranks.clone(), Direction::Backward)?;
        ranks.end = read.start;
        remove_each(ctx, set, read, &batch.elements)?;
    }
    Ok(())
}

fn remove_each(
    ctx: &mut Context<'_>,
    set: &mut Collection,
    ranks: Range<u64>,
    score_keys: &[Bytes],
) -> Result<(), CommandError> {
    set.remove_range(ctx, ranks)?;
    let names = score_keys.iter().map(|key| Ok(Member::from_score_key(key)?.name));
    let mut names = names.collect::<Result<Vec<_>, Corrupt>>()?;
    // In the order of the tree, consecutive removals share most of their path.
    names.sort_by_cached_key(|name| crc32fast::hash(name));
    names.iter().try_for_each(|name| set.remove(ctx, &name_key(name)).map(drop))
}

fn remove_in_one_pass(
    ctx: &mut Context<'_>,
    set: &mut Collection,
    ranks: Range<u64>,
) -> Result<(), CommandError> {
    let first = member_at(set, ctx, ranks.start)?;
    let last = member_at(set, ctx, ranks.end - 1)?;
    let first_score = encode_score(first.score);
    let last_score = encode_score(last.score);
    let removed = (&first_score[..], &first.name[..])..=(&last_score[..], &last.name[..]);
    let by_name = n_members(set)..set.len();
    set.retain(ctx, by_name, |key, score| {
        let member = (score, name_of(key));
        member < *removed.start() || member > *removed.end()
    })?;
    set.remove_range(ctx, ranks)
}
