//! Shell. Reads the decisions of store formats up to 5, which wrote them alternately to
//! `decisions.a` and `decisions.b`.
//!
//! Each decision has a sequence number (its stamp), which was written to the store first. This
//! detects both a store that lost its newest data and decisions missing from both files. Some
//! decisions were written to the file and the store concurrently; these count only if the store has
//! their stamp.
//!
//! Format: version byte, length and CRC-32 of the JSON (4 bytes each, big-endian), the JSON, zeros.

use std::fs;
use std::path::Path;

use handoff::Decisions;
use serde::Deserialize;
use shell::durable_file::if_exists;
use store::{MetaKey, Store};

use super::volume::VolumeError;

const FILES: [&str; 2] = ["decisions.a", "decisions.b"];
const FORMAT: u8 = 1;

#[derive(Debug, Deserialize)]
struct DecisionsFile {
    stamp: u64,
    /// Written concurrently with the stamp, so uncommitted if the store lacks that stamp.
    #[serde(default)]
    together: bool,
    decisions: Decisions,
}

/// Returns the newest committed decisions, or `None` if there are none.
pub(super) fn read(dir: &Path, store: &Store) -> Result<Option<Decisions>, VolumeError> {
    let damaged = |detail: String| VolumeError::Damaged { path: dir.join(FILES[0]), detail };
    let stamp = store.get_meta(MetaKey::Stamp).map_err(|error| damaged(error.to_string()))?;
    let stamp = stamp.map_or(Ok([0; 8]), |stamp| stamp[..].try_into());
    let stamp = stamp.map_err(|_| damaged("the stamp has an invalid length".to_owned()))?;
    let known = u64::from_be_bytes(stamp);
    let [a, b] = FILES.map(|name| read_file(&dir.join(name)));
    let found: Vec<_> = [a?, b?].into_iter().flatten().collect();
    let has_store_stamp = found.iter().any(|written| written.stamp == known);
    let is_committed = |written: &DecisionsFile| {
        !(has_store_stamp && written.together && written.stamp == known.saturating_add(1))
    };
    let Some(newest) = found.into_iter().filter(is_committed).max_by_key(|written| written.stamp)
    else {
        // The very first write, which records the incarnation, may have been torn.
        let is_new = known <= 1;
        let detail = format!("no intact file remains after {known} decisions");
        return if is_new { Ok(None) } else { Err(damaged(detail)) };
    };
    if newest.stamp > known {
        let (dir, decided) = (dir.to_owned(), newest.stamp);
        return Err(VolumeError::StoreBehind { dir, store: known, decided });
    }
    // The store may be one ahead if the process crashed between the two writes.
    if newest.stamp.saturating_add(1) < known {
        return Err(damaged(format!("the newest of {known} decisions is missing")));
    }
    Ok(Some(newest.decisions))
}

/// Removes both files. Call only after their contents are in the store.
pub(super) fn remove(dir: &Path) -> Result<(), VolumeError> {
    for path in FILES.map(|name| dir.join(name)) {
        if_exists(fs::remove_file(&path)).map_err(|source| VolumeError::Io { path, source })?;
    }
    Ok(())
}

/// Returns `None` if the file is missing or corrupt, and an error if its format is newer.
fn read_file(path: &Path) -> Result<Option<DecisionsFile>, VolumeError> {
    let io_error = |source| VolumeError::Io { path: path.to_owned(), source };
    let Some(bytes) = if_exists(fs::read(path)).map_err(io_error)? else { return Ok(None) };
    match (decode(&bytes), bytes.first()) {
        (Ok(written), _) => Ok(Some(written)),
        // A file that was never written starts with zero.
        (Err(_), Some(&format)) if format > FORMAT => {
            let path = path.to_owned();
            Err(VolumeError::Format { path, found: format, supported: FORMAT })
        }
        (Err(detail), _) => {
            tracing::warn!(path = %path.display(), detail, "a decisions file is corrupt");
            Ok(None)
        }
    }
}

fn decode(bytes: &[u8]) -> Result<DecisionsFile, String> {
    let truncated = || "the file is truncated".to_owned();
    let (&format, rest) = bytes.split_first().ok_or_else(truncated)?;
    if format != FORMAT {
        return Err(format!("unknown format {format}"));
    }
    let (length, rest) = rest.split_first_chunk::<4>().ok_or_else(truncated)?;
    let (crc, rest) = rest.split_first_chunk::<4>().ok_or_else(truncated)?;
    let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_| truncated())?;
    let json = rest.get(..length).ok_or_else(truncated)?;
    if crc32fast::hash(json) != u32::from_be_bytes(*crc) {
        return Err("checksum mismatch".to_owned());
    }
    serde_json::from_slice(json).map_err(|error| error.to_string())
}

/// Decodes arbitrary bytes both as a file and as its JSON payload, and returns what decoded.
#[cfg(feature = "testing")]
pub(crate) fn fuzz(bytes: &[u8]) -> Vec<Decisions> {
    let mut with_header = vec![FORMAT];
    with_header.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
    with_header.extend(crc32fast::hash(bytes).to_be_bytes());
    with_header.extend(bytes);
    let found = [bytes, &with_header[..]].into_iter().flat_map(decode);
    found.map(|written| written.decisions).collect()
}
