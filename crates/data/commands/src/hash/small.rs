//! Pure. The encoding of a small hash, which is read and written as a single value and keeps its
//! fields in insertion order.

use std::collections::HashMap;

use bytes::{BufMut as _, Bytes, BytesMut};

use crate::CommandError;

/// Maximum encoded size of a hash in this format, including its length prefixes.
pub(crate) const MAX_BYTES: usize = 1 << 20;
/// Size of a field's two length prefixes.
pub(crate) const FIELD_BYTES: usize = 8;
pub(crate) const DAMAGED: &str = resp::refusal!("ERR the hash is damaged");
/// Commands with at least this many fields use a hash map instead of a linear search.
pub(super) const MIN_FIELDS_FOR_MAP: usize = 16;

/// Returns the value of a field, without decoding the other fields.
pub(super) fn get(stored: &Bytes, field: &[u8]) -> Result<Option<Bytes>, CommandError> {
    let mut fields = Fields(stored);
    if let Some((_, value)) = fields.find(|(name, _)| *name == field) {
        return Ok(Some(stored.slice_ref(value)));
    }
    fields.check_end().map(|()| None)
}

/// An encoded hash after [`Changes::apply`].
pub(super) struct Changed {
    pub(super) bytes: Bytes,
    pub(super) n_fields: usize,
    pub(super) n_fields_before: usize,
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
pub(super) struct Changes<'a> {
    list: Vec<(&'a [u8], Option<&'a [u8]>)>,
    /// Positions in `list` by field name. Built only for many changes.
    indexes: Option<HashMap<&'a [u8], usize>>,
}

impl<'a> Changes<'a> {
    /// Collects changes in order. If a field is repeated, its last value wins.
    pub(super) fn new(all: impl ExactSizeIterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Self {
        let indexes = (all.len() >= MIN_FIELDS_FOR_MAP).then(HashMap::new);
        let mut changes = Self { list: Vec::with_capacity(all.len()), indexes };
        for (name, value) in all {
            let index = changes.index_of(name);
            if let Some((_, earlier)) = index.and_then(|index| changes.list.get_mut(index)) {
                *earlier = value;
                continue;
            }
            if let Some(indexes) = &mut changes.indexes {
                indexes.insert(name, changes.list.len());
            }
            changes.list.push((name, value));
        }
        changes
    }

    /// Applies the changes to an encoded hash. New fields go to its end.
    pub(super) fn apply(&self, stored: &[u8]) -> Result<Changed, CommandError> {
        let mut bytes = BytesMut::with_capacity(stored.len() + self.n_bytes());
        let mut existed = vec![false; self.list.len()];
        let (mut fields, mut uncopied) = (Fields(stored), stored);
        let (mut here, mut n_fields_before, mut n_untouched) = (stored, 0, 0);
        while let Some((name, _)) = fields.next() {
            if let Some(index) = self.index_of(name) {
                existed[index] = true;
                bytes.put_slice(&uncopied[..uncopied.len() - here.len()]);
                uncopied = fields.0;
                put_field(&mut bytes, name, self.list[index].1);
            } else {
                n_untouched += 1;
            }
            (here, n_fields_before) = (fields.0, n_fields_before + 1);
        }
        fields.check_end()?;
        bytes.put_slice(uncopied);
        let new = self.list.iter().zip(existed).filter(|(_, existed)| !existed);
        new.for_each(|((name, value), _)| put_field(&mut bytes, name, *value));
        let n_set = self.list.iter().filter(|(_, value)| value.is_some()).count();
        Ok(Changed { bytes: bytes.freeze(), n_fields: n_untouched + n_set, n_fields_before })
    }

    /// Whether any field is set, rather than deleted.
    pub(super) fn has_values(&self) -> bool {
        self.list.iter().any(|(_, value)| value.is_some())
    }

    fn index_of(&self, field: &[u8]) -> Option<usize> {
        match &self.indexes {
            Some(indexes) => indexes.get(field).copied(),
            None => self.list.iter().position(|(name, _)| *name == field),
        }
    }

    fn n_bytes(&self) -> usize {
        let lengths = self
            .list
            .iter()
            .map(|(name, value)| FIELD_BYTES + name.len() + value.map_or(0, <[u8]>::len));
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
pub(crate) fn encode(fields: &[(Bytes, Bytes)]) -> Bytes {
    let mut bytes = BytesMut::new();
    fields.iter().for_each(|(name, value)| put_field(&mut bytes, name, Some(value)));
    bytes.freeze()
}

pub(crate) fn decode(bytes: &Bytes) -> Option<Vec<(Bytes, Bytes)>> {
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
