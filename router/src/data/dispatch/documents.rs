//! Shell. The setting `json-documents`, and the answers to clients that probe for JSON (ADR 67).

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use resp::Command;
use resp::commands::{Id, lookup, unknown_command_error};
use resp::redis::{JSON_DOCUMENTS, Reply, execute_server_command, probes_for_json};
use tokio::time::timeout;

use super::tracking::await_setting;
use crate::data::client::DeferredReply;
use crate::data::worker::Worker;

const UNKNOWN: &str = "TRYAGAIN the router has not reached a shard yet, so it does not know \
    whether json-documents is on";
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

pub(super) fn treat(command: &Command, worker: &Rc<Worker>) -> Treatment {
    let is_on = worker.thread.router.documents.known();
    match lookup(command.name()) {
        _ if is_on == Some(false) => Treatment::Unknown,
        Some(spec) if is_on.is_none() && !spec.accepts_arg_count(command.len()) => {
            let unknown = unknown_command_error(command.name(), command.args().skip(1));
            let worker = Rc::clone(worker);
            Treatment::Probe(Box::pin(async move {
                let error = if probe(&worker).await { spec.arity_error() } else { unknown };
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
    if !probes_for_json(id, command) || worker.thread.router.documents.known().is_some() {
        return None;
    }
    let command = command.clone();
    let worker = Rc::clone(worker);
    Some(Box::pin(async move {
        probe(&worker).await;
        let mut server_info = worker.server_info();
        server_info.database = database;
        execute_server_command(id, &command, &server_info)
    }))
}

/// Plans a CONFIG GET or CONFIG SET of the setting alone. Returns `None` for any other form.
pub(super) fn plan_setting(command: &Command, worker: &Rc<Worker>) -> Option<DeferredReply> {
    let worker = Rc::clone(worker);
    let is_on = command.arg_is(3, "yes");
    match command.len() {
        3 if command.arg_is(1, "GET") => Some(Box::pin(async move {
            let value = if read(&worker).await? { "yes" } else { "no" };
            Ok(Reply::Map(vec![(Reply::text(JSON_DOCUMENTS), Reply::text(value))]))
        })),
        4 if command.arg_is(1, "SET") && (is_on || command.arg_is(3, "no")) => {
            Some(Box::pin(async move { write(is_on, &worker).await }))
        }
        _ => None,
    }
}

/// Whether the commands are on. If no shard reports that in time, the answer is the default of the
/// ring document, or false without one.
async fn probe(worker: &Worker) -> bool {
    let documents = &worker.thread.router.documents;
    timeout(MAX_PROBE_WAIT, documents.wait()).await.unwrap_or_else(|_| documents.is_on())
}

async fn read(worker: &Worker) -> Result<bool, Cow<'static, str>> {
    let thread = &worker.thread;
    let is_on = timeout(thread.retry_timeout(), thread.router.documents.wait()).await;
    is_on.map_err(|_| UNKNOWN.into())
}

async fn write(is_on: bool, worker: &Worker) -> Result<Reply, Cow<'static, str>> {
    read(worker).await?;
    let thread = &worker.thread;
    // Another thread may have had its first table earlier.
    if !worker.knows_shards() {
        return Err(UNKNOWN.into());
    }
    let setting = thread.router.documents.change(is_on, thread.clock.unix_ms());
    worker.messaging.spread_documents(setting);
    await_setting(worker).await
}
