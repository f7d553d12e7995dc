//! Pure. How a coordinator moves keys to the slots of their hash tags: it takes them from their
//! servers, puts them where they belong, and then removes them where they were.

use bytes::Bytes;
use handoff::Epoch;
use ring::Point;
use serde::{Deserialize, Serialize};

/// `POST /migrate-tags`: one step with keys of the part of the ring that is moving.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagRequest {
    /// The epoch of the ring document by which they move; a server with another one refuses.
    pub ring_epoch: Epoch,
    /// What to do.
    pub step: TagStep,
}

/// What to do with keys on their way to the slots of their hash tags.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TagStep {
    /// Tell those that are here, from this point on.
    Take {
        /// Where to begin.
        from: Point,
    },
    /// Keep these, which have their place here.
    Put(Vec<TaggedRecord>),
    /// Remove these, which are kept elsewhere by now. Their content does not matter.
    Remove(Vec<TaggedRecord>),
}

/// The answer, once it is on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagAnswer {
    /// What was found.
    pub records: Vec<TaggedRecord>,
    /// Where to go on; `None` where that was all.
    pub next: Option<Point>,
}

/// A key with a hash tag, and what it holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaggedRecord {
    /// Where it goes, which also tells its database.
    pub point: Point,
    /// The client's key.
    #[serde(with = "text")]
    pub key: Bytes,
    /// Its content in the form of servers.
    #[serde(with = "text")]
    pub content: Bytes,
}

/// Bytes as Base64.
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
