//! Pure. Unions, intersections and differences of sorted sets and sets.
//!
//! Both types keep their members in the same order by name, so inputs of similar size are merged
//! without a lookup for each member.

use std::ops::Range;

use btree::Corrupt;
use bytes::Bytes;
use resp::is_keyword;
use store::{Kind, RecordKey};

use super::layout::{self, BY_NAME, Member, decode_score, n_members};
use super::{members_reply, parse_score, store};
use crate::collection::{Collection, Direction, member_of};
use crate::list::at_least;
use crate::{CommandError, CommandResult, Context, Reply, SYNTAX_ERROR};

/// An input is merged if it has at most this many members for each one that would be looked up.
const MAX_MERGE_RATIO: u64 = 5;
/// The smallest number of members that ZINTERCARD examines before it checks its LIMIT.
const MIN_BATCH: u64 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// What a command does with its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Output {
    Reply,
    Store,
    Count,
}

/// Combines two scores of the same member.
type Aggregate = fn(f64, f64) -> f64;

/// The key of a member in the order by name, without the prefix of an index, and its score.
type Scored = (Bytes, f64);

struct Input {
    collection: Collection,
    /// The members of a plain set all have the score 1.
    has_scores: bool,
    weight: f64,
}

struct Options {
    aggregate: Aggregate,
    with_scores: bool,
    /// The LIMIT of ZINTERCARD, or 0 for none.
    limit: u64,
}

pub(super) fn run(ctx: &mut Context<'_>, operation: Operation, output: Output) -> CommandResult {
    let n_destinations = usize::from(output == Output::Store);
    let n_inputs = ctx.integer(1 + n_destinations)?;
    if n_inputs < 1 {
        let name = String::from_utf8_lossy(ctx.arg(0)).to_lowercase();
        return Err(format!("ERR at least 1 input key is needed for '{name}' command").into());
    }
    let first_key = 2 + n_destinations;
    let n_inputs = usize::try_from(n_inputs).ok().filter(|n| *n <= ctx.command.len() - first_key);
    let first_option = first_key + n_inputs.ok_or(SYNTAX_ERROR)?;
    let inputs = ctx.keys.iter().skip(n_destinations).map(|key| Input::open(ctx, key));
    let mut inputs = inputs.collect::<Result<Vec<_>, _>>()?;
    let options = Options::parse(ctx, first_option, operation, output, &mut inputs)?;
    // Redis also starts with the smallest input, and the order affects how sums are rounded.
    if operation != Operation::Difference {
        inputs.sort_by_key(Input::len);
    }
    let (first, others) = inputs.split_first().ok_or(SYNTAX_ERROR)?;
    let scored = match operation {
        _ if output == Output::Count => return count(ctx, first, others, options.limit),
        Operation::Union => union(ctx, &inputs, options.aggregate)?,
        Operation::Intersection => {
            intersection(ctx, first, 0..first.len(), others, options.aggregate)?
        }
        Operation::Difference => difference(ctx, first, others)?,
    };
    // For the sort by score.
    ctx.work.read(scored.len(), 0)?;
    let members = scored.iter().map(|(key, score)| Ok((member_of(&[], key)?, *score)));
    let members = members.map(|member| member.map(|(name, score)| Member { name, score }));
    let mut members = members.collect::<Result<Vec<_>, Corrupt>>()?;
    if output == Output::Store {
        return store(ctx, members);
    }
    layout::sort(&mut members);
    Ok(members_reply(members, options.with_scores))
}

impl Options {
    /// Also sets the weights of `inputs`.
    fn parse(
        ctx: &Context<'_>,
        mut index: usize,
        operation: Operation,
        output: Output,
        inputs: &mut [Input],
    ) -> Result<Self, CommandError> {
        let mut options = Self { aggregate: sum, with_scores: false, limit: 0 };
        let aggregates = operation != Operation::Difference && output != Output::Count;
        while index < ctx.command.len() {
            let is = |option, n_args| {
                ctx.command.arg_is(index, option) && index + n_args < ctx.command.len()
            };
            if aggregates && is("WEIGHTS", inputs.len()) {
                for input in inputs.iter_mut() {
                    index += 1;
                    let weight = parse_score(ctx.arg(index));
                    input.weight = weight.ok_or("ERR weight value is not a float")?;
                }
            } else if aggregates && is("AGGREGATE", 1) {
                index += 1;
                options.aggregate = match ctx.arg(index) {
                    name if is_keyword(name, "SUM") => sum,
                    name if is_keyword(name, "MIN") => |old, new| if new < old { new } else { old },
                    name if is_keyword(name, "MAX") => |old, new| if new > old { new } else { old },
                    _ => return Err(SYNTAX_ERROR.into()),
                };
            } else if output == Output::Reply && is("WITHSCORES", 0) {
                options.with_scores = true;
            } else if output == Output::Count && is("LIMIT", 1) {
                index += 1;
                options.limit = at_least(0, ctx.arg(index), "ERR LIMIT can't be negative")?;
            } else {
                return Err(SYNTAX_ERROR.into());
            }
            index += 1;
        }
        Ok(options)
    }
}

impl Input {
    fn open(ctx: &mut Context<'_>, key: &RecordKey) -> Result<Self, CommandError> {
        let (collection, has_scores) = match ctx.keyspace.get(key)? {
            Some(entry) if matches!(entry.kind, Kind::Set | Kind::SortedSet) => {
                ctx.work.hold_head(entry.value.len())?;
                (Collection::of(key, &entry)?, entry.kind == Kind::SortedSet)
            }
            Some(_) => return Err(CommandError::WrongType),
            None => (Collection::new(key, Kind::Set, Default::default()), false),
        };
        Ok(Self { collection, has_scores, weight: 1.0 })
    }

    fn len(&self) -> u64 {
        if self.has_scores { n_members(&self.collection) } else { self.collection.len() }
    }

    fn prefix(&self) -> &'static [u8] {
        if self.has_scores { BY_NAME } else { &[] }
    }

    /// The weighted score of an entry. It is NaN for infinity times zero.
    fn score(&self, value: &[u8]) -> Result<f64, Corrupt> {
        Ok(self.weight * if self.has_scores { decode_score(value)? } else { 1.0 })
    }

    /// Reads the members at `positions` in the order by name.
    fn read(
        &self,
        ctx: &mut Context<'_>,
        positions: Range<u64>,
    ) -> Result<Vec<Scored>, CommandError> {
        let offset = self.collection.len() - self.len();
        let ranks = offset + positions.start..offset.saturating_add(positions.end);
        self.collection.read(ctx, ranks, Direction::Forward, |key, value| {
            let rest = key.strip_prefix(self.prefix()).ok_or(Corrupt)?;
            Ok((key.slice_ref(rest), self.score(&value)?))
        })
    }

    /// Returns the score that this input has for each of `members`, which are in the order by name.
    fn scores_of(
        &self,
        ctx: &mut Context<'_>,
        members: &[Scored],
    ) -> Result<Vec<Option<f64>>, CommandError> {
        if self.len() / MAX_MERGE_RATIO >= members.len() as u64 {
            let scores = members.iter().map(|(key, _)| {
                let value = self.collection.get(ctx, &[self.prefix(), key].concat())?;
                Ok(value.map(|value| self.score(&value)).transpose()?)
            });
            return scores.collect();
        }
        // Even an empty input costs a step for each member.
        ctx.work.read(members.len().saturating_sub(self.len() as usize), 0)?;
        let mut own = self.read(ctx, 0..self.len())?.into_iter().peekable();
        let scores = members.iter().map(|(key, _)| {
            while own.next_if(|(other, _)| other < key).is_some() {}
            own.next_if(|(other, _)| other == key).map(|(_, score)| score)
        });
        Ok(scores.collect())
    }
}

fn nan_to_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

fn sum(one: f64, other: f64) -> f64 {
    nan_to_zero(one + other)
}

fn union(
    ctx: &mut Context<'_>,
    inputs: &[Input],
    aggregate: Aggregate,
) -> Result<Vec<Scored>, CommandError> {
    let mut all = Vec::new();
    for input in inputs {
        let members = input.read(ctx, 0..input.len())?;
        all.extend(members.into_iter().map(|(key, score)| (key, nan_to_zero(score))));
    }
    // A stable sort merges the runs, and keeps the scores of a member in the order of the inputs.
    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    all.dedup_by(|(key, score), (first_key, total)| {
        let is_repeated = key == first_key;
        if is_repeated {
            *total = aggregate(*total, *score);
        }
        is_repeated
    });
    Ok(all)
}

/// Intersects the members of `first` at `positions` with `others`.
fn intersection(
    ctx: &mut Context<'_>,
    first: &Input,
    positions: Range<u64>,
    others: &[Input],
    aggregate: Aggregate,
) -> Result<Vec<Scored>, CommandError> {
    let mut members = first.read(ctx, positions)?;
    members.iter_mut().for_each(|(_, score)| *score = nan_to_zero(*score));
    for input in others {
        let mut scores = input.scores_of(ctx, &members)?.into_iter();
        members.retain_mut(|(_, total)| {
            scores.next().flatten().map(|score| *total = aggregate(*total, score)).is_some()
        });
    }
    Ok(members)
}

fn difference(
    ctx: &mut Context<'_>,
    first: &Input,
    others: &[Input],
) -> Result<Vec<Scored>, CommandError> {
    let mut members = first.read(ctx, 0..first.len())?;
    for input in others {
        let mut scores = input.scores_of(ctx, &members)?.into_iter();
        members.retain(|_| scores.next().flatten().is_none());
    }
    Ok(members)
}

/// Counts the intersection. With a limit, it works in growing batches so that it can stop early.
fn count(ctx: &mut Context<'_>, first: &Input, others: &[Input], limit: u64) -> CommandResult {
    let limit = if limit == 0 { first.len() } else { limit };
    let (mut start, mut n_found) = (0, 0);
    while start < first.len() && n_found < limit {
        let end = start.saturating_add(start.max(limit).max(MIN_BATCH));
        n_found += intersection(ctx, first, start..end, others, sum)?.len() as u64;
        start = end;
    }
    Ok(Reply::count(n_found.min(limit) as usize))
}
