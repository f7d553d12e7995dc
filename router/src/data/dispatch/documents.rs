//! Shell. The answers to clients that probe for JSON (ADR 67).

use std::rc::Rc;
use std::time::Duration;

use resp::Command;
use resp::commands::{Id, lookup, unknown_command_error};
use resp::redis::{execute_server_command, probes_for_json};
use tokio::time::timeout;

use crate::data::client::DeferredReply;
use crate::data::worker::Worker;

/// How long a probe waits for the setting. Dapr takes its own timeout of a few seconds, like any
/// error other than "unknown command", to mean that there are JSON commands.
const MAX_PROBE_WAIT: Duration = Duration::from_secs(1);

/// How to treat a command whose name starts with `JSON.`.
pub(super) enum Treatment {
    /// Like any other. If the setting is not known yet, it is checked again when the command runs.
    Usual,
    Unknown,
    /// The command has the wrong arity, and its error depends on a setting that is not known yet.
    Probe(DeferredReply),
}

pub(super) fn treat(command: &Command, database: u8, worker: &Rc<Worker>) -> Treatment {
    let settings = &worker.thread.router.settings;
    let is_on = settings.is_known().then(|| settings.documents().contains(database));
    match lookup(command.name()) {
        _ if is_on == Some(false) => Treatment::Unknown,
        Some(spec) if is_on.is_none() && !spec.accepts_arg_count(command.len()) => {
            let unknown = unknown_command_error(command.name(), command.args().skip(1));
            let worker = Rc::clone(worker);
            Treatment::Probe(Box::pin(async move {
                let error =
                    if probe(database, &worker).await { spec.arity_error() } else { unknown };
                Err(error.into())
            }))
        }
        _ => Treatment::Usual,
    }
}

/// Plans a server command that asks for JSON before the router knows the setting. Returns `None`
/// for any other command.
pub(super) fn plan_probe(
    id: Id,
    command: &Command,
    database: u8,
    worker: &Rc<Worker>,
) -> Option<DeferredReply> {
    if !probes_for_json(id, command) || worker.thread.router.settings.is_known() {
        return None;
    }
    let command = command.clone();
    let worker = Rc::clone(worker);
    Some(Box::pin(async move {
        probe(database, &worker).await;
        execute_server_command(id, &command, &worker.server_info(database))
    }))
}

/// Whether the commands are on. If no shard reports that in time, the answer is the default of the
/// ring document, or false without one.
async fn probe(database: u8, worker: &Worker) -> bool {
    let settings = &worker.thread.router.settings;
    let _ = timeout(MAX_PROBE_WAIT, settings.wait()).await;
    settings.documents().contains(database)
}
