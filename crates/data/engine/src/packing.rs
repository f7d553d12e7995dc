//! Pure. The form in which the values of [`ColumnFamily::Records`](super::ColumnFamily) are stored
//! in SSTs (ADR 34). The memtables and the row cache hold them unpacked. The WAL packs whole
//! frames.
//!
//! A value is stored as it is, unless it starts with [`MARKER`], which no record does. That byte is
//! followed by a tag:
//!
//! | Tag | Followed by |
//! |---|---|
//! | 0 | The value |
//! | 1 | The length of the value (4 bytes, big-endian), and the value as an LZ4 block |
//! | 2 | The ID of the blob that holds the packed value (8 bytes, big-endian) |
//! | 3 | That ID, the length of the value (8 bytes, big-endian), and the prefix of the value |
//!
//! Tag 2 is a *bare* reference, which only store formats 11 and 12 write.

use bytes::Bytes;
use lz4_flex::block::{compress_into, decompress, get_maximum_output_size};

use crate::summary::Summary;

const MARKER: u8 = 0xff;
const VERBATIM: u8 = 0;
const LZ4: u8 = 1;
const BARE_BLOB: u8 = 2;
const BLOB: u8 = 3;
const LZ4_HEADER_BYTES: usize = 6;

/// Shorter values rarely repeat enough of themselves to be worth the attempt.
const MIN_COMPRESSED_BYTES: usize = 512;
/// A value stays compressed if that saves at least one in this many bytes.
const MIN_SAVING_DIVISOR: usize = 8;
/// A value of at least four times this size is compressed only if a part of this size shrinks.
const SAMPLE_BYTES: usize = 4 << 10;
/// No LZ4 block expands by more than this factor.
const MAX_EXPANSION: usize = 255;

/// Identifies a value in the blob tree. IDs increase with every flush.
pub(super) type BlobId = u64;

/// The longest record key whose [`blob_key`] lsm-tree accepts.
pub(super) const MAX_BLOB_KEY_BYTES: usize = u16::MAX as usize - size_of::<BlobId>() - 1;

/// A stored value cannot be unpacked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a value is malformed")]
pub(super) struct Malformed;

/// Returns the stored form of a value, compressed if that is allowed and pays.
pub(super) fn pack(value: &[u8], may_compress: bool) -> Bytes {
    let compressed = may_compress.then(|| compress(value)).flatten();
    compressed.unwrap_or_else(|| verbatim(Bytes::copy_from_slice(value)))
}

/// Returns the uncompressed stored form of a value.
#[inline]
pub(super) fn verbatim(value: Bytes) -> Bytes {
    if is_tagged(&value) { [&[MARKER, VERBATIM], &value[..]].concat().into() } else { value }
}

/// Whether a stored form differs from its value.
#[inline]
pub(super) fn is_tagged(stored: &[u8]) -> bool {
    stored.first() == Some(&MARKER)
}

/// Like [`pack`] with compression, but does not copy a value that is stored as it is.
pub(super) fn pack_blob(value: Bytes) -> Bytes {
    match value.first() {
        Some(&MARKER) => pack(&value, true),
        _ => compress(&value).unwrap_or(value),
    }
}

/// Returns the compressed stored form of a value, if that pays.
pub(super) fn compress(value: &[u8]) -> Option<Bytes> {
    let length = u32::try_from(value.len()).ok().filter(|_| value.len() >= MIN_COMPRESSED_BYTES)?;
    if value.len() >= 4 * SAMPLE_BYTES {
        compress(&value[value.len() / 2..][..SAMPLE_BYTES])?;
    }
    let mut packed = [[MARKER, LZ4].as_slice(), &length.to_be_bytes()].concat();
    packed.resize(LZ4_HEADER_BYTES + get_maximum_output_size(value.len()), 0);
    let n_bytes = LZ4_HEADER_BYTES + compress_into(value, &mut packed[LZ4_HEADER_BYTES..]).ok()?;
    packed.truncate(n_bytes);
    (n_bytes <= value.len() - value.len() / MIN_SAVING_DIVISOR).then(|| packed.into())
}

/// Estimates the length of a value's stored form, from a sample of it.
pub(super) fn packed_bytes(value: &[u8]) -> usize {
    let sample = &value[value.len().saturating_sub(SAMPLE_BYTES) / 2..];
    let sample = &sample[..sample.len().min(SAMPLE_BYTES)];
    compress(sample).map_or(value.len(), |packed| value.len() * packed.len() / sample.len())
}

/// Returns how many bytes [`unpack`] allocates.
pub(super) fn decompressed_bytes(stored: &[u8]) -> u32 {
    let length = stored.strip_prefix(&[MARKER, LZ4]).and_then(|rest| rest.first_chunk());
    length.map_or(0, |length| u32::from_be_bytes(*length))
}

/// Reverses [`pack`].
#[inline]
pub(super) fn unpack(stored: Bytes) -> Result<Bytes, Malformed> {
    match &stored[..] {
        [MARKER, VERBATIM, ..] => Ok(stored.slice(2..)),
        [MARKER, LZ4, rest @ ..] => {
            let (length, block) = rest.split_first_chunk().ok_or(Malformed)?;
            decompress_exactly(block, u32::from_be_bytes(*length))
        }
        [MARKER, ..] => Err(Malformed),
        _ => Ok(stored),
    }
}

/// Decompresses an LZ4 block that must yield `length` bytes.
#[inline]
pub(super) fn decompress_exactly(block: &[u8], length: u32) -> Result<Bytes, Malformed> {
    let length = usize::try_from(length).ok();
    let length = length.filter(|it| it / MAX_EXPANSION <= block.len()).ok_or(Malformed)?;
    let value = decompress(block, length).ok().filter(|value| value.len() == length);
    value.map(Bytes::from).ok_or(Malformed)
}

/// Returns what is stored in place of a value that is in the blob tree.
pub(super) fn reference(id: BlobId, summary: &Summary) -> Bytes {
    let length = (summary.n_bytes as u64).to_be_bytes();
    [[MARKER, BLOB].as_slice(), &id.to_be_bytes(), &length, &summary.prefix].concat().into()
}

/// Like [`reference`], in store formats 11 and 12.
pub(super) fn bare_reference(id: BlobId) -> Bytes {
    [[MARKER, BARE_BLOB].as_slice(), &id.to_be_bytes()].concat().into()
}

/// Returns the ID in either kind of reference, or `None` for any other stored value.
#[inline]
pub(super) fn referenced_blob(stored: &[u8]) -> Option<BlobId> {
    let [MARKER, BARE_BLOB | BLOB, rest @ ..] = stored else { return None };
    rest.first_chunk().copied().map(BlobId::from_be_bytes)
}

/// Returns the summary in a [`reference`], or `None` for any other stored value.
#[inline]
pub(super) fn stored_summary(stored: &Bytes) -> Option<Summary> {
    let after_id = stored.strip_prefix(&[MARKER, BLOB])?.get(size_of::<BlobId>()..)?;
    let (length, prefix) = after_id.split_first_chunk()?;
    let n_bytes = usize::try_from(u64::from_be_bytes(*length)).ok()?;
    Some(Summary { prefix: stored.slice_ref(prefix), n_bytes })
}

/// Returns the key of a blob. It contains the record's key, so that the index of an SST is enough
/// to find out which of its blobs are still referenced.
pub(super) fn blob_key(id: BlobId, record_key: &[u8]) -> Vec<u8> {
    [&id.to_be_bytes()[..], &[0], record_key].concat()
}

/// Returns a key that follows the blob `id` and precedes the next. Keys ascend with `number`.
pub(super) fn key_after_blob(id: BlobId, number: u64) -> Vec<u8> {
    [&id.to_be_bytes()[..], &[1], &number.to_be_bytes()].concat()
}

/// Splits a key of the blob tree into the ID and, if it is a [`blob_key`], the record's key.
pub(super) fn parse_blob_key(key: &[u8]) -> (BlobId, Option<&[u8]>) {
    let (id, rest) = key.split_first_chunk().unwrap_or((&[0; 8], &[]));
    (BlobId::from_be_bytes(*id), rest.strip_prefix(&[0]))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_long_values_that_shrink_are_compressed() {
        let is_compressed = |value: &[u8], is_allowed| pack(value, is_allowed) != value;
        assert!(is_compressed(&[7; MIN_COMPRESSED_BYTES], true));
        assert!(!is_compressed(&[7; MIN_COMPRESSED_BYTES], false));
        assert!(!is_compressed(&[7; MIN_COMPRESSED_BYTES - 1], true));
        let noise = (0..1_000_u32).flat_map(|n| crc32fast::hash(&n.to_be_bytes()).to_be_bytes());
        assert!(!is_compressed(&[1].into_iter().chain(noise).collect::<Vec<_>>(), true));
    }

    #[test]
    fn the_stored_forms_are_stable() {
        let compressed = b"\xff\x01\0\0\0\x0e\x14a\x01\0\x50bcdef";
        assert_eq!(unpack(Bytes::from_static(compressed)).unwrap(), "aaaaaaaaabcdef");
        assert_eq!(pack(b"\xffx", true), &b"\xff\0\xffx"[..]);
        let summary = Summary { prefix: "ab".into(), n_bytes: 9 };
        let stored = reference(7, &summary);
        assert_eq!(stored, &b"\xff\x03\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09ab"[..]);
        assert_eq!((referenced_blob(&stored), stored_summary(&stored)), (Some(7), Some(summary)));
        assert_eq!(bare_reference(7), &b"\xff\x02\0\0\0\0\0\0\0\x07"[..]);
        assert_eq!(blob_key(7, b"key"), b"\0\0\0\0\0\0\0\x07\0key");
    }

    #[test]
    fn an_impossible_length_is_rejected_before_it_is_allocated() {
        assert_eq!(unpack(Bytes::from_static(b"\xff\x01\xff\xff\xff\xff\0")), Err(Malformed));
    }

    proptest! {
        #[test]
        fn any_value_survives_packing(start: Vec<u8>, is_marked: bool, repeats in 1_usize..40) {
            let value = [&[MARKER, BLOB][..2 * usize::from(is_marked)], &start].concat();
            let value = value.repeat(repeats);
            let stored = pack(&value, true);
            prop_assert_eq!(referenced_blob(&stored), None);
            prop_assert_eq!(unpack(stored).unwrap(), value);
        }

        #[test]
        fn damaged_input_yields_the_stated_length_or_an_error(length: u8, block: Vec<u8>) {
            let stored = [&[MARKER, LZ4, 0, 0, 0, length], &block[..]].concat();
            let unpacked = unpack(stored.into());
            prop_assert!(unpacked.ok().is_none_or(|value| value.len() == usize::from(length)));
        }
    }
}
