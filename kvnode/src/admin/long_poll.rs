//! Shell. Long polling of state that carries a generation number.

use std::time::Duration;

use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::timeout;

/// After this long the unchanged state is returned, which serves as a heartbeat.
const MAX_WAIT: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
pub(crate) struct LongPollQuery {
    /// The last generation that the client has seen.
    after: Option<u64>,
}

impl LongPollQuery {
    /// Returns the state as soon as its generation differs from the client's, or after
    /// [`MAX_WAIT`].
    pub(crate) async fn wait_for_change<T: Clone>(
        &self,
        state: &watch::Sender<T>,
        generation: impl Fn(&T) -> u64,
    ) -> T {
        let mut changes = state.subscribe();
        let changed = changes.wait_for(|state| Some(generation(state)) != self.after);
        let _ = timeout(MAX_WAIT, changed).await.is_ok();
        state.borrow().clone()
    }
}
