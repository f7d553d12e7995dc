//! Shell. What a client has been doing, as CLIENT LIST and CLIENT INFO show it.

use resp::Command;
use resp::commands::{COMMANDS, CommandSpec, Id};
use resp::redis::ConnectionStatus;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::ClientState;

/// The part of a client's state that only diagnostics use.
pub(crate) struct Activity {
    pub(crate) last_input_at: Instant,
    pub(crate) last_command: Option<Id>,
    /// The latest subcommand, which is shown while its command is the last one.
    last_subcommand: Option<(Id, &'static str)>,
    /// If the client is a monitor, the task that renews its leases.
    pub(crate) monitor: Option<AbortOnDropHandle<()>>,
}

impl Activity {
    pub(super) const fn new(now: Instant) -> Self {
        Self { last_input_at: now, last_command: None, last_subcommand: None, monitor: None }
    }

    /// Records a command together with its subcommand, if it has a known one.
    pub(crate) fn record(&mut self, spec: &CommandSpec, command: &Command) {
        let mut known = spec.open_subcommands().iter().chain(spec.restricted_subcommands());
        self.last_command = Some(spec.id);
        self.last_subcommand = known.find(|it| command.arg_is(1, it)).map(|it| (spec.id, *it));
    }
}

impl ClientState {
    /// The client's line in CLIENT LIST.
    pub(crate) fn describe(&self) -> String {
        let Activity { last_input_at, last_command, last_subcommand, monitor } = &self.activity;
        let subcommand = last_subcommand.filter(|(id, _)| Some(*id) == *last_command);
        let status = ConnectionStatus {
            idle: self.thread.now().saturating_duration_since(*last_input_at),
            command: last_command.and_then(|id| COMMANDS.get(id as usize)).map(|spec| spec.name),
            subcommand: subcommand.map(|(_, name)| name),
            is_blocked: self.waiter.is_some(),
            redirect: self.tracking.as_ref().map(|tracking| tracking.redirect.unwrap_or(0)),
            is_monitor: monitor.is_some(),
            input_bytes: self.connection.input_bytes() + self.connection.ahead_bytes(),
            command_bytes: self.pipeline.command_bytes(),
            output_bytes: self.reply_bytes(),
        };
        self.session.describe(self.thread.clock.unix_ms(), &status)
    }
}
