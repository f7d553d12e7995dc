//! Pure. DUMP and RESTORE, using Redis' serialization format.
//!
//! A payload consists of a type byte, the value's strings, the format version (2 bytes,
//! little-endian) and a CRC-64 of everything before it (8 bytes, little-endian). Each string is
//! length-prefixed, integer-encoded or LZF-compressed.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use crc::{CRC_64_REDIS, Crc};
use resp::is_keyword;

use super::{
    CommandError, CommandResult, Context, Entry, Kind, NOT_AN_INTEGER, Reply, SYNTAX_ERROR, Value,
    hash, parse_integer,
};

/// The RDB version of Redis 7.0. The string encoding is the same in earlier and later versions.
const VERSION: u16 = 10;
const STRING: u8 = 0;
const HASH: u8 = 4;
const FOOTER_BYTES: usize = 10;

pub(super) const CRC: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

const BAD_CHECKSUM: &str = "ERR DUMP payload version or checksum are wrong";
const BAD_DATA: &str = "ERR Bad data format, or value too large; ringkv restores only strings \
    and hashes that it dumped itself";

pub(super) fn dump(ctx: &mut Context<'_>) -> CommandResult {
    let Some(Entry { kind, value, .. }) = ctx.entry()? else { return Ok(Reply::Null) };
    Ok(Reply::Bulk(encode(&Value { kind, bytes: value })?))
}

fn encode(value: &Value) -> Result<Bytes, &'static str> {
    let mut bytes = BytesMut::with_capacity(value.bytes.len() + FOOTER_BYTES + 10);
    match value.kind {
        Kind::String => {
            bytes.put_u8(STRING);
            put_text(&mut bytes, &value.bytes);
        }
        Kind::Hash => {
            let fields = hash::decode(&value.bytes).ok_or(hash::DAMAGED)?;
            bytes.put_u8(HASH);
            put_length(&mut bytes, fields.len());
            for (field, value) in fields {
                put_text(&mut bytes, &field);
                put_text(&mut bytes, &value);
            }
        }
    }
    bytes.put_u16_le(VERSION);
    bytes.put_u64_le(CRC.checksum(&bytes));
    Ok(bytes.freeze())
}

/// Fuzz target: appends a valid checksum to `content`, and panics if the payload decodes but does
/// not survive a round trip.
pub fn fuzz_payload(content: &[u8]) {
    let payload = [content, &CRC.checksum(content).to_le_bytes()].concat();
    let limit = 1 << 20;
    if let Ok(value) = decode(&payload.into(), limit) {
        assert!(value.bytes.len() <= limit);
        let round_tripped = encode(&value).and_then(|payload| decode(&payload, limit));
        assert_eq!(round_tripped, Ok(value));
    }
}

fn put_text(bytes: &mut BytesMut, text: &[u8]) {
    put_length(bytes, text.len());
    bytes.put_slice(text);
}

/// Uses the shortest encoding, which keeps a payload within [`resp::MAX_PAYLOAD_OVERHEAD_BYTES`] of
/// the stored value. A stored hash has 4-byte lengths, and only a string of at least 16 KiB needs a
/// longer one (5 bytes) here.
fn put_length(bytes: &mut BytesMut, length: usize) {
    match (u8::try_from(length), u16::try_from(length)) {
        (Ok(length @ ..0x40), _) => bytes.put_u8(length),
        (_, Ok(length @ ..0x4000)) => bytes.put_u16(0x4000 | length),
        _ => {
            bytes.put_u8(0x80);
            bytes.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
        }
    }
}

pub(super) fn restore(ctx: &mut Context<'_>) -> CommandResult {
    let (mut replace, mut is_absolute) = (false, false);
    let mut args = ctx.command.args().skip(4);
    while let Some(arg) = args.next() {
        if is_keyword(arg, "REPLACE") {
            replace = true;
        } else if is_keyword(arg, "ABSTTL") {
            is_absolute = true;
        } else if is_keyword(arg, "IDLETIME") || is_keyword(arg, "FREQ") {
            // ringkv never evicts, so access statistics are validated and ignored.
            let number = parse_integer(args.next().ok_or(SYNTAX_ERROR)?).ok_or(NOT_AN_INTEGER)?;
            if number < 0 {
                let option = String::from_utf8_lossy(arg).to_ascii_uppercase();
                return Err(format!("ERR Invalid {option} value, must be >= 0").into());
            }
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    if !replace && ctx.entry()?.is_some() {
        return Err("BUSYKEY Target key name already exists.".into());
    }
    let ttl = u64::try_from(ctx.integer(2)?);
    let ttl = ttl.map_err(|_| "ERR Invalid TTL value, must be >= 0")?;
    let payload = ctx.command.arg_bytes(3).unwrap_or_default();
    // `BAD_DATA` means that the checksum was valid. Redis would probably accept such a payload, so
    // the failure counts as a ringkv limit.
    let value = decode(&payload, ctx.max_value_bytes)
        .map_err(|text| if text == BAD_DATA { CommandError::limit(text) } else { text.into() })?;
    let from_ms = if is_absolute || ttl == 0 { 0 } else { ctx.keyspace.ttl_base_ms() };
    ctx.put_unless_expired(value, (ttl > 0).then(|| from_ms.saturating_add(ttl)));
    Ok(Reply::Ok)
}

/// Decodes a payload into a value of at most `max_bytes`.
pub(super) fn decode(payload: &Bytes, max_bytes: usize) -> Result<Value, &'static str> {
    let end = payload.len().checked_sub(8).ok_or(BAD_CHECKSUM)?;
    let (whole, mut checksum) = (payload.slice(..end), payload.slice(end..));
    if checksum.get_u64_le() != CRC.checksum(&whole) {
        return Err(BAD_CHECKSUM);
    }
    let mut content = whole.slice(..whole.len().checked_sub(2).ok_or(BAD_CHECKSUM)?);
    let value = match content.try_get_u8() {
        Ok(STRING) => take_text(&mut content, &mut { max_bytes }).map(Value::from),
        Ok(HASH) => take_hash(&mut content, max_bytes.min(hash::MAX_BYTES)),
        _ => None,
    };
    value.filter(|_| content.is_empty()).ok_or(BAD_DATA)
}

fn take_hash(content: &mut Bytes, mut budget: usize) -> Option<Value> {
    let Length::Raw(n_fields) = take_length(content)? else { return None };
    let mut fields = Vec::new();
    for _ in 0..n_fields {
        budget = budget.checked_sub(hash::FIELD_BYTES)?;
        fields.push((take_text(content, &mut budget)?, take_text(content, &mut budget)?));
    }
    (!fields.is_empty()).then(|| Value { kind: Kind::Hash, bytes: hash::encode(&fields) })
}

/// The prefix of an encoded string.
enum Length {
    /// The length of a raw string, in bytes.
    Raw(usize),
    /// The width of an integer-encoded string, in bytes.
    Number(usize),
    Compressed,
}

fn take_length(content: &mut Bytes) -> Option<Length> {
    let first = content.try_get_u8().ok()?;
    let low = usize::from(first & 0x3f);
    Some(match (first >> 6, low) {
        (0, low) => Length::Raw(low),
        (1, low) => Length::Raw(low << 8 | usize::from(content.try_get_u8().ok()?)),
        (2, 0) => Length::Raw(usize::try_from(content.try_get_u32().ok()?).ok()?),
        (2, 1) => Length::Raw(usize::try_from(content.try_get_u64().ok()?).ok()?),
        (3, power @ 0..=2) => Length::Number(1 << power),
        (3, 3) => Length::Compressed,
        _ => return None,
    })
}

/// Reads a string and deducts its length from the remaining byte budget.
fn take_text(content: &mut Bytes, budget: &mut usize) -> Option<Bytes> {
    let text: Bytes = match take_length(content)? {
        Length::Raw(length) => (length <= content.len()).then(|| content.split_to(length))?,
        Length::Number(n_bytes) => {
            let number = content.try_get_int_le(n_bytes).ok()?;
            number.to_string().into()
        }
        Length::Compressed => {
            let (Length::Raw(packed), Length::Raw(length)) =
                (take_length(content)?, take_length(content)?)
            else {
                return None;
            };
            let packed = (packed <= content.len()).then(|| content.split_to(packed))?;
            decompress(&packed, length, *budget)?
        }
    };
    *budget = budget.checked_sub(text.len())?;
    Some(text)
}

/// Decompresses LZF data, which is a sequence of literal runs and back-references.
fn decompress(mut packed: &[u8], length: usize, max_bytes: usize) -> Option<Bytes> {
    // A three-byte back-reference expands to at most 264 bytes.
    if length > packed.len().saturating_mul(264).min(max_bytes) {
        return None;
    }
    let mut text = Vec::with_capacity(length);
    while let Ok(control) = packed.try_get_u8() {
        let control = usize::from(control);
        if control < 32 {
            let (literal, rest) = packed.split_at_checked(control + 1)?;
            text.extend_from_slice(literal);
            packed = rest;
            continue;
        }
        let mut n_bytes = control >> 5;
        if n_bytes == 7 {
            n_bytes += usize::from(packed.try_get_u8().ok()?);
        }
        let back = (control & 0x1f) << 8 | usize::from(packed.try_get_u8().ok()?);
        let start = text.len().checked_sub(back + 1)?;
        // Copy byte by byte, because a back-reference may overlap its own output.
        for index in start..start + n_bytes + 2 {
            text.push(*text.get(index)?);
        }
        if text.len() > length {
            return None;
        }
    }
    (text.len() == length).then(|| text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Payloads produced by Redis 7.0: a short string, two integers and a compressed string.
    #[test]
    fn decodes_redis_payloads() {
        for (dump, text) in [
            (&b"\x00\x01v\n\x00"[..], "v".to_owned()),
            (b"\x00\xc0\x0c\n\x00", "12".to_owned()),
            (b"\x00\xc1\x85\xff\n\x00", "-123".to_owned()),
            (b"\x00\xc3\x09\x40\x64\x01aa\xe0\x57\x00\x01aa\n\x00", "a".repeat(100)),
        ] {
            let whole = [dump, &CRC.checksum(dump).to_le_bytes()].concat();
            let value = decode(&whole.clone().into(), 100).expect("a value");
            let n_bytes = text.len();
            assert_eq!(value, text.into());
            assert!(decode(&whole.clone().into(), n_bytes - 1).is_err());
            for index in 0..whole.len() {
                let mut damaged = whole.clone();
                damaged[index] ^= 1;
                assert!(decode(&damaged.into(), 100).is_err());
            }
        }
    }
}
