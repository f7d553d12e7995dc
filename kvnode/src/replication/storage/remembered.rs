//! Shell. `copy.json`, which stores a replica's identity and its Raft hard state.

use std::path::Path;

use consensus::CopyId;
use engine::OpenError;
use engine::durable_file::{if_there, replace, sync_dir};
use serde::{Deserialize, Serialize};
use shell::rng::{OsRng, Rng as _};

use crate::config::Seat;

const FILE: &str = "copy.json";
const FORMAT: u32 = 1;

/// The contents of `copy.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Remembered {
    format: u32,
    pub(super) copy: CopyId,
    #[serde(flatten)]
    pub(super) seat: Seat,
    pub(super) content: Content,
    pub(super) term: u64,
    /// The replica voted for in `term`, or 0 for none.
    pub(super) vote: CopyId,
    /// The membership changes up to this index are committed.
    pub(super) committed: u64,
}

/// Whether the replica's store holds valid data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Content {
    /// The store is not valid until the replica has received a snapshot.
    Empty,
    /// The store holds a prefix of the committed log.
    Whole,
}

impl Seat {
    pub(super) fn draw_id(&self) -> CopyId {
        consensus::copy_id(crc32fast::hash(self.host.as_bytes()), OsRng.next_u64() as u32)
    }
}

impl Remembered {
    pub(super) const fn new(copy: CopyId, seat: Seat, content: Content) -> Self {
        Self { format: FORMAT, copy, seat, content, term: 1, vote: 0, committed: 0 }
    }

    /// Reads the file. Returns `None` if the directory does not hold a replica.
    pub(super) fn load(dir: &Path) -> Result<Option<Self>, OpenError> {
        let path = dir.join(FILE);
        let json = if_there(std::fs::read(&path)).map_err(|it| OpenError::from_io(&path, it))?;
        let Some(json) = json else { return Ok(None) };
        let read = serde_json::from_slice(&json).ok().filter(|_| ring::is_whole(&json));
        match read {
            Some(Self { format: FORMAT, .. }) => Ok(read),
            Some(Self { format: found, .. }) => {
                Err(OpenError::Newer { path, found, supported: FORMAT })
            }
            None => Err(OpenError::damaged(path, "its content or checksum is invalid")),
        }
    }

    /// Deletes the file durably.
    pub(super) fn remove(dir: &Path) -> std::io::Result<()> {
        if_there(std::fs::remove_file(dir.join(FILE)))?;
        sync_dir(dir)
    }

    /// Replaces the file atomically and durably.
    pub(super) fn store(&self, dir: &Path) -> std::io::Result<()> {
        replace(&dir.join(FILE), ring::seal(&serde_json::to_string_pretty(self)?).as_bytes())
    }
}
