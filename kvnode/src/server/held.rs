//! Shell. A command that cannot run yet, and that its connection will retry.

use resp::Command;
use tokio::sync::watch;
use tokio::time::Instant;

use super::data_thread::DataThread;
use crate::executor::Hold;

pub(super) struct Held {
    pub(super) command: Command,
    pub(super) hold: Hold,
    pub(super) deadline: Instant,
}

/// Whether a drain rejects a command that is held for this reason. A wait for a quorum may finish,
/// because it is brief, and routine if leases are off.
pub(super) const fn is_cancelled_by_drain(hold: &Hold) -> bool {
    !matches!(hold, Hold::Lease(..))
}

pub(super) async fn wait_held(
    thread: &DataThread,
    held: Option<&Held>,
    changed: &mut watch::Receiver<()>,
) {
    if let Some(Held { hold, deadline, .. }) = held {
        thread.wait_for_retry(hold, changed, *deadline).await;
    }
}
