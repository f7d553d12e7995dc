//! Shell. Controls the nodes of a kind cluster. Each is a container with the name of its Node.

use std::net::SocketAddr;
use std::process::Command;

use anyhow::Context;
use stages::processes::output_of;

/// A cluster that `cargo xtask kind` has created.
#[derive(Clone, Debug)]
pub(crate) struct Kind {
    pub(crate) name: String,
    /// The container engine's program: `docker` or `podman`.
    pub(crate) engine: String,
}

impl Kind {
    /// Kills or restarts a worker, which may come back with another address. `control-plane` is
    /// paused instead, so that the API server keeps its address.
    pub(crate) fn set_power(&self, node: &str, is_on: bool) -> anyhow::Result<()> {
        let control_plane = format!("{}-control-plane", self.name);
        match (node, is_on) {
            ("control-plane", false) => self.run(&["pause", &control_plane]),
            ("control-plane", true) => self.run(&["unpause", &control_plane]),
            (_, false) => self.run(&["kill", node]).and_then(|_| self.run(&["wait", node])),
            (_, true) => self.run(&["start", node]),
        }
        .map(drop)
    }

    /// Returns the loopback address at which a worker publishes a NodePort.
    pub(crate) fn published(&self, node: &str, port: u16) -> anyhow::Result<SocketAddr> {
        let address = self.run(&["port", node, &format!("{port}/tcp")])?;
        address.trim().parse().with_context(|| format!("{node} publishes {port} at {address:?}"))
    }

    fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        output_of(Command::new(&self.engine).args(arguments))
    }
}
