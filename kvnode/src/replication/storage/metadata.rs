//! Shell. `copy.json`, which stores a replica's identity and its Raft hard state.

use consensus::ReplicaId;
use engine::{OpenError, Volume};
use serde::{Deserialize, Serialize};
use shell::rng::{OsRng, Rng as _};

use crate::config::ReplicaAssignment;

const FILE: &str = "copy.json";
const FORMAT: u32 = 1;

/// The contents of `copy.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReplicaMetadata {
    format: u32,
    #[serde(rename = "copy")]
    pub(super) replica: ReplicaId,
    #[serde(flatten)]
    pub(super) assignment: ReplicaAssignment,
    pub(super) content: Content,
    pub(super) term: u64,
    /// The replica voted for in `term`, or 0 for none.
    pub(super) vote: ReplicaId,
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
    #[serde(rename = "whole")]
    Initialized,
}

impl ReplicaAssignment {
    pub(crate) fn new_replica_id(&self) -> ReplicaId {
        consensus::replica_id(crc32fast::hash(self.host.as_bytes()), OsRng.next_u64() as u32)
    }
}

impl ReplicaMetadata {
    pub(super) const fn new(
        replica: ReplicaId,
        assignment: ReplicaAssignment,
        content: Content,
    ) -> Self {
        Self { format: FORMAT, replica, assignment, content, term: 1, vote: 0, committed: 0 }
    }

    /// Reads the file. Returns `None` if the directory does not hold a replica.
    pub(super) fn load(volume: &dyn Volume) -> Result<Option<Self>, OpenError> {
        let path = volume.path().join(FILE);
        let json = volume.read_file(FILE).map_err(|it| OpenError::from_io(&path, it))?;
        let Some(json) = json else { return Ok(None) };
        let read = serde_json::from_slice(&json).ok().filter(|_| ring::has_valid_checksum(&json));
        match read {
            Some(Self { format: FORMAT, .. }) => Ok(read),
            Some(Self { format: found, .. }) => {
                Err(OpenError::Newer { path, found, supported: FORMAT })
            }
            None => Err(OpenError::corrupt(path, "its content or checksum is invalid")),
        }
    }

    /// Deletes the file. The caller must sync the directory.
    pub(super) fn remove(volume: &dyn Volume) -> std::io::Result<()> {
        volume.remove_file(FILE)
    }

    /// Replaces the file atomically and durably.
    pub(super) fn store(&self, volume: &dyn Volume) -> std::io::Result<()> {
        volume.replace_file(
            FILE,
            ring::with_checksum(&serde_json::to_string_pretty(self)?).as_bytes(),
        )
    }
}
