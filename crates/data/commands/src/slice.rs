//! Pure. Substring commands: APPEND, GETRANGE, SETRANGE, STRLEN.

use bytes::Bytes;

use super::{CommandError, CommandResult, Context, Kind, Reply};

pub(super) fn append(ctx: &mut Context<'_>) -> CommandResult {
    let suffix = ctx.arg(2);
    let old = ctx.get_string()?;
    let is_new = old.is_none();
    let (value, expiry_ms) = old.map_or_else(Default::default, |old| (old.value, old.expiry_ms));
    let length = value.len() + suffix.len();
    ctx.check_length(length)?;
    if is_new || !suffix.is_empty() {
        ctx.put([&value[..], suffix].concat(), expiry_ms);
    }
    Ok(Reply::count(length))
}

pub(super) fn strlen(ctx: &mut Context<'_>) -> CommandResult {
    match ctx.header()? {
        Some(header) if header.kind != Kind::String => Err(CommandError::WrongType),
        header => Ok(Reply::count(header.map_or(0, |header| header.value_bytes))),
    }
}

pub(super) fn get_range(ctx: &mut Context<'_>) -> CommandResult {
    let (start, end) = (ctx.integer(2)?, ctx.integer(3)?);
    let (value, _) = ctx.get_string_or("")?;
    let length = i64::try_from(value.len()).unwrap_or(i64::MAX);
    let is_backwards = start < 0 && end < 0 && start > end;
    let from_end =
        |index: i64| if index < 0 { (length + index.max(-length)).max(0) } else { index };
    let (start, end) = (from_end(start), from_end(end).min(length - 1));
    Ok(Reply::Bulk(match (usize::try_from(start), usize::try_from(end)) {
        // A slice would keep the whole value in memory until the reply has been sent.
        (Ok(start), Ok(end)) if start <= end && !is_backwards => {
            Bytes::copy_from_slice(&value[start..=end])
        }
        _ => Bytes::new(),
    }))
}

pub(super) fn set_range(ctx: &mut Context<'_>) -> CommandResult {
    let offset = usize::try_from(ctx.integer(2)?).map_err(|_| "ERR offset is out of range")?;
    let patch = ctx.arg(3);
    let (value, expiry_ms) = ctx.get_string_or("")?;
    if patch.is_empty() {
        return Ok(Reply::count(value.len()));
    }
    let end = offset.saturating_add(patch.len());
    ctx.check_length(end)?;
    let length = end.max(value.len());
    let mut new = Vec::with_capacity(length);
    new.extend_from_slice(&value);
    new.resize(length, 0);
    if let Some(target) = new.get_mut(offset..end) {
        target.copy_from_slice(patch);
    }
    ctx.put(new, expiry_ms);
    Ok(Reply::count(length))
}
