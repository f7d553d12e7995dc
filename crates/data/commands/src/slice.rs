//! Pure. Substring commands: APPEND, GETRANGE, SETRANGE, STRLEN.

use super::stored_string::StoredString;
use super::{CommandError, CommandResult, Context, Kind, Reply};

pub(super) fn append(ctx: &mut Context<'_>) -> CommandResult {
    let suffix = ctx.arg(2);
    let old = StoredString::open(ctx)?;
    let is_new = old.is_none();
    let string = old.unwrap_or_default();
    let offset = string.len();
    let length = offset + suffix.len();
    ctx.check_length(length)?;
    if is_new || !suffix.is_empty() {
        string.write(ctx, &[(offset, suffix)], length)?;
    }
    Ok(Reply::count(length))
}

pub(super) fn strlen(ctx: &mut Context<'_>) -> CommandResult {
    match ctx.header()? {
        Some(header) if header.kind == Kind::PagedString => {
            Ok(Reply::count(StoredString::open(ctx)?.unwrap_or_default().len()))
        }
        Some(header) if header.kind != Kind::String => Err(CommandError::WrongType),
        header => Ok(Reply::count(header.map_or(0, |header| header.value_bytes))),
    }
}

pub(super) fn get_range(ctx: &mut Context<'_>) -> CommandResult {
    let (start, end) = (ctx.integer(2)?, ctx.integer(3)?);
    let string = StoredString::open(ctx)?.unwrap_or_default();
    let length = i64::try_from(string.len()).unwrap_or(i64::MAX);
    let is_backwards = start < 0 && end < 0 && start > end;
    let from_end =
        |index: i64| if index < 0 { (length + index.max(-length)).max(0) } else { index };
    let (start, end) = (from_end(start), from_end(end).min(length - 1));
    let range = match (usize::try_from(start), usize::try_from(end)) {
        (Ok(start), Ok(end)) if start <= end && !is_backwards => start..end + 1,
        _ => 0..0,
    };
    Ok(Reply::Bulk(string.read(ctx.keyspace, range)?.into()))
}

pub(super) fn set_range(ctx: &mut Context<'_>) -> CommandResult {
    let offset = usize::try_from(ctx.integer(2)?).map_err(|_| "ERR offset is out of range")?;
    let patch = ctx.arg(3);
    let string = StoredString::open(ctx)?.unwrap_or_default();
    if patch.is_empty() {
        return Ok(Reply::count(string.len()));
    }
    let end = offset.saturating_add(patch.len());
    ctx.check_length(end)?;
    let length = end.max(string.len());
    string.write(ctx, &[(offset, patch)], end)?;
    Ok(Reply::count(length))
}
