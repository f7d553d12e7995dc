//! Shell. What tests, benchmarks and release checks share. Everything here blocks its thread.
//!
//! Where a function panics for the convenience of tests, a `try_` variant returns the error.

pub mod cgroup;
mod client;
#[cfg(feature = "profile")]
pub mod disk;
mod files;
#[cfg(feature = "profile")]
pub mod garage;
pub mod invariants;
mod local_cluster;
#[cfg(feature = "profile")]
pub mod network;
mod ports;
pub mod process;
#[cfg(feature = "profile")]
pub mod profile;
mod wait;

pub use client::{Client, connect, show};
pub use files::copy_directory;
pub use local_cluster::LocalCluster;
pub use ports::{free_address, free_port};
pub use resp::{Command, Value};
pub use wait::{Poll, TIMEOUT, poll, try_until, until};
