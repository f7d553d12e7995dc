//! Shell. A replica's storage: the Raft log and state, and the engine that the leader's shard uses.
//!
//! The engine's WAL serves as the Raft log. A group is bootstrapped from an unreplicated store; the
//! other replicas start empty and receive a snapshot from the leader.

mod audit;
mod directory;
mod disk;
mod entries;
mod files;
mod leader;
mod power_cut;
mod read_watch;
mod remembered;
#[cfg(test)]
mod tests;

pub(crate) use audit::Digest;
pub(crate) use directory::{Holds, discard as discard_copy, holds};
pub(crate) use disk::CopyDisk;
pub(crate) use files::CopyFiles;
pub(crate) use leader::{CopiedEngine, Proposal};
