//! Shell. Building blocks for this repository's xtask commands: timed steps, builds, and Debian
//! and conda-forge packages.

mod build;
mod cleanup;
pub mod conda;
pub mod packages;
pub mod processes;
pub mod release;
mod report;
pub mod skips;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

pub use build::Build;
pub use cleanup::Cleanup;
pub use report::{Report, log_tail};

/// Prefixes of the environment variables that Cargo sets for the package it runs.
const PACKAGE_VARIABLE_PREFIXES: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

/// Options of a test run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Install missing programs.
    pub install: bool,
    /// Run as in CI: with `--locked`, and fail instead of skipping tests.
    pub ci: bool,
    /// Run every test at full size.
    pub full: bool,
    /// The build that the tests of whole clusters run.
    pub build: Build,
}

impl Options {
    /// Returns the options for running a single suite at full size.
    #[must_use]
    pub fn full() -> Self {
        Self { full: true, build: Build::Complete, ..Self::default() }
    }

    /// Whether Clippy compiles the tests. That saves CI a separate check of every crate, but Cargo
    /// shares no such build with a plain `cargo test`.
    #[must_use]
    pub const fn lints_while_building(self) -> bool {
        self.ci && !self.full
    }
}

/// Returns the root of the repository.
#[must_use]
pub fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).unwrap_or(package).to_path_buf()
}

/// Returns a Cargo command configured by `options`.
#[must_use]
pub fn cargo(options: Options, subcommand: &str) -> Command {
    cargo_with(std::env::var_os("CARGO").unwrap_or("cargo".into()), options, &[subcommand])
}

/// Like [`cargo`], for a program that takes Cargo's options.
fn cargo_with(program: impl AsRef<OsStr>, options: Options, subcommand: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(subcommand);
    // Do not pass on xtask's own package variables. Build scripts that track them would rerun, and
    // rebuild their dependents, whenever builds alternate between xtask and plain Cargo.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| PACKAGE_VARIABLE_PREFIXES.iter().any(|of| name.starts_with(of)))
        {
            command.env_remove(name);
        }
    }
    if options.ci && subcommand != ["fmt"] {
        command.arg("--locked");
    }
    command
}
