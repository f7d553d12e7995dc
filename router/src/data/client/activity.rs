//! Shell. What a client has been doing, as CLIENT LIST and CLIENT INFO show it.

use std::sync::Weak;
use std::time::Duration;

use resp::Command;
use resp::commands::{COMMANDS, CommandSpec, Id};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::data::client_slot::ClientSlot;

/// The latest input and commands of a client.
pub(crate) struct Activity {
    last_input_at: Instant,
    last_command: Option<Id>,
    /// The latest subcommand, which is shown while its command is the last one.
    last_subcommand: Option<(Id, &'static str)>,
    /// If the client is a monitor, the task that renews its leases.
    monitor: Option<AbortOnDropHandle<()>>,
    /// What counts the client as connected. The task that serves it owns that.
    pub(crate) slot: Weak<ClientSlot>,
}

impl Activity {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            last_input_at: now,
            last_command: None,
            last_subcommand: None,
            monitor: None,
            slot: Weak::new(),
        }
    }

    /// Records a command together with its subcommand, if it has a known one.
    pub(crate) fn record(&mut self, spec: &CommandSpec, command: &Command) {
        self.last_command = Some(spec.id);
        self.last_subcommand =
            spec.operation_in(command).and_then(|it| Some((it.id, it.subcommand?)));
    }

    /// Records a command. `None` stands for one that is not shown.
    pub(crate) const fn record_command(&mut self, command: Option<Id>) {
        self.last_command = command;
    }

    pub(crate) const fn record_input(&mut self, now: Instant) {
        self.last_input_at = now;
    }

    pub(crate) fn has_just_run(&self, command: Id) -> bool {
        self.last_command == Some(command)
    }

    pub(super) fn idle_time(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_input_at)
    }

    pub(super) fn last_command(&self) -> Option<&'static str> {
        COMMANDS.get(self.last_command? as usize).map(|spec| spec.name)
    }

    pub(super) fn last_subcommand(&self) -> Option<&'static str> {
        let (id, name) = self.last_subcommand?;
        (self.last_command == Some(id)).then_some(name)
    }

    /// Makes the client a monitor. The task `renewal` is aborted when that ends.
    pub(crate) fn start_monitoring(&mut self, renewal: JoinHandle<()>) {
        self.monitor = Some(AbortOnDropHandle::new(renewal));
    }

    pub(crate) fn stop_monitoring(&mut self) {
        self.monitor = None;
    }

    pub(crate) const fn is_monitor(&self) -> bool {
        self.monitor.is_some()
    }
}
