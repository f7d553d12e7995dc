//! Pure. How a hash is stored as a tree (ADR 30). Only a [`Kind::ExpiringHash`] has the last two
//! indexes, with one entry in each for every field that has a TTL:
//!
//! | Index | Key | Value |
//! |---|---|---|
//! | fields | the CRC-32 of the name, the name | the field's value |
//! | TTLs by field | `ffffffff 00`, the field's key | the expiry time |
//! | TTLs by time | `ffffffff 01`, the expiry time, the name | empty |
//!
//! An expired field stays in the tree until [`remove_expired`] gets to it, so reads must hide it.

use std::collections::HashSet;
use std::ops::Range;

use btree::Corrupt;
use bytes::Bytes;
use store::{FieldExpiry, Kind};

use crate::collection::{Batch, Collection, Direction, member_key, member_of};
use crate::{CommandError, Context};

/// The prefix of both indexes of TTLs, which therefore follow the fields.
const TTLS: [u8; 4] = u32::MAX.to_be_bytes();
/// In a hash with TTLs, a field whose CRC equals [`TTLS`] is stored with this one instead.
const MAX_CRC: [u8; 4] = (u32::MAX - 1).to_be_bytes();
const BY_FIELD: &[u8] = &[0];
const BY_TIME: &[u8] = &[1];
/// The names of the fields that are removed together have at most this size, unless there is one.
const MAX_REMOVED_BYTES: usize = 1 << 20;

/// The name and the value of a field.
pub(crate) type Field = (Bytes, Bytes);

/// A field's key in a tree of this kind.
pub(crate) fn field_key(kind: Kind, name: &[u8]) -> Vec<u8> {
    let key = member_key(&[], name);
    if kind == Kind::ExpiringHash && key.starts_with(&TTLS) {
        [&MAX_CRC, name].concat()
    } else {
        key
    }
}

/// A field's key in the index of TTLs by field, which has the order of the fields.
pub(crate) fn ttl_key(name: &[u8]) -> Vec<u8> {
    [&TTLS, BY_FIELD, &field_key(Kind::ExpiringHash, name)].concat()
}

/// A field's key in the index of TTLs by time.
pub(crate) fn time_key(expiry_ms: u64, name: &[u8]) -> Vec<u8> {
    [&TTLS, BY_TIME, &expiry_ms.to_be_bytes(), name].concat()
}

/// Reverses [`time_key`].
fn decode_time_key(key: &Bytes) -> Result<(u64, Bytes), Corrupt> {
    let rest = key.strip_prefix(&TTLS).and_then(|rest| rest.strip_prefix(BY_TIME));
    let (time, name) = rest.and_then(<[u8]>::split_first_chunk).ok_or(Corrupt)?;
    Ok((u64::from_be_bytes(*time), key.slice_ref(name)))
}

/// Decodes a value in the index of TTLs by field.
pub(crate) fn decode_time(stored: Option<Bytes>) -> Result<Option<u64>, Corrupt> {
    let decode = |stored: Bytes| stored[..].try_into().map(u64::from_be_bytes);
    stored.map(decode).transpose().map_err(|_| Corrupt)
}

/// The number of fields before the current command, including expired ones. They have the lowest
/// ranks.
pub(super) fn n_stored(tree: &Collection) -> u64 {
    FieldExpiry::decode(tree.metadata()).map_or(tree.len(), |expiry| expiry.n_fields)
}

fn has_expired_fields(ctx: &Context<'_>, tree: &Collection) -> bool {
    FieldExpiry::decode(tree.metadata()).is_some_and(|expiry| ctx.is_past(Some(expiry.first_ms)))
}

/// The ranks of the expired fields in the index of TTLs by time.
fn expired_ranks(ctx: &mut Context<'_>, tree: &Collection) -> Result<Range<u64>, CommandError> {
    if !has_expired_fields(ctx, tree) {
        return Ok(0..0);
    }
    let end = tree.find(ctx, &time_key(ctx.keyspace.now_ms().saturating_add(1), &[]))?.rank;
    Ok(n_stored(tree).midpoint(tree.len())..end)
}

/// The number of fields that have not expired.
pub(crate) fn n_live(ctx: &mut Context<'_>, tree: &Collection) -> Result<u64, CommandError> {
    let expired = expired_ranks(ctx, tree)?;
    Ok(n_stored(tree).saturating_sub(expired.end.saturating_sub(expired.start)))
}

/// Whether an expiring hash has a TTL that has not elapsed.
pub(crate) fn has_live_ttls(
    ctx: &mut Context<'_>,
    tree: &Collection,
) -> Result<bool, CommandError> {
    Ok(expired_ranks(ctx, tree)?.end < tree.len())
}

/// Returns the expiry time of a field, even if it has passed.
pub(super) fn expiry(
    ctx: &mut Context<'_>,
    tree: &Collection,
    name: &[u8],
) -> Result<Option<u64>, CommandError> {
    if tree.kind() != Kind::ExpiringHash {
        return Ok(None);
    }
    Ok(decode_time(tree.get(ctx, &ttl_key(name))?)?)
}

pub(super) fn is_expired(
    ctx: &mut Context<'_>,
    tree: &Collection,
    name: &[u8],
) -> Result<bool, CommandError> {
    if !has_expired_fields(ctx, tree) {
        return Ok(false);
    }
    let expiry_ms = expiry(ctx, tree, name)?;
    Ok(ctx.is_past(expiry_ms))
}

/// Returns the value of a field, unless it has expired.
pub(super) fn get(
    ctx: &mut Context<'_>,
    tree: &Collection,
    name: &[u8],
) -> Result<Option<Bytes>, CommandError> {
    match tree.get(ctx, &field_key(tree.kind(), name))? {
        Some(_) if is_expired(ctx, tree, name)? => Ok(None),
        value => Ok(value),
    }
}

/// Reads the fields at `ranks`, including expired ones.
pub(super) fn read(
    ctx: &mut Context<'_>,
    tree: &Collection,
    ranks: Range<u64>,
) -> Result<Vec<Field>, CommandError> {
    tree.read(ctx, ranks, Direction::Forward, |key, value| Ok((member_of(&[], &key)?, value)))
}

/// Leaves out the expired fields. It reads all their names, or looks up each of `fields` if those
/// are fewer.
pub(super) fn without_expired(
    ctx: &mut Context<'_>,
    tree: &Collection,
    mut fields: Vec<Field>,
) -> Result<Vec<Field>, CommandError> {
    let ranks = expired_ranks(ctx, tree)?;
    if ranks.is_empty() {
        return Ok(fields);
    }
    let mut expired = HashSet::new();
    if ranks.end - ranks.start <= fields.len() as u64 {
        let name_of = |key, _| Ok(decode_time_key(&key)?.1);
        expired.extend(tree.read(ctx, ranks, Direction::Forward, name_of)?);
    } else {
        for (name, _) in &fields {
            expired.extend(is_expired(ctx, tree, name)?.then(|| name.clone()));
        }
    }
    fields.retain(|(name, _)| !expired.contains(name));
    Ok(fields)
}

/// Sets the value and the expiry time of a field. Returns whether the field is new.
pub(super) fn set(
    ctx: &mut Context<'_>,
    tree: &mut Collection,
    name: &[u8],
    value: &[u8],
    expiry_ms: Option<u64>,
) -> Result<bool, CommandError> {
    let previous = tree.insert(ctx, &field_key(tree.kind(), name), value)?;
    let previous_ms = set_expiry(ctx, tree, name, expiry_ms)?;
    Ok(previous.is_none() || ctx.is_past(previous_ms))
}

/// Removes a field. Returns whether it existed and had not expired.
pub(super) fn remove(
    ctx: &mut Context<'_>,
    tree: &mut Collection,
    name: &[u8],
) -> Result<bool, CommandError> {
    if is_expired(ctx, tree, name)? {
        return Ok(false);
    }
    set_expiry(ctx, tree, name, None)?;
    Ok(tree.remove(ctx, &field_key(tree.kind(), name))?.is_some())
}

/// Changes the expiry time of a stored field, and returns the previous one.
pub(super) fn set_expiry(
    ctx: &mut Context<'_>,
    tree: &mut Collection,
    name: &[u8],
    expiry_ms: Option<u64>,
) -> Result<Option<u64>, CommandError> {
    let previous = match expiry_ms {
        Some(expiry_ms) => {
            allow_ttls(ctx, tree)?;
            tree.insert(ctx, &ttl_key(name), &expiry_ms.to_be_bytes())?
        }
        None if tree.kind() == Kind::ExpiringHash => tree.remove(ctx, &ttl_key(name))?,
        None => None,
    };
    let previous_ms = decode_time(previous)?;
    if let Some(previous_ms) = previous_ms {
        tree.remove(ctx, &time_key(previous_ms, name))?;
    }
    if let Some(expiry_ms) = expiry_ms {
        tree.insert(ctx, &time_key(expiry_ms, name), &[])?;
    }
    Ok(previous_ms)
}

/// Makes the tree an expiring hash, unless it is one.
pub(crate) fn allow_ttls(ctx: &mut Context<'_>, tree: &mut Collection) -> Result<(), CommandError> {
    if tree.kind() == Kind::ExpiringHash {
        return Ok(());
    }
    convert(ctx, tree, Kind::ExpiringHash)
}

/// Changes the kind of a tree that has only fields. Nearly always, all their keys stay the same.
fn convert(ctx: &mut Context<'_>, tree: &mut Collection, kind: Kind) -> Result<(), CommandError> {
    let ranks = tree.find(ctx, &MAX_CRC)?.rank..tree.len();
    let fields = read(ctx, tree, ranks.clone())?;
    tree.remove_range(ctx, ranks)?;
    tree.set_kind(kind);
    for (name, value) in fields {
        tree.insert(ctx, &field_key(kind, &name), &value)?;
    }
    Ok(())
}

/// Removes up to `max_fields` expired fields, the earliest first, and returns their number.
pub(super) fn remove_expired(
    ctx: &mut Context<'_>,
    tree: &mut Collection,
    max_fields: usize,
) -> Result<usize, CommandError> {
    let Range { start, end } = expired_ranks(ctx, tree)?;
    let mut batch = Batch::new(MAX_REMOVED_BYTES);
    let ranks = start..end.min(start.saturating_add(max_fields as u64));
    let ranks = batch.fill(ctx, tree, ranks, Direction::Forward)?;
    tree.remove_range(ctx, ranks)?;
    for key in &batch.elements {
        let (_, name) = decode_time_key(key)?;
        tree.remove(ctx, &ttl_key(&name))?;
        tree.remove(ctx, &field_key(tree.kind(), &name))?;
    }
    Ok(batch.elements.len())
}

/// Updates the [`FieldExpiry`] of a changed tree, and converts it back if no TTL is left. Returns
/// whether the key is to be kept, which it is not if it has only expired fields.
pub(crate) fn summarize(
    ctx: &mut Context<'_>,
    tree: &mut Collection,
) -> Result<bool, CommandError> {
    if tree.kind() != Kind::ExpiringHash || !tree.is_changed() {
        return Ok(true);
    }
    let n_fields = tree.find(ctx, &TTLS)?.rank;
    let n_ttls = tree.len().saturating_sub(n_fields) / 2;
    if n_ttls == 0 {
        tree.set_metadata(Bytes::new());
        return convert(ctx, tree, Kind::LargeHash).map(|()| true);
    }
    let mut time_at = |rank: u64| -> Result<u64, CommandError> {
        let time_of = |key, _| Ok(decode_time_key(&key)?.0);
        Ok(tree.read(ctx, rank..rank + 1, Direction::Forward, time_of)?.pop().ok_or(Corrupt)?)
    };
    let first_ms = time_at(n_fields + n_ttls)?;
    let last_ms = if n_ttls == n_fields { time_at(tree.len() - 1)? } else { u64::MAX };
    tree.set_metadata(FieldExpiry { first_ms, last_ms, n_fields }.encode());
    Ok(!ctx.is_past(Some(last_ms)))
}

/// Writes the changes to the hash at the command's key.
pub(super) fn save(ctx: &mut Context<'_>, mut tree: Collection) -> Result<(), CommandError> {
    if summarize(ctx, &mut tree)? {
        return tree.save(ctx);
    }
    ctx.keyspace.remove(ctx.key);
    Ok(())
}
