//! Shell. The builds that tests run against. Cargo rebuilds a crate for each profile and feature
//! set, so all commands for one build select the same packages.

use std::path::PathBuf;
use std::process::Command;

use crate::{Options, cargo, cargo_with, conda, packages, release};

/// A build of the product and its test programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Build {
    /// The unit test build: the whole workspace, unoptimized, with the planted bugs compiled in.
    Test,
    /// The same test programs, with `ringkv` built in the `quick` profile. Under load and faults,
    /// an unoptimized binary misses its deadlines and holds spurious elections.
    Quick,
    /// Optimized and statically linked; see [`release`].
    Release,
}

impl Build {
    /// Returns the path of a program in this build.
    #[must_use]
    pub fn program(self, name: &str) -> PathBuf {
        match self {
            Self::Quick if name == "ringkv" => release::target_directory().join("quick/ringkv"),
            Self::Test | Self::Quick => release::target_directory().join("debug").join(name),
            Self::Release => release::program(name),
        }
    }

    /// Returns a `cargo test` command for the targets that `which` selects, which tests the
    /// `ringkv` of this build. The tests themselves always come from [`Self::Test`].
    #[must_use]
    pub fn tests(self, options: Options, which: &[&str]) -> Command {
        let mut command = cargo(options, "test");
        command.arg("--workspace").args(which).env("RINGKV_BIN", self.program("ringkv"));
        command
    }

    /// Like [`Self::tests`], but continues after a failure, and uses cargo-nextest if it is
    /// installed. The caller appends the targets, and may append `--` and filters.
    #[must_use]
    pub fn runner(self, options: Options) -> Command {
        let nextest = conda::nextest().program("cargo-nextest");
        if !packages::exists(&nextest.to_string_lossy()) {
            println!("without cargo-nextest, only the stage has a timeout, and not each test");
            return self.tests(options, &["--no-fail-fast"]);
        }
        let mut command = cargo_with(nextest, options, &["nextest", "run"]);
        command.arg("--workspace").env("RINGKV_BIN", self.program("ringkv"));
        command.args(options.full.then_some("--profile=full"));
        command
    }
}
