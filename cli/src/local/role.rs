//! Shell. Describes a supervised component, whether it runs in this process or in a child.

use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::bars::Console;
use crate::figures;

/// Receives the request to stop, along with the grace period.
pub(super) type Stop = oneshot::Receiver<Duration>;

/// A supervised host or router.
pub(super) struct Role {
    pub(super) name: String,
    /// The log file, which is used only if the component runs as a child process.
    pub(super) log: PathBuf,
    pub(super) console: Console,
}

impl Role {
    /// Reports that the component has exceeded its grace period, and what happens next.
    pub(super) fn say_late(&self, grace: Duration, what: &str) {
        let (name, grace) = (&self.name, figures::duration(grace));
        self.console.say(&format!("{name} did not stop within {grace}; {what}"));
    }
}
