//! Shell. Runs a router in addition to the one that `ringkv local` supervises.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};

use crate::client::connect;
use crate::ports::free_port;
use crate::process::children_of;
use crate::wait::{TIMEOUT, try_until};

/// A router process, which is killed on drop. No supervisor restarts it.
#[derive(Debug)]
pub struct Router {
    /// The port for Redis clients.
    pub resp: u16,
    /// The HTTP port.
    pub http: u16,
    command: Command,
    child: Child,
    log: PathBuf,
}

impl Router {
    /// Starts a router with the binary, options and environment of the one under this
    /// `ringkv local --separate-processes`. The `options`, separated by spaces and written as
    /// `--name=value`, replace those of the same name.
    ///
    /// # Errors
    /// Fails if that router is not running, or the new one cannot be started.
    pub fn spawn_beside(
        supervisor: u32,
        threads: u16,
        options: &str,
        logs: &Path,
    ) -> anyhow::Result<Self> {
        let original = children_of(supervisor).into_iter().find(|child| child.is("router", ""));
        let original = original.context("the cluster's router is not running")?;
        let resp = free_port()?;
        let http = free_port()?;
        let own = format!(
            "--resp=127.0.0.1:{resp} --http=127.0.0.1:{http} --threads={threads} {options}"
        );
        let is_own = |name| own.split(' ').any(|it| it.starts_with(&format!("{name}=")));
        let mut words = original.arguments.iter();
        let mut command = Command::new(words.next().context("the router has exited")?);
        while let Some(word) = words.next() {
            if is_own(word.as_str()) {
                words.next();
            } else if !word.split_once('=').is_some_and(|(name, _)| is_own(name)) {
                command.arg(word);
            }
        }
        command.args(own.split_whitespace()).env_clear().envs(original.environment());
        let log = logs.join(format!("router-{resp}.log"));
        let output = File::options().create(true).append(true).open(&log)?;
        // The router exits when this pipe closes, so it cannot outlive the test.
        command.stdin(Stdio::piped()).stdout(output.try_clone()?).stderr(output);
        let child = command.spawn().context("cannot start a router")?;
        Ok(Self { resp, http, command, child, log })
    }

    /// Kills the router, and starts another on the same ports without waiting until it serves.
    ///
    /// # Errors
    /// Fails if the new one cannot be started.
    pub fn kill_and_restart(&mut self) -> anyhow::Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        self.child = self.command.spawn().context("cannot start a router")?;
        Ok(())
    }

    /// The process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the router serves.
    ///
    /// # Errors
    /// Fails on a timeout, or if the router exits.
    pub fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let waited = try_until("the router is ready", TIMEOUT, || {
            ensure!(self.child.try_wait()?.is_none(), "the router has exited");
            Ok(self.is_ready().unwrap_or(false))
        });
        waited.with_context(|| fs::read_to_string(&self.log).unwrap_or_default())
    }

    fn is_ready(&self) -> io::Result<bool> {
        let mut stream = connect(self.http)?;
        stream
            .write_all(b"GET /readyz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")?;
        Ok(io::read_to_string(stream)?.starts_with("HTTP/1.1 200"))
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
