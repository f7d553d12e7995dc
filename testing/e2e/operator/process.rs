//! Shell. Supervises the operator process. The test can kill it at any time, and it is restarted
//! like a container that has exited.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;

use crate::lock;

/// Interval between checks of whether the process is still running.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A child process that is killed on drop.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    pub(crate) fn is_alive(&mut self) -> bool {
        matches!(self.0.try_wait(), Ok(None))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// An operator process that is restarted whenever it exits, and killed on drop.
pub(crate) struct Operator {
    pub(crate) log: PathBuf,
    process: Mutex<Option<Running>>,
    /// Number of times that the process has been started.
    pub(crate) starts: AtomicU32,
}

impl Operator {
    /// Starts an operator that connects to `url`. Its kubeconfig and log go into `directory`.
    pub(crate) fn start(
        binary: &Path,
        arguments: &[String],
        url: &str,
        directory: &Path,
    ) -> anyhow::Result<Arc<Self>> {
        let kubeconfig = directory.join("kubeconfig");
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{ "name": "proxy", "cluster": { "server": url } }],
            "users": [{ "name": "nobody", "user": {} }],
            "contexts": [{ "name": "proxy", "context": { "cluster": "proxy", "user": "nobody" } }],
            "current-context": "proxy",
        });
        std::fs::write(&kubeconfig, config.to_string())?;
        let log = directory.join("operator.log");
        let file = OpenOptions::new().create(true).append(true).open(&log)?;
        let mut command = Command::new(binary);
        command.arg("operator").args(arguments).env("KUBECONFIG", kubeconfig).env("NO_COLOR", "1");
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let (process, starts) = (Mutex::default(), AtomicU32::new(0));
        let operator = Arc::new(Self { log, process, starts });
        let weak = Arc::downgrade(&operator);
        tokio::spawn(async move {
            while let Some(operator) = weak.upgrade() {
                operator.ensure_running(&mut command);
                drop(operator);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Ok(operator)
    }

    pub(crate) fn id(&self) -> Option<u32> {
        lock(&self.process).as_ref().map(|process| process.0.id())
    }

    /// Kills the process with SIGKILL. It is restarted within one poll interval.
    pub(crate) fn kill(&self) {
        lock(&self.process).take();
    }

    fn ensure_running(&self, command: &mut Command) {
        let mut process = lock(&self.process);
        if !process.as_mut().is_some_and(Running::is_alive) {
            match command.spawn() {
                Ok(started) => *process = Some(Running(started)),
                Err(error) => println!("cannot start {command:?}: {error}"),
            }
            self.starts.fetch_add(1, Ordering::Relaxed);
        }
    }
}
