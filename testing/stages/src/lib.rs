//! Shell. What the tasks of this repository are made of: stages, builds, and packages of Debian.

mod build;
pub mod packages;
pub mod processes;
pub mod release;
mod report;

use std::path::{Path, PathBuf};
use std::process::Command;

pub use build::Build;
pub use report::{Beside, Report, end_of_log};

/// How variables begin that cargo sets for a package that it runs.
const OF_PACKAGE: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

/// What to run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Run the lints instead of the end-to-end tests.
    pub quick: bool,
    /// Install no system package.
    pub no_install: bool,
    /// As in continuous integration: more stages, a locked lockfile, and no skipped test.
    pub ci: bool,
    /// Every test at its full size, on the release build.
    pub full: bool,
}

impl Options {
    /// Reads the flags after the task's name.
    ///
    /// # Errors
    /// There is no such flag.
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

    /// The options of a task that runs one suite by itself, at its full size.
    #[must_use]
    pub fn full() -> Self {
        Self { full: true, ..Self::default() }
    }

    /// The build for the tests under load, under faults and on Kubernetes.
    #[must_use]
    pub const fn build(self) -> Build {
        if self.full { Build::Release } else { Build::Quick }
    }

    /// Says that something is left out.
    ///
    /// # Errors
    /// In continuous integration nothing may be.
    pub fn skip(self, what: &str, why: &anyhow::Error) -> anyhow::Result<()> {
        anyhow::ensure!(!self.ci, "{what}: {why:#}");
        println!("\nskipped: {what}: {why:#}");
        Ok(())
    }
}

/// The root of the repository.
#[must_use]
pub fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).unwrap_or(package).to_path_buf()
}

/// A command of cargo, as the options want it.
#[must_use]
pub fn cargo(options: Options, subcommand: &str) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    command.arg(subcommand);
    // What cargo tells of this package; build scripts that ask for it would run again, and all that
    // depends on them, each time that a build is started in the other way.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| OF_PACKAGE.iter().any(|of| name.starts_with(of))) {
            command.env_remove(name);
        }
    }
    if options.ci && subcommand != "fmt" {
        command.arg("--locked");
    }
    command
}
