//! Shell. `cargo xtask release`: builds the files of a release for this machine's architecture.

mod check;

use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use clap::Parser;
use cluster::Image;
use serde_json::json;
use stages::processes::output_of;
use stages::{Options, Report, root};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The image that the charts use by default.
const IMAGE: &str = concat!("ghcr.io/ringkv/ringkv:", env!("CARGO_PKG_VERSION"));
/// Must match the user in the Containerfile.
const USER: &str = "65532:65532";
/// The names under which the binary is the kubectl plugin, and completes its arguments.
const PLUGIN_LINKS: [&str; 2] = ["kubectl-ringkv", "kubectl_complete-ringkv"];
const CHARTS: [&str; 2] = ["ringkv", "kvcluster"];
const CRD: &str = "kvclusters.ringkv.dev.yaml";
const CHECKSUMS: &str = "SHA256SUMS";

/// Build the release files: the static binary, the image, both charts, the CRD and their checksums
#[derive(Debug, Parser)]
pub(crate) struct Arguments {
    /// Directory of the release files [default: target/release-files]
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
    /// Package this ringkv binary instead of building one with the dist profile
    #[arg(long, value_name = "FILE", conflicts_with = "check")]
    program: Option<PathBuf>,
    /// Instead of building, run a cluster from each kind of installation, outside the checkout
    #[arg(long, value_name = "KINDS", num_args = 0.., value_delimiter = ',')]
    #[arg(default_missing_values = ["binary", "charts", "cargo-install"])]
    check: Vec<check::Installation>,
    /// Options for `cargo install`, such as --profile; a reused --target-dir keeps old libraries
    #[arg(last = true, requires = "check")]
    install_options: Vec<String>,
}

/// Builds the release files, or checks them.
pub(crate) fn run(arguments: Arguments, options: Options) -> anyhow::Result<()> {
    let Arguments { dir, program, check, install_options } = arguments;
    let dir = std::path::absolute(dir.unwrap_or_else(|| root().join("target/release-files")))?;
    if check.is_empty() {
        return build(&dir, program.as_deref());
    }
    if check.contains(&check::Installation::Charts) {
        cluster::prepare(options.install)?;
    }
    let mut report = Report::default();
    for installation in check {
        check::run(&mut report, installation, &dir, &install_options, options)?;
    }
    report.finish();
    Ok(())
}

fn build(dir: &Path, program: Option<&Path>) -> anyhow::Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    // Package the charts first, so that a missing Helm is noticed before the long build.
    let charts = CHARTS.map(|chart| root().join("charts").join(chart));
    let mut helm = Command::new(cluster::program("helm"));
    output_of(helm.arg("package").args(charts).arg("--destination").arg(dir))?;
    fs::copy(root().join("crds").join(CRD), dir.join(CRD)).context("cannot copy the CRD")?;

    let program = &stages::release::given_or_built(program)?;
    pack_image(program, &dir.join(image_archive()))?;
    let staging = tempfile::tempdir()?;
    let contents = staging.path().join(binary_directory());
    fs::create_dir(&contents)?;
    fs::copy(program, contents.join("ringkv"))?;
    for link in PLUGIN_LINKS {
        std::os::unix::fs::symlink("ringkv", contents.join(link))?;
    }
    for file in ["LICENSE", "NOTICE"] {
        fs::copy(root().join(file), contents.join(file))?;
    }
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--owner=0", "--group=0", "--file"]);
    output_of(tar.arg(dir.join(binary_archive())).arg(binary_directory()).current_dir(&staging))?;

    let mut sha256sum = Command::new("sha256sum");
    sha256sum.args([binary_archive(), image_archive()]).args(CHARTS.map(chart_archive)).arg(CRD);
    let checksums = output_of(sha256sum.current_dir(dir))?;
    fs::write(dir.join(CHECKSUMS), &checksums)?;
    print!("\nthe release files are in {}:\n{checksums}", dir.display());
    Ok(())
}

/// Packs the image that the Containerfile describes.
fn pack_image(program: &Path, archive: &Path) -> anyhow::Result<()> {
    const SECOND_NANOS: u64 = 1_000_000_000;
    let settings = json!({
        "Volumes": { "/ringkv-data": {} },
        "ExposedPorts": { "6379/tcp": {}, "5000/tcp": {} },
        "Healthcheck": {
            "Test": ["CMD", "/ringkv", "health"],
            "Interval": 5 * SECOND_NANOS,
            "Timeout": 15 * SECOND_NANOS,
            "StartPeriod": 60 * SECOND_NANOS,
        },
        "Cmd": ["local", "--bind=0.0.0.0"],
    });
    Image { program, file: "ringkv", user: USER }.pack_with(settings, &[IMAGE], archive)
}

/// The only top-level entry of [`binary_archive`].
fn binary_directory() -> String {
    format!("ringkv-{VERSION}-linux-{ARCH}")
}

fn binary_archive() -> String {
    format!("{}.tar.gz", binary_directory())
}

fn image_archive() -> String {
    format!("ringkv-{VERSION}-image-{ARCH}.tar")
}

/// The file name that `helm package` gives the chart.
fn chart_archive(chart: &str) -> String {
    format!("{chart}-{VERSION}.tgz")
}

#[cfg(test)]
mod tests {
    use super::check::Installation::{Binary, CargoInstall, Charts};
    use super::*;

    #[test]
    fn the_image_starts_as_the_containerfile_says_and_its_user_owns_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("program");
        fs::write(&program, "").unwrap();
        pack_image(&program, &dir.path().join("image.tar")).unwrap();
        let tar = |line: &str| {
            output_of(Command::new("tar").args(line.split(' ')).current_dir(&dir)).unwrap()
        };
        tar("-xf image.tar");
        let entry = tar("--numeric-owner -tvf layer.tar ./ringkv-data");
        assert!(entry.starts_with("drwxr-xr-x 65532/65532"), "{entry}");

        let image: serde_json::Value = tar("-xOf image.tar config.json").parse().unwrap();
        let config = &image["config"];
        let containerfile = fs::read_to_string(root().join("Containerfile")).unwrap();
        for line in [
            format!("ENTRYPOINT {}", config["Entrypoint"]),
            format!("CMD {}", config["Cmd"]).replace(',', ", "),
            format!("USER {}", config["User"].as_str().unwrap()),
            format!("VOLUME {}", config["Volumes"].as_object().unwrap().keys().next().unwrap()),
        ] {
            assert!(containerfile.lines().any(|other| other == line), "{line}");
        }
    }

    #[test]
    fn check_means_every_installation_unless_some_are_named() {
        let parse =
            |line: &str| Arguments::try_parse_from(format!("release {line}").split_whitespace());
        assert_eq!(parse("").unwrap().check, []);
        assert_eq!(parse("--check").unwrap().check, [Binary, Charts, CargoInstall]);
        let named = parse("--check binary,cargo-install -- --profile quick").unwrap();
        assert_eq!(named.check, [Binary, CargoInstall]);
        assert_eq!(named.install_options, ["--profile", "quick"]);
        parse("-- --profile quick").unwrap_err();
    }
}
