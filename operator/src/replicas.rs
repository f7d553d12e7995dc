//! Shell. Keeps the replicas of each shard on healthy volumes and on separate nodes.
//!
//! [`hosting`] talks to the storage pods, and [`infrastructure`] watches their nodes and volumes.
//! The other modules are pure, and decide from what those two have observed.

mod groups;
pub(crate) mod healing;
pub(crate) mod hosting;
pub(crate) mod infrastructure;
pub(crate) mod scheduling;
pub(crate) mod state;
mod trends;
