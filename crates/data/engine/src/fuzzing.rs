//! Pure. Fuzz checks for compressed data. They accept any input and panic on a violation.

use bytes::Bytes;
use lsm_tree::coding::Encode as _;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::{Checksum, CompressionType};
use xxhash_rust::xxh3::xxh3_128;

use crate::packing::{decompressed_bytes, pack, unpack};
use crate::read::table_reader::block::parse_data_block;

/// Checks that a packed value or a block has the length that it states, or is rejected. The block's
/// checksum is made valid, and its stated length is the input's first four bytes.
pub fn compressed(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    assert_eq!(unpack(pack(&bytes, true)).as_ref(), Ok(&bytes));
    if let (Ok(value), n_bytes @ 1..) = (unpack(bytes.clone()), decompressed_bytes(&bytes)) {
        assert_eq!(value.len(), n_bytes as usize);
    }
    let _ = parse_data_block(&bytes, CompressionType::Lz4);
    let Some((length, stored)) = bytes.split_first_chunk() else { return };
    let header = Header {
        block_type: BlockType::Data,
        checksum: Checksum::from_raw(xxh3_128(stored)),
        data_length: stored.len() as u32,
        uncompressed_length: u32::from_be_bytes(*length),
    };
    let block = [&header.encode_into_vec()[..], stored].concat().into();
    if let Ok(block) = parse_data_block(&block, CompressionType::Lz4) {
        assert_eq!(block.inner.size(), header.uncompressed_length as usize);
    }
}
