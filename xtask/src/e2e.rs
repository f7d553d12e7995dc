//! Shell. `cargo xtask e2e`: the end-to-end tests on a Kubernetes, the one that KUBECONFIG names or
//! else the test cluster of this repository, which it starts and ends where none runs.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use cluster::Image;
use stages::processes::output_of;
use stages::{Build, Options, Report, cargo, release, root};

/// The image as the chart names it, so that the README's commands find it.
const IMAGE: &str = concat!("ghcr.io/ringkv/ringkv:", env!("CARGO_PKG_VERSION"));
/// The same under another name, to which a test rolls.
const NEXT_IMAGE: &str = concat!("ghcr.io/ringkv/ringkv:", env!("CARGO_PKG_VERSION"), "-next");
/// The load that tests put on a cluster.
const LOAD_IMAGE: &str = "localhost/ringkv-load:e2e";
/// What counts as released, from which a test upgrades.
const FIRST_COMMIT: &str = "dfd6aa0";
const FIRST_IMAGE: &str = "localhost/ringkv:first";
/// Among the words: tests of copies take their full size, one at a time.
const LONG: &str = "--long";
/// Where it is set, nothing is skipped for want of a Kubernetes.
const REQUIRED: &str = "RINGKV_REQUIRE_KUBERNETES";
/// So many scenarios run at a time.
const THREADS: &str = "--test-threads=3";
/// As in the Containerfile.
const USER: &str = "65532:65532";
/// The scenarios that continuous integration runs, by parts of their names.
const MAIN_SCENARIOS: [&str; 7] = [
    "the_readme_is_true",
    "three_five_two_four",
    "an_image_rolls",
    "charts_are_clean",
    "a_lost_volume_and_the_death_of_all_pods",
    "drains_and_updates",
    "machines_die",
];

/// Runs the tests whose names contain one of the words, or all of them, on the release build.
pub(crate) fn run(words: &[String]) -> anyhow::Result<()> {
    let mut report = Report::default();
    if !is_given() {
        cluster::can_run()?;
        release::build(&mut report, Options::full())?;
    }
    scenarios(report, Options::full(), words)
}

/// The part of a test run, on the build that is there.
pub(crate) fn stages(options: Options) -> anyhow::Result<()> {
    let words = if options.full { Vec::new() } else { MAIN_SCENARIOS.map(str::to_owned).into() };
    scenarios(Report::default(), options, &words)
}

fn scenarios(mut report: Report, options: Options, words: &[String]) -> anyhow::Result<()> {
    if is_given() {
        tests(&mut report, options, words, |_| ())?;
    } else {
        on_test_cluster(&mut report, options, words)?;
    }
    report.finish();
    Ok(())
}

/// Whether there is a cluster, or one can be made. Says so if not, and fails if one is required.
pub(crate) fn can_run() -> anyhow::Result<bool> {
    if !is_given()
        && let Err(reason) = cluster::can_run()
    {
        ensure!(env::var_os(REQUIRED).is_none(), "{REQUIRED} is set, but {reason}");
        println!("\nskipped: the tests on Kubernetes; KUBECONFIG is not set, and {reason}");
        return Ok(false);
    }
    Ok(true)
}

/// Whether somebody else has a cluster ready, with the images on it.
fn is_given() -> bool {
    env::var_os("KUBECONFIG").is_some_and(|value| !value.is_empty())
}

fn on_test_cluster(report: &mut Report, options: Options, words: &[String]) -> anyhow::Result<()> {
    let mut archives = Vec::new();
    report.call("images", || {
        archives = pack(options.build())?;
        if words.iter().any(|word| word == LONG) {
            archives.push(pack_first_release()?);
        }
        Ok(())
    })?;
    let directory = root().join("target/cluster");
    let ran_before = cluster::runs(&directory);
    report.call("test cluster", || cluster::run(&["up".to_owned()]))?;
    let result = report
        .call("load the images", || load(&archives))
        .and_then(|()| tests(report, options, words, |command| use_cluster(command, &directory)));
    if ran_before {
        println!("\nthe test cluster was there before, and goes on");
        return result;
    }
    result.and(report.call("end of the test cluster", || cluster::run(&["down".to_owned()])))
}

fn load(archives: &[PathBuf]) -> anyhow::Result<()> {
    let archives = archives.iter().map(|archive| archive.display().to_string());
    cluster::run(&std::iter::once("load-image".to_owned()).chain(archives).collect::<Vec<_>>())
}

/// Packs the images; their archives.
fn pack(build: Build) -> anyhow::Result<Vec<PathBuf>> {
    let directory = root().join("target/images");
    std::fs::create_dir_all(&directory)
        .with_context(|| format!("cannot make {}", directory.display()))?;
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

fn first_release() -> PathBuf {
    root().join("target/first-release")
}

/// Builds it, without optimization; the archive of its image.
fn pack_first_release() -> anyhow::Result<PathBuf> {
    let (sources, target) = (first_release(), format!("{}-unknown-linux-gnu", env::consts::ARCH));
    let archive = sources.with_extension("tar");
    std::fs::create_dir_all(&sources)?;
    let mut git = Command::new("git");
    output_of(git.args(["archive", FIRST_COMMIT, "--output"]).arg(&archive).current_dir(root()))?;
    output_of(Command::new("tar").arg("-xf").arg(&archive).current_dir(&sources))?;
    let mut build = cargo(Options::default(), "build");
    build.args(["--locked", "-p", "ringkv", "--target-dir=target", "--target", &target]);
    build.env("RUSTFLAGS", "-C target-feature=+crt-static").env("CARGO_PROFILE_DEV_DEBUG", "0");
    output_of(build.env("CARGO_INCREMENTAL", "0").current_dir(&sources))?;
    let program = &sources.join(format!("target/{target}/debug/ringkv"));
    Image { program, file: "ringkv", user: USER }.pack(&[FIRST_IMAGE], &archive)?;
    Ok(archive)
}

fn use_cluster(command: &mut Command, directory: &Path) {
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
    words: &[String],
    environment: impl FnOnce(&mut Command),
) -> anyhow::Result<()> {
    let applications = root().join("target/applications");
    std::fs::create_dir_all(&applications)?;
    let script = root().join("testing/e2e/kubernetes/applications/build.sh");
    report.call("applications", || {
        output_of(Command::new("sh").arg(script).current_dir(applications)).map(drop)
    })?;
    let (long, words): (Vec<_>, Vec<_>) = words.iter().partition(|word| *word == LONG);
    let mut command = options.build().tests(options, &["--test", "kubernetes"]);
    command.args(["--", "--nocapture", if long.is_empty() { THREADS } else { "--test-threads=1" }]);
    command.args(words).env(REQUIRED, "1");
    if !long.is_empty() {
        command.env("RINGKV_LONG", "1");
    }
    if !long.is_empty() && !is_given() {
        command.env("RINGKV_FIRST_IMAGE", FIRST_IMAGE);
        command.env("RINGKV_FIRST_CHART", first_release().join("charts/ringkv"));
    }
    if let Ok(xtask) = env::current_exe() {
        command.env("XTASK", xtask);
    }
    environment(&mut command);
    report.run("tests on Kubernetes", &mut command)
}
