//! Shell. What others have written for Redis, against ringkv: see docs/testing.md.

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

/// Where it is set, nothing is skipped.
const REQUIRED: &str = "RINGKV_REQUIRE_FOREIGN";

/// The directory that a variable names. Says plainly that something is left out where it names
/// none, or fails where nothing may be.
fn skipped(variable: &str) -> anyhow::Result<Option<PathBuf>> {
    if let Some(directory) = env::var_os(variable) {
        return Ok(Some(PathBuf::from(directory)));
    }
    anyhow::ensure!(env::var_os(REQUIRED).is_none(), "{variable} is not set");
    println!("    skipped: {variable} is not set; `cargo xtask foreign` provides what it names");
    Ok(None)
}

/// Runs a test against the router of three servers.
fn against_router(test: impl AsyncFnOnce(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::nodes(3)).await?;
        test(&cluster.resp).await?;
        cluster.stop().await
    })
}

/// Runs a test against a server that has the ring for itself.
fn against_server(test: impl AsyncFnOnce(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(Options::nodes(1)).await?;
        test(&cluster.first_server().await?).await?;
        cluster.stop().await
    })
}
