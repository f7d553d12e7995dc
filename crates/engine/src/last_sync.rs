//! Shell. Word of the last sync, in a file of its own: a start that finds less in the journals
//! knows that they have lost what was on disk.
//!
//! Form: term and index of the last commit that was on disk, and a CRC-32 of both, big-endian.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::frame::Position;
use crate::durable_file::if_there;
use crate::error::is_no_space;

const FILE: &str = "SYNCED";

/// See the module.
pub(super) struct LastSync {
    file: File,
    last: Position,
}

impl LastSync {
    /// Where there is no word, or no whole one, nothing is known to have been on disk.
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join(FILE);
        let found = if_there(std::fs::read(&path))?.unwrap_or_default();
        let last = decode(&found);
        if last.is_none() && !found.is_empty() {
            tracing::warn!(path = %path.display(), "the word of the last sync is damaged");
        }
        let file = File::options().create(true).truncate(false).write(true).open(path)?;
        Ok(Self { file, last: last.unwrap_or_default() })
    }

    /// The last commit that is known to have been on disk.
    pub(super) const fn last(&self) -> Position {
        self.last
    }

    /// What was on disk from this commit on gives way to others, and is not to be missed.
    pub(super) fn forget_from(&mut self, first: u64) -> io::Result<()> {
        let before = Position { index: first.saturating_sub(1), term: 0 };
        if self.last.index >= first {
            self.write(before)?;
            self.file.sync_data()?;
        }
        Ok(())
    }

    /// Commits up to this one are on disk. That is not synced itself, as it only helps to find
    /// damage; so it may be missing on a full volume as well.
    pub(super) fn note(&mut self, synced: Position) -> io::Result<()> {
        if synced <= self.last {
            return Ok(());
        }
        match self.write(synced) {
            Err(error) if is_no_space(&error) => Ok(()),
            written => written,
        }
    }

    fn write(&mut self, last: Position) -> io::Result<()> {
        let position = last.encode();
        let bytes = [&position[..], &crc32fast::hash(&position).to_be_bytes()].concat();
        self.file.write_all_at(&bytes, 0)?;
        self.last = last;
        Ok(())
    }
}

fn decode(bytes: &[u8]) -> Option<Position> {
    let (position, crc) = bytes.split_first_chunk::<{ Position::BYTES }>()?;
    (*crc == crc32fast::hash(position).to_be_bytes()).then(|| Position::decode(*position))
}
