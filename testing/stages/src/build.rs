//! Shell. The builds that tests run against. Cargo rebuilds a crate for each profile and feature
//! set, so all commands for one build select the same packages.

use std::path::PathBuf;
use std::process::Command;

use crate::{Options, cargo, release};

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

    /// Returns a `cargo test` command for the targets that `which` selects. The caller may append
    /// arguments for the tests.
    #[must_use]
    pub fn tests(self, options: Options, which: &[&str]) -> Command {
        let mut command = cargo(options, "test");
        match self {
            Self::Test | Self::Quick => command.arg("--workspace"),
            Self::Release => release::release(command.args(release::PACKAGES)),
        };
        command.args(which).env("RINGKV_BIN", self.program("ringkv"));
        command
    }
}
