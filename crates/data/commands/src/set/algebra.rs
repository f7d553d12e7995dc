//! Pure. Unions, intersections and differences. All sets order their members in the same way, so a
//! result arrives in the order of its tree.

use std::ops::ControlFlow;

use bytes::Bytes;
use resp::is_keyword;
use store::RecordKey;

use super::{all_keys, members_of, open, ordered};
use crate::collection::{Collection, Cursor, Loader, Operation, combine, count_shared, member_of};
use crate::list::{NO_KEYS, at_least, bulks, length};
use crate::{CommandError, CommandResult, Context, Kind, Reply, SYNTAX_ERROR};

pub(super) fn reply(ctx: &mut Context<'_>, operation: Operation) -> CommandResult {
    let sets = open_all(ctx, ctx.keys, operation)?;
    let mut members = Vec::new();
    if let [set] = &sets[..] {
        members = members_of(&all_keys(ctx, set)?)?;
    } else {
        combine(ctx, operation, cursors(&sets), |ctx, key, _| {
            // A slice would keep its whole leaf in memory.
            members.push(Bytes::copy_from_slice(&member_of(&[], &key)?));
            ctx.work.read(1, key.len()).map(ControlFlow::Continue)
        })?;
    }
    Ok(Reply::Set(bulks(ctx, ordered(members))?))
}

pub(super) fn store(ctx: &mut Context<'_>, operation: Operation) -> CommandResult {
    let sets = open_all(ctx, ctx.keys.get(1..).unwrap_or_default(), operation)?;
    let mut result = Loader::new(ctx.key, Kind::Set);
    combine(ctx, operation, cursors(&sets), |ctx, key, _| {
        result.push(ctx, &key, &[]).map(ControlFlow::Continue)
    })?;
    let result = result.finish(ctx)?;
    let reply = length(&result);
    result.save_result(ctx).map(|()| reply)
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
    let sets = open_all(ctx, ctx.keys, Operation::Intersection)?;
    Ok(Reply::count(count_shared(ctx, cursors(&sets), limit)? as usize))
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

fn cursors(sets: &[Collection]) -> Vec<Cursor<'_>> {
    sets.iter().map(|set| Cursor::new(set, 0, &[])).collect()
}
