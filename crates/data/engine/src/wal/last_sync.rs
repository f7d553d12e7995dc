//! Shell. The `SYNCED` file, which records the last synced position. If the WAL ends before that
//! position, recovery knows that durable commits have been lost.
//!
//! The file holds the term, the index, and a CRC-32 of both, all big-endian.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use shell::durable_file::if_exists;

use crate::error::is_no_space;
use crate::position::Position;

const FILE: &str = "SYNCED";

pub(crate) struct LastSync {
    file: File,
    last: Position,
}

impl LastSync {
    /// Opens the file. If it is missing or corrupt, no commit is known to have been synced.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join(FILE);
        let found = if_exists(std::fs::read(&path))?.unwrap_or_default();
        let last = decode(&found);
        if last.is_none() && !found.is_empty() {
            tracing::warn!(path = %path.display(), "ignoring a corrupt sync marker");
        }
        let file = File::options().create(true).truncate(false).write(true).open(path)?;
        Ok(Self { file, last: last.unwrap_or_default() })
    }

    pub(crate) const fn last(&self) -> Position {
        self.last
    }

    /// Durably lowers the position below index `first`, so that recovery does not report superseded
    /// entries as lost.
    pub(crate) fn supersede_from(&mut self, first: u64) -> io::Result<()> {
        let before = Position { index: first.saturating_sub(1), term: 0 };
        if self.last.index >= first {
            self.write(before)?;
            self.file.sync_data()?;
        }
        Ok(())
    }

    /// Records that commits up to `synced` are durable. The file only helps to detect corruption,
    /// so it is not synced, and the update is skipped if the volume is full.
    pub(crate) fn record(&mut self, synced: Position) -> io::Result<()> {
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
