//! Shell. Runs the Kubernetes scenarios. They damage their cluster, so they run only on one that
//! xtask has created or that `--kubeconfig` names.

mod images;
mod kind;
mod releases;
mod scenarios;

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use anyhow::{anyhow, ensure};
use clap::Args;
use stages::processes::output_of;
use stages::{Build, Options, Report, conda, packages, root};

use crate::cargo_tests;
use kind::Kind;
use scenarios::Scenarios;

/// The programs that the scenarios run, each with its Debian package.
const TOOLS: [(&str, &str); 2] = [("curl", "curl"), ("redis-cli", "redis-tools")];

/// Run all Kubernetes scenarios: on the test cluster, or else on kind
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    scenarios: Scenarios,
    /// Use this cluster, which must have the images. The scenarios drain all of its nodes
    #[arg(long, value_name = "FILE", value_parser = |path: &str| fs::canonicalize(path))]
    kubeconfig: Option<PathBuf>,
}

/// Create a kind cluster, run the main Kubernetes scenarios on it, and delete it
#[derive(Debug, Args)]
pub(crate) struct KindArguments {
    #[command(flatten)]
    scenarios: Scenarios,
    /// Use the complete build, and run all scenarios unless there are filters
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    cluster: kind::Settings,
}

/// Where the scenarios run.
enum Target {
    TestCluster,
    Kind(Kind),
    Kubeconfig(PathBuf),
}

/// Runs `cargo xtask kubernetes`.
pub(crate) fn run(arguments: Arguments, options: Options) -> anyhow::Result<()> {
    let target = match arguments.kubeconfig {
        Some(file) => Target::Kubeconfig(file),
        None => Target::available(options)?,
    };
    target.build_and_test(&arguments.scenarios, options)
}

/// Runs `cargo xtask kind`.
pub(crate) fn run_on_kind(arguments: KindArguments, options: Options) -> anyhow::Result<()> {
    let full = arguments.full || arguments.scenarios.long;
    let build = if full { Build::Complete } else { Build::Kubernetes };
    let options = Options { full, build, ..options };
    let target = Target::Kind(Kind::find(arguments.cluster)?);
    target.build_and_test(&arguments.scenarios.or_main(options), options)
}

/// Checks the prerequisites of [`stage`].
pub(crate) fn prepare(options: Options) -> anyhow::Result<()> {
    Target::available(options)?.prepare(&Scenarios::default().or_main(options), options)
}

/// Runs the scenarios as part of the test suite, using the existing build.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let scenarios = Scenarios::default().or_main(options);
    report.call("build the scenarios", || scenarios.build(options))?;
    Target::available(options)?.test(report, &scenarios, options)
}

impl Target {
    /// Prefers the test cluster, because some scenarios cannot run on kind.
    fn available(options: Options) -> anyhow::Result<Self> {
        let Err(no_cluster) = cluster::prepare(options.install) else {
            return Ok(Self::TestCluster);
        };
        Kind::find(kind::Settings::default()).map(Self::Kind).map_err(|no_kind| {
            anyhow!("neither kind ({no_kind:#}) nor the test cluster ({no_cluster:#}) can run")
        })
    }

    /// Checks for the programs that the scenarios run, and installs them if the options allow it.
    fn prepare(&self, scenarios: &Scenarios, options: Options) -> anyhow::Result<()> {
        packages::ensure_installed(&TOOLS, options.install)?;
        if let Self::TestCluster = self {
            conda::test_servers().install(options.install)?;
            if scenarios.need_prometheus() {
                conda::prometheus().install(options.install)?;
            }
        } else {
            require_client("kubectl", "https://kubernetes.io/docs/tasks/tools/")?;
            require_client("helm", "https://helm.sh/docs/intro/install/")?;
        }
        if scenarios.is_only_readme() {
            return Ok(());
        }
        packages::ensure_installed(&[("promtool", "prometheus")], options.install)?;
        prepare_applications(options)
    }

    fn build_and_test(&self, scenarios: &Scenarios, mut options: Options) -> anyhow::Result<()> {
        let mut report = Report::default();
        report.call("prerequisites", || self.prepare(scenarios, options))?;
        report.call("build the scenarios", || scenarios.build(options))?;
        if scenarios.program.is_some() {
            // The load generator then comes from the build of the scenarios.
            options.build = Build::Test;
        } else {
            cargo_tests::build_optimized(&mut report, options)?;
        }
        let result = self.test(&mut report, scenarios, options);
        report.finish();
        result
    }

    fn test(
        &self,
        report: &mut Report,
        scenarios: &Scenarios,
        options: Options,
    ) -> anyhow::Result<()> {
        let mut tests = scenarios.command(options)?;
        let pack = || pack_images(scenarios, options, &mut tests);
        match self {
            Self::Kubeconfig(file) => report.run("scenarios", tests.env("RINGKV_KUBECONFIG", file)),
            Self::Kind(kind) => {
                let images = report.call("pack the images", pack)?;
                kind.test(report, &images, &mut tests)
            }
            Self::TestCluster => {
                let images = report.call("pack the images", pack)?;
                let directory = cluster::directory();
                tests
                    .env("RINGKV_KUBECONFIG", directory.join("kubeconfig"))
                    .env("RINGKV_TEST_CLUSTER", "1")
                    .env("KUBECTL", directory.join("bin/kubectl"))
                    .env("HELM", directory.join("bin/helm"));
                cluster::with_running(&images, || report.run("scenarios", &mut tests))
            }
        }
    }
}

/// Checks for a program on `PATH`, or at the path in the variable of the same name.
fn require_client(name: &str, instructions: &str) -> anyhow::Result<()> {
    let program = env::var(name.to_uppercase()).unwrap_or_else(|_| name.to_owned());
    ensure!(packages::exists(&program), "{program} is not installed; see {instructions}");
    Ok(())
}

/// Checks that the sample applications are built. Building them downloads their client libraries.
fn prepare_applications(options: Options) -> anyhow::Result<()> {
    let directory = root().join("target/applications");
    fs::create_dir_all(&directory)?;
    let mut build = Command::new("sh");
    build.arg(root().join("testing/e2e/kubernetes/applications/build.sh")).current_dir(directory);
    if options.install {
        return output_of(&mut build).map(drop);
    }
    ensure!(
        build.arg("--check").status()?.success(),
        "the sample applications are not built; pass --install to download redis-py, RQ, go-redis \
         and Jedis, which needs Python 3.15, Go 1.27, Java 25 and Maven 3.10"
    );
    Ok(())
}

/// Packs the images that the scenarios need, tells `tests` their names, and returns the archives.
fn pack_images(
    scenarios: &Scenarios,
    options: Options,
    tests: &mut Command,
) -> anyhow::Result<Vec<PathBuf>> {
    let load = options.build.program("ringkv-load");
    let mut archives = images::pack(&scenarios.ringkv(options), &load)?;
    images::configure(tests);
    for release in scenarios.releases() {
        archives.push(release.pack(tests)?);
    }
    Ok(archives)
}
