//! Pure. The JSON commands that write or remove values of any type. All writes keep the TTL.

use std::collections::BTreeMap;

use bytes::Bytes;
use json::{Edit, Fragment, Path};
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
    let edit = plan(call, &document.value, &path, &new, condition)?;
    let reply = if edit.is_empty() { Reply::Null } else { Reply::Ok };
    call.save(&document, edit).map(|()| reply)
}

/// Replaces the matches of a path, or else adds the member that it names.
fn plan<'d>(
    call: &mut Call<'_, '_>,
    document: &'d [u8],
    path: &Path,
    new: &'d Fragment,
    condition: Condition,
) -> Result<Edit<'d>, CommandError> {
    let mut edit = Edit::new(document);
    if condition != Condition::Absent {
        call.select(document, path)?.into_iter().try_for_each(|old| edit.replace(old, new))?;
    }
    if edit.is_empty() && condition != Condition::Present {
        edit.add(path, new, call)?;
    }
    Ok(edit)
}

/// Runs JSON.MSET. If a key repeats, each path applies to the result of those before it.
pub(super) fn set_many(call: &mut Call<'_, '_>) -> CommandResult {
    let limit =
        MAX_BATCH_BYTES.min(call.ctx.work.max_memory_bytes() / 3).max(call.ctx.max_value_bytes);
    let mut staged: BTreeMap<&RecordKey, (Bytes, Option<u64>)> = BTreeMap::new();
    let mut n_bytes = 0;
    for (position, key) in (1..).step_by(3).zip(call.ctx.keys) {
        let path = call.path(position + 1)?;
        let new = call.fragment(position + 2)?;
        let earlier = staged.get(key).cloned();
        let (text, expiry_ms) = if path.is_root() {
            (new.into_text(), existing_expiry(call, key)?.flatten())
        } else {
            let (old, expiry_ms) = match earlier {
                Some(earlier) => earlier,
                None => call.read(key)?.map(|it| (it.value, it.expiry_ms)).ok_or(NOT_AT_ROOT)?,
            };
            let edit = plan(call, &old, &path, &new, Condition::None)?;
            if edit.is_empty() {
                continue;
            }
            (edit.apply(call)?, expiry_ms)
        };
        n_bytes += text.len();
        n_bytes -= staged.insert(key, (text.into(), expiry_ms)).map_or(0, |(old, _)| old.len());
        if n_bytes > limit {
            return Err(CommandError::limit(format!(
                "ERR the documents are over the limit of {limit} bytes; send several commands"
            )));
        }
    }
    for key in call.ctx.keys {
        if let Some((text, expiry_ms)) = staged.remove(key) {
            call.put(key, text, expiry_ms);
        }
    }
    Ok(Reply::Ok)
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
