//! Pure. Commands that work on keys of any type: DEL, EXISTS, TYPE, RENAME, COPY, MOVE.

use resp::commands::Id;
use resp::redis::parse_database;
use resp::{Command, is_keyword};

use super::collection::{self, relocate};
use super::{CommandError, CommandResult, Context, Kind, Reply, SYNTAX_ERROR, put_string};

const SAME_KEY: &str = "ERR source and destination objects are the same";

pub(super) fn delete(ctx: &mut Context<'_>) -> CommandResult {
    // Read all keys first, so that a failed read deletes nothing.
    let mut found = Vec::new();
    for key in ctx.keys {
        found.extend(ctx.replaced_version(key)?.map(|_| key));
    }
    found.sort_unstable();
    found.dedup();
    found.iter().for_each(|key| ctx.keyspace.remove(key));
    Ok(Reply::count(found.len()))
}

pub(super) fn exists(ctx: &mut Context<'_>) -> CommandResult {
    let mut found = 0;
    for key in ctx.keys {
        found += i64::from(ctx.exists(key)?);
    }
    Ok(Reply::Integer(found))
}

pub(super) fn type_of(ctx: &mut Context<'_>) -> CommandResult {
    Ok(Reply::Simple(ctx.header()?.map_or("none", |header| header.kind.name())))
}

struct CopyOptions {
    replace: bool,
    database: Option<u8>,
}

impl CopyOptions {
    fn parse(command: &Command) -> Result<Self, CommandError> {
        let mut options = Self { replace: false, database: None };
        let mut args = command.args().skip(3);
        while let Some(arg) = args.next() {
            if is_keyword(arg, "REPLACE") {
                options.replace = true;
            } else if is_keyword(arg, "DB") {
                options.database = Some(parse_database(args.next().ok_or(SYNTAX_ERROR)?)?);
            } else {
                return Err(SYNTAX_ERROR.into());
            }
        }
        Ok(options)
    }
}

/// For MOVE, and for COPY with the DB option, returns the argument index of the destination key and
/// its database. Returns `None` for other commands, and fails on invalid options.
#[inline]
pub fn destination(id: Id, command: &Command) -> Result<Option<(usize, u8)>, CommandError> {
    Ok(match id {
        Id::Move => Some((1, parse_database(command.arg(2).unwrap_or_default())?)),
        Id::Copy => CopyOptions::parse(command)?.database.map(|database| (2, database)),
        _ => None,
    })
}

/// Copies or moves the record at the first key to the second key.
fn copy_record(
    ctx: &mut Context<'_>,
    replace: bool,
    keep_source: bool,
) -> Result<CopyOutcome, CommandError> {
    let Some(destination) = ctx.keys.get(1) else { return Err(SYNTAX_ERROR.into()) };
    if !replace && ctx.exists(destination)? && ctx.exists(ctx.key)? {
        return Ok(CopyOutcome::TargetExists);
    }
    let Some(mut entry) = ctx.entry()? else { return Ok(CopyOutcome::SourceMissing) };
    let keeps_pages = !keep_source && ctx.key.point().slot() == destination.point().slot();
    if entry.kind == Kind::PagedString && !keeps_pages {
        let max_bytes = collection::MAX_COPIED_BYTES;
        let Some(flat) = collection::flatten(ctx.keyspace, ctx.key, entry.clone(), max_bytes)?
        else {
            // The limit on values bounds it, so it is exempt from that on copying collections.
            let whole = ctx.ordinary_string(entry)?;
            put_string(ctx, destination, whole.value, whole.expiry_ms)?;
            if !keep_source {
                ctx.keyspace.remove(ctx.key);
            }
            return Ok(CopyOutcome::Copied);
        };
        entry = flat;
    }
    if keep_source {
        collection::copy(ctx.keyspace, ctx.key, entry, destination)?;
    } else {
        relocate(ctx.keyspace, ctx.key, entry, destination)?;
    }
    Ok(CopyOutcome::Copied)
}

#[derive(PartialEq, Eq)]
enum CopyOutcome {
    Copied,
    SourceMissing,
    TargetExists,
}

pub(super) fn rename(ctx: &mut Context<'_>, only_absent: bool) -> CommandResult {
    match copy_record(ctx, !only_absent, false)? {
        CopyOutcome::SourceMissing => Err("ERR no such key".into()),
        outcome if only_absent => Ok(Reply::flag(outcome == CopyOutcome::Copied)),
        _ => Ok(Reply::Ok),
    }
}

pub(super) fn copy(ctx: &mut Context<'_>) -> CommandResult {
    let CopyOptions { replace, .. } = CopyOptions::parse(ctx.command)?;
    copy_to_other_key(ctx, replace, true)
}

pub(super) fn move_to(ctx: &mut Context<'_>) -> CommandResult {
    copy_to_other_key(ctx, false, false)
}

fn copy_to_other_key(ctx: &mut Context<'_>, replace: bool, keep_source: bool) -> CommandResult {
    if ctx.keys.get(1) == Some(ctx.key) {
        return Err(SAME_KEY.into());
    }
    Ok(Reply::flag(copy_record(ctx, replace, keep_source)? == CopyOutcome::Copied))
}
