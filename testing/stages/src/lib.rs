//! Shell. Building blocks for this repository's xtask commands: timed stages, builds, and Debian
//! and conda-forge packages.

mod build;
pub mod conda;
pub mod packages;
pub mod processes;
pub mod release;
mod report;
pub mod skips;

use std::path::{Path, PathBuf};
use std::process::Command;

pub use build::Build;
pub use report::{BackgroundStage, Report, log_tail};

/// Prefixes of the environment variables that Cargo sets for the package it runs.
const PACKAGE_VARIABLE_PREFIXES: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

/// Options of a test run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Run the lints instead of the end-to-end tests.
    pub quick: bool,
    /// Do not install system packages.
    pub no_install: bool,
    /// Run as in CI: with more stages and `--locked`, and fail instead of skipping tests.
    pub ci: bool,
    /// Run every test at full size, on the release build.
    pub full: bool,
}

impl Options {
    /// Parses the flags that follow the task's name.
    ///
    /// # Errors
    /// Fails on an unknown flag.
    pub fn parse(flags: &[String]) -> anyhow::Result<Self> {
        let mut options = Self::default();
        for flag in flags {
            match flag.as_str() {
                "--quick" => options.quick = true,
                "--no-install" => options.no_install = true,
                "--ci" => options.ci = true,
                "--full" => options.full = true,
                _ => {
                    anyhow::bail!("unknown flag {flag}; known: --quick, --ci, --full, --no-install")
                }
            }
        }
        Ok(options)
    }

    /// Returns the options for running a single suite at full size.
    #[must_use]
    pub fn full() -> Self {
        Self { full: true, ..Self::default() }
    }

    /// Returns the build for the load, fault and Kubernetes tests.
    #[must_use]
    pub const fn build(self) -> Build {
        if self.full { Build::Release } else { Build::Quick }
    }

    /// Reports that a stage is skipped.
    ///
    /// # Errors
    /// Fails in CI, where nothing may be skipped.
    pub fn skip(self, what: &str, why: &anyhow::Error) -> anyhow::Result<()> {
        anyhow::ensure!(!self.ci, "{what}: {why:#}");
        println!("\nskipped: {what}: {why:#}");
        Ok(())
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
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    command.arg(subcommand);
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
    if options.ci && subcommand != "fmt" {
        command.arg("--locked");
    }
    command
}
