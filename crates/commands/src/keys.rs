//! Pure. Commands that work on keys of any type: DEL, EXISTS, TYPE, RENAME, COPY, MOVE.

use resp::commands::Id;
use resp::redis::parse_database;
use resp::{Command, is_keyword};

use super::{Context, Entry, Failure, Outcome, Reply, SYNTAX_ERROR, Value};

const SAME_KEY: &str = "ERR source and destination objects are the same";

pub(super) fn delete(ctx: &mut Context<'_>) -> Outcome {
    // Read all keys first, so that a failed read deletes nothing.
    let mut found = Vec::new();
    for key in ctx.keys {
        found.extend(ctx.space.get(key)?.map(|_| key));
    }
    found.sort_unstable();
    found.dedup();
    found.iter().for_each(|key| ctx.space.remove(key));
    Ok(Reply::count(found.len()))
}

pub(super) fn exists(ctx: &mut Context<'_>) -> Outcome {
    let mut found = 0;
    for key in ctx.keys {
        found += i64::from(ctx.space.get(key)?.is_some());
    }
    Ok(Reply::Integer(found))
}

pub(super) fn type_of(ctx: &mut Context<'_>) -> Outcome {
    Ok(Reply::Simple(ctx.entry()?.map_or("none", |entry| entry.kind.name())))
}

struct CopyOptions {
    replaces: bool,
    database: Option<u8>,
}

impl CopyOptions {
    fn parse(command: &Command) -> Result<Self, Failure> {
        let mut options = Self { replaces: false, database: None };
        let mut words = command.args().skip(3);
        while let Some(word) = words.next() {
            if is_keyword(word, "REPLACE") {
                options.replaces = true;
            } else if is_keyword(word, "DB") {
                options.database = Some(parse_database(words.next().ok_or(SYNTAX_ERROR)?)?);
            } else {
                return Err(SYNTAX_ERROR.into());
            }
        }
        Ok(options)
    }
}

/// Returns the argument index and database of the destination key of a MOVE, or of a COPY with the
/// DB option. Returns `None` for other commands, and fails on invalid options.
#[inline]
pub fn target(id: Id, command: &Command) -> Result<Option<(usize, u8)>, Failure> {
    Ok(match id {
        Id::Move => Some((1, parse_database(command.arg(2).unwrap_or_default())?)),
        Id::Copy => CopyOptions::parse(command)?.database.map(|database| (2, database)),
        _ => None,
    })
}

/// Copies or moves the record at the first key to the second key.
fn bring(ctx: &mut Context<'_>, replaces: bool, keeps: bool) -> Result<Brought, Failure> {
    let Some(Entry { kind, value: bytes, expiry_ms, .. }) = ctx.entry()? else {
        return Ok(Brought::NothingThere);
    };
    let Some(target) = ctx.keys.get(1) else { return Err(SYNTAX_ERROR.into()) };
    if !replaces && ctx.space.get(target)?.is_some() {
        return Ok(Brought::IsTaken);
    }
    if target != ctx.key {
        ctx.space.put(target, Value { kind, bytes }, expiry_ms);
        if !keeps {
            ctx.space.remove(ctx.key);
        }
    }
    Ok(Brought::Yes)
}

#[derive(PartialEq, Eq)]
enum Brought {
    Yes,
    NothingThere,
    IsTaken,
}

pub(super) fn rename(ctx: &mut Context<'_>, only_absent: bool) -> Outcome {
    match bring(ctx, !only_absent, false)? {
        Brought::NothingThere => Err("ERR no such key".into()),
        brought if only_absent => Ok(Reply::flag(brought == Brought::Yes)),
        _ => Ok(Reply::Ok),
    }
}

pub(super) fn copy(ctx: &mut Context<'_>) -> Outcome {
    let CopyOptions { replaces, .. } = CopyOptions::parse(ctx.command)?;
    carry(ctx, replaces, true)
}

pub(super) fn move_to(ctx: &mut Context<'_>) -> Outcome {
    carry(ctx, false, false)
}

fn carry(ctx: &mut Context<'_>, replaces: bool, keeps: bool) -> Outcome {
    if ctx.keys.get(1) == Some(ctx.key) {
        return Err(SAME_KEY.into());
    }
    Ok(Reply::flag(bring(ctx, replaces, keeps)? == Brought::Yes))
}
