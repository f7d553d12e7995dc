//! Shell. The builds that tests run against. Cargo rebuilds a crate for each profile and feature
//! set, so all commands for one build select the same packages.

use std::path::PathBuf;
use std::process::Command;

use clap::ValueEnum;

use crate::{Options, Report, cargo, cargo_with, conda, packages, release};

/// A build of the product and its test programs. Clusters run optimized ones, because under load
/// and faults, an unoptimized binary misses its deadlines and holds spurious elections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Build {
    /// The unit test build: the whole workspace, unoptimized, with the planted bugs compiled in.
    #[value(skip)]
    Test,
    /// The quick profile without optional features, which the README's first command builds.
    #[default]
    Minimal,
    /// The quick profile with the operator.
    Kubernetes,
    /// The quick profile with all features. The programs that inject faults are optimized too.
    Complete,
    /// The static binary that is shipped, with the test programs of `complete`.
    Dist,
}

impl Build {
    /// Compiles `ringkv`, and the test programs that do not come from [`Self::Test`].
    ///
    /// # Errors
    /// Fails if Cargo does.
    pub fn compile(self, report: &mut Report, options: Options) -> anyhow::Result<()> {
        let flags: &[&str] = match self {
            Self::Test => &[],
            Self::Minimal => &["--profile=quick", "--no-default-features"],
            Self::Kubernetes => {
                &["--profile=quick", "--no-default-features", "--features=kubernetes"]
            }
            Self::Complete | Self::Dist => &["--profile=quick", "-p", "e2e", "--bins"],
        };
        report.run("build", cargo(options, "build").args(["-p", "ringkv"]).args(flags))?;
        if self == Self::Dist {
            release::build_dist(report, options)?;
        }
        Ok(())
    }

    /// Returns the path of a program in this build.
    #[must_use]
    pub fn program(self, name: &str) -> PathBuf {
        let profile = match (self, name) {
            (Self::Dist, "ringkv") => return release::dist_program(),
            (Self::Minimal | Self::Kubernetes, "ringkv") | (Self::Complete | Self::Dist, _) => {
                "quick"
            }
            (Self::Test | Self::Minimal | Self::Kubernetes, _) => "debug",
        };
        release::target_directory().join(profile).join(name)
    }

    /// Returns a `cargo test` command for the targets that `which` selects, which tests the
    /// `ringkv` of this build. The tests themselves always come from [`Self::Test`].
    #[must_use]
    pub fn tests(self, options: Options, which: &[&str]) -> Command {
        let mut command = cargo(options, "test");
        self.select_tests(&mut command, options).args(which);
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
        self.select_tests(&mut command, options).args(options.full.then_some("--profile=full"));
        command
    }

    fn select_tests(self, command: &mut Command, options: Options) -> &mut Command {
        if options.lints_while_building() {
            command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
        }
        command.arg("--workspace").env("RINGKV_BIN", self.program("ringkv"))
    }
}
