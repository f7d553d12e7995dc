//! Shell. FLUSHDB and FLUSHALL of closed databases, which give up their restore or import (ADR 78).

use std::rc::Rc;

use resp::Command;
use resp::commands::Id;
use resp::redis::CommandResult;
use ring::DatabaseSet;
use router_protocol::settings::{CLOSED, Closure, Purpose, Target};
use router_protocol::{MARKER_DATABASE, MARKER_KEY};

use super::DispatchContext;
use crate::data::client::{ClientState, DeferredReply};
use crate::data::settings;
use crate::data::worker::Worker;
use crate::health::Marker;

impl ClientState {
    /// Plans a client's flush if it covers a closed database.
    #[cold]
    pub(super) fn plan_reopening(
        &self,
        id: Id,
        command: &Command,
        ctx: &DispatchContext,
    ) -> Option<DeferredReply> {
        let database = self.session.database();
        let flushed =
            if id == Id::FlushAll { DatabaseSet::ALL } else { [database].into_iter().collect() };
        let databases = flushed & self.thread.router.settings.closed().to_writes;
        if databases.is_empty() || !self.connection.is_stream() {
            return None;
        }
        let (command, worker) = (command.clone(), Rc::clone(ctx.worker));
        Some(Box::pin(async move { reopen(database, command, databases, &worker).await }))
    }
}

/// The databases open last, so that clients see none of their keys and can repeat a failed flush.
async fn reopen(
    selected: u8,
    flush: Command,
    databases: DatabaseSet,
    worker: &Rc<Worker>,
) -> CommandResult {
    (worker.call_in)(selected, flush, worker).await?;
    let own = &worker.thread.router.settings;
    let closure = Closure::of_value(own.get(&CLOSED, selected));
    let is_restore = closure.is_some_and(|it| it.purpose == Purpose::Restore);
    if closure.is_some() && own.closed().to_writes == databases {
        // Nothing is left of the restore or import, so its marker must not block or taint backups.
        let call =
            |name| (worker.call_in)(MARKER_DATABASE, Command::new(&[name, MARKER_KEY]), worker);
        let json = call("GET").await?;
        let marker = json.as_bytes().and_then(|json| serde_json::from_slice::<Marker>(json).ok());
        if marker.is_some_and(|it| it.is_unfinished() && it.is_running_restore() == is_restore) {
            call("DEL").await?;
        }
    }
    settings::set(Target { setting: &CLOSED, databases: Some(databases) }, CLOSED.off, worker).await
}
