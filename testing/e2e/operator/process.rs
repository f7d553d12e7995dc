//! Shell. The process of an operator: started, killed without notice, started again, as a node
//! does with a container that ends.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;

use crate::lock;

/// How often it is looked whether it still runs.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A process that ends with this value.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    pub(crate) fn is_alive(&mut self) -> bool {
        matches!(self.0.try_wait(), Ok(None))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// An operator that is started again whenever it ends, and ends with this value.
pub(crate) struct Operator {
    pub(crate) log: PathBuf,
    process: Mutex<Option<Running>>,
    /// How often it was started.
    pub(crate) starts: AtomicU32,
}

impl Operator {
    /// Starts one that finds the API server at that URL, and has its files in that directory.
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
        let kept = Arc::downgrade(&operator);
        tokio::spawn(async move {
            while let Some(operator) = kept.upgrade() {
                operator.run_on(&mut command);
                drop(operator);
                tokio::time::sleep(LOOK_EVERY).await;
            }
        });
        Ok(operator)
    }

    /// The id of the process, if it runs.
    pub(crate) fn id(&self) -> Option<u32> {
        lock(&self.process).as_ref().map(|process| process.0.id())
    }

    /// Kills it without notice. It is started again soon.
    pub(crate) fn kill(&self) {
        lock(&self.process).take();
    }

    fn run_on(&self, command: &mut Command) {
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
