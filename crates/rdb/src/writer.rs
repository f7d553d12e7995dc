//! Pure. Writes RDB files of version 9, which Redis 5 and later and all versions of Valkey load.
//! Strings are stored as they are, and hashes as tables.

use std::io::{self, Write};

use bytes::{BufMut as _, Bytes};
use crc_fast::Digest;

use crate::format::{self, CRC};
use crate::item::{Entry, Value};

const HEADER: &[u8] = b"REDIS0009";

/// A part of a file's body. It selects a database before its first key, so fragments can be
/// concatenated in any order.
#[derive(Debug, Default)]
pub struct Fragment {
    bytes: Vec<u8>,
    database: Option<u32>,
}

impl Fragment {
    /// Creates an empty fragment.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty fragment with room for `n_bytes`.
    pub fn with_capacity(n_bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(n_bytes), database: None }
    }

    /// Appends a string. The expiry is in Unix milliseconds.
    pub fn put_string(&mut self, database: u32, key: &[u8], expiry_ms: Option<u64>, value: &[u8]) {
        self.put_key(database, key, expiry_ms, format::STRING);
        put_string(&mut self.bytes, value);
    }

    /// Appends a hash. `fields` must yield exactly `n_fields` distinct fields with their values.
    pub fn put_hash<'a>(
        &mut self,
        database: u32,
        key: &[u8],
        expiry_ms: Option<u64>,
        n_fields: usize,
        fields: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
    ) {
        self.put_key(database, key, expiry_ms, format::HASH);
        put_fields(&mut self.bytes, n_fields, fields);
    }

    /// Appends a key of any type.
    pub fn put_entry(&mut self, entry: &Entry) {
        self.put_key(entry.database, &entry.key, entry.expiry_ms, type_number(&entry.value));
        put_value(&mut self.bytes, &entry.value);
    }

    /// Appends the source of a Lua script. Redis 7 and later ignore it when they load the file.
    pub fn put_script(&mut self, source: &[u8]) {
        self.bytes.put_u8(format::AUX);
        put_string(&mut self.bytes, format::SCRIPT_FIELD);
        put_string(&mut self.bytes, source);
    }

    /// The size in bytes.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether nothing has been appended.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the encoded fragment.
    pub fn into_bytes(self) -> Bytes {
        self.bytes.into()
    }

    fn put_key(&mut self, database: u32, key: &[u8], expiry_ms: Option<u64>, type_number: u8) {
        if self.database.replace(database) != Some(database) {
            self.bytes.put_u8(format::SELECT_DATABASE);
            put_length(&mut self.bytes, database as usize);
        }
        if let Some(expiry_ms) = expiry_ms {
            self.bytes.put_u8(format::EXPIRY_MS);
            self.bytes.put_i64_le(i64::try_from(expiry_ms).unwrap_or(i64::MAX));
        }
        self.bytes.put_u8(type_number);
        put_string(&mut self.bytes, key);
    }
}

/// Writes a file from fragments. All methods fail only if the underlying writer does, after which
/// the file must be discarded.
pub struct Writer<W> {
    output: W,
    digest: Digest,
}

impl<W: Write> Writer<W> {
    /// Writes the header.
    pub fn new(output: W) -> io::Result<Self> {
        let mut writer = Self { output, digest: Digest::new(CRC) };
        writer.write_fragment(HEADER)?;
        Ok(writer)
    }

    /// Appends the bytes of a [`Fragment`], without validating them.
    pub fn write_fragment(&mut self, fragment: &[u8]) -> io::Result<()> {
        self.digest.update(fragment);
        self.output.write_all(fragment)
    }

    /// The underlying writer.
    pub fn get_ref(&self) -> &W {
        &self.output
    }

    /// Writes the end marker and the checksum, and returns the underlying writer, unflushed.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_fragment(&[format::END])?;
        self.output.write_all(&self.digest.finalize().to_le_bytes())?;
        Ok(self.output)
    }
}

pub(crate) fn type_number(value: &Value) -> u8 {
    match value {
        Value::String(_) => format::STRING,
        Value::Hash(_) => format::HASH,
    }
}

pub(crate) fn put_value(bytes: &mut Vec<u8>, value: &Value) {
    match value {
        Value::String(string) => put_string(bytes, string),
        Value::Hash(fields) => {
            let pairs = fields.iter().map(|(name, value)| (&name[..], &value[..]));
            put_fields(bytes, fields.len(), pairs);
        }
    }
}

fn put_fields<'a>(
    bytes: &mut Vec<u8>,
    n_fields: usize,
    fields: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
) {
    put_length(bytes, n_fields);
    let mut n_written = 0;
    for (name, value) in fields {
        put_string(bytes, name);
        put_string(bytes, value);
        n_written += 1;
    }
    debug_assert_eq!(n_written, n_fields, "the number of hash fields");
}

fn put_string(bytes: &mut Vec<u8>, string: &[u8]) {
    put_length(bytes, string.len());
    bytes.extend_from_slice(string);
}

/// Uses the shortest encoding, which keeps a payload close to the size of the stored value. A
/// stored hash has 4-byte lengths, and only a string of at least 16 KiB needs a longer one here.
fn put_length(bytes: &mut Vec<u8>, length: usize) {
    match length as u64 {
        length @ ..0x40 => bytes.push(length as u8),
        length @ 0x40..0x4000 => bytes.put_u16(0x4000 | length as u16),
        length @ 0x4000..=0xffff_ffff => {
            bytes.push(0x80);
            bytes.put_u32(length as u32);
        }
        length => {
            bytes.push(0x81);
            bytes.put_u64(length);
        }
    }
}
