//! Test support: complete shards that run in this process on loopback.

pub(crate) mod certificates;
pub(crate) mod client;
pub(crate) mod cluster;
mod legacy_directory;
