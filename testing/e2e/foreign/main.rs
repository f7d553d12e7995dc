//! Shell. Runs third-party Redis test suites and applications against ringkv; see docs/testing.md.

mod applications;
mod differential;
mod expected;
mod redis_py;
mod redis_tcl;
mod scripts;

use std::env;
use std::path::PathBuf;

use e2e::cluster::{LocalCluster, Options};
use e2e::scenario;

/// If this environment variable is set, a test that would be skipped fails instead.
const REQUIRED: &str = "RINGKV_REQUIRE_FOREIGN";

/// Returns the directory that `variable` names. If it is unset, reports the test as skipped and
/// returns `None`, or fails if skipping is not allowed.
fn directory_or_skip(variable: &str) -> anyhow::Result<Option<PathBuf>> {
    if let Some(directory) = env::var_os(variable) {
        return Ok(Some(PathBuf::from(directory)));
    }
    anyhow::ensure!(env::var_os(REQUIRED).is_none(), "{variable} is not set");
    println!("    skipped: {variable} is not set; run `cargo xtask foreign`");
    Ok(None)
}

/// Runs a test against the router of a three-shard cluster.
fn against_router(test: impl AsyncFnOnce(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
    against_colocated(&[], test)
}

/// Like [`against_router`], with some databases colocated.
fn against_colocated(
    databases: &[u8],
    test: impl AsyncFnOnce(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let extra_args = databases.iter().map(|database| format!("--colocate-db={database}")).collect();
    scenario(async {
        let mut cluster = LocalCluster::start(Options { extra_args, ..Options::shards(3) }).await?;
        test(&cluster.resp).await?;
        cluster.stop().await
    })
}

/// Runs a test directly against a single shard that owns the whole ring.
fn against_shard(test: impl AsyncFnOnce(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(1)).await?;
        test(&cluster.first_shard().await?).await?;
        cluster.stop().await
    })
}
