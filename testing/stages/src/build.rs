//! Shell. The builds that tests run. Cargo builds a crate again for each profile and for each
//! set of features, so every command for a build selects the same packages.

use std::path::PathBuf;
use std::process::Command;

use crate::{Options, cargo, release};

/// A build of the product and of the programs that test it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Build {
    /// That of the unit tests: the whole workspace, not optimized, with the planted bugs.
    Test,
    /// The same test programs, and a `ringkv` of the profile `quick`. Under load and faults an
    /// unoptimized one misses its own deadlines, and holds elections that no fault explains.
    Quick,
    /// Optimized and static; see [`release`].
    Release,
}

impl Build {
    /// Where this build puts a program.
    #[must_use]
    pub fn program(self, name: &str) -> PathBuf {
        match self {
            Self::Quick if name == "ringkv" => release::target_directory().join("quick/ringkv"),
            Self::Test | Self::Quick => release::target_directory().join("debug").join(name),
            Self::Release => release::program(name),
        }
    }

    /// `cargo test` for the targets that `which` selects; arguments for the tests may follow.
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
