//! Shell. Installs the plugin in a temporary directory, and runs it through kubectl.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, ensure};
use e2e::process::{Signal, children_of, send, wait_gone};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::kubectl::run;
use crate::harness::namespace::Namespace;
use crate::harness::wait;

const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The plugin's links, and a kubeconfig with two more contexts: `plugin` has the scenario's
/// namespace, and the current one, `elsewhere`, has a namespace that does not exist.
pub(super) struct Plugin {
    directory: TempDir,
    kubectl: PathBuf,
    environment: [(&'static str, OsString); 2],
}

impl Plugin {
    pub(super) fn install(namespace: &Namespace) -> anyhow::Result<Self> {
        let (directory, binary) = (tempfile::tempdir()?, e2e::cluster::binary()?.canonicalize()?);
        for link in ["kubectl-ringkv", "kubectl_complete-ringkv"] {
            symlink(&binary, directory.path().join(link))?;
        }
        let config = namespace.kubectl.run(&["config", "view", "--minify", "--output=json"])?;
        let config: Value = serde_json::from_str(&config)?;
        let context = |name: &str, namespace: &str| {
            let mut context = config["contexts"][0]["context"].clone();
            context["namespace"] = json!(namespace);
            json!({ "name": name, "context": context })
        };
        let contexts = [context("plugin", &namespace.name), context("elsewhere", "nowhere")];
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "elsewhere",
            "contexts": contexts,
        });
        let kubeconfig = directory.path().join("kubeconfig");
        fs::write(&kubeconfig, config.to_string())?;

        let kubectl = namespace.settings.kubectl.clone();
        let programs = [Some(directory.path()), kubectl.parent()].into_iter().flatten();
        let environment = [
            ("PATH", prepend_to_path(programs)?),
            ("KUBECONFIG", env::join_paths([&kubeconfig, &namespace.settings.kubeconfig])?),
        ];
        Ok(Self { directory, kubectl, environment })
    }

    /// The path of a file in the plugin's working directory.
    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    pub(super) fn write(&self, file: &str, contents: &str) -> anyhow::Result<()> {
        Ok(fs::write(self.path(file), contents)?)
    }

    /// A kubectl that finds the plugin and the contexts.
    pub(super) fn kubectl(&self) -> Command {
        let mut command = Command::new(&self.kubectl);
        command.envs(self.environment.clone()).current_dir(&self.directory);
        command
    }

    /// Builds `kubectl ringkv LINE`, with the context `plugin` unless the line has one.
    pub(super) fn command(&self, line: &str) -> Command {
        let context = (!line.contains("--context")).then_some("--context=plugin");
        let mut command = self.kubectl();
        command.arg("ringkv").args(context).args(line.split(' '));
        command
    }

    /// Runs a command that must succeed and print all of `parts`. Returns its standard output.
    pub(super) fn succeeds(&self, line: &str, parts: &[&str]) -> anyhow::Result<String> {
        self.check(line, true, parts)
    }

    /// Runs a command that must fail and print all of `parts`.
    pub(super) fn fails(&self, line: &str, parts: &[&str]) -> anyhow::Result<()> {
        self.check(line, false, parts).map(drop)
    }

    pub(super) fn json(&self, line: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.succeeds(line, &[])?)?)
    }

    fn check(&self, line: &str, succeeds: bool, parts: &[&str]) -> anyhow::Result<String> {
        let output = run(&mut self.command(line), None)?;
        ensure!(output.succeeded == succeeds, "kubectl ringkv {line}: {output:#?}");
        let printed = format!("{}{}", output.stdout, output.stderr);
        require_parts(&printed, parts).with_context(|| format!("kubectl ringkv {line}"))?;
        Ok(output.stdout)
    }

    /// Starts a command in the background, with pipes for its input and output.
    pub(super) fn spawn(&self, line: &str) -> anyhow::Result<Background> {
        Ok(Background(self.command(line).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?))
    }
}

/// The value of `PATH`, with `first` in front.
fn prepend_to_path<'a>(first: impl IntoIterator<Item = &'a Path>) -> anyhow::Result<OsString> {
    let rest = env::var_os("PATH").unwrap_or_default();
    let paths = first.into_iter().map(Path::to_owned).chain(env::split_paths(&rest));
    Ok(env::join_paths(paths.filter_map(|path| std::path::absolute(path).ok()))?)
}

pub(super) fn require_parts(text: &str, parts: &[&str]) -> anyhow::Result<()> {
    ensure!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in:\n{text}");
    Ok(())
}

/// A running plugin, which has taken over kubectl's process. It is killed when this is dropped.
pub(super) struct Background(pub(super) Child);

impl Background {
    pub(super) fn first_line(&mut self) -> anyhow::Result<String> {
        let stdout = self.0.stdout.as_mut().context("no standard output")?;
        Ok(BufReader::new(stdout).lines().next().context("the plugin printed nothing")??)
    }

    /// Sends SIGINT to the plugin alone, and checks that it and its children exit.
    pub(super) fn interrupt(mut self) -> anyhow::Result<()> {
        let children = children_of(self.0.id());
        ensure!(!children.is_empty(), "the plugin has no port-forward");
        send(self.0.id(), Signal::INT)?;
        let exited = || self.0.try_wait()?.context("it is running");
        let status = wait::until("the plugin exits", EXIT_TIMEOUT, exited)?;
        ensure!(status.code() == Some(130), "the plugin ended with {status}");
        e2e::scenario(wait_gone(&children))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // The plugin may have exited already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
