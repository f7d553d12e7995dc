//! Pure. Hash commands. A hash is limited in size, and is read and written as a single value.

use std::collections::HashMap;

use bytes::{BufMut as _, Bytes, BytesMut};
use resp::is_keyword;

use super::number::Decimal;
use super::{
    CommandError, CommandResult, Context, Glob, Kind, Reply, SYNTAX_ERROR, Value, parse_integer,
};

/// Maximum encoded size of a hash, including its length prefixes.
pub(super) const MAX_BYTES: usize = 1 << 20;
/// Size of a field's two length prefixes.
pub(super) const FIELD_BYTES: usize = 8;
/// Commands with at least this many arguments use a hash map instead of a linear search.
const MIN_ARGS_FOR_MAP: usize = 32;
pub(super) const DAMAGED: &str = "ERR the hash is damaged";

/// A stored hash in the format of [`encode`], with its expiry. It stays encoded because most
/// commands need only a few fields.
#[derive(Default)]
struct Hash {
    bytes: Bytes,
    expiry_ms: Option<u64>,
}

impl Hash {
    fn read(ctx: &mut Context<'_>) -> Result<Self, CommandError> {
        let entry = ctx.entry_of(Kind::Hash)?;
        let hash = entry.map(|entry| Self { bytes: entry.value, expiry_ms: entry.expiry_ms });
        Ok(hash.unwrap_or_default())
    }

    fn into_fields(self) -> Result<impl Iterator<Item = (Bytes, Bytes)>, CommandError> {
        Ok(decode(&self.bytes).ok_or(DAMAGED)?.into_iter())
    }

    fn get(&self, field: &[u8]) -> Result<Option<Bytes>, CommandError> {
        let mut fields = Fields(&self.bytes);
        if let Some((_, value)) = fields.find(|(name, _)| *name == field) {
            return Ok(Some(self.bytes.slice_ref(value)));
        }
        fields.check_end().map(|()| None)
    }

    /// Returns the encoded hash after `changes`, and how many of the changed fields existed before.
    fn with_changes(&self, changes: &Changes) -> Result<(BytesMut, usize), CommandError> {
        let mut bytes = BytesMut::with_capacity(self.bytes.len() + changes.n_bytes());
        let mut existed = vec![false; changes.list.len()];
        let (mut fields, mut uncopied) = (Fields(&self.bytes), &self.bytes[..]);
        let mut here = fields.0;
        while let Some((name, _)) = fields.next() {
            if let Some(index) = changes.index_of(name) {
                existed[index] = true;
                bytes.put_slice(&uncopied[..uncopied.len() - here.len()]);
                uncopied = fields.0;
                put_field(&mut bytes, name, changes.list[index].1.as_deref());
            }
            here = fields.0;
        }
        fields.check_end()?;
        bytes.put_slice(uncopied);
        let new = changes.list.iter().zip(&existed).filter(|(_, existed)| !**existed);
        new.for_each(|((name, value), _)| put_field(&mut bytes, name, value.as_deref()));
        Ok((bytes, existed.into_iter().filter(|existed| *existed).count()))
    }

    /// Stores the changed hash, or deletes the key if no field is left. Returns how many of the
    /// changed fields existed before.
    fn apply(self, ctx: &mut Context<'_>, changes: &Changes) -> Result<usize, CommandError> {
        let (bytes, n_existing) = self.with_changes(changes)?;
        let limit = MAX_BYTES.min(ctx.max_value_bytes);
        if n_existing == 0 && bytes.len() == self.bytes.len() {
            // There was nothing to delete.
        } else if bytes.is_empty() {
            ctx.keyspace.remove(ctx.key);
        } else if bytes.len() > limit {
            let text = format!(
                "ERR hash is over the limit of {limit} bytes; split it into several hashes or \
                 use separate keys"
            );
            return Err(CommandError::limit(text));
        } else {
            ctx.put(Value { kind: Kind::Hash, bytes: bytes.freeze() }, self.expiry_ms);
        }
        Ok(n_existing)
    }
}

/// An iterator over the remaining field names and values of an encoded hash.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn next_text(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = self.0.split_first_chunk::<4>()?;
        let (text, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        self.0 = rest;
        Some(text)
    }

    /// Fails if undecodable bytes remain after iteration has finished.
    fn check_end(&self) -> Result<(), CommandError> {
        if self.0.is_empty() { Ok(()) } else { Err(DAMAGED.into()) }
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let mut rest = Self(self.0);
        let field = (rest.next_text()?, rest.next_text()?);
        *self = rest;
        Some(field)
    }
}

/// New field values, with at most one entry per field. `None` deletes the field.
struct Changes {
    list: Vec<(Bytes, Option<Bytes>)>,
    /// Positions in `list` by field name. Built only for commands with many arguments.
    indexes: Option<HashMap<Bytes, usize>>,
}

impl Changes {
    /// Collects changes in argument order. If a field is repeated, its last value wins.
    fn new(
        ctx: &Context<'_>,
        all: impl IntoIterator<Item = Result<(Bytes, Option<Bytes>), CommandError>>,
    ) -> Result<Self, CommandError> {
        let indexes = (ctx.command.len() >= MIN_ARGS_FOR_MAP).then(HashMap::new);
        let mut changes = Self { list: Vec::new(), indexes };
        for change in all {
            let (name, value) = change?;
            let index = changes.index_of(&name);
            if let Some((_, earlier)) = index.and_then(|index| changes.list.get_mut(index)) {
                *earlier = value;
                continue;
            }
            if let Some(indexes) = &mut changes.indexes {
                indexes.insert(name.clone(), changes.list.len());
            }
            changes.list.push((name, value));
        }
        Ok(changes)
    }

    /// A change that sets the field named by argument 2, which follows the key.
    fn single_field(ctx: &Context<'_>, value: Bytes) -> Result<Self, CommandError> {
        Self::new(ctx, [Ok((ctx.value(2)?, Some(value)))])
    }

    fn index_of(&self, field: &[u8]) -> Option<usize> {
        match &self.indexes {
            Some(indexes) => indexes.get(field).copied(),
            None => self.list.iter().position(|(name, _)| name == field),
        }
    }

    fn n_bytes(&self) -> usize {
        let lengths = self
            .list
            .iter()
            .map(|(name, value)| FIELD_BYTES + name.len() + value.as_ref().map_or(0, Bytes::len));
        lengths.sum()
    }
}

fn put_field(bytes: &mut BytesMut, name: &[u8], value: Option<&[u8]>) {
    let Some(value) = value else { return };
    for text in [name, value] {
        bytes.put_u32(u32::try_from(text.len()).unwrap_or(u32::MAX));
        bytes.put_slice(text);
    }
}

/// Encodes a hash: every field name and value is prefixed with its length (4 bytes, big-endian).
pub(super) fn encode(fields: &[(Bytes, Bytes)]) -> Bytes {
    let mut bytes = BytesMut::new();
    fields.iter().for_each(|(name, value)| put_field(&mut bytes, name, Some(value)));
    bytes.freeze()
}

pub(super) fn decode(bytes: &Bytes) -> Option<Vec<(Bytes, Bytes)>> {
    let mut rest = Fields(bytes);
    let fields = rest.by_ref().map(|(name, value)| (bytes.slice_ref(name), bytes.slice_ref(value)));
    let fields = fields.collect();
    rest.0.is_empty().then_some(fields)
}

/// The name and the value of a field.
type Field<'a> = (&'a [u8], &'a [u8]);

/// Returns the number of fields in a stored hash, and an iterator over their names and values.
/// Returns `None` if the hash is corrupt.
pub fn hash_fields(stored: &[u8]) -> Option<(usize, impl Iterator<Item = Field<'_>>)> {
    let mut rest = Fields(stored);
    let n_fields = rest.by_ref().count();
    rest.0.is_empty().then_some((n_fields, Fields(stored)))
}

/// Runs HSET, which replies with the number of new fields.
pub(super) fn set(ctx: &mut Context<'_>) -> CommandResult {
    if ctx.command.len() % 2 == 1 {
        let name = String::from_utf8_lossy(ctx.command.name()).to_ascii_lowercase();
        return Err(resp::commands::arity_error(&name).into());
    }
    let indexes = (2..ctx.command.len()).step_by(2);
    let values = indexes.map(|index| Ok((ctx.value(index)?, Some(ctx.value(index + 1)?))));
    let changes = Changes::new(ctx, values)?;
    let n_existing = Hash::read(ctx)?.apply(ctx, &changes)?;
    Ok(Reply::count(changes.list.len() - n_existing))
}

pub(super) fn set_nx(ctx: &mut Context<'_>) -> CommandResult {
    let hash = Hash::read(ctx)?;
    let is_new = hash.get(ctx.arg(2))?.is_none();
    if is_new {
        let changes = Changes::single_field(ctx, ctx.value(3)?)?;
        hash.apply(ctx, &changes)?;
    }
    Ok(Reply::flag(is_new))
}

pub(super) fn get(ctx: &mut Context<'_>) -> CommandResult {
    Ok(Reply::value(Hash::read(ctx)?.get(ctx.arg(2))?))
}

pub(super) fn get_many(ctx: &mut Context<'_>) -> CommandResult {
    let hash = Hash::read(ctx)?;
    let mut fields = Fields(&hash.bytes);
    let by_name: Option<HashMap<_, _>> =
        (ctx.command.len() >= MIN_ARGS_FOR_MAP).then(|| fields.by_ref().collect());
    if by_name.is_some() {
        fields.check_end()?;
    }
    let mut n_bytes = 0;
    let mut values = Vec::new();
    for field in ctx.command.args().skip(2) {
        let value = match &by_name {
            Some(by_name) => by_name.get(field).map(|value| hash.bytes.slice_ref(value)),
            None => hash.get(field)?,
        };
        n_bytes += value.as_ref().map_or(0, Bytes::len);
        ctx.check_reply(n_bytes, "fields")?;
        values.push(Reply::value(value));
    }
    Ok(Reply::Array(values))
}

pub(super) fn get_all(ctx: &mut Context<'_>) -> CommandResult {
    let fields = Hash::read(ctx)?.into_fields()?;
    Ok(Reply::Map(fields.map(|(field, value)| (Reply::Bulk(field), Reply::Bulk(value))).collect()))
}

pub(super) fn keys(ctx: &mut Context<'_>) -> CommandResult {
    let fields = Hash::read(ctx)?.into_fields()?;
    Ok(Reply::Array(fields.map(|(field, _)| Reply::Bulk(field)).collect()))
}

pub(super) fn values(ctx: &mut Context<'_>) -> CommandResult {
    let fields = Hash::read(ctx)?.into_fields()?;
    Ok(Reply::Array(fields.map(|(_, value)| Reply::Bulk(value)).collect()))
}

pub(super) fn len(ctx: &mut Context<'_>) -> CommandResult {
    let hash = Hash::read(ctx)?;
    let mut fields = Fields(&hash.bytes);
    let n_fields = fields.by_ref().count();
    fields.check_end()?;
    Ok(Reply::count(n_fields))
}

pub(super) fn exists(ctx: &mut Context<'_>) -> CommandResult {
    Ok(Reply::flag(Hash::read(ctx)?.get(ctx.arg(2))?.is_some()))
}

pub(super) fn strlen(ctx: &mut Context<'_>) -> CommandResult {
    Ok(Reply::count(Hash::read(ctx)?.get(ctx.arg(2))?.map_or(0, |value| value.len())))
}

pub(super) fn delete(ctx: &mut Context<'_>) -> CommandResult {
    let fields = (2..ctx.command.len()).map(|index| Ok((ctx.value(index)?, None)));
    let changes = Changes::new(ctx, fields)?;
    Ok(Reply::count(Hash::read(ctx)?.apply(ctx, &changes)?))
}

pub(super) fn incr_by(ctx: &mut Context<'_>) -> CommandResult {
    let amount = ctx.integer(3)?;
    let hash = Hash::read(ctx)?;
    let value = hash.get(ctx.arg(2))?.map_or(Some(0), |value| parse_integer(&value));
    let value = value.ok_or("ERR hash value is not an integer")?;
    let sum = value.checked_add(amount).ok_or("ERR increment or decrement would overflow")?;
    let changes = Changes::single_field(ctx, sum.to_string().into())?;
    hash.apply(ctx, &changes)?;
    Ok(Reply::Integer(sum))
}

pub(super) fn incr_by_float(ctx: &mut Context<'_>) -> CommandResult {
    let amount = Decimal::parse(ctx.arg(3)).ok_or("ERR value is not a valid float")?;
    if !amount.is_finite() {
        return Err("ERR value is NaN or Infinity".into());
    }
    let hash = Hash::read(ctx)?;
    let value = hash.get(ctx.arg(2))?.map_or(Some(Decimal::ZERO), |value| Decimal::parse(&value));
    let value = value.ok_or("ERR hash value is not a float")?;
    let sum = value.add(amount).ok_or("ERR increment would produce NaN or Infinity")?.to_string();
    let changes = Changes::single_field(ctx, sum.clone().into())?;
    hash.apply(ctx, &changes)?;
    Ok(Reply::text(sum))
}

/// Runs HSCAN. Hashes are small, so a single call returns all matching fields.
pub(super) fn scan(ctx: &mut Context<'_>) -> CommandResult {
    resp::redis::parse_cursor(ctx.arg(2)).ok_or("ERR invalid cursor")?;
    let mut pattern = None;
    let mut items = ctx.command.args().skip(3);
    while let Some(arg) = items.next() {
        let value = items.next().ok_or(SYNTAX_ERROR)?;
        if is_keyword(arg, "MATCH") {
            pattern = Some(Glob::new(value));
        } else if is_keyword(arg, "COUNT") {
            resp::redis::parse_count(value)?;
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    let mut items = Vec::new();
    for (field, value) in Hash::read(ctx)?.into_fields()? {
        if pattern
            .as_ref()
            .map_or(Ok(true), |it| it.matches(&field))
            .map_err(CommandError::limit)?
        {
            items.extend([Reply::Bulk(field), Reply::Bulk(value)]);
        }
    }
    Ok(Reply::Array(vec![Reply::text("0"), Reply::Array(items)]))
}

pub(super) fn random_fields(_: &mut Context<'_>) -> CommandResult {
    Err(super::not_a_command(resp::commands::Id::HRandField))
}
