//! Shell. The checkpoint of a simulated volume: one file with a position, all entries of the tables
//! and a checksum.

use std::io;

use bytes::Bytes;

use super::SimulatedVolume;
use super::lsm::Image;
use crate::{
    CheckpointChunk, CheckpointReader, Position, StagedCheckpoint, StoreError, decode_changes,
    encode_changes,
};

const FILE: &str = "image";
/// Even a tiny checkpoint has several chunks, so that faults can interrupt its transfer.
const N_CHUNKS: usize = 6;

pub(super) struct SimulatedCheckpoint {
    n_bytes: usize,
    unread: Bytes,
}

impl SimulatedCheckpoint {
    pub(super) fn of(image: &Image) -> Self {
        let mut file = image.position.encode().to_vec();
        encode_changes(&image.tables.puts().collect::<Vec<_>>(), &mut file);
        file.extend(crc32fast::hash(&file).to_be_bytes());
        Self { n_bytes: file.len(), unread: file.into() }
    }
}

impl CheckpointReader for SimulatedCheckpoint {
    fn n_bytes(&self) -> u64 {
        self.n_bytes as u64
    }

    fn next_chunk(&mut self) -> Result<Option<CheckpointChunk>, StoreError> {
        let n_bytes = self.n_bytes.div_ceil(N_CHUNKS).min(self.unread.len());
        let bytes = self.unread.split_to(n_bytes);
        Ok((n_bytes > 0).then(|| CheckpointChunk { path: FILE.to_owned(), bytes }))
    }
}

pub(super) struct SimulatedStaging {
    volume: SimulatedVolume,
    file: Vec<u8>,
    finished: Option<Image>,
}

impl SimulatedStaging {
    pub(super) const fn new(volume: SimulatedVolume) -> Self {
        Self { volume, file: Vec::new(), finished: None }
    }
}

impl StagedCheckpoint for SimulatedStaging {
    fn add(&mut self, chunk: CheckpointChunk) -> io::Result<()> {
        if chunk.path != FILE {
            return Err(io::Error::other("unexpected file name in checkpoint"));
        }
        self.file.extend_from_slice(&chunk.bytes);
        Ok(())
    }

    fn finish(&mut self) -> io::Result<()> {
        self.volume.wait_for_fsync();
        self.finished = Some(decode(&self.file).ok_or_else(incomplete)?);
        Ok(())
    }

    fn install(self: Box<Self>) -> io::Result<()> {
        let image = self.finished.ok_or_else(incomplete)?;
        self.volume.0.lock().directory.checkpoint = Some(image);
        self.volume.sync_directory();
        Ok(())
    }
}

fn decode(file: &[u8]) -> Option<Image> {
    let (contents, checksum) = file.split_last_chunk()?;
    if crc32fast::hash(contents) != u32::from_be_bytes(*checksum) {
        return None;
    }
    let (position, puts) = contents.split_first_chunk()?;
    let mut image = Image { position: Position::decode(*position), ..Image::default() };
    image.tables.apply(&decode_changes(Bytes::copy_from_slice(puts))?);
    Some(image)
}

fn incomplete() -> io::Error {
    io::Error::other("the checkpoint is incomplete")
}
