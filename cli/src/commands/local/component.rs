//! Shell. Describes a supervised component, whether it runs in this process or in a child.

use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::output::humanize;
use crate::output::terminal::Terminal;

/// Receives the request to stop, along with the grace period.
pub(super) type StopReceiver = oneshot::Receiver<Duration>;

/// A supervised host or router.
pub(super) struct Component {
    pub(super) name: String,
    /// The log file, which is used only if the component runs as a child process.
    pub(super) log: PathBuf,
    pub(super) terminal: Terminal,
}

impl Component {
    /// Reports that the component has exceeded its grace period, and what happens next.
    pub(super) fn report_slow_stop(&self, grace: Duration, what: &str) {
        let (name, grace) = (&self.name, humanize::duration(grace));
        self.terminal.eprintln(&format!("{name} did not stop within {grace}; {what}"));
    }
}
