//! Pure. The list commands. A list is a collection whose entries have empty keys, and is addressed
//! only by rank. A blocking command is a single attempt; the router does the waiting.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use resp::commands::{Id, arity_error};
use resp::is_keyword;
use resp::redis::parse_timeout_seconds;
use store::RecordKey;

use super::collection::{Batch, Collection, Direction, MAX_ELEMENTS, ranks_between};
use super::{
    CommandError, CommandResult, Context, Kind, Reply, SYNTAX_ERROR, not_a_command, parse_integer,
};

pub(super) const NOT_POSITIVE: &str = "ERR value is out of range, must be positive";
pub(super) const NO_KEYS: &str = "ERR numkeys should be greater than 0";
const ZERO_RANK: &str = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the \
    second ... or use negative to start from the end of the list";

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Left,
    Right,
}

impl End {
    fn parse(word: &[u8]) -> Result<Self, CommandError> {
        match word {
            _ if is_keyword(word, "LEFT") => Ok(Self::Left),
            _ if is_keyword(word, "RIGHT") => Ok(Self::Right),
            _ => Err(SYNTAX_ERROR.into()),
        }
    }

    /// The end from which a signed count or rank starts.
    const fn of_sign(number: i64) -> Self {
        if number < 0 { Self::Right } else { Self::Left }
    }

    /// The ranks of up to `count` elements at this end, and the direction that leads inwards.
    fn span(self, list: &Collection, count: u64) -> (Range<u64>, Direction) {
        let len = list.len();
        match self {
            Self::Left => (0..count.min(len), Direction::Forward),
            Self::Right => (len.saturating_sub(count)..len, Direction::Backward),
        }
    }

    /// The rank before which a push at this end inserts.
    const fn insertion_rank(self, list: &Collection) -> u64 {
        match self {
            Self::Left => 0,
            Self::Right => list.len(),
        }
    }
}

pub(super) fn run(id: Id, ctx: &mut Context<'_>) -> CommandResult {
    use End::{Left, Right};
    match id {
        Id::LPush | Id::LPushX => push(ctx, Left, id == Id::LPushX),
        Id::RPush | Id::RPushX => push(ctx, Right, id == Id::RPushX),
        Id::LPop => pop(ctx, Left),
        Id::RPop => pop(ctx, Right),
        Id::BLPop => blocking_pop(ctx, Left),
        Id::BRPop => blocking_pop(ctx, Right),
        Id::LMPop | Id::BLMPop => multi_pop(ctx, id == Id::BLMPop),
        Id::RPopLPush => move_element(ctx, Right, Left),
        Id::BRPopLPush => {
            parse_timeout_seconds(ctx.arg(3))?;
            move_element(ctx, Right, Left)
        }
        Id::LMove | Id::BLMove => {
            let (from, to) = (End::parse(ctx.arg(3))?, End::parse(ctx.arg(4))?);
            ctx.command.arg(5).map(parse_timeout_seconds).transpose()?;
            move_element(ctx, from, to)
        }
        Id::LLen => Ok(length(&open(ctx, ctx.key)?)),
        Id::LIndex => index(ctx),
        Id::LRange => range(ctx),
        Id::LPos => position(ctx),
        Id::LSet => set(ctx),
        Id::LInsert => insert(ctx),
        Id::LRem => remove(ctx),
        Id::LTrim => trim(ctx),
        _ => Err(not_a_command(id)),
    }
}

fn open(ctx: &mut Context<'_>, key: &RecordKey) -> Result<Collection, CommandError> {
    Collection::open(ctx, key, Kind::List)
}

/// Replies with the number of entries.
pub(super) fn length(collection: &Collection) -> Reply {
    Reply::Integer(i64::try_from(collection.len()).unwrap_or(i64::MAX))
}

/// Parses an integer of at least `min`. Anything else fails with `error`.
pub(super) fn at_least(min: u64, word: &[u8], error: &'static str) -> Result<u64, CommandError> {
    let number = parse_integer(word).and_then(|number| u64::try_from(number).ok());
    Ok(number.filter(|number| *number >= min).ok_or(error)?)
}

/// Rejects the one integer whose negation overflows.
pub(super) fn negatable(number: i64) -> Result<i64, CommandError> {
    let max = i64::MAX;
    if number >= -max {
        return Ok(number);
    }
    Err(format!("ERR value is out of range, value must between -{max} and {max}").into())
}

/// Converts elements into replies. Fails if together they exceed the reply size limit.
pub(super) fn bulks(ctx: &Context<'_>, elements: Vec<Bytes>) -> Result<Vec<Reply>, CommandError> {
    ctx.check_reply(elements.iter().map(Bytes::len).sum(), "elements")?;
    Ok(elements.into_iter().map(Reply::Bulk).collect())
}

/// Fails if an argument from position `first` on is too large to be an element.
pub(super) fn check_elements(ctx: &Context<'_>, first: usize) -> Result<(), CommandError> {
    match ctx.command.args().skip(first).find(|arg| arg.len() > ctx.max_value_bytes) {
        Some(arg) => Err(ctx.too_long(arg.len())),
        None => Ok(()),
    }
}

fn push(ctx: &mut Context<'_>, end: End, must_exist: bool) -> CommandResult {
    let mut list = open(ctx, ctx.key)?;
    if must_exist && !list.exists() {
        return Ok(Reply::Integer(0));
    }
    check_elements(ctx, 2)?;
    let (command, rank) = (ctx.command, end.insertion_rank(&list));
    let elements = (2..command.len()).filter_map(|index| command.arg(index));
    match end {
        End::Left => list.insert_at(ctx, rank, elements.rev())?,
        End::Right => list.insert_at(ctx, rank, elements)?,
    }
    let reply = length(&list);
    list.save(ctx).map(|()| reply)
}

/// Removes up to `count` elements from an end, and returns them in that order.
fn take(
    ctx: &mut Context<'_>,
    list: &mut Collection,
    end: End,
    count: u64,
) -> Result<Vec<Bytes>, CommandError> {
    let (ranks, direction) = end.span(list, count);
    let mut batch = Batch::new(ctx.max_reply_bytes);
    batch.take(ctx, list, ranks.clone(), direction)?;
    list.remove_range(ctx, ranks)?;
    Ok(batch.elements)
}

/// Pops one element, or an array of up to `count`.
fn pop_from(
    ctx: &mut Context<'_>,
    mut list: Collection,
    end: End,
    count: Option<u64>,
) -> CommandResult {
    let mut elements = take(ctx, &mut list, end, count.unwrap_or(1))?;
    let reply = match count {
        None => Reply::value(elements.pop()),
        Some(_) => Reply::Array(bulks(ctx, elements)?),
    };
    list.save(ctx).map(|()| reply)
}

fn pop(ctx: &mut Context<'_>, end: End) -> CommandResult {
    if ctx.command.len() > 3 {
        return Err(arity_error(if end == End::Left { "lpop" } else { "rpop" }).into());
    }
    let count = ctx.command.arg(2).map(|word| at_least(0, word, NOT_POSITIVE)).transpose()?;
    let list = open(ctx, ctx.key)?;
    if !list.exists() {
        return Ok(count.map_or(Reply::Null, |_| Reply::NullArray));
    }
    pop_from(ctx, list, end, count)
}

/// Pops from the first list that exists, and replies with its name too. The names start at
/// argument `first_key`.
fn pop_first(
    ctx: &mut Context<'_>,
    first_key: usize,
    end: End,
    count: Option<u64>,
) -> CommandResult {
    for (index, key) in (first_key..).zip(ctx.keys) {
        let list = open(ctx, key)?;
        if list.exists() {
            let name = Reply::value(ctx.command.arg_bytes(index));
            return Ok(Reply::Array(vec![name, pop_from(ctx, list, end, count)?]));
        }
    }
    Ok(Reply::NullArray)
}

fn blocking_pop(ctx: &mut Context<'_>, end: End) -> CommandResult {
    parse_timeout_seconds(ctx.arg(ctx.command.len() - 1))?;
    pop_first(ctx, 1, end, None)
}

/// The arguments of LMPOP and ZMPOP.
pub(super) struct MultiPop<T> {
    /// The position of the first key among the arguments.
    pub(super) first_key: usize,
    pub(super) end: T,
    pub(super) count: u64,
}

impl<T> MultiPop<T> {
    /// Parses the arguments from the number of keys, which is at `index`.
    pub(super) fn parse(
        ctx: &Context<'_>,
        index: usize,
        parse_end: impl FnOnce(&[u8]) -> Result<T, CommandError>,
    ) -> Result<Self, CommandError> {
        let n_keys = usize::try_from(at_least(1, ctx.arg(index), NO_KEYS)?).unwrap_or(usize::MAX);
        let first_key = index + 1;
        let mut args = ctx.command.args().skip(first_key.saturating_add(n_keys));
        let end = parse_end(args.next().ok_or(SYNTAX_ERROR)?)?;
        let count = match (args.next(), args.next()) {
            (None, _) => 1,
            (Some(option), Some(count)) if is_keyword(option, "COUNT") => {
                at_least(1, count, "ERR count should be greater than 0")?
            }
            _ => return Err(SYNTAX_ERROR.into()),
        };
        args.next().map_or(Ok(Self { first_key, end, count }), |_| Err(SYNTAX_ERROR.into()))
    }
}

fn multi_pop(ctx: &mut Context<'_>, has_timeout: bool) -> CommandResult {
    let MultiPop { first_key, end, count } =
        MultiPop::parse(ctx, 1 + usize::from(has_timeout), End::parse)?;
    if has_timeout {
        parse_timeout_seconds(ctx.arg(1))?;
    }
    pop_first(ctx, first_key, end, Some(count))
}

fn move_element(ctx: &mut Context<'_>, from: End, to: End) -> CommandResult {
    let mut source = open(ctx, ctx.key)?;
    if !source.exists() {
        return Ok(Reply::Null);
    }
    let other_key = ctx.keys.get(1).filter(|key| *key != ctx.key);
    let mut other = other_key.map(|key| open(ctx, key)).transpose()?;
    let mut elements = take(ctx, &mut source, from, 1)?;
    let destination = other.as_mut().unwrap_or(&mut source);
    destination.insert_at(ctx, to.insertion_rank(destination), &elements)?;
    other.map(|other| other.save(ctx)).transpose()?;
    source.save(ctx).map(|()| Reply::value(elements.pop()))
}

/// Parses argument 2 as an index, and returns its rank if it is within the list.
fn rank_of_index(ctx: &Context<'_>, list: &Collection) -> Result<Option<u64>, CommandError> {
    let index = ctx.integer(2)?;
    let base = if index < 0 { list.len() } else { 0 };
    Ok(base.checked_add_signed(index).filter(|rank| *rank < list.len()))
}

fn index(ctx: &mut Context<'_>) -> CommandResult {
    let list = open(ctx, ctx.key)?;
    let rank = if list.exists() { rank_of_index(ctx, &list)? } else { None };
    let Some(rank) = rank else { return Ok(Reply::Null) };
    let mut elements = list.read(ctx, rank..rank + 1, Direction::Forward, |_, value| Ok(value))?;
    Ok(Reply::value(elements.pop()))
}

fn set(ctx: &mut Context<'_>) -> CommandResult {
    let mut list = open(ctx, ctx.key)?;
    if !list.exists() {
        return Err("ERR no such key".into());
    }
    let rank = rank_of_index(ctx, &list)?.ok_or("ERR index out of range")?;
    list.set_at(ctx, rank, &ctx.value(3)?)?;
    list.save(ctx).map(|()| Reply::Ok)
}

/// Opens the list, and resolves the two indexes that follow its key.
fn open_range(ctx: &mut Context<'_>) -> Result<(Collection, Range<u64>), CommandError> {
    let (start, end) = (ctx.integer(2)?, ctx.integer(3)?);
    let list = open(ctx, ctx.key)?;
    let ranks = ranks_between(start, end, list.len());
    Ok((list, ranks))
}

fn range(ctx: &mut Context<'_>) -> CommandResult {
    let (list, ranks) = open_range(ctx)?;
    let elements = list.read(ctx, ranks, Direction::Forward, |_, element| Ok(element))?;
    Ok(Reply::Array(bulks(ctx, elements)?))
}

fn trim(ctx: &mut Context<'_>) -> CommandResult {
    let (mut list, kept) = open_range(ctx)?;
    if kept.is_empty() && list.exists() {
        // Like DEL, this leaves the pages to the garbage collector, so it works at any size.
        ctx.keyspace.remove(ctx.key);
        return Ok(Reply::Ok);
    }
    list.remove_range(ctx, kept.end..u64::MAX)?;
    list.remove_range(ctx, 0..kept.start)?;
    list.save(ctx).map(|()| Reply::Ok)
}

/// A search for the occurrences of an element.
struct Search<'a> {
    element: &'a [u8],
    from: End,
    /// The number of matches to pass over first.
    n_skipped: u64,
    /// The most matches to return, or 0 for all.
    max_matches: u64,
    /// The most elements to compare, or 0 for all.
    max_compared: u64,
}

impl<'a> Search<'a> {
    const fn first(element: &'a [u8]) -> Self {
        Self { element, from: End::Left, n_skipped: 0, max_matches: 1, max_compared: 0 }
    }

    /// Calls `found` with the rank of each match, in the order of the search. Returns their number.
    fn run(
        &self,
        ctx: &mut Context<'_>,
        list: &Collection,
        mut found: impl FnMut(u64),
    ) -> Result<u64, CommandError> {
        let n_compared = if self.max_compared == 0 { u64::MAX } else { self.max_compared };
        let (mut ranks, direction) = self.from.span(list, n_compared);
        let mut n_matches = 0;
        let mut n_to_skip = self.n_skipped;
        list.walk(ctx, ranks.clone(), direction, |_, element| {
            let rank = if self.from == End::Left { ranks.next() } else { ranks.next_back() };
            match rank.filter(|_| element == self.element) {
                Some(_) if n_to_skip > 0 => n_to_skip -= 1,
                Some(rank) => {
                    n_matches += 1;
                    found(rank);
                }
                None => {}
            }
            let is_done = self.max_matches > 0 && n_matches == self.max_matches;
            if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(n_matches)
    }

    /// Returns the ranks of the matches, in the order of the search.
    fn ranks(&self, ctx: &mut Context<'_>, list: &Collection) -> Result<Vec<u64>, CommandError> {
        let mut ranks = Vec::new();
        let n_matches = self.run(ctx, list, |rank| {
            if ranks.len() < MAX_ELEMENTS {
                ranks.push(rank);
            }
        })?;
        ctx.work.reserve(n_matches).map(|_| ranks)
    }
}

fn position(ctx: &mut Context<'_>) -> CommandResult {
    let (mut search, mut has_count) = (Search::first(ctx.arg(2)), false);
    for index in (3..ctx.command.len()).step_by(2) {
        let (option, value) = (ctx.arg(index), ctx.command.arg(index + 1).ok_or(SYNTAX_ERROR)?);
        if is_keyword(option, "RANK") {
            let rank = negatable(ctx.integer(index + 1)?)?;
            search.n_skipped = rank.unsigned_abs().checked_sub(1).ok_or(ZERO_RANK)?;
            search.from = End::of_sign(rank);
        } else if is_keyword(option, "COUNT") {
            search.max_matches = at_least(0, value, "ERR COUNT can't be negative")?;
            has_count = true;
        } else if is_keyword(option, "MAXLEN") {
            search.max_compared = at_least(0, value, "ERR MAXLEN can't be negative")?;
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    let list = open(ctx, ctx.key)?;
    let mut ranks = search.ranks(ctx, &list)?.into_iter().map(|rank| Reply::count(rank as usize));
    Ok(if has_count { Reply::Array(ranks.collect()) } else { ranks.next().unwrap_or(Reply::Null) })
}

fn insert(ctx: &mut Context<'_>) -> CommandResult {
    let is_after = ctx.command.arg_is(2, "AFTER");
    if !is_after && !ctx.command.arg_is(2, "BEFORE") {
        return Err(SYNTAX_ERROR.into());
    }
    let mut list = open(ctx, ctx.key)?;
    let Some(pivot) = Search::first(ctx.arg(3)).ranks(ctx, &list)?.pop() else {
        return Ok(Reply::Integer(if list.exists() { -1 } else { 0 }));
    };
    list.insert_at(ctx, pivot + u64::from(is_after), [ctx.value(4)?])?;
    let reply = length(&list);
    list.save(ctx).map(|()| reply)
}

fn remove(ctx: &mut Context<'_>) -> CommandResult {
    let count = ctx.integer(2)?;
    let (from, max_matches) = (End::of_sign(count), count.unsigned_abs());
    let mut list = open(ctx, ctx.key)?;
    let search = Search { from, max_matches, ..Search::first(ctx.arg(3)) };
    let mut start = u64::MAX;
    let mut end = 0_u64;
    let n_matches = search.run(ctx, &list, |rank| {
        start = start.min(rank);
        end = end.max(rank + 1);
    })?;
    if end.saturating_sub(start) == n_matches {
        list.remove_range(ctx, start..end)?;
    } else {
        list.retain(ctx, start..end, |_, element| element != search.element)?;
    }
    list.save(ctx).map(|()| Reply::count(n_matches as usize))
}
