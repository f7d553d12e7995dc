//! Pure. Fuzz targets for RDB files and DUMP payloads.

use bytes::Bytes;
use crc::{CRC_64_REDIS, Crc};
use rdb::{Fragment, Item, Limits, Reader, Value};

/// Small enough for short inputs to exceed.
const LIMITS: Limits = Limits { key_bytes: 16, string_bytes: 200, hash_bytes: 200 };
static CRC: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

/// Streaming agrees with reading from memory, and every key is within the limits and survives a
/// round trip. Items precede the checksum, so they are checked even if it is wrong.
pub(crate) fn file(input: &[u8]) {
    let streamed = Reader::new(input, LIMITS).map(|item| item.map_err(|error| error.to_string()));
    let in_memory = Reader::from_bytes(Bytes::copy_from_slice(input), LIMITS);
    let mut items: Vec<_> = in_memory.map(|item| item.map_err(|error| error.to_string())).collect();
    assert_eq!(streamed.collect::<Vec<_>>(), items);

    let mut fragment = Fragment::new();
    items.retain(|item| matches!(item, Ok(Item::Entry(_))));
    for item in &items {
        if let Ok(Item::Entry(entry)) = item {
            assert!(entry.key.len() <= LIMITS.key_bytes);
            check_size(&entry.value);
            fragment.put_entry(entry);
        }
    }
    let again = Reader::from_fragment(fragment.into_bytes(), LIMITS);
    assert!(again.map(|item| item.map_err(|error| error.to_string())).eq(items));
}

/// With a valid checksum appended, a payload that decodes is within the limits and survives a round
/// trip.
pub(crate) fn payload(content: &[u8]) {
    let payload = [content, &CRC.checksum(content).to_le_bytes()].concat();
    if let Ok(value) = rdb::payload::decode(&payload.into(), &LIMITS) {
        check_size(&value);
        assert_eq!(rdb::payload::decode(&rdb::payload::encode(&value), &LIMITS).ok(), Some(value));
    }
}

fn check_size(value: &Value) {
    match value {
        Value::String(string) => assert!(string.len() <= LIMITS.string_bytes),
        Value::Hash(fields) => {
            let sizes = fields.iter().map(|(name, value)| name.len() + value.len());
            let size = sizes.sum::<usize>() + fields.len() * Limits::FIELD_BYTES;
            assert!((1..=LIMITS.hash_bytes).contains(&size));
        }
    }
}
