//! Shell. Runs the data thread in a simulation.
//!
//! The data thread blocks when it runs out of reserved versions. Its tasks share the executor, so
//! one of them cannot be suspended while the others run. Instead, they are all stalled just before
//! the versions run out, until more have been reserved.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;

use store::HybridClock;
use tokio::task::LocalSet;

use super::DataServer;

/// More versions than the tasks issue in one turn, during which simulated time stands still.
const MAX_VERSIONS_PER_TURN: u64 = 1 << 16;

impl DataServer {
    /// Like [`DataServer::serve`]. `clock` must be the executor's.
    pub(crate) async fn serve_simulated(self, clock: HybridClock) -> io::Result<()> {
        let tasks = LocalSet::new();
        let mut serving = pin!(tasks.run_until(tasks.spawn_local(self.serve())));
        loop {
            let until_stalled = poll_fn(|context| {
                if clock.n_reserved() < MAX_VERSIONS_PER_TURN {
                    return Poll::Ready(None);
                }
                serving.as_mut().poll(context).map(Some)
            });
            if let Some(outcome) = until_stalled.await {
                return outcome?;
            }
            let clock = clock.clone();
            let reserve = async move {
                clock.next_version();
                clock.reserve_ahead();
            };
            shell::blocking::allow(reserve).await;
        }
    }
}
