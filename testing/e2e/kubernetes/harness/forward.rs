//! Shell. Connects to a router through `kubectl port-forward`.

use std::fs;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::cluster::free_address;
use e2e::resp::Client;
use e2e::scenario;
use e2e::transport::Tls;
use tempfile::NamedTempFile;

use super::cluster::Cluster;
use super::wait;

/// Time for kubectl to start listening.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// A local port that is forwarded to a router until this is dropped. Use it for one connection,
/// because kubectl may exit when a connection is reset.
pub(crate) struct Forward {
    pub(crate) port: String,
    kubectl: Child,
}

impl Forward {
    /// Forwards to a port of the cluster's Service, and waits until kubectl listens.
    pub(crate) fn start(cluster: &Cluster, remote_port: u16) -> anyhow::Result<Self> {
        Self::to(cluster, &format!("service/{}", cluster.name), remote_port)
    }

    /// Like [`Self::start`], for a target such as `pod/demo-0`.
    pub(crate) fn to(cluster: &Cluster, target: &str, remote_port: u16) -> anyhow::Result<Self> {
        let port = free_address()?.replace("127.0.0.1:", "");
        let ports = format!("{port}:{remote_port}");
        let log = NamedTempFile::new()?;
        let mut command = cluster.kubectl.command(&["port-forward", target, &ports]);
        command.stdin(Stdio::null()).stdout(log.reopen()?);
        let forward = Self { port, kubectl: command.spawn().context("cannot start kubectl")? };
        wait::until("the port is forwarded", CONNECT_TIMEOUT, || {
            let printed = fs::read_to_string(log.path())?;
            ensure!(printed.contains("Forwarding from 127.0.0.1"), "kubectl printed {printed:?}");
            Ok(())
        })?;
        Ok(forward)
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        // kubectl may have exited already.
        let _ = self.kubectl.kill().and_then(|()| self.kubectl.wait());
    }
}

impl Cluster {
    /// Runs `work` with a plaintext connection to a router.
    pub(crate) fn with_client<T>(
        &self,
        work: impl AsyncFnOnce(&mut Client) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.with_client_trusting(None, work)
    }

    /// Runs `work` with a connection to a router. If `trust` holds CA certificates, it uses TLS.
    pub(crate) fn with_client_trusting<T>(
        &self,
        trust: Option<&str>,
        work: impl AsyncFnOnce(&mut Client) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let forward = Forward::start(self, 6379)?;
        let tls = trust.map(Tls::trusting).transpose()?;
        let address = format!("127.0.0.1:{}", forward.port);
        scenario(async { work(&mut Client::connect_with(&address, tls.as_ref()).await?).await })
    }

    /// Sends commands over one plaintext connection to a router, and returns the replies as text.
    pub(crate) fn redis(&self, commands: &[impl AsRef<str>]) -> anyhow::Result<Vec<String>> {
        self.redis_trusting(None, commands)
    }

    /// Like [`Self::redis`], but uses TLS if `trust` holds CA certificates.
    pub(crate) fn redis_trusting(
        &self,
        trust: Option<&str>,
        commands: &[impl AsRef<str>],
    ) -> anyhow::Result<Vec<String>> {
        self.with_client_trusting(trust, async |client| {
            let mut replies = Vec::new();
            for command in commands.iter().map(AsRef::as_ref) {
                replies.push(client.words(command).await.with_context(|| command.to_owned())?);
            }
            Ok(replies)
        })
    }

    /// Sends each command and checks its reply.
    pub(crate) fn require_replies(&self, expected: &[(&str, &str)]) -> anyhow::Result<()> {
        let (commands, expected): (Vec<&str>, Vec<&str>) = expected.iter().copied().unzip();
        let replies = self.redis(&commands)?;
        ensure!(replies == expected, "{}: {commands:?} returned {replies:?}", self.name);
        Ok(())
    }
}
