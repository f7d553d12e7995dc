//! Shell. Runs kubectl with the user's connection options.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;
use std::{env, mem};

use anyhow::Context as _;
use clap::{Args, ValueHint};
use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::time::{Instant, interval_at, timeout};

use super::child;
use crate::failure::Failure;
use crate::output::humanize;

const MAX_OUTPUT_BYTES: u64 = 128 << 20;
/// How much of kubectl's standard error is kept. The end has the error.
const MAX_MESSAGE_BYTES: usize = 64 << 10;
/// How long messages are held back, in case they turn out to be an error.
const MESSAGE_DELAY: Duration = Duration::from_secs(1);

/// The options of kubectl that select a cluster and an identity. Those that take a secret are left
/// out, because other users of the machine can read a process's arguments.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Options for kubectl")]
pub(super) struct KubectlOptions {
    /// Namespace of the cluster [default: that of the context]
    #[arg(short, long, global = true, value_name = "NAME")]
    pub(super) namespace: Option<String>,
    /// Context in the kubeconfig [default: the current one]
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// Path of the kubeconfig
    #[arg(long, global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    kubeconfig: Option<String>,
    /// User in the kubeconfig, which kubectl calls --user
    #[arg(long, global = true, value_name = "NAME")]
    kube_user: Option<String>,
    /// Kubernetes user to impersonate
    #[arg(long = "as", global = true, value_name = "NAME")]
    as_user: Option<String>,
    #[arg(long, global = true, hide = true)]
    as_group: Vec<String>,
    #[arg(long, global = true, hide = true)]
    as_uid: Option<String>,
    #[arg(long, global = true, hide = true)]
    cache_dir: Option<String>,
    #[arg(long, global = true, hide = true)]
    certificate_authority: Option<String>,
    #[arg(long, global = true, hide = true)]
    client_certificate: Option<String>,
    #[arg(long, global = true, hide = true)]
    client_key: Option<String>,
    #[arg(long, global = true, hide = true)]
    cluster: Option<String>,
    #[arg(long, global = true, hide = true, num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    insecure_skip_tls_verify: Option<String>,
    #[arg(long, global = true, hide = true)]
    request_timeout: Option<String>,
    #[arg(short, long, global = true, hide = true)]
    server: Option<String>,
    #[arg(long, global = true, hide = true)]
    tls_server_name: Option<String>,
    #[arg(short, long, global = true, hide = true)]
    v: Option<String>,
}

impl KubectlOptions {
    fn flags(&self) -> impl Iterator<Item = String> {
        let single = [
            ("namespace", &self.namespace),
            ("context", &self.context),
            ("kubeconfig", &self.kubeconfig),
            ("user", &self.kube_user),
            ("as", &self.as_user),
            ("as-uid", &self.as_uid),
            ("cache-dir", &self.cache_dir),
            ("certificate-authority", &self.certificate_authority),
            ("client-certificate", &self.client_certificate),
            ("client-key", &self.client_key),
            ("cluster", &self.cluster),
            ("insecure-skip-tls-verify", &self.insecure_skip_tls_verify),
            ("request-timeout", &self.request_timeout),
            ("server", &self.server),
            ("tls-server-name", &self.tls_server_name),
            ("v", &self.v),
        ];
        let given = single.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        let groups = self.as_group.iter().map(|group| ("as-group", group));
        given.chain(groups).map(|(name, value)| format!("--{name}={value}"))
    }

    /// A kubectl command with these options, for the user to paste into a shell.
    fn command_line(&self, arguments: &str) -> String {
        let quote = |flag: String| format!(" {}", humanize::quote(flag.as_bytes()));
        // The plugin has another name for this option.
        let rename =
            |flag: String| match arguments.starts_with("ringkv ") && flag.starts_with("--user=") {
                true => flag.replacen("--", "--kube-", 1),
                false => flag,
            };
        format!("kubectl {arguments}{}", self.flags().map(rename).map(quote).collect::<String>())
    }
}

/// The kubectl program, and the options for every call.
#[derive(Clone, Debug)]
pub(super) struct Kubectl {
    program: PathBuf,
    options: KubectlOptions,
}

impl Kubectl {
    /// Finds kubectl, and pins the context, so that `kubectl config use-context` in another
    /// terminal cannot redirect a running command to another cluster.
    pub(super) async fn new(options: KubectlOptions) -> Result<Self, Failure> {
        // Newer versions of kubectl tell a plugin where they are.
        let program = env::var_os("KUBECTL_PATH").filter(|it| !it.is_empty()).map(PathBuf::from);
        let program = program.or_else(|| child::find("kubectl")).ok_or_else(|| {
            Failure::unavailable(
                "kubectl is not in PATH; see https://kubernetes.io/docs/tasks/tools",
            )
        })?;
        let mut kubectl = Self { program, options };
        if kubectl.options.context.is_none() {
            // There is no context inside a pod.
            let current = kubectl.run(&["config", "current-context"]).await.ok();
            kubectl.options.context = current.map(|name| name.trim().to_owned());
        }
        Ok(kubectl)
    }

    pub(super) fn in_namespace(&self, namespace: &str) -> Self {
        let mut kubectl = self.clone();
        kubectl.options.namespace = Some(namespace.to_owned());
        kubectl
    }

    /// The command that the user would type to run kubectl with the same options.
    pub(super) fn command_line(&self, arguments: &str) -> String {
        self.options.command_line(arguments)
    }

    /// Builds a command without running it.
    pub(super) fn command(&self, arguments: &[&str]) -> Result<Command, Failure> {
        let mut command = child::command(&self.program)?;
        command.args(arguments).args(self.options.flags());
        // A credential plugin may prompt on a terminal. Piped input belongs to redis-cli.
        command.stdin(if io::stdin().is_terminal() { Stdio::inherit() } else { Stdio::null() });
        Ok(command)
    }

    /// Starts kubectl, and captures its output.
    pub(super) fn spawn(
        &self,
        arguments: &[&str],
    ) -> Result<(Child, ChildStdout, Messages), Failure> {
        let mut command = self.command(arguments)?;
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().context("cannot start kubectl")?;
        let pipes = child.stdout.take().zip(child.stderr.take());
        let (stdout, stderr) = pipes.context("cannot read the output of kubectl")?;
        Ok((child, stdout, Messages { stderr, text: Vec::new(), unshown: Vec::new() }))
    }

    /// Runs kubectl and returns its standard output. A failure has kubectl's own message, which
    /// names any missing permission.
    pub(super) async fn run(&self, arguments: &[&str]) -> Result<String, Failure> {
        let (mut child, stdout, mut messages) = self.spawn(arguments)?;
        let mut output = Vec::new();
        let finish = async {
            if stdout.take(MAX_OUTPUT_BYTES).read_to_end(&mut output).await? as u64
                == MAX_OUTPUT_BYTES
            {
                return Err(io::Error::other("it is too long"));
            }
            child.wait().await
        };
        let status = messages.during(finish).await.context("cannot read the output of kubectl")?;
        if !status.success() {
            return Err(messages.into_failure(arguments).await);
        }
        messages.show();
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    /// Runs `kubectl get`. Returns null if a named object does not exist.
    pub(super) async fn get(&self, what: &[&str]) -> Result<Value, Failure> {
        let output =
            self.run(&[&["get"], what, &["--output=json", "--ignore-not-found"]].concat()).await?;
        if output.trim().is_empty() {
            return Ok(Value::Null);
        }
        Ok(serde_json::from_str(&output).context("kubectl did not print JSON")?)
    }

    /// Runs `kubectl get` for a kind, and returns the objects.
    pub(super) async fn list(&self, what: &[&str]) -> Result<Vec<Value>, Failure> {
        let mut list = self.get(what).await?;
        Ok(list.get_mut("items").and_then(Value::as_array_mut).map(mem::take).unwrap_or_default())
    }
}

/// The standard error of a kubectl process. It carries errors, which become a [`Failure`], but
/// also the prompts of credential plugins, which the user must see while kubectl waits.
pub(super) struct Messages {
    stderr: ChildStderr,
    text: Vec<u8>,
    unshown: Vec<u8>,
}

impl Messages {
    /// Collects messages until `work` completes, and shows them if that takes a while.
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut ticks = interval_at(Instant::now() + MESSAGE_DELAY, MESSAGE_DELAY);
        let (mut work, mut is_open) = (pin!(work), true);
        loop {
            tokio::select! {
                biased;
                result = &mut work => return result,
                _ = ticks.tick() => self.show(),
                has_more = self.read(), if is_open => is_open = has_more,
            }
        }
    }

    /// Returns whether there may be more to read.
    async fn read(&mut self) -> bool {
        let mut chunk = [0; 512];
        let length = self.stderr.read(&mut chunk).await.unwrap_or(0);
        for buffer in [&mut self.text, &mut self.unshown] {
            buffer.extend(chunk.iter().take(length));
            buffer.drain(..buffer.len().saturating_sub(MAX_MESSAGE_BYTES));
        }
        length > 0
    }

    fn show(&mut self) {
        let _ = io::stderr().write_all(&mem::take(&mut self.unshown));
    }

    /// The error of a process that has exited.
    pub(super) async fn into_failure(mut self, arguments: &[&str]) -> Failure {
        // A browser that a credential plugin has started may keep the pipe open.
        let _ = timeout(MESSAGE_DELAY, async { while self.read().await {} }).await;
        let text = String::from_utf8_lossy(&self.text);
        let words = arguments.iter().copied().take_while(|word| !word.starts_with('-'));
        let command = words.collect::<Vec<_>>().join(" ");
        Failure::unavailable(format!("kubectl {command} failed: {}", text.trim()))
    }

    /// Discards all further messages, so that the process never blocks on a full pipe.
    pub(super) async fn discard(mut self) {
        while self.read().await {}
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::plugin::Plugin;

    fn command_line(arguments: &[&str]) -> String {
        let plugin = Plugin::try_parse_from([&["kubectl-ringkv"], arguments].concat()).unwrap();
        plugin.kubectl.command_line("get pods")
    }

    #[test]
    fn options_are_passed_on_from_anywhere_before_the_double_dash() {
        for (line, expected) in [
            ("status", ""),
            ("-n a status --context=c demo", " --namespace=a --context=c"),
            ("status -na -n b", " --namespace=b"),
            ("cli -n a -- -n 3 --context x", " --namespace=a"),
            ("cli --user shop --kube-user ann", " --user=ann"),
            ("report --as-group g --as u --as-group h", " --as=u --as-group=g --as-group=h"),
            (
                "backup --insecure-skip-tls-verify demo -v=6",
                " --insecure-skip-tls-verify=true --v=6",
            ),
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            assert_eq!(command_line(&words), format!("kubectl get pods{expected}"));
        }
    }

    #[test]
    fn a_printed_command_of_the_plugin_has_the_plugins_options() {
        let plugin =
            Plugin::try_parse_from(["kubectl-ringkv", "status", "--kube-user=ann"]).unwrap();
        assert_eq!(
            plugin.kubectl.command_line("ringkv status"),
            "kubectl ringkv status --kube-user=ann"
        );
    }

    #[test]
    fn a_printed_command_is_quoted_for_the_shell() {
        let line = command_line(&["status", "--context", "Ann's $lab"]);
        assert_eq!(line, r"kubectl get pods '--context=Ann'\''s $lab'");
    }
}
