//! Pure. Raft consensus among the replicas of one shard. The leader serves the shard's requests.
//! Every write that it acknowledges is on a quorum, so another replica can take over.
//!
//! raft-rs implements elections and log replication (docs/adr/0015-raft-library.md). This crate
//! adds the storage contract, leader leases and the replacement of lost replicas
//! (docs/adr/0016-leases-and-replica-identity.md).
//!
//! `planted::is` enables a deliberate bug in test builds. Otherwise it is a constant `false`.

mod cooldown;
mod discard;
mod followers;
mod fsync_latency;
mod guard;
mod holdoff;
mod id;
mod leadership;
mod lease;
mod log;
mod members;
mod message;
mod pacing;
mod proposals;
mod replica;
mod timeout_margin;
mod timing;
mod vote_guard;

#[cfg(test)]
mod tests;

pub use cooldown::{Cooldown, GrayTransfer};
pub use discard::{Witness, confirms_discard};
pub use followers::Follower;
pub use fsync_latency::FsyncLatency;
pub use guard::LogFault;
pub use id::{ReplicaId, replica_id};
pub use leadership::{
    Degradation, Fitness, HealthIssue, HealthMetrics, TransferPolicy, TransferReason,
    may_discard_data, transfer_target,
};
pub use log::{Log, Write};
pub use message::{
    MessageError, decode as decode_message, decode_members, encode as encode_message,
    encode_members, encode_start as encode_message_start,
};
pub use proposals::Proposals;
pub use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Message, MessageType, Snapshot};
pub use raft::{
    Error as RaftError, GetEntriesContext, RaftState, Result as RaftResult, Storage, StorageError,
};
pub use replica::{PendingWrite, Proposal, Replica, StartError};
pub use timing::{LeaseDuration, TICK, keepalive_time};
pub use vote_guard::{LastEntry, VoteGuard};
