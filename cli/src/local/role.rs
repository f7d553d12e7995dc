//! Shell. A server or the router, whatever it runs in.

use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::bars::Console;
use crate::figures;

/// Comes with how long the end may take.
pub(super) type Stop = oneshot::Receiver<Duration>;

/// See the module.
pub(super) struct Role {
    pub(super) name: String,
    /// For a process of its own.
    pub(super) log: PathBuf,
    pub(super) console: Console,
}

impl Role {
    /// It has been asked to end, and takes its time.
    pub(super) fn say_late(&self, grace: Duration, what: &str) {
        let (name, grace) = (&self.name, figures::duration(grace));
        self.console.say(&format!("{name} has not ended within {grace}; {what}"));
    }
}
