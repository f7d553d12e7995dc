//! Shell. Runs `ringkv local` on free ports.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::invariants;
use crate::ports::free_port;
use crate::wait::{TIMEOUT, try_until};

/// A running `ringkv local`, which is stopped on drop.
#[derive(Debug)]
pub struct LocalCluster {
    /// The router's port for Redis clients.
    pub resp: u16,
    /// The router's HTTP port.
    pub http: u16,
    /// The coordinator's HTTP port.
    pub coordinator: u16,
    command: Command,
    child: Child,
    log: PathBuf,
}

impl LocalCluster {
    /// Runs `program local` in `dir`, and waits until the cluster is ready. The `options` are
    /// separated by spaces. The data is in `dir/data`, and may be that of an earlier cluster.
    ///
    /// # Errors
    /// Fails, with the program's output, if it exits or is not ready within [`TIMEOUT`].
    pub fn start(program: &Path, dir: &Path, options: &str) -> anyhow::Result<Self> {
        let mut command = Command::new(program);
        invariants::enable(&mut command);
        Self::start_with(command, dir, options)
    }

    /// Like [`Self::start`], for a command that has its own environment or wraps the program. It
    /// is up to the caller to [enable](invariants::enable) the checks of invariants.
    ///
    /// # Errors
    /// See [`Self::start`].
    pub fn start_with(command: Command, dir: &Path, options: &str) -> anyhow::Result<Self> {
        Self::start_on(free_port()?, command, dir, options)
    }

    /// Like [`Self::start_with`], with the coordinator on this port, which a proxy has to know.
    ///
    /// # Errors
    /// See [`Self::start`].
    pub fn start_on(
        coordinator: u16,
        mut command: Command,
        dir: &Path,
        options: &str,
    ) -> anyhow::Result<Self> {
        let resp = free_port()?;
        let http = free_port()?;
        let arguments = format!(
            "local --data data --resp-port {resp} --http-port {http} \
             --coordinator-port {coordinator} {options}"
        );
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        command.args(arguments.split_whitespace()).current_dir(dir);
        let log = dir.join("output");
        let child = spawn(&mut command, &log)?;
        let mut cluster = Self { resp, http, coordinator, command, child, log };
        cluster.wait_until_ready()?;
        Ok(cluster)
    }

    /// The process ID of `ringkv local` itself.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The base URL of the HTTP API, unless the cluster requires TLS.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.http)
    }

    /// The standard output and standard error since the latest start.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Stops the cluster with SIGTERM, unless it has stopped already.
    ///
    /// # Errors
    /// Fails unless it exits successfully within [`TIMEOUT`].
    pub fn stop(&mut self) -> anyhow::Result<()> {
        let status = self.terminate()?;
        ensure!(status.success(), "ringkv local failed ({status}):\n{}", self.output());
        invariants::check(&self.logs())
    }

    /// Stops the cluster if it is running, and starts it with the same ports, options and data.
    ///
    /// # Errors
    /// See [`Self::stop`] and [`Self::start`].
    pub fn restart(&mut self) -> anyhow::Result<()> {
        self.stop()?;
        self.child = spawn(&mut self.command, &self.log)?;
        self.wait_until_ready()
    }

    fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let waited = try_until("the cluster is ready", TIMEOUT, || {
            if let Some(status) = self.child.try_wait()? {
                bail!("it has exited ({status})");
            }
            // These are in the first and the last line of the banner.
            let output = self.output();
            let banner = output.split_once("ringkv is ready");
            Ok(banner.is_some_and(|(_, rest)| rest.contains("ringkv status")))
        });
        waited.with_context(|| format!("ringkv local did not start:\n{}", self.output()))
    }

    fn logs(&self) -> [PathBuf; 2] {
        [self.log.clone(), self.log.with_file_name("data").join("logs")]
    }

    fn terminate(&mut self) -> anyhow::Result<ExitStatus> {
        if self.child.try_wait()?.is_none() {
            kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        }
        try_until("ringkv local has exited", TIMEOUT, || Ok(self.child.try_wait()?.is_some()))?;
        Ok(self.child.wait()?)
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        if self.terminate().is_err() {
            // Its children exit when their standard input closes.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
        invariants::assert_held(&self.logs());
    }
}

fn spawn(command: &mut Command, log: &Path) -> anyhow::Result<Child> {
    let output = File::create(log).with_context(|| format!("cannot create {}", log.display()))?;
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    command.spawn().with_context(|| format!("cannot run {}", command.get_program().display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_exits_is_reported_with_its_output() {
        let dir = tempfile::tempdir().unwrap();
        let error = LocalCluster::start(Path::new("echo"), dir.path(), "--shards 2").unwrap_err();
        let text = format!("{error:#}");
        assert!(text.contains("--shards 2") && text.contains("it has exited"), "{text}");
    }
}
