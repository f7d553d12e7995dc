//! Pure. The commands that add, remove and pop members.

use std::collections::BTreeSet;

use resp::is_keyword;
use resp::redis::parse_timeout_seconds;
use store::{Kind, RecordKey};

use super::interval::{By, Interval, slice};
use super::layout::{Member, decode_score, encode_score, n_members, name_key, name_of, score_key};
use super::trim::{remove_ranks, remove_read};
use super::{double, integer, open, parse_score, score_of, with_score};
use crate::collection::{Batch, Collection, Direction, is_worth_sorting};
use crate::list::{MultiPop, NOT_POSITIVE, at_least};
use crate::{CommandError, CommandResult, Context, Reply, SYNTAX_ERROR};

/// The options of ZADD and GEOADD.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub(super) only_absent: bool,
    pub(super) only_present: bool,
    only_greater: bool,
    only_less: bool,
    pub(super) count_updated: bool,
    increment: bool,
}

/// What ZADD did with one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Added,
    Updated,
    Unchanged,
}

impl Options {
    /// Also returns the index of the first score.
    fn parse(ctx: &Context<'_>, increment: bool) -> Result<(Self, usize), CommandError> {
        let (mut options, mut index) = (Self { increment, ..Self::default() }, 2);
        loop {
            let is = |option| ctx.command.arg_is(index, option);
            *match () {
                () if is("NX") => &mut options.only_absent,
                () if is("XX") => &mut options.only_present,
                () if is("GT") => &mut options.only_greater,
                () if is("LT") => &mut options.only_less,
                () if is("CH") => &mut options.count_updated,
                () if is("INCR") => &mut options.increment,
                () => break,
            } = true;
            index += 1;
        }
        let n_left = ctx.command.len() - index;
        let exclusive = [options.only_absent, options.only_greater, options.only_less];
        if n_left == 0 || !n_left.is_multiple_of(2) {
            Err(SYNTAX_ERROR.into())
        } else if options.only_absent && options.only_present {
            Err("ERR XX and NX options at the same time are not compatible".into())
        } else if exclusive.into_iter().filter(|is_set| *is_set).count() > 1 {
            Err("ERR GT, LT, and/or NX options at the same time are not compatible".into())
        } else if options.increment && n_left > 2 {
            Err("ERR INCR option supports a single increment-element pair".into())
        } else {
            Ok((options, index))
        }
    }

    /// Whether the new score of a member may depend on its old one.
    const fn reads_old_score(&self) -> bool {
        let Self { only_absent, only_present, only_greater, only_less, increment, .. } = *self;
        only_absent || only_present || only_greater || only_less || increment
    }

    /// Returns the score to give `member`, or `None` if a condition does not hold.
    fn new_score(
        &self,
        set: &Collection,
        ctx: &mut Context<'_>,
        member: &Member,
    ) -> Result<Option<f64>, CommandError> {
        let Self { only_absent, only_present, only_greater, only_less, increment, .. } = *self;
        if !self.reads_old_score() {
            return Ok(Some(member.score));
        }
        let Some(old) = score_of(set, ctx, &member.name)? else {
            return Ok((!only_present).then_some(member.score));
        };
        let new = if increment { old + member.score } else { member.score };
        if new.is_nan() && !only_absent {
            return Err("ERR resulting score is not a number (NaN)".into());
        }
        let is_refused = only_absent || only_greater && new <= old || only_less && new >= old;
        Ok((!is_refused).then_some(new))
    }
}

pub(super) fn add(ctx: &mut Context<'_>, increment: bool) -> CommandResult {
    let (options, first) = Options::parse(ctx, increment)?;
    let members = (first..ctx.command.len()).step_by(2).map(|index| {
        let score = parse_score(ctx.arg(index)).ok_or("ERR value is not a valid float")?;
        Ok(Member { name: ctx.value(index + 1)?, score })
    });
    let members = members.collect::<Result<Vec<_>, CommandError>>()?;
    add_members(ctx, &options, &members)
}

pub(super) fn add_members(
    ctx: &mut Context<'_>,
    options: &Options,
    members: &[Member],
) -> CommandResult {
    let mut set = open(ctx)?;
    let (mut n_added, mut n_changed, mut last_score) = (0, 0, None);
    if !options.reads_old_score()
        && is_worth_sorting(ctx, members.len())
        && let Some(entries) = sorted_by_name(members)
    {
        (n_added, n_changed) = set_scores(&mut set, ctx, &entries)?;
    } else {
        for member in members {
            last_score = options.new_score(&set, ctx, member)?;
            if let Some(score) = last_score {
                let outcome = set_score(&mut set, ctx, &member.name, score)?;
                n_added += u64::from(outcome == Outcome::Added);
                n_changed += u64::from(outcome != Outcome::Unchanged);
            }
        }
    }
    if n_changed > 0 {
        set.save(ctx)?;
    }
    if options.increment {
        return Ok(last_score.map_or(Reply::Null, double));
    }
    Ok(integer(if options.count_updated { n_changed } else { n_added }))
}

fn set_score(
    set: &mut Collection,
    ctx: &mut Context<'_>,
    name: &[u8],
    score: f64,
) -> Result<Outcome, CommandError> {
    let encoded = encode_score(score);
    let outcome = match set.insert(ctx, &name_key(name), &encoded)? {
        None => Outcome::Added,
        Some(old) if *old == encoded => return Ok(Outcome::Unchanged),
        Some(old) => {
            set.remove(ctx, &score_key(decode_score(&old)?, name))?;
            Outcome::Updated
        }
    };
    set.insert(ctx, &score_key(score, name), &[])?;
    Ok(outcome)
}

/// The entries of the members in the index by name, in order. Returns `None` if a name is repeated.
fn sorted_by_name(members: &[Member]) -> Option<Vec<(Vec<u8>, [u8; 8])>> {
    let entries = members.iter().map(|it| (name_key(&it.name), encode_score(it.score)));
    let mut entries: Vec<_> = entries.collect();
    entries.sort_unstable();
    entries.is_sorted_by(|one, next| one.0 < next.0).then_some(entries)
}

/// Like [`set_score`], for the output of [`sorted_by_name`]. Returns how many members it has added,
/// and how many it has added or updated.
fn set_scores(
    set: &mut Collection,
    ctx: &mut Context<'_>,
    entries: &[(Vec<u8>, [u8; 8])],
) -> Result<(u64, u64), CommandError> {
    ctx.work.look_up(entries.len())?;
    let by_score =
        |key: &[u8], score: &[u8]| decode_score(score).map(|it| score_key(it, name_of(key)));
    let mut replaced = Vec::new();
    let by_name = entries.iter().map(|(key, score)| (&key[..], &score[..]));
    set.replace_sorted(ctx, by_name, |key, old| replaced.push(by_score(key, old)))?;
    let n_added = entries.len() - replaced.len();
    let mut old_keys = replaced.into_iter().collect::<Result<BTreeSet<_>, _>>()?;
    let new_keys = entries.iter().map(|(key, score)| by_score(key, score));
    let mut new_keys = new_keys.collect::<Result<Vec<_>, _>>()?;
    new_keys.retain(|key| !old_keys.remove(key));
    new_keys.sort_unstable();
    ctx.work.look_up(new_keys.len())?;
    for key in old_keys {
        set.remove(ctx, &key)?;
    }
    set.insert_sorted(ctx, new_keys.iter().map(|key| (&key[..], &[][..])))?;
    Ok((n_added as u64, new_keys.len() as u64))
}

pub(super) fn remove(ctx: &mut Context<'_>) -> CommandResult {
    let (mut set, mut n_removed) = (open(ctx)?, 0);
    for name in ctx.command.args().skip(2) {
        if let Some(score) = set.remove(ctx, &name_key(name))? {
            set.remove(ctx, &score_key(decode_score(&score)?, name))?;
            n_removed += 1;
        }
    }
    set.save(ctx)?;
    Ok(integer(n_removed))
}

pub(super) fn remove_range(ctx: &mut Context<'_>, by: By) -> CommandResult {
    let interval = Interval::parse(ctx, 2, by, Direction::Forward)?;
    let mut set = open(ctx)?;
    let ranks = interval.ranks(&set, ctx)?;
    let reply = integer(ranks.end - ranks.start);
    remove_ranks(ctx, &mut set, ranks)?;
    set.save(ctx).map(|()| reply)
}

/// Pops up to `count` members: the lowest if `direction` is forward, and otherwise the highest.
fn pop_from(
    ctx: &mut Context<'_>,
    key: &RecordKey,
    direction: Direction,
    count: u64,
) -> Result<Vec<(Reply, Reply)>, CommandError> {
    let mut set = Collection::open(ctx, key, Kind::SortedSet)?;
    let ranks = slice(0..n_members(&set), direction, 0, count);
    let mut batch = Batch::new(ctx.max_reply_bytes);
    batch.take(ctx, &set, ranks.clone(), direction)?;
    remove_read(ctx, &mut set, ranks, &batch.elements)?;
    let mut popped = Vec::with_capacity(batch.elements.len());
    for key in batch.elements {
        popped.push(with_score(Member::from_score_key(&key)?));
    }
    set.save(ctx).map(|()| popped)
}

pub(super) fn pop(ctx: &mut Context<'_>, direction: Direction) -> CommandResult {
    match ctx.command.len() {
        2 => {
            let popped = pop_from(ctx, ctx.key, direction, 1)?;
            Ok(Reply::Array(popped.into_iter().flat_map(<[Reply; 2]>::from).collect()))
        }
        3 => {
            let count = at_least(0, ctx.arg(2), NOT_POSITIVE)?;
            pop_from(ctx, ctx.key, direction, count).map(Reply::Pairs)
        }
        _ => Err(SYNTAX_ERROR.into()),
    }
}

/// Makes one attempt at BZPOPMIN or BZPOPMAX.
pub(super) fn blocking_pop(ctx: &mut Context<'_>, direction: Direction) -> CommandResult {
    parse_timeout_seconds(ctx.arg(ctx.command.len() - 1))?;
    for (index, key) in (1..).zip(ctx.keys) {
        if let Some((name, score)) = pop_from(ctx, key, direction, 1)?.pop() {
            return Ok(Reply::Array(vec![Reply::value(ctx.command.arg_bytes(index)), name, score]));
        }
    }
    Ok(Reply::NullArray)
}

/// Runs ZMPOP, or makes one attempt at BZMPOP.
pub(super) fn multi_pop(ctx: &mut Context<'_>, is_blocking: bool) -> CommandResult {
    let parse_end = |word: &[u8]| match word {
        _ if is_keyword(word, "MIN") => Ok(Direction::Forward),
        _ if is_keyword(word, "MAX") => Ok(Direction::Backward),
        _ => Err(SYNTAX_ERROR.into()),
    };
    let MultiPop { first_key, end: direction, count } =
        MultiPop::parse(ctx, 1 + usize::from(is_blocking), parse_end)?;
    if is_blocking {
        parse_timeout_seconds(ctx.arg(1))?;
    }
    for (index, key) in (first_key..).zip(ctx.keys) {
        let popped = pop_from(ctx, key, direction, count)?;
        if !popped.is_empty() {
            let pairs = popped.into_iter().map(|(name, score)| Reply::Array(vec![name, score]));
            let key = Reply::value(ctx.command.arg_bytes(index));
            return Ok(Reply::Array(vec![key, Reply::Array(pairs.collect())]));
        }
    }
    Ok(Reply::NullArray)
}
