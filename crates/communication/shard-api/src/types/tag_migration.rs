//! Pure. The requests with which a coordinator migrates keys to the slots of their hash tags. It
//! reads the keys from their old shards, writes them to their new ones, then deletes the originals.
//! It also probes for keys before it changes the placement of a database.

use bytes::Bytes;
use handoff::Epoch;
use ring::{DatabaseSet, Point};
use serde::{Deserialize, Serialize};

/// The body of `POST /migrate-tags`: one step for the part of the ring that is being migrated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagRequest {
    /// The ring epoch of the migration. A shard with a different ring epoch rejects the request.
    pub ring_epoch: Epoch,
    /// The step to perform.
    pub step: TagStep,
}

/// One step of a hash tag migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TagStep {
    /// Return a batch of the records that must migrate from this shard.
    Take {
        /// The point at which to start scanning.
        from: Point,
    },
    /// Store these records, which now belong to this shard.
    Put(Vec<TaggedRecord>),
    /// Delete these records, which have been stored at their new location. Contents are ignored.
    Remove(Vec<TaggedRecord>),
    /// Examine a batch of records for keys of these databases. Needs no migration in progress.
    Probe {
        /// The databases whose colocation is about to change.
        databases: DatabaseSet,
        /// The point at which to start scanning.
        from: Point,
    },
}

/// The response to a [`TagRequest`], sent once its changes are durable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagResponse {
    /// The records found.
    pub records: Vec<TaggedRecord>,
    /// The point to continue from; `None` if the scan is complete.
    pub next: Option<Point>,
    /// The probed databases that were found not to be empty.
    #[serde(default, skip_serializing_if = "DatabaseSet::is_empty")]
    pub occupied: DatabaseSet,
}

/// A key with a hash tag, and its stored value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaggedRecord {
    /// The key's new point, which also encodes its database.
    pub point: Point,
    /// The client's key.
    #[serde(with = "text")]
    pub key: Bytes,
    /// The record in the shards' internal encoding.
    #[serde(with = "text")]
    pub content: Bytes,
}

/// Serializes bytes as Base64.
mod text {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD as BASE64;
    use bytes::Bytes;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        let bytes = BASE64.decode(String::deserialize(from)?);
        bytes.map(Bytes::from).map_err(serde::de::Error::custom)
    }
}
