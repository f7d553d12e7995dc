//! Shell. Decides whether a command is failed instead of being sent.

use resp::redis::RESTORING;
use router_protocol::MARKER_DATABASE;
use tokio::time::Instant;

use crate::data::client::{Action, Connection, PipelineEntry};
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
    if let Some(error) = connection.refusal() {
        return Some(error.to_owned());
    }
    let wait = entry.wait.as_ref()?;
    let waited = now - wait.since;
    let is_over = waited >= entry.timeout(thread.retry_timeout(), connection.is_pipelining())
        || connection.refusal_after(waited).is_some();
    is_over.then(|| wait.reason.error(waited))
}
