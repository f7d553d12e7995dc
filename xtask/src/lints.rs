//! Shell. The stages that check source files without running them.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::ensure;
use serde_json::Value;
use stages::processes::output_of;
use stages::{Build, Options, Report, cargo, conda, packages, release, root};

use crate::{book, compatibility, tidy};

const DENY_WARNINGS: [&str; 3] = ["--", "-D", "warnings"];
const SIMULATION_MANIFEST: &str = "--manifest-path=testing/simulation/Cargo.toml";

/// Checks the formatting and the repository's own rules.
pub(crate) fn format(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let workspaces = [("rustfmt", "--all"), ("rustfmt of the simulation", SIMULATION_MANIFEST)];
    let formatted = report.run_all(workspaces.map(|(name, selection)| {
        let mut rustfmt = cargo(options, "fmt");
        rustfmt.args([selection, "--check"]);
        (name, rustfmt)
    }));
    formatted.and(report.call("tidy", tidy::run))
}

/// Lints all Rust code. `--all-targets` omits the suites that `cargo test` does not select by
/// default, and makes Cargo ignore `--test`, so they need a command of their own.
pub(crate) fn clippy(report: &mut Report, options: Options) -> anyhow::Result<()> {
    if options.lints_while_building() {
        return report.call("warnings of the test builds", || require_no_warnings(options));
    }
    report.run_all(["--all-targets", "--test=*"].map(|targets| {
        let mut clippy = cargo_clippy(options);
        clippy.args(["--workspace", "--keep-going", targets]).args(DENY_WARNINGS);
        (targets, clippy)
    }))
}

/// Reads the warnings that Cargo has saved from the builds of the tests. Denying warnings in those
/// builds instead would keep every test from running.
fn require_no_warnings(options: Options) -> anyhow::Result<()> {
    let mut warnings = BTreeSet::new();
    for targets in ["--tests", "--test=*"] {
        let mut build = Build::Test.tests(options, &["--no-run", "--message-format=json", targets]);
        warnings.extend(output_of(build.current_dir(root()))?.lines().filter_map(diagnostic));
    }
    warnings.iter().for_each(|warning| println!("{warning}"));
    ensure!(
        warnings.is_empty(),
        "{} warnings; see `cargo xtask test --only clippy`",
        warnings.len()
    );
    Ok(())
}

/// Returns the text of a compiler's message, given a line of Cargo's JSON output.
fn diagnostic(line: &str) -> Option<String> {
    let event: Value = line.parse().ok()?;
    event["message"]["rendered"].as_str().map(str::to_owned)
}

/// Lints the build of the README's first command. CI tests a build with `kubernetes` instead.
pub(crate) fn minimal_build(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let minimal = ["-p", "ringkv", "--no-default-features"];
    report.run("Clippy", cargo_clippy(options).args(minimal).args(DENY_WARNINGS))
}

/// Clippy has its own target directory, so that in the background it holds no lock that a test is
/// waiting for.
fn cargo_clippy(options: Options) -> Command {
    let mut clippy = cargo(options, "clippy");
    clippy.arg("--target-dir").arg(release::target_directory().join("clippy"));
    clippy
}

fn linters() -> conda::Environment {
    let packages = [
        "actionlint=1.7.12",
        "cargo-deny=0.19.0",
        "go-nocgo=1.26.3",
        "ruff=0.16.9",
        "shellcheck=0.11.0",
    ];
    conda::Environment::new("linters", &packages)
}

/// Checks or installs the prerequisites of [`others`].
pub(crate) fn prepare_others(options: Options) -> anyhow::Result<()> {
    linters().install(options.install)?;
    book::tools().install(options.install)?;
    packages::ensure_installed(&[("rubocop", "rubocop")], options.install)
}

/// Lints the dependencies, the workflows, the test applications and the manual.
/// Advisories appear without any change to the code, so the nightly workflow checks those.
pub(crate) fn others(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let mut deny = Command::new(linters().program("cargo-deny"));
    deny.args(["--locked", "check", "bans", "licenses", "sources"]);
    let mut workflows = Command::new(linters().program("actionlint"));
    workflows.arg("-shellcheck").arg(linters().program("shellcheck"));
    let mut applications = Command::new("sh");
    applications.arg(root().join("xtask/src/compatibility/lint_applications.sh"));
    applications.arg(linters().programs()).arg(compatibility::applications());
    let linted = report.run_all([
        ("dependencies", deny),
        ("workflows", workflows),
        ("applications", applications),
    ]);
    linted.and(report.call("book", || book::run(options)))
}
