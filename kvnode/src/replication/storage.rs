//! Shell. A replica's storage: the Raft log and state, and the engine that the leader's shard uses.
//!
//! The engine's WAL serves as the Raft log. A group is bootstrapped from an unreplicated store; the
//! other replicas start empty and receive a snapshot from the leader.

mod audit;
mod catch_up;
mod directory;
mod disk;
mod earlier_log;
mod entries;
mod files;
mod fsync_meter;
mod leader;
mod metadata;
mod power_loss;
mod read_watch;
mod spans;
#[cfg(test)]
mod tests;

pub(crate) use audit::Digest;
pub(crate) use catch_up::LogRead;
pub(crate) use directory::{DirectoryKind, discard as discard_replica, inspect};
pub(crate) use disk::ReplicaStorage;
pub(crate) use files::SnapshotFiles;
pub(crate) use leader::{Proposal, ReplicatedEngine};
