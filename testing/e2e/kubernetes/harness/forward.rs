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
const REACHED_WITHIN: Duration = Duration::from_secs(30);

impl Cluster {
    /// Sends commands over one connection to a router, and returns the replies as text.
    pub(crate) fn redis(&self, commands: &[impl AsRef<str>]) -> anyhow::Result<Vec<String>> {
        let (address, service) = (free_address()?, format!("service/{}", self.name));
        let ports = address.replace("127.0.0.1:", "") + ":6379";
        let forward = self.kubectl.command(&["port-forward", &service, &ports]);
        scenario(async {
            let mut forward = Command::from(forward);
            forward.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
            let _forward = forward.spawn().context("cannot start kubectl")?;
            let client = wait::until("the port is forwarded", REACHED_WITHIN, async || {
                Client::connect(&address).await
            });
            let (mut client, mut answers) = (client.await?, Vec::new());
            for command in commands.iter().map(AsRef::as_ref) {
                answers.push(client.words(command).await.with_context(|| command.to_owned())?);
            }
            Ok(answers)
        })
    }

    /// Sends each command and checks its reply.
    pub(crate) fn require_answers(&self, expected: &[(&str, &str)]) -> anyhow::Result<()> {
        let (commands, expected): (Vec<&str>, Vec<&str>) = expected.iter().copied().unzip();
        let answers = self.redis(&commands)?;
        ensure!(answers == expected, "{}: {commands:?} returned {answers:?}", self.name);
        Ok(())
    }
}
