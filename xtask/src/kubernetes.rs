//! Shell. `cargo xtask e2e` runs the end-to-end tests on the Kubernetes cluster that KUBECONFIG
//! selects, or else on the repository's test cluster. It stops the test cluster only if it started
//! it.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use cluster::Image;
use stages::processes::output_of;
use stages::{Build, Options, Report, cargo, conda, packages, release, root};

use crate::filters;

/// The chart's default image name, so that the commands in the README work unchanged.
const IMAGE: &str = concat!("ghcr.io/ringkv/ringkv:", env!("CARGO_PKG_VERSION"));
/// The same image under another tag, for testing rolling updates.
const NEXT_IMAGE: &str = concat!("ghcr.io/ringkv/ringkv:", env!("CARGO_PKG_VERSION"), "-next");
/// The image of the load generator.
const LOAD_IMAGE: &str = "localhost/ringkv-load:e2e";
/// The releases from which scenarios upgrade.
const RELEASES: [Release; 2] = [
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
/// The cargo arguments that select the test program.
const SUITE: [&str; 2] = ["--test", "kubernetes"];
/// The argument that runs the replication tests at full size, one at a time.
const LONG_FLAG: &str = "--long";
/// If this variable is set, a missing Kubernetes cluster is an error instead of a reason to skip.
const REQUIRED_VARIABLE: &str = "RINGKV_REQUIRE_KUBERNETES";
const THREADS: &str = "--test-threads=3";
/// Must match the user in the Containerfile.
const USER: &str = "65532:65532";
/// Substrings of the names of the scenarios that CI runs.
const MAIN_SCENARIOS: [&str; 8] = [
    "the_readme_is_true",
    "three_five_two_four",
    "charts_are_clean",
    "monitoring::definitions",
    "a_lost_volume_and_the_death_of_all_pods",
    "drains_and_updates",
    "nodes_die",
    "tls_is_switched_on",
];

/// The test that runs Prometheus, as a path within the `scenarios` module.
const PROMETHEUS_SCENARIO: &str = "monitoring::scraping::prometheus_has_data_for_every_query";

/// An earlier release, built from the history of this repository.
struct Release {
    /// The image tag. Also part of the names of the release's environment variables.
    name: &'static str,
    commit: &'static str,
    /// The test that upgrades from this release, as a path within the `scenarios` module.
    scenario: &'static str,
    /// Whether only a run with [`LONG_FLAG`] upgrades from it.
    needs_long: bool,
}

/// Runs the tests on the release build. Arguments, if any, select tests by substring.
pub(crate) fn run(args: &[String], options: Options) -> anyhow::Result<()> {
    let mut report = Report::default();
    if !has_external_cluster() {
        cluster::can_run()?;
        release::build(&mut report, options)?;
    }
    scenarios(&mut report, options, args)
}

/// Runs the Kubernetes tests as part of the test suite, using the existing build.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let args = if options.full { Vec::new() } else { MAIN_SCENARIOS.map(str::to_owned).into() };
    scenarios(report, options, &args)
}

fn scenarios(report: &mut Report, options: Options, args: &[String]) -> anyhow::Result<()> {
    let mut names = Vec::from(RELEASES.map(|release| release.scenario));
    names.push(PROMETHEUS_SCENARIO);
    names.extend(args.iter().map(String::as_str).filter(|word| *word != LONG_FLAG));
    report.call("scenario names", || {
        filters::require_matches(options.build().tests(options, &SUITE), &names)
    })?;
    report.call("install promtool", || {
        packages::ensure_installed(&[("promtool", "prometheus")], options.install)
    })?;
    if has_external_cluster() {
        tests(report, options, args, |_| ())?;
    } else {
        on_test_cluster(report, options, args)?;
    }
    Ok(())
}

/// Checks that a cluster can be started.
pub(crate) fn prepare(_: Options) -> anyhow::Result<()> {
    cluster::can_run()
}

/// Whether the user supplied a cluster, which must already have the images.
fn has_external_cluster() -> bool {
    env::var_os("KUBECONFIG").is_some_and(|value| !value.is_empty())
}

fn on_test_cluster(report: &mut Report, options: Options, args: &[String]) -> anyhow::Result<()> {
    report.call("install Garage", || conda::test_servers().install(options.install))?;
    if is_selected(PROMETHEUS_SCENARIO, args) {
        report.call("install Prometheus", || conda::prometheus().install(options.install))?;
    }
    let mut archives = Vec::new();
    report.call("images", || {
        archives = pack(options.build())?;
        for release in releases(args) {
            archives.push(release.pack()?);
        }
        Ok(())
    })?;
    let directory = root().join("target/cluster");
    let was_running = cluster::is_running(&directory);
    let mut up = vec!["up".to_owned()];
    up.extend((!options.install).then(|| "--no-install".to_owned()));
    report.call("test cluster", || cluster::run(&up))?;
    let result = report.call("load the images", || load(&archives)).and_then(|()| {
        tests(report, options, args, |command| use_cluster(command, &directory, args))
    });
    if was_running {
        println!("\nthe test cluster was already running, so it stays up");
        return result;
    }
    result.and(report.call("stop the test cluster", || cluster::run(&["down".to_owned()])))
}

fn load(archives: &[PathBuf]) -> anyhow::Result<()> {
    let archives = archives.iter().map(|archive| archive.display().to_string());
    cluster::run(&std::iter::once("load-image".to_owned()).chain(archives).collect::<Vec<_>>())
}

/// Builds the images and returns the paths of their archives.
fn pack(build: Build) -> anyhow::Result<Vec<PathBuf>> {
    let directory = root().join("target/images");
    std::fs::create_dir_all(&directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    let images = [("ringkv", vec![IMAGE, NEXT_IMAGE]), ("ringkv-load", vec![LOAD_IMAGE])];
    let mut archives = Vec::new();
    for (program, names) in images {
        let archive = directory.join(format!("{program}.tar"));
        let image = Image { program: &build.program(program), file: program, user: USER };
        image.pack(&names, &archive)?;
        archives.push(archive);
    }
    Ok(archives)
}

/// The releases that the selected scenarios upgrade from.
fn releases(args: &[String]) -> impl Iterator<Item = Release> {
    let is_long = args.iter().any(|word| word == LONG_FLAG);
    RELEASES
        .into_iter()
        .filter(move |it| (is_long || !it.needs_long) && is_selected(it.scenario, args))
}

/// Whether the arguments select a test, given as a path within the `scenarios` module.
fn is_selected(scenario: &str, args: &[String]) -> bool {
    let test = format!("scenarios::{scenario}");
    let mut filters = args.iter().filter(|word| *word != LONG_FLAG).peekable();
    filters.peek().is_none() || filters.any(|word| test.contains(word))
}

impl Release {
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
    fn pack(&self) -> anyhow::Result<PathBuf> {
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

fn use_cluster(command: &mut Command, directory: &Path, args: &[String]) {
    for release in releases(args) {
        command.env(release.variable("IMAGE"), release.image());
        command.env(release.variable("CHART"), release.directory().join("charts/ringkv"));
    }
    command
        .env("KUBECONFIG", directory.join("kubeconfig"))
        .env("KUBECTL", directory.join("bin/kubectl"))
        .env("HELM", directory.join("bin/helm"))
        .env("RINGKV_IMAGE", IMAGE)
        .env("RINGKV_NEXT_IMAGE", NEXT_IMAGE)
        .env("RINGKV_LOAD_IMAGE", LOAD_IMAGE)
        .env("RINGKV_TEST_CLUSTER", "1");
}

fn tests(
    report: &mut Report,
    options: Options,
    args: &[String],
    environment: impl FnOnce(&mut Command),
) -> anyhow::Result<()> {
    let applications = root().join("target/applications");
    std::fs::create_dir_all(&applications)?;
    let script = root().join("testing/e2e/kubernetes/applications/build.sh");
    report.call("applications", || {
        output_of(Command::new("sh").arg(script).current_dir(applications)).map(drop)
    })?;
    let (long, args): (Vec<_>, Vec<_>) = args.iter().partition(|word| *word == LONG_FLAG);
    let mut command = options.build().tests(options, &SUITE);
    command.args(["--", "--nocapture", if long.is_empty() { THREADS } else { "--test-threads=1" }]);
    command.args(args).env(REQUIRED_VARIABLE, "1");
    if !long.is_empty() {
        command.env("RINGKV_LONG", "1");
    }
    if let Ok(xtask) = env::current_exe() {
        command.env("XTASK", xtask);
    }
    environment(&mut command);
    report.run("tests on Kubernetes", &mut command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_releases_of_selected_scenarios_are_built() {
        let needed = |line: &str| {
            let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            releases(&args).map(|release| release.name).collect::<Vec<_>>()
        };
        assert_eq!(needed(""), ["previous"]);
        assert_eq!(needed("drain upgraded"), ["previous"]);
        assert_eq!(needed("replication:: --long"), ["first", "previous"]);
        assert!(needed(&MAIN_SCENARIOS.join(" ")).is_empty());
    }
}
