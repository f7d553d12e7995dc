//! Shell. Builds the earlier releases from which scenarios upgrade.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;
use cluster::Image;
use stages::processes::output_of;
use stages::{Options, cargo, root};

use super::images::USER;

pub(super) const RELEASES: [Release; 2] = [
    Release {
        name: "first",
        commit: "dfd6aa0",
        scenario: "replication::maintenance::the_first_release_is_upgraded_and_replicated",
        needs_long: true,
    },
    Release {
        name: "previous",
        commit: "6987668",
        scenario: "replication::maintenance::the_previous_release_is_upgraded_with_three_replicas",
        needs_long: false,
    },
];

/// An earlier release, built from the history of this repository.
pub(super) struct Release {
    /// The image tag. Also part of the names of the release's environment variables.
    pub(super) name: &'static str,
    commit: &'static str,
    /// The test that upgrades from this release, as a path within the `scenarios` module.
    pub(super) scenario: &'static str,
    /// Whether only a run with `--long` upgrades from it.
    pub(super) needs_long: bool,
}

impl Release {
    /// Tells the scenarios where to find the image and the chart.
    pub(super) fn configure(&self, tests: &mut Command) {
        tests.env(self.variable("IMAGE"), self.image());
        tests.env(self.variable("CHART"), self.directory().join("charts/ringkv"));
    }

    fn variable(&self, suffix: &str) -> String {
        format!("RINGKV_{}_{suffix}", self.name.to_uppercase())
    }

    fn image(&self) -> String {
        format!("localhost/ringkv:{}", self.name)
    }

    /// The directory that caches the release's sources and binary.
    fn directory(&self) -> PathBuf {
        root().join("target/releases").join(self.commit)
    }

    /// Extracts the release's sources and builds its image. Returns the path of the image archive.
    pub(super) fn pack(&self) -> anyhow::Result<PathBuf> {
        let (sources, archive) = (self.directory(), self.directory().with_extension("tar"));
        std::fs::create_dir_all(&sources)?;
        let mut git = Command::new("git");
        git.args(["archive", self.commit, "--output"]).arg(&archive).current_dir(root());
        output_of(&mut git).context("the upgrade tests need the whole git history")?;
        output_of(Command::new("tar").arg("-xf").arg(&archive).current_dir(&sources))?;
        let program = &match env::var_os(self.variable("BIN")) {
            Some(given) => PathBuf::from(given),
            None => self.build()?,
        };
        Image { program, file: "ringkv", user: USER }.pack(&[&self.image()], &archive)?;
        Ok(archive)
    }

    /// Builds the release's binary unless it is cached, and returns its path.
    fn build(&self) -> anyhow::Result<PathBuf> {
        let (sources, program) = (self.directory(), self.directory().join("ringkv.bin"));
        if program.exists() {
            return Ok(program);
        }
        println!(
            "building {} once; set {} to use a prebuilt one",
            self.commit,
            self.variable("BIN")
        );
        let mut build = cargo(Options::default(), "build");
        build.args(["--locked", "-p", "ringkv", "--target-dir=target"]).current_dir(&sources);
        // Without any optimization, replicas miss their deadlines under load.
        build.env("CARGO_PROFILE_DEV_OPT_LEVEL", "1").env("CARGO_PROFILE_DEV_DEBUG", "0");
        // Compile at low priority, so as not to starve fault tests that may be running.
        output_of(build.env("CARGO_INCREMENTAL", "0").env("RUSTC_WRAPPER", "nice"))?;
        std::fs::rename(sources.join("target/debug/ringkv"), &program)?;
        std::fs::remove_dir_all(sources.join("target"))?;
        Ok(program)
    }
}
