//! Shell. Measures how long commands occupy the data thread (ADR 64).

use resp::Command;
use resp::commands::{CommandSpec, Id};
use router_protocol::RequestContext;
use router_protocol::execution::{ExecutionTime, MIN_REPORTED_TIME, SAMPLING_INTERVAL};

use crate::executor::{CommandOutcome, Executor, NotRun};

/// A larger command is never taken to be quick.
const MAX_QUICK_BYTES: usize = 16 << 10;

/// Chooses the commands whose execution time is reported.
#[derive(Debug, Default)]
pub(in crate::executor) struct Stopwatch {
    /// The commands since the last sample.
    n_commands: u32,
    report: Option<ExecutionTime>,
}

impl Executor {
    /// Runs a command, unless its client has been cancelled.
    #[inline]
    pub(super) fn timed(
        &mut self,
        context: &RequestContext,
        spec: &CommandSpec,
        command: &Command,
        run: impl FnOnce(&mut Self) -> Result<CommandOutcome, NotRun>,
    ) -> Result<CommandOutcome, NotRun> {
        self.metrics.supervisor.check_client(context.client)?;
        self.stopwatch.n_commands += 1;
        let is_sample = self.stopwatch.n_commands >= SAMPLING_INTERVAL;
        let started = (is_sample || !is_quick(spec.id, command))
            .then(|| self.metrics.supervisor.start_command(context.user, spec.name));
        let outcome = run(self);
        if let Some(started) = started {
            let duration = self.metrics.supervisor.finish_command(started);
            let is_reported = is_sample || duration >= MIN_REPORTED_TIME;
            self.stopwatch.report = is_reported.then_some(ExecutionTime(duration));
            self.stopwatch.n_commands %= SAMPLING_INTERVAL;
        }
        outcome
    }

    /// Takes the execution time of the last command, if its router should learn it.
    #[inline]
    pub(crate) const fn take_execution_time(&mut self) -> Option<ExecutionTime> {
        self.stopwatch.report.take()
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
