//! Shell. The earlier releases that tests run.

use std::env;
use std::path::PathBuf;

use anyhow::Context as _;

/// A release whose binary `cargo xtask` provides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// The part of its environment variables after `RINGKV_`.
    pub name: &'static str,
    /// The cluster version of the clusters that it creates.
    pub version: &'static str,
}

/// The cluster version after an upgrade to this release is finalized.
pub const NEWEST_VERSION: &str = "0.6";

impl Release {
    /// The latest release, 0.5.0, to which a cluster can return.
    pub const PREVIOUS: Self = Self { name: "PREVIOUS", version: "0.5" };
    /// 0.4.0, whose clusters must be migrated.
    pub const OLDER: Self = Self { name: "OLDER", version: "0.4" };

    /// The path of its binary. Fails if the variable for that is not set.
    pub fn program(self) -> anyhow::Result<PathBuf> {
        let variable = format!("RINGKV_{}_BIN", self.name);
        env::var_os(&variable).map(PathBuf::from).context(format!("{variable} is not set"))
    }

    /// Whether an upgrade from it has a rollback window, whose end rules out a rollback.
    pub fn needs_finalization(self) -> bool {
        self.version != NEWEST_VERSION
    }

    /// The stage that a cluster reports after an upgrade from it, unless the version is pinned.
    pub fn stage_after_upgrade(self) -> &'static str {
        if self.needs_finalization() { "Open" } else { "Finalized" }
    }
}
