//! Tests of the reader, the writer and payloads, and the functions that they share.

mod cbor;
mod documents;
mod errors;
mod limits;
mod parts;
mod properties;
mod recent;
mod servers;

use std::io;

use bytes::Bytes;

use crate::format::CRC;
use crate::{
    Entry, Error, HashField, Item, Limits, Reader, SkipReason, Skipped, StreamId, StreamItem, Value,
};

/// Reads a file both from memory and as a stream, which must agree.
fn read_with(file: &[u8], limits: Limits) -> Result<Vec<Item>, Error> {
    let streamed: Result<Vec<_>, _> = Reader::new(file, limits).collect();
    let in_memory: Result<Vec<_>, _> = Reader::from_bytes(bytes(file), limits).collect();
    assert_eq!(streamed.as_ref().ok(), in_memory.as_ref().ok());
    assert_eq!(
        streamed.as_ref().err().map(Error::to_string),
        in_memory.err().map(|error| error.to_string())
    );
    streamed
}

fn read(file: &[u8]) -> Result<Vec<Item>, Error> {
    read_with(file, Limits::default())
}

fn with_checksum(parts: &[&[u8]]) -> Bytes {
    let content = parts.concat();
    [&content[..], &crc_fast::checksum(CRC, &content).to_le_bytes()].concat().into()
}

/// A file of Redis 8.8 with the given records.
fn file(records: &[u8]) -> Bytes {
    with_checksum(&[b"REDIS0014", records, b"\xff"])
}

fn write(fragments: &[Bytes]) -> io::Result<Vec<u8>> {
    let mut writer = crate::Writer::new(Vec::new())?;
    fragments.iter().try_for_each(|fragment| writer.write_fragment(fragment))?;
    writer.finish()
}

fn bytes(data: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(data.as_ref())
}

fn string(value: impl AsRef<[u8]>) -> Value {
    Value::String(bytes(value))
}

fn hash<T: AsRef<[u8]>>(fields: impl IntoIterator<Item = (T, T)>) -> Value {
    Value::Hash(fields.into_iter().map(|(name, value)| (bytes(name), bytes(value))).collect())
}

/// A hash whose fields expire at the times that `expiry_of` gives their names.
fn expiring(hash: Value, expiry_of: impl Fn(&Bytes) -> Option<u64>) -> Value {
    let Value::Hash(fields) = hash else { panic!("{hash:?}") };
    let field = |(name, value)| HashField { expiry_ms: expiry_of(&name), name, value };
    Value::ExpiringHash(fields.into_iter().map(field).collect())
}

fn strings<T: AsRef<[u8]>>(elements: impl IntoIterator<Item = T>) -> Vec<Bytes> {
    elements.into_iter().map(bytes).collect()
}

fn sorted_set<const N: usize>(members: [(&str, f64); N]) -> Value {
    Value::SortedSet(members.map(|(member, score)| (bytes(member), score)).into())
}

fn entry(key: impl AsRef<[u8]>, value: Value) -> Entry {
    Entry { database: 0, key: bytes(key), expiry_ms: None, value }
}

fn stored(key: impl AsRef<[u8]>, value: Value) -> Item {
    Item::Entry(entry(key, value))
}

fn skipped(key: impl AsRef<[u8]>, reason: SkipReason) -> Item {
    Item::Skipped(Skipped { database: 0, key: bytes(key), reason })
}
