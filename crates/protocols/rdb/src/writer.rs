//! Pure. Writes RDB files of version 9, which Redis 5 and later and all versions of Valkey load. A
//! file with a stream or a library of functions needs Redis 7.0 or later, and one with field TTLs
//! needs Redis 7.4 or later, or the dialect of Valkey 9. A document needs the JSON module.

use std::io::{self, Seek, SeekFrom, Write};

use bytes::{BufMut as _, Bytes};
use crc_fast::Digest;

use crate::encode::{self, type_number};
use crate::error::ErrorKind;
use crate::format::{self, CRC, Dialect};
use crate::item::{Entry, Part};
use crate::output::{put_length, put_string};
use crate::part;
use crate::stream::{Count, StreamEncoder};
use crate::value::Value;

const HEADER: &[u8] = b"REDIS0009";
const VALKEY_HEADER: &[u8] = b"VALKEY080";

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
        put_length(&mut self.bytes, n_fields as u64);
        let mut n_written = 0;
        for (name, value) in fields {
            put_string(&mut self.bytes, name);
            put_string(&mut self.bytes, value);
            n_written += 1;
        }
        debug_assert_eq!(n_written, n_fields, "the number of hash fields");
    }

    /// Appends a key of any type.
    ///
    /// # Errors
    /// The value is a stream whose items are not in the order of a file. Discard the fragment then.
    pub fn put_entry(&mut self, entry: &Entry) -> Result<(), ErrorKind> {
        self.put_entry_as(entry, Dialect::Redis)
    }

    /// Like [`Self::put_entry`], for a file of the given dialect.
    pub fn put_entry_as(&mut self, entry: &Entry, dialect: Dialect) -> Result<(), ErrorKind> {
        let number = type_number(&entry.value, dialect);
        self.put_key(entry.database, &entry.key, entry.expiry_ms, number);
        encode::put_value(&mut self.bytes, &entry.value, dialect)
    }

    /// Appends a part of a collection as an aux field, which only ringkv reads.
    pub fn put_part(&mut self, part: &Part) {
        self.put_aux(format::PART_FIELD, &part::encode_with_key(part));
    }

    /// Appends the source of a Lua script. Redis 7 and later ignore it when they load the file.
    pub fn put_script(&mut self, source: &[u8]) {
        self.put_aux(format::SCRIPT_FIELD, source);
    }

    /// Appends the source of a library of functions.
    pub fn put_library(&mut self, source: &[u8]) {
        crate::functions::put_library(&mut self.bytes, source);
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

    fn put_aux(&mut self, name: &[u8], value: &[u8]) {
        self.bytes.put_u8(format::AUX);
        put_string(&mut self.bytes, name);
        put_string(&mut self.bytes, value);
    }

    fn put_key(&mut self, database: u32, key: &[u8], expiry_ms: Option<u64>, type_number: u8) {
        if self.database.replace(database) != Some(database) {
            self.bytes.put_u8(format::SELECT_DATABASE);
            put_length(&mut self.bytes, database.into());
        }
        if let Some(expiry_ms) = expiry_ms {
            self.bytes.put_u8(format::EXPIRY_MS);
            self.bytes.put_i64_le(i64::try_from(expiry_ms).unwrap_or(i64::MAX));
        }
        self.bytes.put_u8(type_number);
        put_string(&mut self.bytes, key);
    }
}

/// Writes a file from fragments and parts. After any error, the file must be discarded.
pub struct Writer<W> {
    output: W,
    dialect: Dialect,
    position: u64,
    digest: Digest,
    /// The counts that were filled in after the digest had seen zeros in their place.
    filled_in: Vec<Count>,
    collection: Option<Collection>,
}

/// A collection whose last part is yet to come.
struct Collection {
    /// The database, key and type number.
    identity: (u32, Bytes, u8),
    n_elements: u64,
    encoder: Encoder,
}

enum Encoder {
    Table(Count),
    Stream(StreamEncoder),
}

impl<W: Write> Writer<W> {
    /// Writes the header.
    pub fn new(output: W) -> io::Result<Self> {
        Self::with_dialect(output, Dialect::Redis)
    }

    /// Writes the header of a dialect. The fragments must have been encoded for that dialect.
    pub fn with_dialect(output: W, dialect: Dialect) -> io::Result<Self> {
        let (digest, filled_in) = (Digest::new(CRC), Vec::new());
        let mut writer = Self { output, dialect, position: 0, digest, filled_in, collection: None };
        writer.write_fragment(if dialect == Dialect::Valkey { VALKEY_HEADER } else { HEADER })?;
        Ok(writer)
    }

    /// Appends the bytes of a [`Fragment`], without validating them. Fails between the parts of a
    /// collection.
    pub fn write_fragment(&mut self, fragment: &[u8]) -> io::Result<()> {
        if self.collection.is_some() && !fragment.is_empty() {
            return Err(invalid("a collection is incomplete"));
        }
        self.digest.update(fragment);
        self.position += fragment.len() as u64;
        self.output.write_all(fragment)
    }

    /// The underlying writer.
    pub fn get_ref(&self) -> &W {
        &self.output
    }

    /// Writes the end marker and the checksum, and returns the underlying writer, unflushed.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_fragment(&[format::END])?;
        // This CRC is linear: replacing zeros adds the CRC of the new bytes, followed by as many
        // zeros as there are bytes after them.
        let corrections = self.filled_in.iter().map(|count| {
            let bytes = count.value.to_be_bytes();
            let n_after = self.position - count.position - bytes.len() as u64;
            crc_fast::checksum_combine(CRC, crc_fast::checksum(CRC, &bytes), 0, n_after)
        });
        let checksum = corrections.fold(self.digest.finalize(), |sum, it| sum ^ it);
        self.output.write_all(&checksum.to_le_bytes())?;
        Ok(self.output)
    }
}

impl<W: Write + Seek> Writer<W> {
    /// Joins the parts of a collection into one ordinary key. Fails unless they come in order, and
    /// with nothing between them.
    pub fn write_part(&mut self, Part { entry, offset, is_last }: &Part) -> io::Result<()> {
        let (mut fragment, base, value) = (Fragment::new(), self.position, &entry.value);
        let number = type_number(value, self.dialect);
        let identity = (entry.database, entry.key.clone(), number);
        let mut collection = self.collection.take().unwrap_or_else(|| {
            fragment.put_key(entry.database, &entry.key, entry.expiry_ms, identity.2);
            encode::put_prefix(&mut fragment.bytes, value, self.dialect);
            let encoder = match value {
                Value::Stream(_) => {
                    Encoder::Stream(StreamEncoder::start(&mut fragment.bytes, base))
                }
                _ => Encoder::Table(Count::reserve(&mut fragment.bytes, base)),
            };
            Collection { identity: identity.clone(), n_elements: 0, encoder }
        });
        if collection.identity != identity || collection.n_elements != *offset {
            return Err(invalid("the parts of a collection are out of order"));
        }
        collection.n_elements += value.n_elements() as u64;
        let out = &mut fragment.bytes;
        let mut counts = match (&mut collection.encoder, value) {
            (Encoder::Stream(encoder), Value::Stream(items)) => {
                encoder.put(out, base, items).map_err(invalid)?;
                is_last.then(|| encoder.finish(out)).transpose().map_err(invalid)?;
                std::mem::take(&mut encoder.closed)
            }
            (Encoder::Stream(_), _) | (_, Value::String(_) | Value::Json(_)) => {
                return Err(invalid("invalid part"));
            }
            (Encoder::Table(count), _) => {
                encode::put_elements(out, value, self.dialect);
                Vec::from_iter(is_last.then_some(Count { value: collection.n_elements, ..*count }))
            }
        };
        counts.retain(|count| !count.fill_in(out, base));
        self.write_fragment(out)?;
        self.collection = (!is_last).then_some(collection);
        counts.into_iter().try_for_each(|count| self.fill_in(count))
    }

    fn fill_in(&mut self, count: Count) -> io::Result<()> {
        let end = self.output.stream_position()?;
        self.output.seek(SeekFrom::Start(end - (self.position - count.position)))?;
        self.output.write_all(&count.value.to_be_bytes())?;
        self.filled_in.push(count);
        self.output.seek(SeekFrom::Start(end)).map(drop)
    }
}

fn invalid(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}
