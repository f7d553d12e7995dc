//! Pure. The payloads of DUMP and RESTORE: a type number, a value as in a file, the RDB version
//! (2 bytes, little-endian) and a CRC-64 of everything before it (8 bytes, little-endian).

use std::io;

use bytes::{BufMut as _, Bytes};

use crate::decode::Decoder;
use crate::error::{Error, ErrorKind};
use crate::format::{self, CRC, Dialect, Encoding, VALKEY_VERSION};
use crate::input::Input;
use crate::item::{Limits, SkipReason};
use crate::output::put_length;
use crate::stream::StreamEncoder;
use crate::template::Templates;
use crate::value::Value;
use crate::{bitmap, document, encode};

/// The RDB version of Redis 7.0.
const VERSION: u16 = 10;
/// The RDB version of Redis 7.4, which has introduced field TTLs.
const FIELD_TTL_VERSION: u16 = 12;
/// The type number, a module's ID and tags, the longest length, the version and the checksum.
const MAX_FRAMING_BYTES: usize = 1 + 11 + 9 + 2 + 8;

/// Encodes a value as a payload that Redis 7.0 and later and Valkey accept. Only Redis 7.4 and
/// later accept a hash with field TTLs, and only a server with the JSON module a document.
///
/// # Errors
/// The value is a stream whose items are not in the order of a file.
pub fn encode(value: &Value) -> Result<Bytes, ErrorKind> {
    Encoder::start(value, value.n_elements() as u64)?.finish()
}

/// Encodes a payload from the consecutive parts of a value. Every method fails like [`encode()`].
#[derive(Debug)]
pub struct Encoder {
    bytes: Vec<u8>,
    version: u16,
    stream: Option<StreamEncoder>,
}

impl Encoder {
    /// Encodes the first part of a value that has `n_elements` in all.
    pub fn start(first: &Value, n_elements: u64) -> Result<Self, ErrorKind> {
        let mut bytes = Vec::with_capacity(first.n_bytes() + MAX_FRAMING_BYTES);
        bytes.put_u8(encode::type_number(first, Dialect::Redis));
        encode::put_prefix(&mut bytes, first, Dialect::Redis);
        let mut stream = None;
        match first {
            Value::Stream(_) => stream = Some(StreamEncoder::start(&mut bytes, 0)),
            _ if first.data_type().is_collection() => put_length(&mut bytes, n_elements),
            _ => {}
        }
        let has_field_ttls = matches!(first, Value::ExpiringHash(_));
        let version = if has_field_ttls { FIELD_TTL_VERSION } else { VERSION };
        let mut encoder = Self { bytes, version, stream };
        encoder.put(first)?;
        Ok(encoder)
    }

    /// Appends a part, which must be the same variant as the first.
    pub fn put(&mut self, part: &Value) -> Result<(), ErrorKind> {
        match (&mut self.stream, part) {
            (Some(stream), Value::Stream(items)) => stream.put(&mut self.bytes, 0, items)?,
            _ => encode::put_elements(&mut self.bytes, part, Dialect::Redis),
        }
        Ok(())
    }

    /// Returns the payload.
    pub fn finish(self) -> Result<Bytes, ErrorKind> {
        let Self { mut bytes, version, stream } = self;
        if let Some(stream) = stream {
            stream.finish_in_place(&mut bytes)?;
        }
        bytes.put_u16_le(version);
        bytes.put_u64_le(crc_fast::checksum(CRC, &bytes));
        Ok(bytes.into())
    }
}

/// Decodes a payload without copying its uncompressed strings. Any version is accepted, because a
/// type number never changes its meaning. A collection may have the [size](Value::n_bytes) of a
/// string.
///
/// # Errors
///
/// [`ErrorKind::Checksum`] if the footer is missing or wrong, [`ErrorKind::Unsupported`] or
/// [`ErrorKind::UnknownType`] if ringkv cannot store the value, and another kind if the value is
/// malformed.
pub fn decode(payload: &Bytes, limits: &Limits) -> Result<Value, Error> {
    let limits = Limits { part_bytes: usize::MAX, ..*limits };
    decode_start(payload, &limits).map(|(value, _)| value)
}

/// Like [`decode`], but stops once a collection exceeds [`Limits::part_bytes`], and then also
/// returns its remainder. The caller must detect an element that occurs in two parts.
pub fn decode_start(payload: &Bytes, limits: &Limits) -> Result<(Value, Option<Remainder>), Error> {
    let footer = payload
        .split_last_chunk()
        .filter(|(checked, checksum)| {
            crc_fast::checksum(CRC, checked) == u64::from_le_bytes(**checksum)
        })
        .and_then(|(checked, _)| checked.split_last_chunk());
    let Some((body, version)) = footer else {
        return Err(Error { offset: payload.len() as u64, kind: ErrorKind::Checksum });
    };
    let is_valkey = u16::from_le_bytes(*version) >= VALKEY_VERSION;
    let dialect = if is_valkey { Dialect::Valkey } else { Dialect::Redis };
    let mut input = Input::from_bytes(payload.slice(..body.len()));
    let limit = limits.string_bytes;
    let number = input.byte()?;
    let unsupported = |input: &Input<_>, reason| Err(input.error(ErrorKind::Unsupported(reason)));
    let string = |string: Option<Bytes>, input: &Input<_>| match string {
        Some(string) => check_end(input).map(|()| (Value::String(string), None)),
        None => unsupported(input, SkipReason::StringTooLarge { limit }),
    };
    let mut decoder = match Encoding::of(number, dialect) {
        Some(Encoding::String) => return string(input.string(limit)?, &input),
        Some(Encoding::Bitmap) => return string(bitmap::read(&mut input, limit)?, &input),
        Some(Encoding::Collection(shape, container)) => {
            Decoder::start(&mut input, shape, container, limit)?
        }
        Some(Encoding::TemplateHash { is_packed, is_shared }) => {
            let shared = is_shared.then(Templates::default);
            Decoder::start_template(&mut input, is_packed, shared.as_ref(), limit)?
        }
        Some(Encoding::Array) => return unsupported(&input, SkipReason::OtherType("array")),
        Some(Encoding::PathHash) => return unsupported(&input, SkipReason::OtherType("pathhash")),
        Some(Encoding::Module) => return read_document(&mut input, limit).map(|it| (it, None)),
        None if number == format::KEY_METADATA => {
            return unsupported(&input, SkipReason::KeyMetadata);
        }
        None => return Err(input.error(ErrorKind::UnknownType(number))),
    };
    decoder.strings.collection_limit = limit;
    match (Remainder { input, decoder, part_bytes: limits.part_bytes }).next_part()? {
        (value, None) => Ok((value.simplified(), None)),
        start => Ok(start),
    }
}

/// The elements of a payload that have yet to be decoded.
pub struct Remainder {
    input: Input<io::Empty>,
    decoder: Decoder,
    part_bytes: usize,
}

impl Remainder {
    /// Decodes the next part. The last one has no remainder, and may be empty.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn next_part(mut self) -> Result<(Value, Option<Self>), Error> {
        let mut part = self.decoder.shape.empty();
        let end = self.decoder.n_bytes.saturating_add(self.part_bytes);
        let mut has_more = true;
        while has_more && self.decoder.n_bytes <= end {
            has_more = read_element(&mut self.input, &mut self.decoder, &mut part)?;
        }
        if self.decoder.n_bytes == 0 {
            return Err(self.input.corrupt("empty collection"));
        }
        if part.has_duplicates() {
            return Err(self.input.corrupt("duplicate element"));
        }
        Ok((part, has_more.then_some(self)))
    }
}

/// Appends the next element to `value`, within the decoder's limit on the whole collection. Returns
/// false at the end of the collection, which must be that of the input.
pub(crate) fn read_element(
    input: &mut Input<io::Empty>,
    decoder: &mut Decoder,
    value: &mut Value,
) -> Result<bool, Error> {
    let index = value.n_elements();
    let has_element = decoder.next(input, value)?;
    decoder.n_bytes += value.element_bytes(index).unwrap_or(0);
    let limit = decoder.strings.collection_limit;
    if decoder.n_bytes > limit {
        decoder.strings.skip(SkipReason::CollectionTooLarge { limit });
    }
    match decoder.strings.skipped {
        Some(reason) => Err(input.error(ErrorKind::Unsupported(reason))),
        None if has_element => Ok(true),
        None => check_end(input).map(|()| false),
    }
}

/// Reads a document of at most `limit` bytes, which must end the input.
pub(crate) fn read_document(input: &mut Input<io::Empty>, limit: usize) -> Result<Value, Error> {
    let value = document::read(input, limit)?;
    let value = value.map_err(|reason| input.error(ErrorKind::Unsupported(reason)))?;
    check_end(input).map(|()| value)
}

fn check_end(input: &Input<io::Empty>) -> Result<(), Error> {
    if input.is_exhausted() { Ok(()) } else { Err(input.corrupt("data after the value")) }
}
