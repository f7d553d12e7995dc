//! Pure. Unions, intersections and differences of sorted sets and sets.
//!
//! Both types keep their members in the same order by name, so they can be merged.

use std::ops::ControlFlow;

use btree::Corrupt;
use bytes::Bytes;
use resp::is_keyword;
use store::{Kind, RecordKey};

use super::layout::{self, BY_NAME, Member, decode_score, n_members};
use super::{integer, members_reply, parse_score, push_member, store};
use crate::collection::{
    Collection, Cursor, Occurrence, Operation, Sorter, combine, count_shared, member_of,
};
use crate::list::at_least;
use crate::{CommandError, CommandResult, Context, SYNTAX_ERROR};

/// What a command does with its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Output {
    Reply,
    Store,
    Count,
}

/// Combines two scores of the same member.
type Aggregate = fn(f64, f64) -> f64;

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
    let cursors = inputs.iter().map(Input::cursor).collect();
    let member = |key: &Bytes, occurrences: &[Occurrence]| -> Result<Member, Corrupt> {
        let score = total_score(&inputs, occurrences, operation, options.aggregate)?;
        Ok(Member { name: member_of(&[], key)?, score })
    };
    match output {
        Output::Count => count_shared(ctx, cursors, options.limit).map(integer),
        Output::Store => {
            let mut set = Sorter::new(ctx.key, Kind::SortedSet);
            combine(ctx, operation, cursors, |ctx, key, occurrences| {
                push_member(ctx, &mut set, &member(&key, occurrences)?).map(ControlFlow::Continue)
            })?;
            let set = set.finish(ctx)?;
            store(ctx, set)
        }
        Output::Reply => {
            let mut members = Vec::new();
            combine(ctx, operation, cursors, |ctx, key, occurrences| {
                // A slice would keep its whole leaf in memory.
                members.push(member(&Bytes::copy_from_slice(&key), occurrences)?);
                ctx.work.read(2, key.len()).map(ControlFlow::Continue)
            })?;
            layout::sort(&mut members);
            Ok(members_reply(members, options.with_scores))
        }
    }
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

    /// Moves through the members in the order by name.
    fn cursor(&self) -> Cursor<'_> {
        let prefix = if self.has_scores { BY_NAME } else { &[] };
        Cursor::new(&self.collection, self.collection.len() - self.len(), prefix)
    }

    /// The weighted score of an entry. It is NaN for infinity times zero.
    fn score(&self, value: &[u8]) -> Result<f64, Corrupt> {
        Ok(self.weight * if self.has_scores { decode_score(value)? } else { 1.0 })
    }
}

fn nan_to_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

fn sum(one: f64, other: f64) -> f64 {
    nan_to_zero(one + other)
}

/// Aggregates the weighted scores of a member. As in Redis, an intersection replaces NaN with 0
/// only in the first of them.
fn total_score(
    inputs: &[Input],
    occurrences: &[Occurrence],
    operation: Operation,
    aggregate: Aggregate,
) -> Result<f64, Corrupt> {
    let mut total = None;
    for (index, value) in occurrences {
        let score = inputs[*index].score(value)?;
        total = Some(match total {
            None => nan_to_zero(score),
            Some(total) if operation == Operation::Union => aggregate(total, nan_to_zero(score)),
            Some(total) => aggregate(total, score),
        });
    }
    total.ok_or(Corrupt)
}
