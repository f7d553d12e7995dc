//! Shell. The fully optimized builds, which are statically linked if possible. Releases and
//! benchmarks use the `dist` profile, and instruction counts the `release` profile.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::{Options, Report, cargo, root};

/// The Cargo profile of the shipped binary.
const DIST_PROFILE: &str = "dist";

/// Appended to `RUSTFLAGS` to link statically.
const FLAGS: &str = "-C target-feature=+crt-static";

/// Builds [`dist_program`].
pub(crate) fn build_dist(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let mut build = cargo(options, "build");
    link_statically(build.args(["--profile", DIST_PROFILE, "-p", "ringkv", "--bins"]));
    report.run("dist build", &mut build)
}

/// Returns the path of the shipped binary.
pub(crate) fn dist_program() -> PathBuf {
    program_of(DIST_PROFILE, "ringkv")
}

/// Returns the binary to benchmark: `program` if given, or else a fresh `dist` build.
pub fn given_or_built(program: Option<&Path>) -> anyhow::Result<PathBuf> {
    match program {
        Some(program) => {
            program.canonicalize().with_context(|| format!("--program {}", program.display()))
        }
        None => build_dist(&mut Report::default(), Options::default()).map(|()| dist_program()),
    }
}

/// Adds the flags of a release build to a Cargo command.
pub fn release(command: &mut Command) -> &mut Command {
    // Symbols are enough to read a panic. Debug info would slow builds.
    link_statically(command.arg("--release").env("CARGO_PROFILE_RELEASE_DEBUG", "false"))
}

fn link_statically(command: &mut Command) -> &mut Command {
    if let Some(target) = target() {
        let flags = env::var("RUSTFLAGS").unwrap_or_default();
        // With an explicit target, the flags do not apply to build scripts and proc macros.
        command.args(["--target", &target]);
        command.env("RUSTFLAGS", format!("{flags} {FLAGS}"));
    }
    command
}

/// Returns the path of a program in the release build.
pub fn program(name: &str) -> PathBuf {
    program_of("release", name)
}

fn program_of(profile: &str, name: &str) -> PathBuf {
    let mut path = target_directory();
    path.extend(target());
    path.join(profile).join(name)
}

/// Returns Cargo's target directory.
pub fn target_directory() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// The target triple, on platforms where programs are linked statically.
fn target() -> Option<String> {
    cfg!(all(target_os = "linux", target_env = "gnu"))
        .then(|| format!("{}-unknown-linux-gnu", env::consts::ARCH))
}
