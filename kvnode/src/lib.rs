//! Shell. The storage process. It executes a shard's commands, tracks which ranges the shard owns,
//! hands ranges off to other shards, and replicates writes.
//!
//! The functions that lead to the control thread and its routes are generic or `#[inline]`, so that
//! their code is generated in the binary's crate (ADR 59).

mod admin;
mod app;
mod cache_space;
mod config;
#[cfg(feature = "testing")]
pub mod contents;
mod control;
mod counting;
mod databases;
mod encryption;
mod eviction;
mod eviction_scan;
mod executor;
#[cfg(feature = "testing")]
pub mod fuzzing;
mod garbage;
mod host;
#[cfg(feature = "testing")]
pub mod hot_paths;
mod maintenance;
mod memory;
mod metrics;
mod metrics_port;
mod ownership;
mod replication;
mod router_silence;
mod run_error;
mod server;
#[cfg(feature = "simulation")]
pub mod simulated;
mod snapshot;
mod store_work;
mod stride;
#[cfg(test)]
mod tests;
mod transfer;
mod unreplicated;
mod usage;
mod volume_meter;
#[cfg(not(feature = "simulation"))]
mod volumes;
#[cfg(feature = "simulation")]
pub mod volumes;

pub use app::Listeners;
pub use config::{Addresses, Config, MemoryOptions, ReplicaAssignment, ReplicaConfig};
pub use consensus::LeaseDuration;
pub use eviction::{DatabasePolicy, InvalidPolicy, Policies};
pub use host::{HostEntry, create_host_file, run_on_pool, store_directories};
pub use memory::ShardMemory;
pub use ownership::RingSource;
pub use replication::{bootstrap_group, discard_replica};
pub use run_error::RunError;
pub use shard_api::Access;
pub use store::{Durability, StoreConfig};
pub use transfer::{HandoffLimits, ScanPauses};

/// Runs a replica, an unreplicated shard or a host, depending on `config`. Blocks this thread until
/// a shutdown signal arrives. A replica exits the process instead of returning.
///
/// # Errors
/// Fails if startup fails or a component stops unexpectedly.
#[inline]
pub fn run(config: &Config) -> Result<(), RunError> {
    // A replica inherits its host's options, but the metrics port is the host's.
    if let (Some(address), None) = (config.metrics_address, &config.replication) {
        metrics_port::start(config, address)?;
    }
    match (&config.replication, &config.addresses.ring_source) {
        (Some(replication), _) => match replication::run(config, replication)? {},
        (None, RingSource::Coordinator(_)) if config.replica_logs.is_none() => {
            unreplicated::run(config)
        }
        (None, _) => host::run(config),
    }
}
