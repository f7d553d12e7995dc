//! Pure. The JSON commands that write or remove values of any type. All writes keep the TTL.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use json::{Draft, Edit};
use store::{Kind, RecordKey};

use super::call::{Call, WRONG_KIND};
use crate::{CommandError, CommandResult, Reply, SYNTAX_ERROR};

const NOT_AT_ROOT: &str = "ERR new objects must be created at the root";
/// Maximum size of the documents that JSON.MSET writes, unless one value may be larger.
const MAX_BATCH_BYTES: usize = 64 << 20;

/// What JSON.SET requires of its path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    None,
    Absent,
    Present,
}

/// The expiry of a document, or `None` if the key is missing. This does not read a large value.
fn existing_expiry(
    call: &mut Call<'_, '_>,
    key: &RecordKey,
) -> Result<Option<Option<u64>>, CommandError> {
    match call.ctx.keyspace.header(key)? {
        Some(header) if header.kind != Kind::Json => Err(WRONG_KIND.into()),
        header => Ok(header.map(|header| header.expiry_ms)),
    }
}

pub(super) fn set(call: &mut Call<'_, '_>) -> CommandResult {
    let command = call.ctx.command;
    let condition = match command.len() {
        4 => Condition::None,
        5 if command.arg_is(4, "NX") => Condition::Absent,
        5 if command.arg_is(4, "XX") => Condition::Present,
        _ => return Err(SYNTAX_ERROR.into()),
    };
    let key = call.ctx.key;
    let path = call.path(2)?;
    let new = call.fragment(3)?;
    if path.is_root() {
        let existing = existing_expiry(call, key)?;
        if condition == if existing.is_some() { Condition::Absent } else { Condition::Present } {
            return Ok(Reply::Null);
        }
        call.put(key, new.into_text().into(), existing.flatten());
        return Ok(Reply::Ok);
    }
    let Some(document) = call.document()? else {
        return if condition == Condition::Present {
            Ok(Reply::Null)
        } else {
            Err(NOT_AT_ROOT.into())
        };
    };
    let mut edit = Edit::new(&document.value);
    if condition != Condition::Absent {
        let matches = call.select(&document.value, &path)?;
        matches.into_iter().try_for_each(|old| edit.replace(old, &new))?;
    }
    if edit.is_empty() && condition != Condition::Present {
        edit.add(&path, &new, call)?;
    }
    let reply = if edit.is_empty() { Reply::Null } else { Reply::Ok };
    call.save(&document, edit).map(|()| reply)
}

/// Runs JSON.MSET. If a key repeats, each path applies to the result of those before it.
pub(super) fn set_many(call: &mut Call<'_, '_>) -> CommandResult {
    let limit =
        MAX_BATCH_BYTES.min(call.ctx.work.max_memory_bytes() / 3).max(call.ctx.max_value_bytes);
    let mut positions: BTreeMap<&RecordKey, Vec<usize>> = BTreeMap::new();
    for (position, key) in (1..).step_by(3).zip(call.ctx.keys) {
        positions.entry(key).or_default().push(position);
    }
    let (mut staged, mut n_bytes) = (Vec::new(), 0);
    // Each key is finished before the next, but the reply is the error of the earliest argument.
    let (mut end, mut failure) = (usize::MAX, None);
    for key in call.ctx.keys {
        let Some(mut positions) = positions.remove(key) else { continue };
        positions.retain(|position| *position < end);
        let mut position = end;
        match set_paths(call, key, positions.into_iter().inspect(|it| position = *it)) {
            Ok(Some((text, expiry_ms))) => {
                n_bytes += text.len();
                staged.push((key, text, expiry_ms));
            }
            Ok(None) => {}
            Err(error) => (end, failure) = (position, Some(error)),
        }
        if n_bytes > limit {
            return Err(CommandError::limit(format!(
                "ERR the documents are over the limit of {limit} bytes; send several commands"
            )));
        }
    }
    failure.map_or(Ok(()), Err)?;
    staged.into_iter().for_each(|(key, text, expiry_ms)| call.put(key, text, expiry_ms));
    Ok(Reply::Ok)
}

/// Applies the paths and values that follow a key at these positions. Returns the new document and
/// its expiry, unless nothing was set.
fn set_paths(
    call: &mut Call<'_, '_>,
    key: &RecordKey,
    positions: impl Iterator<Item = usize>,
) -> Result<Option<(Bytes, Option<u64>)>, CommandError> {
    let stored = OnceCell::new();
    let (mut state, mut is_set) = (None, false);
    for position in positions {
        let path = call.path(position + 1)?;
        let new = call.fragment(position + 2)?;
        if path.is_root() {
            state = Some((Draft::new(new.into_text()), existing_expiry(call, key)?.flatten()));
            is_set = true;
            continue;
        }
        let (draft, _) = match &mut state {
            Some(state) => state,
            None => {
                let entry = call.read(key)?.ok_or(NOT_AT_ROOT)?;
                let text: &[u8] = stored.get_or_init(|| entry.value);
                state.insert((Draft::new(text), entry.expiry_ms))
            }
        };
        is_set |= draft.set(&path, &new, call)?;
    }
    let Some((draft, expiry_ms)) = state.filter(|_| is_set) else { return Ok(None) };
    Ok(Some((draft.finish(call)?.into_owned().into(), expiry_ms)))
}

/// Runs JSON.MERGE. As in RedisJSON, a patch that creates a value is stored with its nulls.
pub(super) fn merge(call: &mut Call<'_, '_>) -> CommandResult {
    let path = call.path(2)?;
    let patch = call.fragment(3)?;
    let Some(document) = call.document()? else {
        if !path.is_root() {
            return Err(NOT_AT_ROOT.into());
        }
        call.put(call.ctx.key, patch.into_text().into(), None);
        return Ok(Reply::Ok);
    };
    let mut edit = Edit::new(&document.value);
    let targets = call.select(&document.value, &path)?;
    if targets.is_empty() {
        edit.add(&path, &patch, call)?;
    } else {
        edit.merge(targets, &patch, call)?;
    }
    let reply = if edit.is_empty() { Reply::Null } else { Reply::Ok };
    call.save(&document, edit).map(|()| reply)
}

pub(super) fn delete(call: &mut Call<'_, '_>) -> CommandResult {
    let key = call.ctx.key;
    let path = call.path(2)?;
    if path.is_root() {
        let exists = existing_expiry(call, key)?.is_some();
        if exists {
            call.ctx.keyspace.remove(key);
        }
        return Ok(Reply::flag(exists));
    }
    let Some(document) = call.document()? else { return Ok(Reply::Integer(0)) };
    let targets = call.select(&document.value, &path)?;
    let mut edit = Edit::new(&document.value);
    let n_removed = edit.remove(targets, call)?;
    call.save(&document, edit).map(|()| Reply::count(n_removed))
}

pub(super) fn clear(call: &mut Call<'_, '_>) -> CommandResult {
    let path = call.path(2)?;
    let document = call.existing_document()?;
    let mut edit = Edit::new(&document.value);
    let n_cleared = edit.clear(call.select(&document.value, &path)?);
    call.save(&document, edit).map(|()| Reply::count(n_cleared))
}
