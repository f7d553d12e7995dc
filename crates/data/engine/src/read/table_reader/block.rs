//! Pure. Verifies and decompresses a data block of an SST, as [`Block::from_file`] does.

use bytes::Bytes;
use lsm_tree::coding::Decode as _;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{Block, DataBlock};
use lsm_tree::{Checksum, CompressionType, Error};
use xxhash_rust::xxh3::xxh3_128;

use crate::packing::decompress_exactly;

/// The checksum covers the stored bytes, so only the SST's metadata tells their `compression`.
pub(crate) fn parse_data_block(
    bytes: &Bytes,
    compression: CompressionType,
) -> lsm_tree::Result<DataBlock> {
    let mut stored = &bytes[..];
    let header = Header::decode_from(&mut stored)?;
    let got = Checksum::from_raw(xxh3_128(stored));
    if got != header.checksum {
        return Err(Error::ChecksumMismatch { got, expected: header.checksum });
    }
    if header.block_type != BlockType::Data {
        return Err(Error::InvalidHeader("Block"));
    }
    let data = match compression {
        CompressionType::None => bytes.slice_ref(stored),
        CompressionType::Lz4 => decompress_exactly(stored, header.uncompressed_length)
            .map_err(|_| Error::Decompress(compression))?,
    };
    Ok(DataBlock::new(Block { header, data: data.into() }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_block_of_the_library_is_decompressed(start: Vec<u8>, repeats in 1_usize..99) {
            let data = start.repeat(repeats);
            let mut bytes = Vec::new();
            Block::write_into(&mut bytes, &data, BlockType::Data, CompressionType::Lz4).unwrap();
            let block = parse_data_block(&bytes.into(), CompressionType::Lz4).unwrap();
            prop_assert_eq!(&block.inner.data[..], data);
        }
    }
}
