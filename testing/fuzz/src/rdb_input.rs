//! Pure. Fuzz targets for RDB files and DUMP payloads.

use bytes::Bytes;
use crc::{CRC_64_REDIS, Crc};
use rdb::{Fragment, Item, Limits, Reader};

/// Small enough for short inputs to exceed.
const LIMITS: Limits = Limits { key_bytes: 16, string_bytes: 200, part_bytes: 100 };
static CRC: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);

/// Streaming agrees with reading from memory, and every key is within the limits and survives a
/// round trip. Items precede the checksum, so they are checked even if it is wrong.
pub(crate) fn file(input: &[u8]) {
    let streamed = Reader::new(input, LIMITS).map(|item| item.map_err(|error| error.to_string()));
    let in_memory = Reader::from_bytes(Bytes::copy_from_slice(input), LIMITS);
    let mut items: Vec<_> = in_memory.map(|item| item.map_err(|error| error.to_string())).collect();
    assert_eq!(streamed.collect::<Vec<_>>(), items);

    let mut fragment = Fragment::new();
    items.retain(|item| matches!(item, Ok(Item::Entry(_) | Item::Part(_))));
    for item in items.iter().flatten() {
        match item {
            Item::Entry(entry) => {
                assert!(entry.key.len() <= LIMITS.key_bytes);
                let has_parts = entry.value.data_type().is_collection();
                let limit = if has_parts { LIMITS.part_bytes } else { LIMITS.string_bytes };
                assert!(entry.value.n_bytes() <= limit);
                fragment.put_entry(entry).expect("a decoded stream is in order");
            }
            Item::Part(part) => fragment.put_part(part),
            Item::Script(_) | Item::Library(_) | Item::Skipped(_) => {}
        }
    }
    let again = Reader::from_fragment(fragment.into_bytes(), LIMITS);
    assert!(again.map(|item| item.map_err(|error| error.to_string())).eq(items));
}

/// With a valid checksum appended, a payload that decodes is within the limits and survives a round
/// trip. So does the same input as a part of RINGKV.LOAD, and as libraries of functions.
pub(crate) fn payload(content: &[u8]) {
    if let Ok(value) = rdb::payload::decode(&with_checksum(content).into(), &LIMITS) {
        assert!(value.n_bytes() <= LIMITS.string_bytes);
        let encoded = rdb::payload::encode(&value).expect("a decoded stream is in order");
        assert_eq!(rdb::payload::decode(&encoded, &LIMITS).ok(), Some(value));
    }
    let max_bytes = LIMITS.string_bytes;
    if let Ok(sources) = rdb::functions::decode(&with_checksum(content).into(), max_bytes) {
        let encoded = rdb::functions::encode(&sources);
        assert_eq!(rdb::functions::decode(&encoded, max_bytes).ok(), Some(sources));
    }
    if let Ok(value) = rdb::part::decode(&Bytes::copy_from_slice(content), &LIMITS) {
        assert_eq!(rdb::part::decode(&rdb::part::encode(&value), &LIMITS).ok(), Some(value));
    }
}

pub(crate) fn with_checksum(content: &[u8]) -> Vec<u8> {
    [content, &CRC.checksum(content).to_le_bytes()].concat()
}
