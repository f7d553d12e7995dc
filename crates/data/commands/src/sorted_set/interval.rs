//! Pure. The intervals of commands such as ZRANGE, and the ranks that they cover.

use std::ops::Range;

use super::layout::{key_after_score, n_members, score_key};
use super::member_at;
use super::score::parse_limit;
use crate::collection::{Collection, Direction, ranks_between};
use crate::{CommandError, Context};

/// What the ends of an interval refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Name,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Interval<'a> {
    /// Inclusive indexes, which count in the given direction.
    Indexes(i64, i64, Direction),
    /// The members between a lower and an upper boundary.
    Between(Boundary<'a>, Boundary<'a>),
}

/// A position between two members.
#[derive(Clone, Copy, Debug)]
pub(super) enum Boundary<'a> {
    Start,
    End,
    Score(Side, f64),
    Name(Side, &'a [u8]),
}

/// Where a boundary lies relative to the members that equal its score or name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Before,
    After,
}

impl<'a> Interval<'a> {
    /// Parses the argument at `index` and the next. Backwards, the upper end comes first.
    pub(super) fn parse(
        ctx: &Context<'a>,
        index: usize,
        by: By,
        direction: Direction,
    ) -> Result<Self, CommandError> {
        if by == By::Rank {
            return Ok(Self::Indexes(ctx.integer(index)?, ctx.integer(index + 1)?, direction));
        }
        let (min, max) = match direction {
            Direction::Forward => (ctx.arg(index), ctx.arg(index + 1)),
            Direction::Backward => (ctx.arg(index + 1), ctx.arg(index)),
        };
        Ok(Self::Between(
            Boundary::parse(min, by, Side::Before, Side::After)?,
            Boundary::parse(max, by, Side::After, Side::Before)?,
        ))
    }

    /// The ranks of the members within the interval. The end is never less than the start.
    pub(super) fn ranks(
        self,
        set: &Collection,
        ctx: &mut Context<'_>,
    ) -> Result<Range<u64>, CommandError> {
        let len = n_members(set);
        match self {
            Self::Indexes(start, end, direction) => {
                let ranks = ranks_between(start, end, len);
                Ok(slice(0..len, direction, ranks.start, ranks.end - ranks.start))
            }
            Self::Between(min, max) => {
                let start = min.rank(set, ctx)?.min(len);
                Ok(start..max.rank(set, ctx)?.clamp(start, len))
            }
        }
    }
}

impl<'a> Boundary<'a> {
    fn parse(text: &'a [u8], by: By, closed: Side, open: Side) -> Result<Self, &'static str> {
        let score = |side, text| {
            let score = parse_limit(text).ok_or("ERR min or max is not a float")?;
            Ok(Self::Score(side, score))
        };
        match (by, text) {
            (By::Score, [b'(', text @ ..]) => score(open, text),
            (By::Score, text) => score(closed, text),
            (_, b"-") => Ok(Self::Start),
            (_, b"+") => Ok(Self::End),
            (_, [b'(', name @ ..]) => Ok(Self::Name(open, name)),
            (_, [b'[', name @ ..]) => Ok(Self::Name(closed, name)),
            _ => Err("ERR min or max not valid string range item"),
        }
    }

    /// The number of members before the boundary.
    fn rank(self, set: &Collection, ctx: &mut Context<'_>) -> Result<u64, CommandError> {
        let key = match self {
            Self::Start | Self::Score(Side::Before, f64::NEG_INFINITY) => return Ok(0),
            Self::End | Self::Score(Side::After, f64::INFINITY) => return Ok(n_members(set)),
            Self::Score(Side::Before, score) => score_key(score, &[]),
            Self::Score(Side::After, score) => key_after_score(score),
            Self::Name(side, name) => return rank_of_name(set, ctx, side, name),
        };
        Ok(set.find(ctx, &key)?.rank)
    }
}

/// The number of members on the lower side of a name. As in Redis, this has a meaning only if the
/// names are in the same order as the scores.
fn rank_of_name(
    set: &Collection,
    ctx: &mut Context<'_>,
    side: Side,
    name: &[u8],
) -> Result<u64, CommandError> {
    let Some(last) = n_members(set).checked_sub(1) else { return Ok(0) };
    let score = member_at(set, ctx, 0)?.score;
    if score == member_at(set, ctx, last)?.score {
        let found = set.find(ctx, &score_key(score, name))?;
        return Ok(found.rank + u64::from(side == Side::After && found.value.is_some()));
    }
    let (mut low, mut high) = (0, last + 1);
    while low < high {
        let middle = low.midpoint(high);
        let other = member_at(set, ctx, middle)?.name;
        if *other < *name || side == Side::After && other == name {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

/// Skips `offset` of `ranks` in `direction`, and returns up to `count` of the following ones.
pub(super) fn slice(
    ranks: Range<u64>,
    direction: Direction,
    offset: u64,
    count: u64,
) -> Range<u64> {
    let len = ranks.end - ranks.start;
    let (near, far) = (offset.min(len), offset.saturating_add(count).min(len));
    match direction {
        Direction::Forward => ranks.start + near..ranks.start + far,
        Direction::Backward => ranks.end - far..ranks.end - near,
    }
}
