//! Pure. The copies of one server. One of them leads: it answers for the server, and the others
//! hold everything that it has acknowledged, so that each can go on in its place.
//!
//! The library `raft` decides who leads and what is committed (docs/adr/0015-raft-library.md). Here
//! is what it needs of a disk, when the leader may answer reads, and how a lost copy is replaced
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
