//! Pure. The stream commands that add, trim and list entries, and XSETID.

use resp::commands::arity_error;

use super::id::StreamId;
use super::layout::{Prefix, encode_fields};
use super::trim::Options;
use super::{NO_SUCH_KEY, Stream, UNLIMITED, integer};
use crate::collection::Direction;
use crate::{CommandError, CommandResult, Context, EventClasses, Reply, SYNTAX_ERROR, notify};

/// The ID argument of XADD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NewId {
    /// `*`
    Automatic,
    /// `ms-*`
    Within(u64),
    Exact(StreamId),
}

impl NewId {
    fn parse(word: &[u8]) -> Result<Self, CommandError> {
        Ok(match word.strip_suffix(b"-*") {
            _ if word == b"*" => Self::Automatic,
            Some(ms) if !ms.contains(&b'-') => Self::Within(StreamId::parse(ms)?.ms),
            _ => Self::Exact(StreamId::parse(word)?),
        })
    }

    /// Chooses an ID above `last`, even if the clock has gone back.
    fn resolve(self, last: StreamId, now_ms: u64) -> Result<StreamId, CommandError> {
        let next = last
            .next()
            .ok_or("ERR The stream has exhausted the last possible ID, unable to add more items")?;
        let id = match self {
            Self::Automatic => next.max(StreamId { ms: now_ms, sequence: 0 }),
            Self::Within(ms) if ms == next.ms => next,
            Self::Within(ms) => StreamId { ms, sequence: 0 },
            Self::Exact(id) => id,
        };
        if id <= last {
            let text = "ERR The ID specified in XADD is equal or smaller than the target stream \
                        top item";
            return Err(text.into());
        }
        Ok(id)
    }
}

pub(super) fn add(ctx: &mut Context<'_>) -> CommandResult {
    let options = Options::parse(ctx)?;
    let new_id = ctx.command.arg(options.end).map(NewId::parse).transpose()?;
    options.check(ctx)?;
    let words = ctx.command.args().skip(options.end + 1);
    let has_pairs = words.len() > 0 && words.len().is_multiple_of(2);
    let new_id = new_id.filter(|_| has_pairs).ok_or_else(|| arity_error("xadd"))?;
    if new_id == NewId::Exact(StreamId::MIN) {
        return Err("ERR The ID specified in XADD must be greater than 0-0".into());
    }
    let mut stream = Stream::open(ctx, ctx.key)?;
    if options.must_exist && !stream.tree.exists() {
        return Ok(Reply::Null);
    }
    let id = new_id.resolve(stream.metadata.last_id, ctx.keyspace.now_ms())?;
    let fields = encode_fields(words);
    if fields.len() > ctx.max_value_bytes {
        return Err(ctx.too_long(fields.len()));
    }
    stream.tree.insert(ctx, &Prefix::entries().id(id), &fields)?;
    stream.metadata.last_id = id;
    stream.metadata.n_added = stream.metadata.n_added.saturating_add(1);
    if options.trim(ctx, &mut stream)? > 0 {
        notify(ctx.keyspace, (EventClasses::STREAM, "xtrim"), ctx.key);
    }
    stream.save(ctx)?;
    Ok(id.reply())
}

pub(super) fn trim(ctx: &mut Context<'_>) -> CommandResult {
    let options = Options::parse(ctx)?;
    options.check(ctx)?;
    let mut stream = Stream::open(ctx, ctx.key)?;
    let n_removed = options.trim(ctx, &mut stream)?;
    if n_removed > 0 {
        stream.save(ctx)?;
    }
    Ok(integer(n_removed))
}

pub(super) fn range(ctx: &mut Context<'_>, direction: Direction) -> CommandResult {
    let (start, end) = if direction == Direction::Forward { (2, 3) } else { (3, 2) };
    let ids = StreamId::parse_start(ctx.arg(start))?..=StreamId::parse_end(ctx.arg(end))?;
    let mut count = UNLIMITED;
    for at in (4..ctx.command.len()).step_by(2) {
        if !ctx.command.arg_is(at, "COUNT") || at + 1 == ctx.command.len() {
            return Err(SYNTAX_ERROR.into());
        }
        count = u64::try_from(ctx.integer(at + 1)?).unwrap_or(0);
    }
    let stream = Stream::open(ctx, ctx.key)?;
    if count == 0 && stream.tree.exists() {
        return Ok(Reply::NullArray);
    }
    stream.range(ctx, &ids, count, direction).map(Reply::Array)
}

pub(super) fn set_id(ctx: &mut Context<'_>) -> CommandResult {
    let too_small = |what: &str, bound: &str| {
        Err(format!("ERR The {what} specified in XSETID is smaller than the {bound}").into())
    };
    let last_id = StreamId::parse(ctx.arg(2))?;
    let (mut n_added, mut max_deleted_id) = (None, StreamId::MIN);
    for at in (3..ctx.command.len()).step_by(2) {
        let value = ctx.command.arg(at + 1).ok_or(SYNTAX_ERROR)?;
        if ctx.command.arg_is(at, "ENTRIESADDED") {
            let number = u64::try_from(ctx.integer(at + 1)?);
            n_added = Some(number.map_err(|_| "ERR entries_added must be positive")?);
        } else if ctx.command.arg_is(at, "MAXDELETEDID") {
            max_deleted_id = StreamId::parse(value)?;
            if last_id < max_deleted_id {
                return too_small("ID", "provided max_deleted_entry_id");
            }
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    let mut stream = Stream::open(ctx, ctx.key)?;
    if !stream.tree.exists() {
        return Err(NO_SUCH_KEY.into());
    }
    if last_id < stream.metadata.max_deleted_id {
        let text = "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id";
        return Err(text.into());
    }
    let len = stream.len(ctx)?;
    if stream.ranks_of(ctx, &Prefix::entries(), &(StreamId::MIN..=last_id))?.end < len {
        return too_small("ID", "target stream top item");
    }
    if n_added.is_some_and(|n_added| n_added < len) {
        return too_small("entries_added", "target stream length");
    }
    stream.metadata.last_id = last_id;
    stream.metadata.n_added = n_added.unwrap_or(stream.metadata.n_added);
    if max_deleted_id != StreamId::MIN {
        stream.metadata.max_deleted_id = max_deleted_id;
    }
    stream.save(ctx)?;
    Ok(Reply::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_automatic_id_follows_the_clock_but_never_goes_back() {
        let id = |ms, sequence| StreamId { ms, sequence };
        let after = |last, now_ms| NewId::Automatic.resolve(last, now_ms).ok();
        assert_eq!(after(id(5, 3), 9), Some(id(9, 0)));
        assert_eq!(after(id(5, 3), 5), Some(id(5, 4)));
        assert_eq!(after(id(5, 3), 1), Some(id(5, 4)));
        assert_eq!(after(id(5, u64::MAX), 1), Some(id(6, 0)));
        assert_eq!(after(StreamId::MAX, 1), None);
    }
}
