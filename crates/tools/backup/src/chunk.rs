//! Pure. A chunk is a complete RDB file, compressed with zstd and optionally encrypted.

use std::io;

use bulk::Position;
use bytes::Bytes;
use rdb::{Item, Limits, Reader, Writer};
use ring::Point;

use crate::crypto::{Cipher, Hex256, NONCE_BYTES, TAG_BYTES};
use crate::error::{Defect, Error};
use crate::manifest::{Chunk, MAX_CHUNK_BYTES};

/// The fastest level that still applies entropy coding, without which text barely shrinks.
pub(crate) const COMPRESSION_LEVEL: i32 = 1;
/// More than the header and the trailer of an RDB file.
const RDB_OVERHEAD_BYTES: usize = 256;

/// A backup holds whatever the cluster accepted, whose limits may be above the defaults.
pub(crate) const LIMITS: Limits = {
    let any = MAX_CHUNK_BYTES as usize;
    Limits { key_bytes: any, string_bytes: any, part_bytes: any }
};

/// Consecutive pages of one shard, which become one chunk.
pub(crate) struct Pages {
    pub(crate) fragments: Vec<Bytes>,
    pub(crate) keys: u64,
    /// Where the next page starts, if there is one.
    pub(crate) next: Option<Position>,
}

impl Pages {
    pub(crate) fn bytes(&self) -> usize {
        self.fragments.iter().map(Bytes::len).sum()
    }
}

/// Returns the file to store and its entry in the manifest. `nonce` must be random.
pub(crate) fn encode(
    name: &str,
    pages: Pages,
    cipher: Option<&Cipher>,
    nonce: [u8; NONCE_BYTES],
) -> Result<(Bytes, Chunk), Error> {
    let capacity = zstd::zstd_safe::compress_bound(pages.bytes() + RDB_OVERHEAD_BYTES);
    if (NONCE_BYTES + capacity + TAG_BYTES) as u64 > MAX_CHUNK_BYTES {
        return Err(Error::TooLarge("the size of a record"));
    }
    let mut file = Vec::with_capacity(NONCE_BYTES + capacity + TAG_BYTES);
    if cipher.is_some() {
        file.extend(nonce);
    }
    let rdb_bytes = compress(pages.fragments, &mut file)
        .map_err(|error| Error::Internal(format!("cannot compress {name}: {error}")))?;
    if let Some(cipher) = cipher {
        cipher.encrypt(name, &mut file)?;
    }
    let (bytes, sha256) = (file.len() as u64, Hex256::sha256(&file));
    let (last, continues) = match pages.next {
        Some(Position { point, offset: 1.. }) => (point, true),
        next => (next.and_then(|next| next.point.previous()).unwrap_or(Point::MAX), false),
    };
    Ok((file.into(), Chunk { last, continues, keys: pages.keys, rdb_bytes, bytes, sha256 }))
}

/// Appends the compressed RDB file to `file`, and returns its size before compression.
fn compress(fragments: Vec<Bytes>, file: &mut Vec<u8>) -> io::Result<u64> {
    let mut n_bytes = Writer::new(Vec::new())?.finish()?.len();
    let mut writer = Writer::new(zstd::Encoder::new(file, COMPRESSION_LEVEL)?)?;
    for fragment in fragments {
        writer.write_fragment(&fragment)?;
        n_bytes += fragment.len();
    }
    writer.finish()?.finish()?;
    Ok(n_bytes as u64)
}

/// Checks a stored file completely against its entry in the manifest, and returns the RDB file.
/// Calls `visit` for each item.
pub(crate) fn decode(
    name: &str,
    chunk: &Chunk,
    mut file: Vec<u8>,
    cipher: Option<&Cipher>,
    mut visit: impl FnMut(Item),
) -> Result<Bytes, Defect> {
    check_size(chunk, file.len() as u64)?;
    if Hex256::sha256(&file) != chunk.sha256 {
        return Err(Defect::corrupt("its checksum does not match"));
    }
    let compressed = match cipher {
        Some(cipher) => cipher.decrypt(name, &mut file)?,
        None => &file,
    };
    let rdb = zstd::bulk::decompress(compressed, chunk.rdb_bytes as usize);
    let rdb = Bytes::from(rdb.map_err(Defect::corrupt)?);
    let mut keys = 0;
    for item in Reader::from_bytes(rdb.clone(), LIMITS) {
        let item = item.map_err(Defect::corrupt)?;
        keys += match &item {
            Item::Entry(_) => 1,
            Item::Part(part) => part.is_last.into(),
            Item::Script(_) | Item::Library(_) => 0,
            Item::Skipped(skipped) => return Err(Defect::corrupt(skipped.reason)),
        };
        visit(item);
    }
    if keys != chunk.keys {
        return Err(Defect::Corrupt(format!("it has {keys} keys instead of {}", chunk.keys)));
    }
    Ok(rdb)
}

pub(crate) fn check_size(chunk: &Chunk, bytes: u64) -> Result<(), Defect> {
    if bytes == chunk.bytes {
        return Ok(());
    }
    Err(Defect::Corrupt(format!("it has {bytes} bytes instead of {}", chunk.bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_must_match_the_count_and_the_size_in_the_manifest() {
        let mut fragment = rdb::Fragment::new();
        fragment.put_string(0, b"key", None, &[7; 100_000]);
        let pages = Pages { fragments: vec![fragment.into_bytes()], keys: 1, next: None };
        let (file, chunk) = encode("name", pages, None, [0; NONCE_BYTES]).unwrap();
        assert!(chunk.bytes < 1_000, "{chunk:?}");
        let decode = |chunk| decode("name", &chunk, file.to_vec(), None, |_| {});
        let rdb = decode(chunk).unwrap();
        assert!(rdb.starts_with(b"REDIS0009") && rdb.len() as u64 == chunk.rdb_bytes);
        assert!(decode(Chunk { keys: 2, ..chunk }).is_err());
        assert!(decode(Chunk { rdb_bytes: 1_000, ..chunk }).is_err());
    }
}
