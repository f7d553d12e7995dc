//! Shell. Measures how long commands occupy the data thread (ADR 64).

use std::time::Duration;

use resp::Command;
use resp::commands::Id;
use router_protocol::execution::{Execution, ExecutionTime, MIN_REPORTED_TIME, SAMPLING_INTERVAL};
use router_protocol::script_report::ScriptReport;

/// A larger command is never taken to be quick.
const MAX_QUICK_BYTES: usize = 16 << 10;

/// Chooses the commands whose execution time is reported.
#[derive(Debug, Default)]
pub(in crate::executor) struct Stopwatch {
    /// The commands since the last sample.
    n_commands: u32,
    pub(in crate::executor) execution: Option<Execution>,
}

impl Stopwatch {
    /// Counts a command, and returns whether to measure it.
    #[inline]
    pub(super) fn is_due(&mut self, id: Id, command: &Command) -> bool {
        self.n_commands += 1;
        self.n_commands >= SAMPLING_INTERVAL || !is_quick(id, command)
    }

    /// Ends a measurement. A request with scripts is always measured, so their report goes here.
    #[inline]
    pub(super) fn stop(&mut self, duration: Duration, report: Option<Box<ScriptReport>>) {
        let is_reported = self.n_commands >= SAMPLING_INTERVAL || duration >= MIN_REPORTED_TIME;
        if is_reported || report.is_some() {
            let time = is_reported.then_some(ExecutionTime(duration));
            self.execution = Some(Execution { time, report });
        }
        self.n_commands %= SAMPLING_INTERVAL;
    }
}

/// Whether a command does so little that reading the clock would slow it down noticeably.
#[inline]
pub(super) fn is_quick(id: Id, command: &Command) -> bool {
    matches!(
        id,
        Id::Get | Id::Set | Id::SetEx | Id::PSetEx | Id::Incr | Id::IncrBy | Id::Decr | Id::DecrBy
    ) && command.raw().len() <= MAX_QUICK_BYTES
}
