//! Shell. Builds earlier releases from the history of this repository, for the upgrade tests.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;
use stages::processes::output_of;
use stages::{Options, Report, cargo, root};

/// 0.5.0, which runs beside this build during a rolling upgrade, and to which a cluster can return.
pub(crate) const PREVIOUS: Commit = Commit { hash: "ea1815a0", variable: "RINGKV_PREVIOUS_BIN" };
/// 0.4.0, whose clusters must be migrated.
pub(crate) const OLDER: Commit = Commit { hash: "99bafd25", variable: "RINGKV_OLDER_BIN" };

/// Rolls local clusters back to the previous release, using the existing build.
pub(crate) fn rollback_stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let mut tests = options.build.tests(options, &["--test", "rollback"]);
    tests.env(PREVIOUS.variable, PREVIOUS.extract_and_build()?);
    report.run("rollbacks", &mut tests)
}

/// The commit of an earlier release.
pub(crate) struct Commit {
    pub(crate) hash: &'static str,
    /// The environment variable that may name a prebuilt binary.
    pub(crate) variable: &'static str,
}

impl Commit {
    /// The directory that caches the release's sources and binary.
    pub(crate) fn directory(&self) -> PathBuf {
        root().join("target/releases").join(self.hash)
    }

    /// Extracts the release's sources, and returns the path of its binary.
    pub(crate) fn extract_and_build(&self) -> anyhow::Result<PathBuf> {
        let (sources, archive) = (self.directory(), self.directory().with_extension("tar"));
        std::fs::create_dir_all(&sources)?;
        let mut git = Command::new("git");
        git.args(["archive", self.hash, "--output"]).arg(&archive).current_dir(root());
        output_of(&mut git).context("the upgrade tests need the whole git history")?;
        output_of(Command::new("tar").arg("-xf").arg(&archive).current_dir(&sources))?;
        env::var_os(self.variable).map_or_else(|| self.build(), |given| Ok(given.into()))
    }

    /// Builds the release's binary unless it is cached, and returns its path.
    fn build(&self) -> anyhow::Result<PathBuf> {
        let (sources, program) = (self.directory(), self.directory().join("ringkv.bin"));
        if program.exists() {
            return Ok(program);
        }
        println!("building {} once; set {} to use a prebuilt one", self.hash, self.variable);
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
