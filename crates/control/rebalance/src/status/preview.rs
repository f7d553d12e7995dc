//! Pure. The request for a preview of scaling or balancing, and the response.

use serde::{Deserialize, Serialize};

use super::OversizedSlot;

/// The query of `GET /plan`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "PreviewQuery")]
pub struct PreviewRequest {
    /// The number of shards after the change, or `None` for a balance of the present ones.
    pub shards: Option<usize>,
    /// Whether to extrapolate from a sample instead of counting every key that would move.
    pub estimate: bool,
}

#[derive(Deserialize)]
struct PreviewQuery {
    shards: Option<usize>,
    #[serde(default)]
    balance: bool,
    #[serde(default)]
    estimate: bool,
}

impl TryFrom<PreviewQuery> for PreviewRequest {
    type Error = &'static str;

    fn try_from(query: PreviewQuery) -> Result<Self, Self::Error> {
        let PreviewQuery { shards, balance, estimate } = query;
        match (shards, balance) {
            (None, false) => Err("missing field `shards`"),
            (Some(_), true) => Err("scaling includes a balance, so leave out `balance`"),
            _ => Ok(Self { shards, estimate }),
        }
    }
}

impl PreviewRequest {
    /// Describes the valid queries, for error messages.
    pub const USAGE: &str = "expected a number of shards, as in /plan?shards=5 or \
        /plan?shards=5&estimate=true, or else /plan?balance=true";
}

/// A dry run of scaling or balancing, as shown by `ringkv plan`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Preview {
    /// The current number of shards.
    pub from: usize,
    /// The number of shards after the change.
    pub to: usize,
    /// The shards that would join.
    pub joining: Vec<String>,
    /// The shards that would leave.
    pub leaving: Vec<String>,
    /// The moves that the change requires.
    pub moves: Vec<PreviewMove>,
    /// The total number of keys that would move.
    pub keys: u64,
    /// The total number of bytes that would move.
    pub bytes: u64,
    /// Whether the keys and bytes are extrapolated from a sample.
    #[serde(default)]
    pub estimated: bool,
    /// Whether some moves are missing, because their shards could not be asked.
    #[serde(rename = "partial", default)]
    pub is_partial: bool,
    /// The present and the joining shards. Empty if they cannot be measured.
    #[serde(default)]
    pub shards: Vec<PreviewShard>,
    /// The volumes of their hosts. Empty if they cannot be measured.
    #[serde(default)]
    pub volumes: Vec<PreviewVolume>,
    /// The drawbacks of the result, with their remedies.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The slots that would prevent a balance after the change.
    #[serde(default)]
    pub oversized_slots: Vec<OversizedSlot>,
    /// Why the change would be rejected or delayed. Empty if it would start immediately.
    pub refused: Vec<String>,
    /// On Kubernetes, the kubectl command that applies the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// The data that would move from one shard to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PreviewMove {
    /// The name of the source shard.
    pub source: String,
    /// The name of the target shard.
    pub target: String,
    /// The fraction of the ring that would move.
    #[serde(rename = "arc_share")]
    pub ring_share: f64,
    /// The number of keys.
    pub keys: u64,
    /// The size of those keys and their values, in bytes.
    pub bytes: u64,
}

/// The estimated size and load of one shard, before and after a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewShard {
    /// The shard's name.
    pub name: String,
    /// The bytes of its keys and values now.
    pub bytes_before: u64,
    /// Those bytes after the change.
    pub bytes_after: u64,
    /// Their compressed size now, which a balance evens out. Release 0.5.0 does not report it.
    pub stored_bytes_before: Option<u64>,
    /// That size after the change.
    pub stored_bytes_after: Option<u64>,
    /// Its rate of commands now. It is 0 if the cluster's load is too low to be considered.
    pub commands_per_second_before: u64,
    /// That rate after the change.
    pub commands_per_second_after: u64,
}

/// One volume now, and once a change is complete and its garbage has been collected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewVolume {
    /// The name of its host.
    pub host: String,
    /// Its size, without what other programs and hosts use.
    pub usable_bytes: u64,
    /// The number of its replicas now.
    pub replicas_before: usize,
    /// That number after the change.
    pub replicas_after: usize,
    /// The bytes of its data, reserves and room for compactions now.
    pub used_bytes_before: u64,
    /// Those bytes after the change.
    pub used_bytes_after: u64,
}
