//! Pure. ZRANGE and its variants, ZCOUNT and ZLEXCOUNT.

use std::ops::Range;

use store::Kind;

use super::interval::{By, Interval, slice};
use super::{copy_members, integer, name_only, open, read, store, with_score};
use crate::collection::{Collection, Direction};
use crate::{CommandError, CommandResult, Context, Reply, SYNTAX_ERROR};

const LIMIT_BY_RANK: &str =
    "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
const SCORES_BY_NAME: &str = "ERR syntax error, WITHSCORES not supported in combination with BYLEX";

/// The arguments of ZRANGE that follow the key.
struct Query<'a> {
    interval: Interval<'a>,
    direction: Direction,
    /// The arguments of LIMIT. A negative offset skips all members, and a negative count takes all.
    limit: (i64, i64),
    with_scores: bool,
}

impl<'a> Query<'a> {
    /// `implied` holds the options that the name of the command stands for.
    fn parse(
        ctx: &Context<'a>,
        implied: Option<(By, Direction)>,
        is_store: bool,
    ) -> Result<Self, CommandError> {
        let (mut by, mut direction) = implied.unzip();
        let (mut limit, mut with_scores) = ((0, -1), false);
        let first = 2 + usize::from(is_store);
        let mut index = first + 2;
        while index < ctx.command.len() {
            let is = |option| ctx.command.arg_is(index, option);
            if !is_store && is("WITHSCORES") {
                with_scores = true;
            } else if is("LIMIT") && index + 2 < ctx.command.len() {
                limit = (ctx.integer(index + 1)?, ctx.integer(index + 2)?);
                index += 2;
            } else if direction.is_none() && is("REV") {
                direction = Some(Direction::Backward);
            } else if by.is_none() && is("BYSCORE") {
                by = Some(By::Score);
            } else if by.is_none() && is("BYLEX") {
                by = Some(By::Name);
            } else {
                return Err(SYNTAX_ERROR.into());
            }
            index += 1;
        }
        let (by, direction) = (by.unwrap_or(By::Rank), direction.unwrap_or(Direction::Forward));
        match by {
            By::Rank if limit.1 != -1 => return Err(LIMIT_BY_RANK.into()),
            By::Rank => limit.0 = 0,
            By::Name if with_scores => return Err(SCORES_BY_NAME.into()),
            By::Name | By::Score => {}
        }
        let interval = Interval::parse(ctx, first, by, direction)?;
        Ok(Self { interval, direction, limit, with_scores })
    }

    fn ranks(&self, set: &Collection, ctx: &mut Context<'_>) -> Result<Range<u64>, CommandError> {
        let [offset, count] =
            [self.limit.0, self.limit.1].map(|n| n.try_into().unwrap_or(u64::MAX));
        Ok(slice(self.interval.ranks(set, ctx)?, self.direction, offset, count))
    }
}

pub(super) fn range(ctx: &mut Context<'_>, implied: Option<(By, Direction)>) -> CommandResult {
    let query = Query::parse(ctx, implied, false)?;
    let set = open(ctx)?;
    let ranks = query.ranks(&set, ctx)?;
    if query.with_scores {
        ctx.work.add_pairs(ranks.end - ranks.start)?;
        read(&set, ctx, ranks, query.direction, with_score).map(Reply::Pairs)
    } else {
        read(&set, ctx, ranks, query.direction, name_only).map(Reply::Array)
    }
}

pub(super) fn range_store(ctx: &mut Context<'_>) -> CommandResult {
    let query = Query::parse(ctx, None, true)?;
    let source = Collection::open(ctx, ctx.keys.get(1).ok_or(SYNTAX_ERROR)?, Kind::SortedSet)?;
    let ranks = query.ranks(&source, ctx)?;
    let copy = copy_members(ctx, &source, [ranks], ctx.key)?;
    store(ctx, copy)
}

pub(super) fn count(ctx: &mut Context<'_>, by: By) -> CommandResult {
    let interval = Interval::parse(ctx, 2, by, Direction::Forward)?;
    let ranks = interval.ranks(&open(ctx)?, ctx)?;
    Ok(integer(ranks.end - ranks.start))
}
