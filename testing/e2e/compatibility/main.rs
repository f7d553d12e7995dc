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

/// Returns the directory that `variable` names. If it is unset, reports the test as skipped.
fn directory_or_skip(variable: &str) -> Option<PathBuf> {
    let directory = env::var_os(variable).map(PathBuf::from);
    if directory.is_none() {
        stages::skips::record(format!("{variable} is not set; pass --install to `cargo xtask`"));
    }
    directory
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
