//! Pure. A segment is a list of changes to a store, in the encoding of its write-ahead log,
//! compressed with zstd and optionally encrypted.

use std::io::{self, Write as _};

use bytes::Bytes;
use engine::{Change, ColumnFamily, LogMarker, decode_changes, encode_changes};
use ring::DatabaseSet;
use router_protocol::{LINEAGE_PREFIX, MARKER_DATABASE};
use serde::{Deserialize, Serialize};
use store::{MetaKey, RecordKey};

use super::names::segment_name;
use crate::chunk::COMPRESSION_LEVEL;
use crate::crypto::{Cipher, Hex256, NONCE_BYTES, TAG_BYTES};
use crate::error::{Defect, Error};
use crate::layout::BackupId;

/// Applies both before and after compression. A log entry can have several of the largest values.
pub(super) const MAX_SEGMENT_BYTES: u64 = 1 << 30;

/// A segment's entry in a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Segment {
    /// For a part of the log, this has the time of the cut that it leads to.
    pub(super) id: BackupId,
    /// The size of the changes.
    pub(super) raw_bytes: u64,
    /// The size and the checksum of the stored file.
    pub(super) bytes: u64,
    pub(super) sha256: Hex256,
}

/// What a page of the log tells the archiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Findings {
    pub(super) markers: Vec<u128>,
    pub(super) flushed: DatabaseSet,
}

/// Reduces a page to the last change of each key that a restore reads. That leaves out indexes and
/// the state of Raft and of handoffs. Returns `None` if the page is malformed.
pub(super) fn collapse(page: Bytes) -> Option<(Vec<Change>, Findings)> {
    let mut changes = decode_changes(page)?;
    let mut findings = Findings::default();
    changes.retain(|change| match change.parts() {
        (ColumnFamily::Records | ColumnFamily::Headers, key, _) => !is_lineage_record(key),
        (ColumnFamily::Expiry, ..) => false,
        (ColumnFamily::Meta, key, value) => {
            findings.markers.extend(LogMarker::of(change).map(|marker| marker.id));
            let bits = value.filter(|_| key == MetaKey::LastFlushed.key());
            let bits = bits.and_then(|it| it.first_chunk().copied()).map_or(0, u16::from_be_bytes);
            findings.flushed = findings.flushed | DatabaseSet::from_bits(bits);
            key == MetaKey::Flushes.key()
        }
    });
    Some((engine::last_changes(changes), findings))
}

/// The archiver writes these itself, which must not make an idle cluster look busy.
fn is_lineage_record(key: &Bytes) -> bool {
    RecordKey::from_raw(key.clone()).is_some_and(|key| {
        key.key().starts_with(LINEAGE_PREFIX.as_bytes()) && key.database() == Some(MARKER_DATABASE)
    })
}

/// Returns the file to store and its entry in the manifest. `nonce` must be random.
pub(super) fn encode(
    id: BackupId,
    changes: &[Change],
    cipher: Option<&Cipher>,
    nonce: [u8; NONCE_BYTES],
) -> Result<(Bytes, Segment), Error> {
    let name = segment_name(id);
    let mut file = cipher.map_or_else(Vec::new, |_| nonce.to_vec());
    let raw_bytes = compress(changes, &mut file)
        .map_err(|error| Error::Internal(format!("cannot compress {name}: {error}")))?;
    if let Some(cipher) = cipher {
        file.reserve_exact(TAG_BYTES);
        cipher.encrypt(&name, &mut file)?;
    }
    let segment =
        Segment { id, raw_bytes, bytes: file.len() as u64, sha256: Hex256::sha256(&file) };
    Ok((file.into(), segment))
}

/// Appends the compressed changes to `file`, and returns their size before compression.
fn compress(changes: &[Change], file: &mut Vec<u8>) -> io::Result<u64> {
    const CHANGES_PER_WRITE: usize = 64;
    let mut encoder = zstd::Encoder::new(file, COMPRESSION_LEVEL)?;
    let mut buffer = Vec::new();
    let mut raw_bytes = 0;
    for changes in changes.chunks(CHANGES_PER_WRITE) {
        buffer.clear();
        encode_changes(changes, &mut buffer);
        encoder.write_all(&buffer)?;
        raw_bytes += buffer.len() as u64;
    }
    encoder.finish().map(|_| raw_bytes)
}

impl Segment {
    /// Checks a stored file against this entry, and returns its changes.
    pub(super) fn decode(
        &self,
        mut file: Vec<u8>,
        cipher: Option<&Cipher>,
    ) -> Result<Vec<Change>, Defect> {
        if Hex256::sha256(&file) != self.sha256 {
            return Err(Defect::corrupt("its checksum does not match"));
        }
        let compressed = match cipher {
            Some(cipher) => cipher.decrypt(&segment_name(self.id), &mut file)?,
            None => &file,
        };
        let raw = zstd::bulk::decompress(compressed, self.raw_bytes as usize);
        decode_changes(raw.map_err(Defect::corrupt)?.into())
            .ok_or_else(|| Defect::corrupt("its changes are malformed"))
    }
}
