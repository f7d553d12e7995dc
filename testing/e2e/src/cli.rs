//! Shell. Runs a `ringkv` subcommand as a user would.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::cluster::{LocalCluster, binary};

/// Timeout for a command to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(180);

/// A command line that can be run any number of times. It inherits no environment variables, so it
/// never uses the developer's cloud credentials or proxy.
#[derive(Clone, Debug)]
pub struct Ringkv {
    program: Option<PathBuf>,
    arguments: Vec<OsString>,
    environment: Vec<(&'static str, String)>,
}

impl Ringkv {
    /// Starts a command line with the given arguments.
    #[must_use]
    pub fn new(arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        Self { program: None, arguments: Vec::new(), environment: Vec::new() }.args(arguments)
    }

    /// Runs this binary instead of the one under test.
    #[must_use]
    pub fn program(self, program: PathBuf) -> Self {
        Self { program: Some(program), ..self }
    }

    /// Appends an argument.
    #[must_use]
    pub fn arg(self, argument: impl AsRef<OsStr>) -> Self {
        self.args([argument])
    }

    /// Appends arguments.
    #[must_use]
    pub fn args(mut self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.arguments.extend(arguments.into_iter().map(|word| word.as_ref().to_owned()));
        self
    }

    /// Sets environment variables. The last value of a variable wins.
    #[must_use]
    pub fn envs(mut self, variables: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        self.environment.extend(variables);
        self
    }

    /// Appends the `--url` of a cluster.
    #[must_use]
    pub fn url(self, cluster: &LocalCluster) -> Self {
        self.args(["--url", &format!("http://{}", cluster.http)])
    }

    /// Starts the command with its stdout and stderr piped. It is killed on drop.
    ///
    /// # Errors
    /// Fails if the binary cannot be run.
    pub fn spawn(&self) -> anyhow::Result<Child> {
        let mut command = Command::new(self.program.clone().map_or_else(binary, Ok)?);
        command.args(&self.arguments).env_clear().envs(self.environment.iter().cloned());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true).spawn().context("cannot start ringkv")
    }

    /// Runs the command to completion, whether it succeeds or not.
    ///
    /// # Errors
    /// Fails if the binary cannot be run, or does not exit in time.
    pub async fn output(&self) -> anyhow::Result<Output> {
        let exited = tokio::time::timeout(EXIT_TIMEOUT, self.spawn()?.wait_with_output()).await;
        Ok(exited.with_context(|| format!("{:?} did not exit", self.arguments))??)
    }

    /// Runs the command with `--json`, and returns the object that it prints.
    ///
    /// # Errors
    /// Fails unless the command succeeds and prints nothing but JSON on stdout.
    pub async fn json(&self) -> anyhow::Result<Value> {
        let output = self.clone().arg("--json").output().await?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{:?} failed: {stderr}", self.arguments);
        serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))
    }

    /// Runs a command that must fail, and returns its stderr.
    ///
    /// # Errors
    /// Fails if the command succeeds, panics or is killed.
    pub async fn failure(&self) -> anyhow::Result<String> {
        let output = self.output().await?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        let has_failed = output.status.code().is_some_and(|code| code != 0);
        ensure!(has_failed && !stderr.contains("panicked"), "{:?}: {output:?}", self.arguments);
        Ok(stderr)
    }
}
