//! Shell. Reads the WAL for an archiver or a replica. For an archiver, the files are indexed on
//! demand, so commits pay nothing.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Bytes;
use shell::durable_file::if_exists;

use super::retention::RETAINED_DIR;
use crate::archive::index::LogIndex;
use crate::wal::frame::{Frame, HEADER_BYTES, PreviousFile, WalHeader};
use crate::wal::{list_wal_numbers, wal_path};
use crate::{FrameLocation, LogPage, LogQuery, Position, WalExtent, WalIndex};

/// How much of a file is indexed at a time, unless a frame is larger.
const READ_BYTES: u64 = 256 << 10;

#[derive(Default)]
pub(super) struct LogReader {
    index: LogIndex,
    /// The number of the last file that has been indexed, and the end of its last frame.
    cursor: Option<(u64, u64)>,
}

impl LogReader {
    /// Answers a query. `end` is the number of the newest file, and the end of its last frame.
    pub(super) fn read(
        &mut self,
        dir: &Path,
        end: (u64, u64),
        query: LogQuery,
    ) -> io::Result<Option<LogPage>> {
        // In this order, a file that is being moved is listed twice instead of missed.
        let mut numbers = list_wal_numbers(dir)?;
        numbers.extend(if_exists(list_wal_numbers(&dir.join(RETAINED_DIR)))?.unwrap_or_default());
        numbers.sort_unstable();
        self.index.forget_before(numbers.first().copied().unwrap_or(0));
        let unindexed = self.cursor.map_or(0, |(number, _)| number)..=end.0;
        for number in numbers.into_iter().filter(|number| unindexed.contains(number)) {
            if let Some(file) = WalFile::open(dir, number)? {
                self.index_file(&file, if number == end.0 { end.1 } else { file.n_bytes })?;
            }
        }
        self.index.page(query, |span| {
            let Some(file) = WalFile::open(dir, span.wal_number)? else { return Ok(Vec::new()) };
            let bytes = file.read(span.offset, span.n_bytes)?;
            Ok(file.frames(&bytes).map(|(_, body)| body).collect())
        })
    }

    fn index_file(&mut self, file: &WalFile, end: u64) -> io::Result<()> {
        let WalHeader { number: wal_number, previous, .. } = file.header;
        let mut offset = HEADER_BYTES as u64;
        match self.cursor {
            Some((number, indexed)) if number == wal_number => offset = indexed,
            // The missing frames may have superseded some of those before them.
            cursor if cursor < Some((previous.number, previous.end)) => {
                self.index.forget_before(wal_number);
            }
            _ => {}
        }
        self.cursor = Some((wal_number, offset));
        file.for_each_frame(offset..end, |position, body, location| {
            self.index.push(position.index, &body, location);
            self.cursor = Some((wal_number, location.offset + location.n_bytes));
        })
    }
}

/// See [`ReplicaEngine::index_wal`](crate::ReplicaEngine::index_wal).
pub(super) fn index_wal(dir: &Path, extent: WalExtent) -> io::Result<Option<WalIndex>> {
    let Some(file) = WalFile::open(dir, extent.number)? else { return Ok(None) };
    let mut entries = Vec::new();
    let mut end = HEADER_BYTES as u64;
    file.for_each_frame(end..file.n_bytes, |position, _, location| {
        entries.push((position, location));
        end += location.n_bytes;
    })?;
    // A missing frame may have superseded some of those before it.
    let is_complete = extent.end.is_none_or(|expected| expected == end);
    let PreviousFile { number, end, .. } = file.header.previous;
    Ok(is_complete.then_some(WalIndex { entries, previous: WalExtent { number, end: Some(end) } }))
}

/// Reads adjacent frames, verifies them, and returns their bodies.
pub(super) fn read_bodies(dir: &Path, frames: FrameLocation) -> io::Result<Vec<Bytes>> {
    let file = open_wal(dir, frames.wal_number)?.ok_or(io::ErrorKind::NotFound)?;
    let file = WalFile::new(file)?.ok_or(io::ErrorKind::InvalidData)?;
    let bytes = file.read(frames.offset, frames.n_bytes)?;
    let found: Vec<_> = file.frames(&bytes).collect();
    if found.iter().map(|(frame, _)| frame.len() as u64).sum::<u64>() != frames.n_bytes {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(found.into_iter().map(|(_, body)| body).collect())
}

/// In this order, a file that is being moved is not missed.
fn open_wal(dir: &Path, number: u64) -> io::Result<Option<File>> {
    let open = |dir: &Path| if_exists(File::open(wal_path(dir, number))).transpose();
    open(dir).or_else(|| open(&dir.join(RETAINED_DIR))).transpose()
}

struct WalFile {
    file: File,
    header: WalHeader,
    n_bytes: u64,
}

impl WalFile {
    /// Returns `None` if the file is gone, or has no valid header.
    fn open(dir: &Path, number: u64) -> io::Result<Option<Self>> {
        open_wal(dir, number)?.map_or(Ok(None), Self::new)
    }

    fn new(file: File) -> io::Result<Option<Self>> {
        let n_bytes = file.metadata()?.len();
        let mut header = [0; HEADER_BYTES];
        if n_bytes >= HEADER_BYTES as u64 {
            file.read_exact_at(&mut header, 0)?;
        }
        Ok(WalHeader::decode(&header).ok().map(|header| Self { file, header, n_bytes }))
    }

    /// Reads less at the end of the file.
    fn read(&self, offset: u64, n_bytes: u64) -> io::Result<Bytes> {
        let mut bytes = vec![0; n_bytes.min(self.n_bytes.saturating_sub(offset)) as usize];
        self.file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes.into())
    }

    /// Visits the valid frames at the start of this range of the file, with their bodies.
    fn for_each_frame(
        &self,
        Range { start: mut offset, end }: Range<u64>,
        mut visit: impl FnMut(Position, Bytes, FrameLocation),
    ) -> io::Result<()> {
        let wal_number = self.header.number;
        let mut wanted = READ_BYTES;
        loop {
            let start = offset;
            let bytes = self.read(start, wanted.min(end.saturating_sub(start)))?;
            for (frame, body) in self.frames(&bytes) {
                let location = frame.location(wal_number, offset);
                visit(frame.position, body, location);
                offset += location.n_bytes;
            }
            wanted = match Frame::announced_len(&bytes, &self.header) {
                _ if offset > start => READ_BYTES,
                Some(n_bytes) if n_bytes > wanted => n_bytes,
                _ => return Ok(()),
            };
        }
    }

    /// The valid frames at the start of `bytes`, with their bodies.
    fn frames<'a>(&self, bytes: &'a Bytes) -> impl Iterator<Item = (Frame<'a>, Bytes)> {
        let mut rest = &bytes[..];
        std::iter::from_fn(move || {
            let frame = Frame::read(rest, &self.header)?;
            rest = rest.get(frame.len()..)?;
            Some((frame, frame.body(bytes)?))
        })
    }
}
