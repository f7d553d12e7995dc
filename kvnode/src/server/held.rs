//! Shell. A command that cannot run yet, and that its connection will retry.

use resp::Command;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::data_thread::DataThread;
use super::prefetch::PrefetchTask;
use crate::executor::{Hold, Prefetch};

pub(super) struct Held {
    pub(super) command: Command,
    pub(super) hold: Hold,
    pub(super) deadline: Instant,
    /// Reads the command's records, if that is what it waits for.
    pub(super) prefetch_task: Option<PrefetchTask>,
    /// The state of the prefetch when the command is retried.
    pub(super) prefetch: Prefetch,
}

impl Held {
    /// Whether the command has waited for records that have now been read.
    pub(super) fn is_prefetched(&self) -> bool {
        self.prefetch_task.as_ref().is_some_and(PrefetchTask::is_finished)
    }
}

/// Whether a drain rejects a command that is held for this reason. A wait for a quorum or for a
/// read may finish, because it is brief and routine.
pub(super) const fn is_cancelled_by_drain(hold: &Hold) -> bool {
    !matches!(hold, Hold::Lease(..) | Hold::Read)
}

pub(super) async fn wait_held(
    thread: &DataThread,
    held: Option<&mut Held>,
    changed: &mut watch::Receiver<()>,
) {
    match held {
        Some(Held { prefetch_task: Some(prefetch_task), deadline, .. }) => {
            // The retry tells a timeout from the deadline.
            let _ = timeout_at(*deadline, prefetch_task).await;
        }
        Some(Held { hold, deadline, .. }) => thread.wait_for_retry(hold, changed, *deadline).await,
        None => {}
    }
}
