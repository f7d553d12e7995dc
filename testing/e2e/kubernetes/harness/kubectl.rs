//! Shell. Runs the kubectl CLI.

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use serde_json::Value;

use super::settings::Settings;

/// Timeout of each API request.
const REQUEST_TIMEOUT: &str = "--request-timeout=30s";

/// Number of characters of a command line quoted in an error.
const ARGUMENTS_SHOWN: usize = 200;

/// What a program printed, and whether it succeeded.
#[derive(Clone, Debug)]
pub(crate) struct CommandOutput {
    pub(crate) succeeded: bool,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Runs kubectl, optionally in a fixed namespace.
#[derive(Clone, Debug)]
pub(crate) struct Kubectl {
    settings: &'static Settings,
    namespace: Option<String>,
}

impl Kubectl {
    /// Returns a kubectl for cluster-scoped objects.
    pub(crate) const fn cluster(settings: &'static Settings) -> Self {
        Self { settings, namespace: None }
    }

    pub(crate) fn of(settings: &'static Settings, namespace: &str) -> Self {
        Self { settings, namespace: Some(namespace.to_owned()) }
    }

    /// Builds the command without running it.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.settings.command(&self.settings.kubectl);
        if let Some(namespace) = &self.namespace {
            command.arg("--namespace").arg(namespace);
        }
        command.args(arguments);
        command
    }

    /// Runs kubectl and returns its output, even if it fails.
    pub(crate) fn output(
        &self,
        arguments: &[&str],
        input: Option<&str>,
    ) -> anyhow::Result<CommandOutput> {
        run(&mut self.command(arguments), input)
    }

    /// Runs kubectl and returns its stdout. Fails if kubectl does.
    pub(crate) fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.feed(arguments, None)
    }

    /// Like [`Self::run`], with optional stdin.
    pub(crate) fn feed(&self, arguments: &[&str], input: Option<&str>) -> anyhow::Result<String> {
        let outcome = self.output(arguments, input)?;
        ensure!(outcome.succeeded, "kubectl {}: {}", shown(arguments), outcome.stderr);
        Ok(outcome.stdout)
    }

    /// Runs a command that must fail, and returns its stderr.
    pub(crate) fn refused(
        &self,
        arguments: &[&str],
        input: Option<&str>,
    ) -> anyhow::Result<String> {
        let outcome = self.output(arguments, input)?;
        let line = shown(arguments);
        ensure!(!outcome.succeeded, "kubectl {line} was not refused: {}", outcome.stdout);
        Ok(outcome.stderr)
    }

    /// Fetches objects as JSON: `get(&["pods"])` or `get(&["pod", "demo-0"])`.
    pub(crate) fn get(&self, what: &[&str]) -> anyhow::Result<Value> {
        let arguments = [&["get", "--output=json", REQUEST_TIMEOUT], what].concat();
        let text = self.run(&arguments)?;
        serde_json::from_str(&text).with_context(|| format!("kubectl get {what:?}: {text}"))
    }

    /// Fetches a list and returns its items.
    pub(crate) fn list(&self, what: &[&str]) -> anyhow::Result<Vec<Value>> {
        let list = self.get(what)?;
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    /// Fetches an object, or returns `None` if it does not exist.
    pub(crate) fn find(&self, what: &[&str]) -> anyhow::Result<Option<Value>> {
        let flags = ["get", "--output=json", "--ignore-not-found", REQUEST_TIMEOUT];
        let text = self.run(&[&flags[..], what].concat())?;
        if text.trim().is_empty() {
            return Ok(None);
        }
        Ok(Some(serde_json::from_str(&text)?))
    }

    /// Applies a manifest.
    pub(crate) fn apply(&self, manifest: &Value) -> anyhow::Result<()> {
        let applied = self.feed(&["apply", "--filename=-"], Some(&manifest.to_string()));
        applied.map(drop).with_context(|| format!("{manifest:#}"))
    }

    /// Applies a JSON merge patch to an object.
    pub(crate) fn patch(&self, what: &[&str], patch: &Value) -> anyhow::Result<()> {
        let patch = format!("--patch={patch}");
        self.run(&[&["patch"], what, &["--type=merge", &patch]].concat()).map(drop)
    }

    /// Sends a GET to a raw API server path, such as a pod's proxy endpoint.
    pub(crate) fn raw(&self, path: &str) -> anyhow::Result<String> {
        self.run(&["get", "--raw", path, REQUEST_TIMEOUT])
    }
}

/// Formats arguments for an error message, truncating long ones.
fn shown(arguments: &[&str]) -> String {
    arguments.join(" ").chars().take(ARGUMENTS_SHOWN).collect()
}

/// Runs a program to completion, with optional stdin.
pub(crate) fn run(command: &mut Command, input: Option<&str>) -> anyhow::Result<CommandOutput> {
    let name = command.get_program().to_string_lossy().into_owned();
    command.stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() });
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start {name}"))?;
    if let (Some(mut stdin), Some(input)) = (child.stdin.take(), input) {
        stdin.write_all(input.as_bytes()).with_context(|| format!("cannot write to {name}"))?;
    }
    let output = child.wait_with_output().with_context(|| format!("cannot wait for {name}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(CommandOutput {
        succeeded: output.status.success(),
        stdout: text(&output.stdout),
        stderr: text(&output.stderr),
    })
}
