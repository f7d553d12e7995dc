//! Shell. Answers that wait for news.

use std::time::Duration;

use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::timeout;

/// Without news the asker gets what it has after so long: a sign of life.
const WAIT: Duration = Duration::from_secs(1);

/// The query of such a request.
#[derive(Deserialize)]
pub(crate) struct Known {
    /// The generation that the asker has.
    after: Option<u64>,
}

impl Known {
    /// The state, as soon as it has another `generation`, or after a while.
    pub(crate) async fn news<T: Clone>(
        &self,
        state: &watch::Sender<T>,
        generation: impl Fn(&T) -> u64,
    ) -> T {
        let mut changes = state.subscribe();
        let news = changes.wait_for(|state| Some(generation(state)) != self.after);
        let _ = timeout(WAIT, news).await.is_ok();
        state.borrow().clone()
    }
}
