//! Shell. The release build that the long tests run: static where it can be, so that one
//! build serves the tests on this machine and the images for Kubernetes. And the build that is
//! shipped, which takes longer, for measurements.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::{Options, Report, cargo, root};

/// The product, and the programs that test it. Always named together: from another selection of
/// packages other features of their dependencies follow, and cargo would build those once more.
pub const PACKAGES: [&str; 4] = ["-p", "ringkv", "-p", "e2e"];

/// The profile of what is shipped.
const SHIPPED: &str = "dist";

/// What is built statically besides what is asked for.
const FLAGS: &str = "-C target-feature=+crt-static";

/// Builds [`PACKAGES`].
pub fn build(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let mut build = cargo(options, "build");
    report.run("release build", release(build.args(PACKAGES).arg("--bins")))
}

/// The ringkv to measure: that which is given, or else the one that is shipped, built first.
pub fn given_or_built(program: Option<&Path>) -> anyhow::Result<PathBuf> {
    match program {
        Some(program) => {
            program.canonicalize().with_context(|| format!("--program {}", program.display()))
        }
        None => {
            let mut build = cargo(Options::default(), "build");
            statically(build.args(["--profile", SHIPPED, "-p", "ringkv", "--bins"]));
            Report::default().run("build as it is shipped", &mut build)?;
            Ok(program_of(SHIPPED, "ringkv"))
        }
    }
}

/// Adds the flags of a release build to a command of cargo.
pub fn release(command: &mut Command) -> &mut Command {
    // Symbols for whoever reads a panic; the rest would only make builds slow and images large.
    statically(command.arg("--release").env("CARGO_PROFILE_RELEASE_DEBUG", "false"))
}

fn statically(command: &mut Command) -> &mut Command {
    if let Some(target) = target() {
        let flags = env::var("RUSTFLAGS").unwrap_or_default();
        // With a target named, the flags are not those of build scripts and macros.
        command.args(["--target", &target]);
        command.env("RUSTFLAGS", format!("{flags} {FLAGS}"));
    }
    command
}

/// Where a release build puts a program.
pub fn program(name: &str) -> PathBuf {
    program_of("release", name)
}

fn program_of(profile: &str, name: &str) -> PathBuf {
    let mut path = target_directory();
    path.extend(target());
    path.join(profile).join(name)
}

/// Where cargo puts what it builds.
pub fn target_directory() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// The target by name, where programs are linked statically.
fn target() -> Option<String> {
    cfg!(all(target_os = "linux", target_env = "gnu"))
        .then(|| format!("{}-unknown-linux-gnu", env::consts::ARCH))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every dependency with its features, as cargo would build them for these packages.
    fn dependencies(selection: &[&str], edges: &str) -> Vec<String> {
        let mut tree = cargo(Options::default(), "tree");
        tree.args(["--locked", "--offline", "--prefix", "none", "--format", "{p} [{f}]"]);
        tree.args(["--edges", edges]).args(PACKAGES).args(selection).current_dir(root());
        let output = tree.output().expect("cargo tree");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8_lossy(&output.stdout);
        let lines = text.lines().filter(|line| !line.contains(" (/"));
        lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    }

    /// Its features are those of whatever derives code: with others, all of that is built anew.
    fn syn(selection: &[&str], edges: &str) -> Vec<String> {
        let mut found = dependencies(selection, edges);
        found.retain(|line| line.starts_with("syn ") || line.starts_with("serde "));
        found.sort_unstable();
        found.dedup();
        found
    }

    #[test]
    fn programs_and_their_tests_share_the_dependencies_that_are_built() {
        let programs = syn(&[], "normal,build");
        assert!(programs.len() >= 2, "{programs:?}");
        assert_eq!(programs, syn(&[], "normal,build,dev"));
        assert_eq!(programs, syn(&["-p", "hot-paths"], "normal,build"));
        assert_eq!(programs, syn(&["-p", "model"], "normal,build"));
    }
}
