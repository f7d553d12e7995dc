//! Pure. SORT and SORT_RO. ALPHA compares bytes, as Redis does in the C locale.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use resp::commands::Id;
use store::{Kind, MAX_KEY_BYTES};

use super::collection::{Builder, Collection, Direction, member_of};
use super::sorted_set::{self, layout::n_members, parse_score};
use super::{CommandError, CommandResult, Context, Reply, SYNTAX_ERROR, hash, whole_string};

const NOT_COLOCATED: &str = "CROSSSLOT the BY and GET patterns of SORT read other keys, so they \
    need a colocated database; use `ringkv local --colocate-db N` or spec.colocatedDatabases";
const NOT_A_NUMBER: &str = "ERR One or more scores can't be converted into double";
/// The cost of sorting an element, relative to reading it.
const SORT_COST: usize = 2;

#[derive(Default)]
struct Options<'a> {
    by: Option<&'a [u8]>,
    /// Set by a BY pattern without `*`.
    keeps_order: bool,
    gets: Vec<&'a [u8]>,
    limit: Option<(i64, i64)>,
    is_descending: bool,
    is_alpha: bool,
    stores: bool,
}

impl<'a> Options<'a> {
    fn parse(ctx: &Context<'a>, may_store: bool) -> Result<Self, CommandError> {
        let (mut options, mut index) = (Self::default(), 2);
        while index < ctx.command.len() {
            let n_left = ctx.command.len() - index - 1;
            let is = |option, n_args| n_left >= n_args && ctx.command.arg_is(index, option);
            let (argument, mut n_words) = (ctx.arg(index + 1), 2);
            if is("ASC", 0) || is("DESC", 0) {
                (options.is_descending, n_words) = (is("DESC", 0), 1);
            } else if is("ALPHA", 0) {
                (options.is_alpha, n_words) = (true, 1);
            } else if is("LIMIT", 2) {
                options.limit = Some((ctx.integer(index + 1)?, ctx.integer(index + 2)?));
                n_words = 3;
            } else if is("STORE", 1) && may_store {
                options.stores = true;
            } else if is("BY", 1) {
                options.by = Some(argument);
                options.keeps_order |= !argument.contains(&b'*');
            } else if is("GET", 1) {
                options.gets.push(argument);
            } else {
                return Err(SYNTAX_ERROR.into());
            }
            index += n_words;
        }
        Ok(options)
    }

    /// The ranks that LIMIT selects among `len` elements in ascending order.
    fn selected(&self, len: u64) -> Range<u64> {
        let (offset, count) = self.limit.unwrap_or((0, -1));
        let start = u64::try_from(offset).unwrap_or(0).min(len);
        let end = start.saturating_add(u64::try_from(count).unwrap_or(u64::MAX)).min(len);
        if self.is_descending { len - end..len - start } else { start..end }
    }
}

/// What an element is ordered by. The weights of one command all have the same variant.
#[derive(PartialEq, PartialOrd)]
enum Weight {
    Number(f64),
    Text(Option<Bytes>),
}

pub(super) fn run(id: Id, ctx: &mut Context<'_>) -> CommandResult {
    let mut options = Options::parse(ctx, id == Id::Sort)?;
    let mut patterns = options.by.iter().chain(&options.gets);
    if patterns.any(|pattern| pattern.contains(&b'*')) && ctx.resolve_key.is_none() {
        return Err(CommandError::limit(NOT_COLOCATED));
    }
    let mut selected = select(ctx, &mut options)?;
    if options.is_descending {
        selected.reverse();
    }
    let mut values = Vec::new();
    for element in selected {
        for pattern in &options.gets {
            values.push(look_up(ctx, pattern, &element)?);
        }
        values.extend(options.gets.is_empty().then_some(Some(element)));
    }
    if options.stores {
        return store(ctx, &values);
    }
    ctx.check_reply(values.iter().flatten().map(Bytes::len).sum(), "elements")?;
    Ok(Reply::Array(values.into_iter().map(Reply::value).collect()))
}

/// Returns the elements that LIMIT selects, in ascending order. A missing key has none.
fn select(ctx: &mut Context<'_>, options: &mut Options<'_>) -> Result<Vec<Bytes>, CommandError> {
    let Some(entry) = ctx.entry()? else { return Ok(Vec::new()) };
    if !matches!(entry.kind, Kind::List | Kind::Set | Kind::SortedSet) {
        return Err(CommandError::WrongType);
    }
    if options.keeps_order && entry.kind == Kind::Set {
        // A set has no order to keep. Redis sorts it, where the result has to be repeatable.
        (options.by, options.keeps_order, options.is_alpha) = (None, false, true);
    }
    let source = Collection::of(ctx.key, &entry)?;
    let len = if entry.kind == Kind::SortedSet { n_members(&source) } else { source.len() };
    let selected = options.selected(len);
    let ranks = if options.keeps_order { selected.clone() } else { 0..len };
    let forward = Direction::Forward;
    let elements = match entry.kind {
        Kind::List => source.read(ctx, ranks, forward, |_, element| Ok(element)),
        Kind::Set => source.read(ctx, ranks, forward, |key, _| Ok(member_of(&[], &key)?)),
        _ => sorted_set::read(&source, ctx, ranks, forward, |member| member.name),
    }?;
    if options.keeps_order {
        return Ok(elements);
    }
    let sorted = sort(ctx, options, elements)?.into_iter();
    Ok(sorted.take(selected.end as usize).skip(selected.start as usize).collect())
}

/// Sorts in ascending order. Elements of equal weight are ordered by their bytes.
fn sort(
    ctx: &mut Context<'_>,
    options: &Options<'_>,
    elements: Vec<Bytes>,
) -> Result<Vec<Bytes>, CommandError> {
    ctx.work.read(elements.len().saturating_mul(SORT_COST), 0)?;
    let mut weighted = Vec::with_capacity(elements.len());
    for element in elements {
        let text = match options.by {
            Some(pattern) => look_up(ctx, pattern, &element)?,
            None => Some(element.clone()),
        };
        let weight = match text {
            text if options.is_alpha => Weight::Text(text),
            Some(text) if !text.is_empty() => {
                Weight::Number(parse_score(text.trim_ascii_start()).ok_or(NOT_A_NUMBER)?)
            }
            _ => Weight::Number(0.0),
        };
        weighted.push((weight, element));
    }
    // No weight is NaN, so the order is total.
    weighted.sort_unstable_by(|one, other| one.partial_cmp(other).unwrap_or(Ordering::Equal));
    Ok(weighted.into_iter().map(|(_, element)| element).collect())
}

/// Reads the string, or with `->field` the hash field, that `pattern` names once its first `*` is
/// replaced with `element`. The pattern `#` stands for the element itself.
fn look_up(
    ctx: &mut Context<'_>,
    pattern: &[u8],
    element: &Bytes,
) -> Result<Option<Bytes>, CommandError> {
    ctx.work.read(1, element.len())?;
    // The pattern may be long.
    ctx.keyspace.check_time()?;
    if pattern == b"#" {
        return Ok(Some(element.clone()));
    }
    let Some((prefix, rest)) = split_once(pattern, b"*") else { return Ok(None) };
    let (suffix, field) = match split_once(rest, b"->") {
        Some((suffix, field)) if !field.is_empty() => (suffix, Some(field)),
        _ => (rest, None),
    };
    ctx.work.look_up(1)?;
    let name = [prefix, element, suffix].concat();
    let Some(resolve_key) = ctx.resolve_key.filter(|_| name.len() <= MAX_KEY_BYTES) else {
        return Ok(None);
    };
    let key = resolve_key(&name)?;
    let Some(entry) = ctx.keyspace.get(&key)? else { return Ok(None) };
    if field.is_none() && entry.kind.is_string() {
        let value = whole_string(ctx.keyspace, &key, entry)?;
        return ctx.work.read(0, value.len()).map(|()| Some(value));
    }
    ctx.work.read(0, entry.value.len())?;
    field.map_or(Ok(None), |field| hash::field_in(ctx, &key, entry, field))
}

fn split_once<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let index = text.windows(separator.len()).position(|window| window == separator)?;
    Some((text.get(..index)?, text.get(index + separator.len()..)?))
}

/// Replaces the destination with a list of `values`, in which a missing value is empty.
fn store(ctx: &mut Context<'_>, values: &[Option<Bytes>]) -> CommandResult {
    let destination = ctx.keys.last().unwrap_or(ctx.key);
    ctx.work.read(values.len(), 0)?;
    let mut list = Builder::default();
    for value in values {
        list.push(&[], value.as_deref().unwrap_or_default());
    }
    // Deleting a missing key would abort the transactions that watch it.
    if !values.is_empty() || ctx.exists(destination)? {
        Collection::new(destination, Kind::List, list).save(ctx)?;
    }
    Ok(Reply::count(values.len()))
}
