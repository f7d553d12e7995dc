//! Shell. Verifies the checksums of all SSTs and manifests, in steps of bounded size.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;

use lsm_tree::Table;
use lsm_tree::checksum::{Checksum, ChecksummedWriter};

use super::{Tables, path_of};
use crate::error::is_out_of_resources;
use crate::read::table_reader::TableReader;
use crate::tree_files::verify_manifest;
use crate::{ColumnFamily, StoreError};

const BUFFER_BYTES: usize = 256 << 10;
/// Direct reads need their address, offset and length to be multiples of this.
const SECTOR_BYTES: usize = 4 << 10;
/// The flag that bypasses the page cache.
#[cfg(target_os = "linux")]
const DIRECT: i32 = rustix::fs::OFlags::DIRECT.bits() as i32;
#[cfg(not(target_os = "linux"))]
const DIRECT: i32 = 0;

/// The progress of [`Tables::verify`]. It keeps no file from being deleted.
#[derive(Default)]
pub(crate) struct Verifier {
    /// Selects the file at which a pass starts.
    start: u64,
    is_in_pass: bool,
    /// The SSTs that the pass has yet to finish, last first. Unlike its ID, the checksum of a file
    /// still identifies it after a snapshot has replaced the engine.
    pending: Vec<Checksum>,
    /// The number of bytes that have been read from the last of them, and their checksum.
    partial: Option<(u64, Box<ChecksummedWriter<io::Sink>>)>,
}

/// What one call of [`Tables::verify`] has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verified {
    /// The number of bytes that it has read from an SST.
    pub(crate) n_bytes: u64,
    /// Whether every file that existed at the start of the pass has been read or deleted. The next
    /// call then starts another pass.
    pub(crate) is_pass_complete: bool,
}

impl Verifier {
    /// Starts at a random file, so that a process that restarts often still covers all of them.
    #[must_use]
    pub(crate) fn starting_at(random: u64) -> Self {
        Self { start: random, ..Self::default() }
    }

    /// Reads the next part of an SST. Leaves `partial` empty at its end, and after an error.
    fn read(&mut self, table: &Table, max_bytes: u64) -> io::Result<u64> {
        let start = || (0, Box::new(ChecksummedWriter::new(io::sink())));
        let (first, mut sum) = self.partial.take().unwrap_or_else(start);
        let mut buffer = vec![0; BUFFER_BYTES + SECTOR_BYTES];
        let padding = buffer.as_ptr().align_offset(SECTOR_BYTES);
        let length = std::fs::metadata(&*table.path)?.len();
        let end = length.min(first.saturating_add(max_bytes));
        let mut offset = first;
        while offset < end {
            let n_wanted = (end - offset).min(BUFFER_BYTES as u64) as usize;
            let part = &mut buffer[padding..][..n_wanted.next_multiple_of(SECTOR_BYTES)];
            let n_read = read_from_disk(&table.path, offset, part)?;
            if n_read == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            sum.write_all(&part[..n_read])?;
            offset += n_read as u64;
        }
        if offset < length {
            self.partial = Some((offset, sum));
        } else if sum.checksum() != table.checksum() {
            return Err(io::Error::other("checksum mismatch"));
        }
        Ok(offset - first)
    }
}

/// Bypasses the page cache if the file system can. The cache would hide damage on the disk, and
/// evict what clients need.
fn read_from_disk(path: &Path, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    let file = File::options().read(true).custom_flags(DIRECT).open(path);
    match file.and_then(|file| file.read_at(buffer, offset)) {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            File::open(path)?.read_at(buffer, offset)
        }
        read => read,
    }
}

impl Tables {
    /// Continues a pass over all checksums, by reading about `max_bytes` of one SST at most. Fails
    /// at a damaged file; the next call continues after that file.
    pub(in super::super) fn verify(
        &self,
        verifier: &mut Verifier,
        max_bytes: u64,
    ) -> Result<Verified, StoreError> {
        if !verifier.is_in_pass {
            verifier.is_in_pass = true;
            verifier.pending = self.readers().map(|it| it.table.checksum()).collect();
            let first = verifier.start.checked_rem(verifier.pending.len() as u64);
            verifier.pending.rotate_left(first.unwrap_or(0) as usize);
            self.lsm_trees().try_for_each(|tree| verify_manifest(path_of(&tree)))?;
        }
        while let Some(checksum) = verifier.pending.pop() {
            let Some(reader) = self.readers().find(|it| it.table.checksum() == checksum) else {
                verifier.partial = None;
                continue;
            };
            let read = verifier.read(&reader.table, max_bytes);
            if read.as_ref().is_err_and(is_out_of_resources) {
                verifier.pending.push(checksum);
                return Ok(Verified { n_bytes: 0, is_pass_complete: false });
            }
            let n_bytes = read.map_err(|error| reader.unreadable(error.to_string()))?;
            if verifier.partial.is_some() {
                verifier.pending.push(checksum);
            }
            return Ok(Verified { n_bytes, is_pass_complete: false });
        }
        verifier.is_in_pass = false;
        Ok(Verified { n_bytes: 0, is_pass_complete: true })
    }

    /// Returns the current SSTs of all trees.
    fn readers(&self) -> impl Iterator<Item = Arc<TableReader>> {
        ColumnFamily::ALL.into_iter().flat_map(|cf| {
            let list = self.list(cf);
            list.tables().chain(list.blob_tables()).cloned().collect::<Vec<_>>()
        })
    }
}
