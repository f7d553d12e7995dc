//! Shell. The end-to-end test harness. It starts and kills real clusters, drives them as clients
//! do, records every operation, and checks the history afterwards.
//!
//! The harness does not use the code under test to parse or check replies. It does use [`ring`]
//! to compute the expected owner of each key, [`rdb`] to read backups, and the product's types for
//! the shards' admin API.

pub mod archiver;
pub mod canonical;
pub mod cli;
pub mod clients;
pub mod cluster;
pub mod contents;
pub mod crash;
pub mod differential;
pub mod disk;
pub mod fault;
pub mod history;
pub mod http;
pub mod inventory;
pub mod key_groups;
pub mod load;
pub mod outage;
pub mod pipelines;
pub mod process;
pub mod redis_server;
pub mod releases;
pub mod resp;
pub mod rollout;
pub mod sequence;
pub mod shard;
pub mod soak;
pub mod status;
pub mod torture;
pub mod transcript;
pub mod transfers;
pub mod transport;
pub mod wait;

use std::future::Future;

use tokio::sync::Semaphore;

pub use judge::{append, client_error, operation, random, register};
pub use testkit::network;

/// Limits the scenarios that run at once. However many cores there are, they all share one disk.
static SCENARIOS: Semaphore = Semaphore::const_new(4);

/// Runs a scenario on a single-threaded runtime, inside a `LocalSet`.
///
/// # Errors
/// Returns the scenario's error.
pub fn scenario<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _permit = runtime.block_on(SCENARIOS.acquire())?;
    tokio::task::LocalSet::new().block_on(&runtime, future)
}

/// Like [`scenario`], for a load that an unoptimized `ringkv` cannot sustain. The test's name must
/// start with `load_test_`, by which `cargo xtask test` selects it for an optimized build.
///
/// # Errors
/// Returns the scenario's error.
pub fn load_test(future: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    if !cluster::is_optimized() {
        stages::skips::record("needs an optimized build; run `cargo xtask test --only load`");
        return Ok(());
    }
    scenario(future)
}
