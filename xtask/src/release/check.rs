//! Shell. Installs ringkv in a temporary directory as a user would, and runs a cluster with it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use stages::processes::{output_of, select_cluster};
use stages::{Options, Report, cargo, root};
use testkit::{Client, LocalCluster, show};

use super::{
    CHARTS, CHECKSUMS, PLUGIN_LINKS, VERSION, binary_archive, binary_directory, chart_archive,
    image_archive,
};
use crate::cargo_tests;

/// A way to install ringkv.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Installation {
    /// The archive with the binary, which must also pass the end-to-end tests
    Binary,
    /// The packaged charts and the image, on the test cluster, which must have no operator yet
    Charts,
    /// `cargo install --git` of the last commit
    CargoInstall,
}

/// Checks one installation; the release files are in `files`.
pub(super) fn run(
    report: &mut Report,
    installation: Installation,
    files: &Path,
    install_options: &[String],
    options: Options,
) -> anyhow::Result<()> {
    let temporary = tempfile::tempdir()?;
    let dir = temporary.path();
    match installation {
        Installation::Binary => {
            let program = report.call("the binary", || check_archive(files, dir))?;
            cargo_tests::end_to_end_on(&program, report, options)
        }
        Installation::Charts => report.call("the charts and the image", || {
            download(files, dir)?;
            cluster::with_running(&[dir.join(image_archive())], || run_charts(dir))
        }),
        Installation::CargoInstall => report.call("cargo install", || {
            let mut install = cargo(Options::default(), "install");
            install.args(["--git", &format!("file://{}", root().display()), "--locked", "ringkv"]);
            install.arg("--root").arg(dir).args(install_options).current_dir(dir);
            ensure!(install.status()?.success(), "{install:?} failed");
            run_local(&dir.join("bin/ringkv"), dir)
        }),
    }
}

/// Unpacks the archive into `dir`, tries what it contains, and returns the path of the binary.
fn check_archive(files: &Path, dir: &Path) -> anyhow::Result<PathBuf> {
    download(files, dir)?;
    let mut tar = Command::new("tar");
    output_of(tar.args(["--extract", "--file", &binary_archive()]).current_dir(dir))?;
    let contents = dir.join(binary_directory());
    let [plugin, completer] = PLUGIN_LINKS.map(|link| contents.join(link));
    output_of(Command::new(plugin).args(["cli", "--help"]))?;
    let commands = output_of(Command::new(completer).arg("st"))?;
    ensure!(commands.starts_with("status"), "unexpected completions: {commands}");
    let program = contents.join("ringkv");
    run_local(&program, dir).map(|()| program)
}

/// Copies the release files, and verifies their checksums.
fn download(files: &Path, to: &Path) -> anyhow::Result<()> {
    let checksums = fs::read_to_string(files.join(CHECKSUMS))
        .with_context(|| format!("no release in {}: run `cargo xtask release`", files.display()))?;
    let names = checksums.lines().filter_map(|line| line.split_whitespace().nth(1));
    for name in names.chain([CHECKSUMS]) {
        fs::copy(files.join(name), to.join(name)).with_context(|| format!("cannot copy {name}"))?;
    }
    output_of(Command::new("sha256sum").args(["--check", CHECKSUMS]).current_dir(to)).map(drop)
}

/// Starts `ringkv local`, and writes and reads a key.
fn run_local(program: &Path, dir: &Path) -> anyhow::Result<()> {
    let version = output_of(Command::new(program).arg("--version"))?;
    ensure!(version.trim() == format!("ringkv {VERSION}"), "unexpected version: {version}");
    let mut cluster = LocalCluster::start(program, dir, "")?;
    let mut client = Client::try_connect(cluster.resp)?;
    let set = show(&client.try_request(&["SET", "greeting", "hello"])?);
    let get = show(&client.try_request(&["GET", "greeting"])?);
    ensure!(set == "OK" && get == "hello", "unexpected replies: {set}, {get}");
    drop(client);
    cluster.stop()
}

/// Installs both charts with their default image, waits for `Ready`, and uninstalls them.
fn run_charts(dir: &Path) -> anyhow::Result<()> {
    let run = |program: &str, line: &str| {
        println!("{program} {line}");
        let mut command = Command::new(cluster::program(program));
        select_cluster(&mut command, &cluster::directory().join("kubeconfig"))
            .args(line.split(' '));
        output_of(command.current_dir(dir)).map(drop)
    };
    let [operator, kvcluster] = CHARTS.map(chart_archive);
    let namespace = "--namespace=ringkv-system";
    let values = "copies=3,storage.size=1Gi,pvcRetentionPolicy.whenDeleted=Delete";
    run("helm", &format!("install ringkv {operator} {namespace} --create-namespace --wait"))?;
    run("helm", &format!("install release-check {kvcluster} --set={values}"))?;
    run("kubectl", "wait kvcluster/release-check --for=condition=Ready --timeout=3m")?;
    run("helm", "test release-check")?;
    run("kubectl", "delete pod release-check-test")?;
    run("helm", "uninstall release-check --wait")?;
    run("helm", &format!("uninstall ringkv {namespace} --wait"))
}
