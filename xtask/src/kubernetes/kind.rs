//! Shell. Creates a kind cluster for one run of the scenarios, and deletes it afterwards.

mod config;

use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use anyhow::{Context as _, ensure};
use clap::Args;
use stages::processes::{output_of, select_cluster};
use stages::{Cleanup, Report, packages, root};

/// The variable with which kind selects a container engine.
const ENGINE_VARIABLE: &str = "KIND_EXPERIMENTAL_PROVIDER";
/// The supported engines, in order of preference.
const ENGINES: [&str; 2] = ["docker", "podman"];

#[derive(Debug, Default, Args)]
pub(super) struct Settings {
    /// The image of the nodes, which determines the Kubernetes version [default: kind's own]
    #[arg(long, value_name = "IMAGE")]
    node_image: Option<String>,
    /// Leave the cluster running
    #[arg(long)]
    keep: bool,
}

/// A kind cluster that this machine is able to create.
pub(super) struct Kind {
    settings: Settings,
    engine: &'static str,
    /// Random, so that it is not the name of anyone else's cluster.
    name: String,
}

impl Kind {
    /// Checks that kind is installed, and finds a container engine that works.
    pub(super) fn find(settings: Settings) -> anyhow::Result<Self> {
        ensure!(cfg!(target_os = "linux"), "the images need binaries that are built on Linux");
        ensure!(packages::exists("kind"), "kind is not installed; see https://kind.sigs.k8s.io");
        let name = format!("ringkv-{:016x}", RandomState::new().hash_one(()));
        Ok(Self { settings, engine: find_engine()?, name })
    }

    /// Creates the cluster, loads the image archives, runs `tests` and deletes the cluster.
    pub(super) fn test(
        &self,
        report: &mut Report,
        images: &[PathBuf],
        tests: &mut Command,
    ) -> anyhow::Result<()> {
        let directory = self.directory();
        fs::create_dir_all(&directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        let delete = self.command(["delete", "cluster"]);
        if self.settings.keep {
            let result = self.create_and_test(report, images, tests);
            println!("\nto use the cluster: export KUBECONFIG={}", self.kubeconfig().display());
            println!("to delete it: {}", format!("{delete:?}").replace('"', ""));
            return result;
        }
        let cleanup = Cleanup::schedule(&delete, &directory.join("delete.log"))?;
        let result = self.create_and_test(report, images, tests);
        let deleted = report.call("delete the cluster", || cleanup.run());
        if let (Err(_), Err(error)) = (&result, &deleted) {
            println!("{error:#}");
        }
        result.and(deleted)?;
        Ok(fs::remove_dir_all(directory)?)
    }

    /// Exports the cluster's logs if a step fails.
    fn create_and_test(
        &self,
        report: &mut Report,
        images: &[PathBuf],
        tests: &mut Command,
    ) -> anyhow::Result<()> {
        tests.env("RINGKV_KUBECONFIG", self.kubeconfig());
        tests.env("RINGKV_KIND_CLUSTER", &self.name).env("RINGKV_KIND_ENGINE", self.engine);
        let result = self.create(report, images).and_then(|()| report.run("scenarios", tests));
        if result.is_err() {
            let mut export = self.command(["export", "logs"]);
            // This fails if a node is down. It says so, and still exports the other nodes' logs.
            let _ = report.run("export the logs", export.arg(self.directory().join("logs")));
        }
        result
    }

    fn create(&self, report: &mut Report, images: &[PathBuf]) -> anyhow::Result<()> {
        let file = self.directory().join("config.json");
        fs::write(&file, format!("{:#}", config::generate()?))?;
        let mut create = self.command(["create", "cluster"]);
        // Without `--retain`, kind deletes nodes that fail to start, along with their logs.
        create.args(["--retain", "--config"]).arg(file);
        create.args(self.settings.node_image.iter().flat_map(|image| ["--image", image]));
        report.run("create the cluster", &mut create)?;
        report.run("load the images", self.command(["load", "image-archive"]).args(images))?;
        // kind's `--wait` covers only the control plane. The scenarios wait for the workers.
        let mut wait = Command::new(env::var_os("KUBECTL").unwrap_or("kubectl".into()));
        wait.args(["wait", "deployments", "--all", "--all-namespaces"]);
        wait.args(["--for=condition=Available", "--timeout=5m"]);
        report.run("wait for DNS and storage", select_cluster(&mut wait, &self.kubeconfig()))
    }

    fn command(&self, subcommand: [&str; 2]) -> Command {
        let mut kind = Command::new("kind");
        kind.args(subcommand).args(["--name", &self.name]);
        kind.env("KUBECONFIG", self.kubeconfig()).env(ENGINE_VARIABLE, self.engine);
        kind
    }

    fn directory(&self) -> PathBuf {
        root().join("target/kind").join(&self.name)
    }

    fn kubeconfig(&self) -> PathBuf {
        self.directory().join("kubeconfig")
    }
}

/// Returns the first engine that responds. kind would choose Docker even if it is not running.
fn find_engine() -> anyhow::Result<&'static str> {
    let requested = env::var(ENGINE_VARIABLE).unwrap_or_default();
    let mut engines = Vec::from(ENGINES);
    engines.retain(|engine| requested.is_empty() || *engine == requested);
    ensure!(!engines.is_empty(), "{ENGINE_VARIABLE} must be docker or podman, not {requested}");
    let responds = |engine: &&str| {
        let run = |argument| output_of(Command::new(engine).arg(argument));
        // `docker` may be a wrapper around podman, which kind has to drive differently.
        run("--version").is_ok_and(|it| it.to_lowercase().starts_with(engine))
            && run("info").is_ok()
    };
    engines.iter().copied().find(responds).with_context(|| {
        format!("kind needs a container engine; make `{} info` work", engines.join(" info` or `"))
    })
}
