//! Pure. The hash commands. A hash starts as a single value in the format of [`small`], and becomes
//! a [`tree`] when a write finds that it has outgrown that format, or gives a field a TTL.

mod options;
mod small;
pub(crate) mod tree;
pub(crate) mod ttl;

use std::collections::HashMap;

use bytes::Bytes;
use resp::redis::EventClasses;
use store::RecordKey;

use super::collection::{
    Builder, Collection, ScanOptions, member_key, member_of, random_ranks, scan_cursor, scan_reply,
};
use super::events::{FIELDS_EXPIRED, notify};
use super::list::{bulks, check_elements};
use super::number::Decimal;
use super::set::{random_count, random_entries, random_items};
use super::{CommandError, CommandResult, Context, Entry, Kind, Reply, Value, parse_integer};
use small::{Changed, Changes, MIN_FIELDS_FOR_MAP};
use tree::Field;

#[cfg(test)]
pub(super) use small::FIELD_BYTES;
pub use small::hash_fields;
pub(super) use small::{DAMAGED, MAX_BYTES, decode, encode};

/// A hash with more fields becomes a collection, and no longer keeps them in insertion order.
const MAX_SMALL_FIELDS: usize = 128;
/// A hash with a larger encoding becomes a collection, so that a write does not copy all of it.
const MAX_SMALL_BYTES: usize = 8 << 10;
/// HRANDFIELD reads all fields instead of looking up more than one in this many.
const FIELDS_PER_PICK: u64 = 16;

/// A change to a field. Times are in Unix milliseconds, and in the future.
#[derive(Clone, Copy, Debug)]
enum Update<'a> {
    /// Sets the value and the expiry time.
    Set(&'a [u8], Option<u64>),
    /// Sets the expiry time of a field that exists.
    Expire(Option<u64>),
    Delete,
}

enum Hash {
    /// A missing key is a small hash without bytes.
    Small {
        bytes: Bytes,
        expiry_ms: Option<u64>,
    },
    Large(Collection),
}

impl Hash {
    fn read(ctx: &mut Context<'_>) -> Result<Self, CommandError> {
        match ctx.entry()? {
            None => Ok(Self::Small { bytes: Bytes::new(), expiry_ms: None }),
            Some(entry) => Ok(Self::of(ctx.key, entry)?.ok_or(CommandError::WrongType)?),
        }
    }

    /// Returns `None` if the record is of another type.
    fn of(key: &RecordKey, entry: Entry) -> Result<Option<Self>, CommandError> {
        Ok(match entry.kind {
            Kind::Hash => Some(Self::Small { bytes: entry.value, expiry_ms: entry.expiry_ms }),
            Kind::LargeHash | Kind::ExpiringHash => Some(Self::Large(Collection::of(key, &entry)?)),
            _ => None,
        })
    }

    fn get(&self, ctx: &mut Context<'_>, field: &[u8]) -> Result<Option<Bytes>, CommandError> {
        match self {
            Self::Small { bytes, .. } => small::get(bytes, field),
            Self::Large(tree) => tree::get(ctx, tree, field),
        }
    }

    /// Returns the expiry time of a field, unless it has passed.
    fn expiry(&self, ctx: &mut Context<'_>, field: &[u8]) -> Result<Option<u64>, CommandError> {
        let Self::Large(tree) = self else { return Ok(None) };
        let expiry_ms = tree::expiry(ctx, tree, field)?;
        Ok(expiry_ms.filter(|_| !ctx.is_past(expiry_ms)))
    }

    fn fields(&self, ctx: &mut Context<'_>) -> Result<Vec<Field>, CommandError> {
        match self {
            Self::Small { bytes, .. } => Ok(decode(bytes).ok_or(DAMAGED)?),
            Self::Large(tree) => {
                ctx.work.add_pairs(tree::n_stored(tree))?;
                let fields = tree::read(ctx, tree, 0..tree::n_stored(tree))?;
                tree::without_expired(ctx, tree, fields)
            }
        }
    }

    /// Applies updates in order and stores the hash. Returns how many fields they have added or
    /// deleted, provided that they do not do both.
    fn update(
        self,
        ctx: &mut Context<'_>,
        updates: &[(&[u8], Update<'_>)],
    ) -> Result<usize, CommandError> {
        if updates.iter().any(|(_, update)| matches!(update, Update::Set(..))) {
            check_elements(ctx, 2)?;
        }
        let mut tree = match self {
            Self::Large(tree) => tree,
            Self::Small { bytes, expiry_ms } => match small_changes(updates) {
                None => into_tree(ctx, &bytes, expiry_ms)?,
                Some(changes) => {
                    let changed = changes.apply(&bytes)?;
                    let n_changed = changed.n_fields.abs_diff(changed.n_fields_before);
                    if n_changed > 0 || changes.has_values() {
                        store(ctx, changed, expiry_ms)?;
                    }
                    return Ok(n_changed);
                }
            },
        };
        if ctx.keyspace.notified_classes().publishes(EventClasses::HASH) {
            announce_overwritten(ctx, &tree, updates)?;
        }
        let mut n_changed = 0;
        for &(name, update) in updates {
            n_changed += usize::from(match update {
                Update::Set(value, expiry_ms) => tree::set(ctx, &mut tree, name, value, expiry_ms)?,
                Update::Expire(expiry_ms) => {
                    tree::set_expiry(ctx, &mut tree, name, expiry_ms).map(|_| false)?
                }
                Update::Delete => tree::remove(ctx, &mut tree, name)?,
            });
        }
        tree::save(ctx, tree).map(|()| n_changed)
    }

    /// Sets the value of the field that follows the key, which keeps its TTL, and stores the hash.
    fn set_one(self, ctx: &mut Context<'_>, value: &[u8]) -> Result<(), CommandError> {
        let name = ctx.arg(2);
        let update = Update::Set(value, self.expiry(ctx, name)?);
        self.update(ctx, &[(name, update)]).map(drop)
    }
}

/// Announces the expiry of fields that `updates` overwrite, which the sweeper will never see.
fn announce_overwritten(
    ctx: &mut Context<'_>,
    tree: &Collection,
    updates: &[(&[u8], Update<'_>)],
) -> Result<(), CommandError> {
    for (name, update) in updates {
        if matches!(update, Update::Set(..)) && tree::is_expired(ctx, tree, name)? {
            notify(ctx.keyspace, FIELDS_EXPIRED, ctx.key);
            break;
        }
    }
    Ok(())
}

/// Converts updates for a small hash. Returns `None` if they involve a TTL, which it cannot hold.
fn small_changes<'a>(updates: &[(&'a [u8], Update<'a>)]) -> Option<Changes<'a>> {
    let has_ttl = |update| matches!(update, Update::Set(_, Some(_)) | Update::Expire(_));
    let value_of = |update| if let Update::Set(value, _) = update { Some(value) } else { None };
    (!updates.iter().any(|(_, update)| has_ttl(*update)))
        .then(|| Changes::new(updates.iter().map(|&(name, update)| (name, value_of(update)))))
}

/// Reads a field of any record. Only a hash has fields.
pub(super) fn field_in(
    ctx: &mut Context<'_>,
    key: &RecordKey,
    entry: Entry,
    field: &[u8],
) -> Result<Option<Bytes>, CommandError> {
    Hash::of(key, entry)?.map_or(Ok(None), |hash| hash.get(ctx, field))
}

/// Converts a small hash into a tree, which has yet to be saved.
fn into_tree(
    ctx: &Context<'_>,
    stored: &[u8],
    expiry_ms: Option<u64>,
) -> Result<Collection, CommandError> {
    let (_, fields) = hash_fields(stored).ok_or(DAMAGED)?;
    let mut fields: Vec<_> = fields.map(|(name, value)| (member_key(&[], name), value)).collect();
    fields.sort_unstable();
    let mut entries = Builder::default();
    fields.iter().for_each(|(key, value)| entries.push(key, value));
    let mut tree = Collection::new(ctx.key, Kind::LargeHash, entries);
    tree.set_expiry(expiry_ms);
    Ok(tree)
}

/// Whether a hash has outgrown a single value.
pub(super) fn should_be_collection(ctx: &Context<'_>, n_fields: usize, n_bytes: usize) -> bool {
    let max_bytes = MAX_SMALL_BYTES.min(ctx.max_value_bytes);
    n_fields > MAX_SMALL_FIELDS || n_bytes > max_bytes
}

/// Stores a hash that was small before the change, or deletes the key if no field is left.
fn store(ctx: &mut Context<'_>, hash: Changed, expiry_ms: Option<u64>) -> Result<(), CommandError> {
    let Changed { bytes, n_fields, .. } = hash;
    if n_fields == 0 {
        ctx.keyspace.remove(ctx.key);
    } else if should_be_collection(ctx, n_fields, bytes.len()) {
        into_tree(ctx, &bytes, expiry_ms)?.save(ctx)?;
    } else {
        ctx.put(Value { kind: Kind::Hash, bytes }, expiry_ms);
    }
    Ok(())
}

/// Runs HSET, which replies with the number of new fields.
pub(super) fn set(ctx: &mut Context<'_>) -> CommandResult {
    let command = ctx.command;
    if command.len() % 2 == 1 {
        let name = String::from_utf8_lossy(command.name()).to_ascii_lowercase();
        return Err(resp::commands::arity_error(&name).into());
    }
    let arg = |index| command.arg(index).unwrap_or_default();
    let update = |index| (arg(index), Update::Set(arg(index + 1), None));
    let updates: Vec<_> = (2..command.len()).step_by(2).map(update).collect();
    Hash::read(ctx)?.update(ctx, &updates).map(Reply::count)
}

/// Reads the hash, and the value of the field that follows its key.
fn read_field(ctx: &mut Context<'_>) -> Result<(Hash, Option<Bytes>), CommandError> {
    let hash = Hash::read(ctx)?;
    let value = hash.get(ctx, ctx.arg(2))?;
    Ok((hash, value))
}

pub(super) fn set_nx(ctx: &mut Context<'_>) -> CommandResult {
    let (hash, value) = read_field(ctx)?;
    if value.is_none() {
        hash.set_one(ctx, ctx.arg(3))?;
    }
    Ok(Reply::flag(value.is_none()))
}

pub(super) fn get(ctx: &mut Context<'_>) -> CommandResult {
    Ok(Reply::value(read_field(ctx)?.1))
}

pub(super) fn exists(ctx: &mut Context<'_>) -> CommandResult {
    Ok(Reply::flag(read_field(ctx)?.1.is_some()))
}

pub(super) fn strlen(ctx: &mut Context<'_>) -> CommandResult {
    Ok(Reply::count(read_field(ctx)?.1.map_or(0, |value| value.len())))
}

pub(super) fn get_many(ctx: &mut Context<'_>) -> CommandResult {
    let hash = Hash::read(ctx)?;
    let by_name: Option<HashMap<_, _>> = match &hash {
        Hash::Small { bytes, .. } if ctx.command.len() - 2 >= MIN_FIELDS_FOR_MAP => {
            let (_, fields) = hash_fields(bytes).ok_or(DAMAGED)?;
            Some(fields.map(|(name, value)| (name, bytes.slice_ref(value))).collect())
        }
        _ => None,
    };
    let (mut values, mut n_bytes) = (Vec::new(), 0);
    for field in ctx.command.args().skip(2) {
        let value = match &by_name {
            Some(by_name) => by_name.get(field).cloned(),
            None => hash.get(ctx, field)?,
        };
        n_bytes += value.as_ref().map_or(0, Bytes::len);
        ctx.check_reply(n_bytes, "fields")?;
        values.push(Reply::value(value));
    }
    Ok(Reply::Array(values))
}

/// Converts fields into replies. Fails if together they exceed the reply size limit.
fn pairs(ctx: &Context<'_>, fields: Vec<Field>) -> Result<Vec<(Reply, Reply)>, CommandError> {
    ctx.check_reply(fields.iter().map(|(name, value)| name.len() + value.len()).sum(), "fields")?;
    Ok(fields.into_iter().map(|(name, value)| (Reply::Bulk(name), Reply::Bulk(value))).collect())
}

fn names(ctx: &Context<'_>, fields: Vec<Field>) -> CommandResult {
    bulks(ctx, fields.into_iter().map(|(name, _)| name).collect()).map(Reply::Array)
}

pub(super) fn get_all(ctx: &mut Context<'_>) -> CommandResult {
    let fields = Hash::read(ctx)?.fields(ctx)?;
    pairs(ctx, fields).map(Reply::Map)
}

pub(super) fn keys(ctx: &mut Context<'_>) -> CommandResult {
    let fields = Hash::read(ctx)?.fields(ctx)?;
    names(ctx, fields)
}

pub(super) fn values(ctx: &mut Context<'_>) -> CommandResult {
    let fields = Hash::read(ctx)?.fields(ctx)?;
    bulks(ctx, fields.into_iter().map(|(_, value)| value).collect()).map(Reply::Array)
}

pub(super) fn len(ctx: &mut Context<'_>) -> CommandResult {
    Ok(match Hash::read(ctx)? {
        Hash::Small { bytes, .. } => Reply::count(hash_fields(&bytes).ok_or(DAMAGED)?.0),
        Hash::Large(tree) => Reply::count(tree::n_live(ctx, &tree)? as usize),
    })
}

pub(super) fn random_fields(ctx: &mut Context<'_>) -> CommandResult {
    let options = random_count(ctx, "WITHVALUES")?;
    let count = options.map_or(1, |(count, _)| count);
    let mut fields = match Hash::read(ctx)? {
        Hash::Small { bytes, .. } => random_items(ctx, decode(&bytes).ok_or(DAMAGED)?, count)?,
        Hash::Large(tree) if tree.kind() == Kind::ExpiringHash => random_live(ctx, tree, count)?,
        Hash::Large(tree) => {
            let entries = random_entries(ctx, &tree, count)?.into_iter();
            let field_of = |(key, value)| member_of(&[], &key).map(|name| (name, value));
            entries.map(field_of).collect::<Result<_, _>>()?
        }
    };
    match options {
        None => Ok(Reply::value(fields.pop().map(|(name, _)| name))),
        Some((_, false)) => names(ctx, fields),
        Some((_, true)) => pairs(ctx, fields).map(Reply::Pairs),
    }
}

/// Picks fields that have not expired. If too many picks have, it starts over with twice as many.
fn random_live(
    ctx: &mut Context<'_>,
    tree: Collection,
    count: i64,
) -> Result<Vec<Field>, CommandError> {
    let n_stored = tree::n_stored(&tree);
    let mut n_picks = count;
    while n_picks.unsigned_abs() < n_stored / FIELDS_PER_PICK {
        let mut picks = Vec::new();
        for rank in random_ranks(ctx, n_stored, n_picks)? {
            picks.append(&mut tree::read(ctx, &tree, rank..rank + 1)?);
        }
        let mut picks = tree::without_expired(ctx, &tree, picks)?;
        if picks.len() as u64 >= count.unsigned_abs() {
            picks.truncate(count.unsigned_abs() as usize);
            return Ok(picks);
        }
        n_picks *= 2;
    }
    let fields = Hash::Large(tree).fields(ctx)?;
    random_items(ctx, fields, count)
}

pub(super) fn delete(ctx: &mut Context<'_>) -> CommandResult {
    let updates: Vec<_> = ctx.command.args().skip(2).map(|name| (name, Update::Delete)).collect();
    Hash::read(ctx)?.update(ctx, &updates).map(Reply::count)
}

pub(super) fn incr_by(ctx: &mut Context<'_>) -> CommandResult {
    let amount = ctx.integer(3)?;
    let (hash, value) = read_field(ctx)?;
    let value = value.map_or(Some(0), |value| parse_integer(&value));
    let value = value.ok_or("ERR hash value is not an integer")?;
    let sum = value.checked_add(amount).ok_or("ERR increment or decrement would overflow")?;
    hash.set_one(ctx, sum.to_string().as_bytes()).map(|()| Reply::Integer(sum))
}

pub(super) fn incr_by_float(ctx: &mut Context<'_>) -> CommandResult {
    let amount = Decimal::parse(ctx.arg(3)).ok_or("ERR value is not a valid float")?;
    if !amount.is_finite() {
        return Err("ERR value is NaN or Infinity".into());
    }
    let (hash, value) = read_field(ctx)?;
    let value = value.map_or(Some(Decimal::ZERO), |value| Decimal::parse(&value));
    let value = value.ok_or("ERR hash value is not a float")?;
    let sum = value.add(amount).ok_or("ERR increment would produce NaN or Infinity")?.to_string();
    hash.set_one(ctx, sum.as_bytes()).map(|()| Reply::text(sum))
}

/// Runs HSCAN. For a small hash, a single call returns all matching fields.
pub(super) fn scan(ctx: &mut Context<'_>) -> CommandResult {
    let cursor = scan_cursor(ctx)?;
    let hash = Hash::read(ctx)?;
    if matches!(&hash, Hash::Small { bytes, .. } if bytes.is_empty()) {
        return Ok(scan_reply(0, Vec::new()));
    }
    let options = ScanOptions::parse(ctx)?;
    let (next, fields) = match hash {
        Hash::Small { bytes, .. } => {
            let mut fields = Vec::new();
            for field in decode(&bytes).ok_or(DAMAGED)? {
                fields.extend(options.matches(&field.0)?.then_some(field));
            }
            (0, fields)
        }
        Hash::Large(tree) => {
            let (next, fields) =
                tree.scan_from(ctx, &[], tree::n_stored(&tree), cursor, &options)?;
            (next, tree::without_expired(ctx, &tree, fields)?)
        }
    };
    let n_words = 1 + usize::from(options.has_values);
    let words =
        fields.into_iter().flat_map(|field| <[Bytes; 2]>::from(field).into_iter().take(n_words));
    Ok(scan_reply(next, words.collect()))
}
