//! Shell. Decides whether a command is failed instead of being sent.

use resp::commands::Id;
use resp::redis::{RESTORING, Refusal};
use router_protocol::MARKER_DATABASE;
use router_protocol::settings::Closed;
use tokio::time::Instant;

use crate::data::client::{Action, Connection, PipelineEntry, Work};
use crate::data::thread::Thread;

/// The error for a command that must not be sent any more.
#[inline]
pub(super) fn refusal(
    entry: &PipelineEntry,
    connection: &mut Connection,
    thread: &Thread,
    now: Instant,
) -> Option<String> {
    // Checking here also covers a command that arrived before the first routing table. The restore
    // itself writes through `POST /pipeline`, and its libraries go beside the markers.
    if thread.is_restoring.get()
        && !connection.is_pipeline()
        && entry.context.database != MARKER_DATABASE
        && !matches!(entry.work.pending_action(), Some(Action::Deferred(_)))
    {
        return Some(RESTORING.to_owned());
    }
    let closed = thread.router.settings.closed();
    if closed.is_any()
        && let Some(error) = refusal_if_closed(entry, closed)
    {
        return Some(Refusal(error).to_string());
    }
    if let Some(error) = connection.refusal().or(entry.stop_error()) {
        return Some(error.to_owned());
    }
    let wait = entry.wait.as_ref()?;
    let waited = now - wait.since;
    let is_over = waited >= entry.timeout(thread.retry_timeout(), connection.is_pipelining())
        || connection.refusal_after(waited).is_some();
    is_over.then(|| wait.reason.error(waited))
}

/// Refuses whatever starts in a database that cannot be read. The code that runs a command refuses
/// the rest, because only it knows which keys a script uses, and whether it writes.
#[cold]
fn refusal_if_closed(entry: &PipelineEntry, closed: Closed) -> Option<String> {
    // A flush is how a client gives up, and no client can read what it removes.
    if entry.context.is_bulk
        || matches!(entry.timing.command, Some(Id::FlushDb | Id::FlushAll))
        || matches!(&entry.work, Work::Walk(walk) if walk.writes())
    {
        return None;
    }
    let has_no_database = matches!(entry.work, Work::Task(_) | Work::Lookup { .. })
        || matches!(entry.timing.command, Some(Id::Publish | Id::SPublish | Id::PubSub));
    closed.refusal(entry.context.database, false).filter(|_| !has_no_database)
}
