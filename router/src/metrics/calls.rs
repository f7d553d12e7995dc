//! Shell. Counts the calls of each command that its latency histogram does not cover.

use resp::commands::{COMMANDS, Id};

use super::LocalCounter;

/// One thread's counters, in the order of [`COMMANDS`].
#[derive(Debug)]
pub(crate) struct CallCounters(pub(super) [Calls; COMMANDS.len()]);

#[derive(Debug, Default)]
pub(super) struct Calls {
    pub(super) untimed: LocalCounter,
    pub(super) rejected: LocalCounter,
    pub(super) failed: LocalCounter,
}

impl Default for CallCounters {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Calls::default()))
    }
}

impl CallCounters {
    /// Records a call that has no latency of its own: it is local, blocks, or is in a transaction.
    pub(crate) fn record_untimed(&self, command: Id) {
        self.count(command, |calls| &calls.untimed);
    }

    /// Records a command that was refused before it could run.
    pub(crate) fn record_rejection(&self, command: Id) {
        self.count(command, |calls| &calls.rejected);
    }

    /// Records that a call has ended with an error.
    pub(crate) fn record_failure(&self, command: Id) {
        self.count(command, |calls| &calls.failed);
    }

    fn count(&self, command: Id, select: impl Fn(&Calls) -> &LocalCounter) {
        if let Some(calls) = self.0.get(command as usize) {
            select(calls).add(1);
        }
    }
}
