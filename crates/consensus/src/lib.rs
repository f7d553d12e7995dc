//! Pure. Raft consensus among the replicas of one shard. The leader serves the shard's requests.
//! Every write that it acknowledges is on a quorum, so another replica can take over.
//!
//! raft-rs implements elections and log replication (docs/adr/0015-raft-library.md). This crate
//! adds the storage contract, leader leases and the replacement of lost replicas
//! (docs/adr/0016-leases-and-identity-of-copies.md).

mod amnesia;
mod followers;
mod guard;
mod id;
mod lease;
mod log;
mod members;
mod message;
mod pacing;
mod proposals;
mod server_copy;
mod succession;
mod timing;

#[cfg(test)]
mod tests;

pub use amnesia::{Amnesia, LastEntry};
pub use followers::Follower;
pub use guard::LogFault;
pub use id::{CopyId, copy_id};
pub use log::{Log, Write};
pub use message::{
    MessageError, decode as decode_message, decode_members, encode as encode_message,
    encode_members,
};
pub use proposals::Proposals;
pub use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Message, MessageType, Snapshot};
pub use raft::{
    Error as RaftError, GetEntriesContext, RaftState, Result as RaftResult, Storage, StorageError,
};
pub use server_copy::{Proposed, ServerCopy, StartError, Writing};
pub use succession::{Fitness, Resignation, Trouble, is_spare, resignation, successor};
pub use timing::TICK;
