//! Pure. The JSON requests and responses of a shard's admin API, served under `/admin/v1`.
//!
//! Every change is wrapped in a [`Request`], which carries the coordinator's term and the
//! incarnation of the volume that it is meant for.

mod archive;
mod host;
mod leader_change;
mod profile;
mod replica;
mod snapshot;
mod tag_migration;

use std::collections::BTreeMap;

pub use archive::*;
use capacity::Volumes;
pub use handoff::Given;
use handoff::{
    ClusterId, Decisions, Epoch, Handoff, HandoffId, HandoffTerms, Incarnation, RequestHeader,
    Shard, Side, SourceState, TargetState,
};
pub use host::{
    DesiredMembership, HostAddresses, HostCommand, HostOperation, HostState, HostedReplica,
    PortRequest, ReplicaPorts,
};
pub use leader_change::{LeaderChange, LeaderChangeCause};
pub use profile::{MAX_LISTED_SLOTS, MAX_PROFILE_WAIT, Profile, Weights};
pub use replica::{ExitedLeader, Membership, ReplicaState, SyncState};
pub use ring::Count;
use ring::{ClusterVersion, NEWEST_FORMAT, PartialCount, RangeMap, RangeSet, RingDocument};
use serde::{Deserialize, Serialize};
pub use snapshot::*;
pub use tag_migration::{TagRequest, TagResponse, TagStep, TaggedRecord};

use crate::delta::Polled;
use crate::statistics::{EvictionUsage, Usage};

/// The response to `GET /state`: everything that the planner needs to know about a shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ShardState {
    /// The cluster that the volume belongs to.
    pub cluster: ClusterId,
    /// The shard's name and incarnation.
    #[serde(rename = "server")]
    pub shard: Shard,
    /// The highest coordinator term seen.
    pub term: u64,
    /// The epoch of the persisted ring document; 0 if there is none yet.
    pub ring_epoch: Epoch,
    /// The newest ring document format that the shard can read.
    #[serde(default = "first_ring_format")]
    pub ring_format: u32,
    /// The cluster version in the persisted ring document.
    #[serde(default, rename = "cluster_version")]
    pub version: ClusterVersion,
    /// Whether the shard may serve: it has recovered, and has itself read a ring document that
    /// admits it.
    pub admitted: bool,
    /// Why the shard is not admitted.
    pub admission_error: Option<String>,
    /// The most recent error reading stored data since the process started, with its remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_error: Option<String>,
    /// The ring epoch at which the shard retired.
    pub retired: Option<Epoch>,
    /// Whether the shard has accepted its one-time bootstrap grant.
    pub granted: bool,
    /// The ranges it owns, including frozen ones, with the epoch at which it acquired each.
    pub owned: RangeMap<Epoch>,
    /// The ranges it has handed off, with epoch and target. Kept until a later epoch replaces them.
    pub given: RangeMap<Given>,
    /// The fenced ranges, each with the lowest epoch at which the shard may still acquire it.
    pub fences: RangeMap<Epoch>,
    /// The highest epoch in any of its persisted state.
    pub highest_epoch: Epoch,
    /// All unfinished handoffs and the most recently finished ones.
    pub handoffs: Vec<HandoffStatus>,
    /// Free bytes on the volume, excluding the reserve.
    pub disk_free_bytes: u64,
    /// Whether it is replicated, and so shares its volume with followers of other shards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replicated: bool,
    /// Its host's disk and memory usage, which older releases do not report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<Usage>,
    /// The volumes that have its replicas or are about to, which older releases do not report.
    #[serde(default, skip_serializing_if = "Volumes::is_empty")]
    pub volumes: Volumes,
    /// Whether it has an eviction limit, which older releases do not report.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub evicts: bool,
    /// The state of its eviction, once it has scanned all ranges that it now owns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub eviction: Option<EvictionUsage>,
    /// The peer addresses it last received, by shard name.
    pub peers: BTreeMap<String, String>,
    /// The handoff rate limit it last received.
    pub max_bytes_per_second: Option<u64>,
    /// Whether a backup or export is reading from a snapshot, which would end with the process.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_open_snapshot: bool,
}

impl Polled for ShardState {
    const VOLATILE: &[&str] = &["disk_free_bytes", "usage", "volumes", "eviction"];
}

/// The default for older shards that do not report a format.
const fn first_ring_format() -> u32 {
    1
}

impl ShardState {
    /// Builds the state from persisted decisions. Live progress, peers and disk space are left
    /// empty.
    pub fn of(decisions: &Decisions, admitted: bool) -> Self {
        let mut handoffs: Vec<_> = decisions.handoffs().iter().collect();
        handoffs.sort_by_key(|(_, handoff)| handoff.order);
        Self {
            cluster: decisions.cluster(),
            shard: decisions.shard().clone(),
            term: decisions.term(),
            ring_epoch: decisions.ring_epoch(),
            ring_format: NEWEST_FORMAT,
            version: decisions.ring().map(RingDocument::version).unwrap_or_default(),
            admitted,
            admission_error: None,
            read_error: None,
            retired: decisions.retired(),
            granted: decisions.granted(),
            owned: decisions.owned().clone(),
            given: decisions.given().clone(),
            fences: decisions.fences().clone(),
            highest_epoch: decisions.highest_epoch(),
            handoffs: handoffs.into_iter().map(|(id, one)| HandoffStatus::of(*id, one)).collect(),
            disk_free_bytes: 0,
            is_replicated: false,
            usage: None,
            volumes: Volumes::new(),
            evicts: false,
            eviction: None,
            peers: BTreeMap::new(),
            max_bytes_per_second: None,
            has_open_snapshot: false,
        }
    }
}

/// The status of a handoff as seen by one of its two shards.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HandoffStatus {
    /// The handoff's ID.
    pub id: HandoffId,
    /// Which side the reporting shard is on.
    pub role: Role,
    /// The shard on the other side.
    pub peer: Shard,
    /// The ranges being moved.
    #[serde(rename = "arcs")]
    pub ranges: RangeSet,
    /// The epoch at which the target will own the ranges.
    pub epoch: Epoch,
    /// The phase on this side.
    pub phase: Phase,
    /// Whether this shard knows that both sides are done, so the handoff no longer blocks others.
    pub finished: bool,
    /// Live keys moved. The target counts each key once, even if it was sent several times.
    pub keys_moved: u64,
    /// Estimate of the keys to move, counted by the source at the start.
    pub keys_total: u64,
    /// Bytes of keys and values moved.
    pub bytes_moved: u64,
    /// Estimate of the bytes to move.
    pub bytes_total: u64,
    /// The most recent error, unless it has been resolved.
    pub error: Option<String>,
}

/// A shard's side in a handoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Hands off the ranges.
    Source,
    /// Receives the ranges.
    Target,
}

impl HandoffStatus {
    /// Builds the status from a persisted handoff record, without live progress.
    pub fn of(id: HandoffId, handoff: &Handoff) -> Self {
        Self {
            id,
            role: if let Side::Source(_) = handoff.side { Role::Source } else { Role::Target },
            peer: handoff.peer.clone(),
            ranges: handoff.ranges.clone(),
            epoch: handoff.epoch,
            phase: handoff.side.into(),
            finished: handoff.side.is_finished(),
            keys_moved: handoff.moved.keys,
            keys_total: handoff.moved.keys,
            bytes_moved: handoff.moved.bytes,
            bytes_total: handoff.moved.bytes,
            error: None,
        }
    }
}

/// The phase of a handoff on one of its sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// Target: has accepted the handoff and is applying incoming records.
    Receiving,
    /// Source: is streaming records and still serves the ranges.
    Copying,
    /// Source: commands on the ranges are held until the target decides.
    Frozen,
    /// Target: owns the ranges.
    Owned,
    /// Source: knows that the target owns the ranges.
    Given,
    /// Source: has abandoned the handoff and keeps the ranges.
    Dropped,
    /// Target: will never take ownership through this handoff.
    Refused,
}

impl From<Side> for Phase {
    fn from(side: Side) -> Self {
        match side {
            Side::Source(SourceState::Copying) => Self::Copying,
            Side::Source(SourceState::Frozen) => Self::Frozen,
            Side::Source(SourceState::Given | SourceState::GivenSettled) => Self::Given,
            Side::Source(SourceState::Dropped | SourceState::DroppedSettled) => Self::Dropped,
            Side::Target(TargetState::Receiving) => Self::Receiving,
            Side::Target(TargetState::Owned | TargetState::OwnedSettled) => Self::Owned,
            Side::Target(TargetState::Refused | TargetState::Unknown) => Self::Refused,
        }
    }
}

/// The body of `POST /change`: a coordinator's request to one volume.
///
/// Addresses are reused, so a shard applies the change only if the incarnation matches its own and
/// it has not seen a higher term.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// The coordinator's term.
    pub term: u64,
    /// The incarnation that the coordinator observed when it planned the change.
    pub incarnation: Incarnation,
    /// The change to apply.
    pub change: Change,
}

impl Request {
    /// Returns the fields that determine whether the shard accepts the request.
    pub const fn header(&self) -> RequestHeader {
        RequestHeader { term: self.term, incarnation: self.incarnation }
    }
}

/// A change that a coordinator can request from a shard.
#[derive(Clone, Debug, PartialEq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Record the term and nothing else.
    Term,
    /// Persist this ring document. Rejected if its epoch is below the recorded one.
    Ring(RingDocument),
    /// Take ownership of these ranges, with no data. This happens once at epoch 1 (bootstrap), and
    /// later only after a data loss has been accepted. The epoch is then that of a
    /// [`Change::Fence`] that all live shards have recorded.
    Grant {
        /// The ranges to own.
        #[serde(rename = "arcs")]
        ranges: RangeSet,
        /// The epoch at which ownership starts.
        epoch: Epoch,
        /// The ring epoch that the grant is based on. It must match the shard's recorded one.
        ring_epoch: Epoch,
    },
    /// Refuse to acquire these ranges at any epoch below `epoch`. Allowed only if the shard owns no
    /// part of them.
    Fence {
        /// The ranges to fence.
        #[serde(rename = "arcs")]
        ranges: RangeSet,
        /// The lowest epoch that is still accepted.
        epoch: Epoch,
    },
    /// Become the target of a handoff (step 1 of the protocol).
    Receive {
        /// The handoff's ID.
        id: HandoffId,
        /// The source, the ranges, and the epoch at which this shard will own them.
        terms: HandoffTerms,
    },
    /// Become the source of a handoff that the target has accepted (step 2).
    Give {
        /// The handoff's ID.
        id: HandoffId,
        /// The target, the ranges, and the epoch at which the target will own them.
        terms: HandoffTerms,
    },
    /// Cancel a handoff. A source drops it if that is still possible, and otherwise asks the target
    /// to decide; if the target is marked dead, the source keeps the ranges. A target refuses the
    /// handoff, provided that the source is not known to have started it.
    Cancel {
        /// The handoff's ID.
        id: HandoffId,
    },
    /// Own no ranges from this ring epoch on (`RETIRED`). Rejected while the shard owns a range,
    /// has an unfinished handoff, or has not yet deleted the records that it handed off.
    Retire {
        /// The epoch of the committed ring that no longer includes this shard.
        ring_epoch: Epoch,
    },
    /// Update the other shards' addresses and the handoff rate limit.
    Peers(Peers),
}

impl Change {
    /// Returns the name used in logs.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Term => "term",
            Self::Ring(_) => "ring",
            Self::Grant { .. } => "grant",
            Self::Fence { .. } => "fence",
            Self::Receive { .. } => "receive",
            Self::Give { .. } => "give",
            Self::Cancel { .. } => "cancel",
            Self::Retire { .. } => "retire",
            Self::Peers(_) => "peers",
        }
    }
}

/// The addresses and the rate limit that a shard uses for handoffs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Peers {
    /// Peer address (`host:port`) by shard name.
    pub addresses: BTreeMap<String, String>,
    /// The rate limit across all of a source's handoffs, in bytes per second; `None` for no limit.
    pub max_bytes_per_second: Option<u64>,
}

/// The number of records sampled for an estimate, which makes it accurate to about 2%.
pub const SAMPLED_RECORDS: u64 = 2_000;

/// The body of `POST /count`, which counts the records stored in a set of ranges.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CountRequest {
    /// The ranges to count.
    #[serde(rename = "arcs")]
    pub ranges: RangeSet,
    /// Stop after about this many records, to bound the response time. `None` counts all records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records_max: Option<u64>,
}

/// The response to `POST /count`, which may cover only part of the requested ranges.
pub type CountResponse = PartialCount;

/// The empty response to an accepted change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {}

/// The body of a 4xx or 5xx response, sent as `application/problem+json` (RFC 9457).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{title}: {detail}")]
pub struct Problem {
    /// The HTTP status.
    pub status: u16,
    /// A short name for the kind of error. Clients may match it, so it is never reworded.
    pub title: String,
    /// What happened and how to resolve it.
    pub detail: String,
}

impl Problem {
    /// The title for a request that the user's role does not allow.
    pub const PERMISSION_DENIED: &str = "permission denied";

    /// Creates a problem with the given HTTP status.
    pub fn new(status: u16, title: &str, detail: impl Into<String>) -> Self {
        Self { status, title: title.to_owned(), detail: detail.into() }
    }
}

/// The addresses of one shard, each as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardAddresses {
    /// The RESP address, for data commands.
    pub resp: String,
    /// The HTTP address, for health checks, metrics and the admin API.
    pub http: String,
    /// The address for handoff streams.
    pub peer: String,
}

/// The committed ring document and the shards' addresses, which routers need for routing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RingMembership {
    /// Increases with each change, and resets when the publisher restarts.
    pub generation: u64,
    /// The committed ring document.
    pub document: RingDocument,
    /// Addresses by shard name, for members and for leaving shards that still own ranges.
    #[serde(rename = "servers")]
    pub shards: BTreeMap<String, ShardAddresses>,
    /// The highest Raft term that a replica of each shard's newest group has reported, if the
    /// publisher is a router that polls the hosts itself. It may be unable to reach that leader.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub terms: BTreeMap<String, u64>,
}

impl RingMembership {
    /// A membership without terms.
    #[must_use]
    pub const fn new(
        generation: u64,
        document: RingDocument,
        shards: BTreeMap<String, ShardAddresses>,
    ) -> Self {
        Self { generation, document, shards, terms: BTreeMap::new() }
    }
}

impl Polled for RingMembership {
    const VOLATILE: &[&str] = &[];
}

#[cfg(test)]
mod tests;
