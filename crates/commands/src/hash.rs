//! Pure. The hash commands. A hash starts as a single value in the format of [`small`], and becomes
//! a collection of [`member_key`]s and values when a write finds that it has outgrown that format.

mod small;

use std::collections::HashMap;

use bytes::Bytes;
use store::RecordKey;

use super::collection::{Builder, Collection, Direction, member_key, member_of, scan_options};
use super::list::{bulks, check_elements, length};
use super::number::Decimal;
use super::set::{random_count, random_entries, random_items, remove_named};
use super::{CommandError, CommandResult, Context, Entry, Glob, Kind, Reply, Value, parse_integer};
use small::{Changed, Changes, MIN_FIELDS_FOR_MAP};

#[cfg(test)]
pub(super) use small::FIELD_BYTES;
pub use small::hash_fields;
pub(super) use small::{DAMAGED, MAX_BYTES, decode, encode};

/// A hash with more fields becomes a collection, and no longer keeps them in insertion order.
const MAX_SMALL_FIELDS: usize = 128;
/// A hash with a larger encoding becomes a collection, so that a write does not copy all of it.
const MAX_SMALL_BYTES: usize = 8 << 10;

type Field = (Bytes, Bytes);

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
            Kind::LargeHash => Some(Self::Large(Collection::of(key, &entry)?)),
            _ => None,
        })
    }

    fn get(&self, ctx: &mut Context<'_>, field: &[u8]) -> Result<Option<Bytes>, CommandError> {
        match self {
            Self::Small { bytes, .. } => small::get(bytes, field),
            Self::Large(tree) => tree.get(ctx, &member_key(&[], field)),
        }
    }

    fn fields(&self, ctx: &mut Context<'_>) -> Result<Vec<Field>, CommandError> {
        match self {
            Self::Small { bytes, .. } => Ok(decode(bytes).ok_or(DAMAGED)?),
            Self::Large(tree) => {
                ctx.work.add_pairs(tree.len())?;
                tree.read(ctx, 0..u64::MAX, Direction::Forward, |key, value| field_of(&key, value))
            }
        }
    }

    /// Sets fields and stores the hash. Returns how many of them are new.
    fn set<'a>(
        self,
        ctx: &mut Context<'_>,
        fields: impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<usize, CommandError> {
        check_elements(ctx, 2)?;
        match self {
            Self::Small { bytes, expiry_ms } => {
                let changes = Changes::new(fields.map(|(name, value)| (name, Some(value))));
                let changed = changes.apply(&bytes)?;
                let n_added = changed.n_fields.saturating_sub(changed.n_fields_before);
                store(ctx, changed, expiry_ms).map(|()| n_added)
            }
            Self::Large(mut tree) => {
                let len_before = tree.len();
                for (name, value) in fields {
                    tree.insert(ctx, &member_key(&[], name), value)?;
                }
                let n_added = (tree.len() - len_before) as usize;
                tree.save(ctx).map(|()| n_added)
            }
        }
    }

    /// Sets the field that follows the key, and stores the hash.
    fn set_one(self, ctx: &mut Context<'_>, value: &[u8]) -> Result<(), CommandError> {
        let name = ctx.arg(2);
        self.set(ctx, [(name, value)].into_iter()).map(drop)
    }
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

/// Converts an entry of a large hash.
fn field_of(key: &Bytes, value: Bytes) -> Result<Field, CommandError> {
    Ok((member_of(&[], key)?, value))
}

/// Whether a hash has outgrown a single value, and the shard can store it as a collection.
pub(super) fn should_be_collection(ctx: &Context<'_>, n_fields: usize, n_bytes: usize) -> bool {
    let max_bytes = MAX_SMALL_BYTES.min(ctx.max_value_bytes);
    (n_fields > MAX_SMALL_FIELDS || n_bytes > max_bytes) && ctx.keyspace.supports_collections()
}

/// Stores a hash that was small before the change, or deletes the key if no field is left.
fn store(ctx: &mut Context<'_>, hash: Changed, expiry_ms: Option<u64>) -> Result<(), CommandError> {
    let Changed { bytes, n_fields, .. } = hash;
    let limit = MAX_BYTES.min(ctx.max_value_bytes);
    if n_fields == 0 {
        ctx.keyspace.remove(ctx.key);
    } else if should_be_collection(ctx, n_fields, bytes.len()) {
        let (_, fields) = hash_fields(&bytes).ok_or(DAMAGED)?;
        let mut fields: Vec<_> =
            fields.map(|(name, value)| (member_key(&[], name), value)).collect();
        fields.sort_unstable();
        let mut entries = Builder::default();
        fields.iter().for_each(|(key, value)| entries.push(key, value));
        let mut tree = Collection::new(ctx.key, Kind::LargeHash, entries);
        tree.set_expiry(expiry_ms);
        tree.save(ctx)?;
    } else if bytes.len() <= limit {
        ctx.put(Value { kind: Kind::Hash, bytes }, expiry_ms);
    } else {
        return Err(CommandError::limit(format!(
            "ERR hash is over the limit of {limit} bytes; to lift it, finish the upgrade of all \
             shards and replicas, and turn on hash tags with `ringkv hash-tags` or with hashTags \
             in the KvCluster"
        )));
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
    let fields = (2..command.len()).step_by(2).map(|index| (arg(index), arg(index + 1)));
    Hash::read(ctx)?.set(ctx, fields).map(Reply::count)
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
        Hash::Large(tree) => length(&tree),
    })
}

pub(super) fn random_fields(ctx: &mut Context<'_>) -> CommandResult {
    let options = random_count(ctx, "WITHVALUES")?;
    let count = options.map_or(1, |(count, _)| count);
    let mut fields = match Hash::read(ctx)? {
        Hash::Small { bytes, .. } => random_items(ctx, decode(&bytes).ok_or(DAMAGED)?, count)?,
        Hash::Large(tree) => {
            let entries = random_entries(ctx, &tree, count)?.into_iter();
            entries.map(|(key, value)| field_of(&key, value)).collect::<Result<_, _>>()?
        }
    };
    match options {
        None => Ok(Reply::value(fields.pop().map(|(name, _)| name))),
        Some((_, false)) => names(ctx, fields),
        Some((_, true)) => pairs(ctx, fields).map(Reply::Pairs),
    }
}

pub(super) fn delete(ctx: &mut Context<'_>) -> CommandResult {
    let (bytes, expiry_ms) = match Hash::read(ctx)? {
        Hash::Small { bytes, expiry_ms } => (bytes, expiry_ms),
        Hash::Large(tree) => return remove_named(ctx, tree),
    };
    let changed =
        Changes::new(ctx.command.args().skip(2).map(|name| (name, None))).apply(&bytes)?;
    let n_removed = changed.n_fields_before - changed.n_fields;
    if n_removed > 0 {
        store(ctx, changed, expiry_ms)?;
    }
    Ok(Reply::count(n_removed))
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
    resp::redis::parse_cursor(ctx.arg(2)).ok_or("ERR invalid cursor")?;
    let bytes = match Hash::read(ctx)? {
        Hash::Small { bytes, .. } => bytes,
        Hash::Large(tree) => {
            return tree.scan(ctx, &[], |fields| {
                Ok(fields.into_iter().flat_map(<[Bytes; 2]>::from).collect())
            });
        }
    };
    let pattern: Option<Glob> = if bytes.is_empty() { None } else { scan_options(ctx)?.0 };
    let mut items = Vec::new();
    for (name, value) in decode(&bytes).ok_or(DAMAGED)? {
        let matches = pattern.as_ref().map_or(Ok(true), |glob| glob.matches(&name));
        if matches.map_err(CommandError::limit)? {
            items.extend([name, value].map(Reply::Bulk));
        }
    }
    Ok(Reply::Array(vec![Reply::text("0"), Reply::Array(items)]))
}
