//! Shell. Sends Redis commands to a router through `kubectl port-forward`.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::cluster::free_address;
use e2e::resp::Client;
use e2e::{scenario, wait};
use tokio::process::Command;

use super::cluster::Cluster;

/// Time for kubectl to start listening.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

impl Cluster {
    /// Runs `work` with a connection to a router.
    pub(crate) fn with_client<T>(
        &self,
        work: impl AsyncFnOnce(&mut Client) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let (address, service) = (free_address()?, format!("service/{}", self.name));
        let ports = address.replace("127.0.0.1:", "") + ":6379";
        let forward = self.kubectl.command(&["port-forward", &service, &ports]);
        scenario(async {
            let mut forward = Command::from(forward);
            forward.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
            let _forward = forward.spawn().context("cannot start kubectl")?;
            let client = wait::until("the port is forwarded", CONNECT_TIMEOUT, async || {
                Client::connect(&address).await
            });
            work(&mut client.await?).await
        })
    }

    /// Sends commands over one connection to a router, and returns the replies as text.
    pub(crate) fn redis(&self, commands: &[impl AsRef<str>]) -> anyhow::Result<Vec<String>> {
        self.with_client(async |client| {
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
