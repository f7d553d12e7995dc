//! Shell. Limits how many pages are read at once, and pauses between them on a busy shard.

use std::sync::Arc;
use std::time::Duration;

use shell::clock::thread_time;
use store::{Pacer, Task};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use crate::transfer::PauseDeadline;

/// Maximum number of pages that a shard reads at once.
const MAX_READS: usize = 2;
/// Maximum time that a request waits for its turn. It is below the routers' timeout for a page.
const MAX_WAIT: Duration = Duration::from_secs(15);
/// Maximum pause after one page.
const MAX_PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Reads {
    permits: Arc<Semaphore>,
    pacer: Pacer,
    pauses: PauseDeadline,
}

impl Reads {
    pub(super) fn new(pacer: Pacer, pauses: PauseDeadline) -> Self {
        Self { permits: Arc::new(Semaphore::new(MAX_READS)), pacer, pauses }
    }

    /// Waits until a page may be read. Returns `None` if that takes too long.
    pub(super) async fn admit(&self) -> Option<OwnedSemaphorePermit> {
        let admitted = async {
            let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
            let pause = self.pauses.remaining(Instant::now());
            // Even a sleep of zero lasts until the timer's next tick.
            if !pause.is_zero() {
                sleep(pause).await;
            }
            Some(permit)
        };
        timeout(MAX_WAIT, admitted).await.ok()?
    }

    /// Runs a blocking read, and schedules the pause that follows it.
    pub(super) fn measure<T>(&self, read: impl FnOnce() -> T) -> T {
        let before = thread_time();
        let result = read();
        let pause = self.pacer.pause_after(Task::Backup, thread_time().saturating_sub(before));
        self.pauses.add(pause.min(MAX_PAUSE), Instant::now());
        result
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_are_followed_by_pauses_only_under_client_load() {
        let reads = Reads::new(Pacer::default(), PauseDeadline::default());
        let pause_after_read = || {
            reads.measure(|| {
                let before = thread_time();
                while thread_time() == before {}
            });
            reads.pauses.remaining(Instant::now())
        };
        assert!(pause_after_read().is_zero());
        let started = Instant::now();
        reads.pacer.watch_clients(move || started.elapsed().as_micros() as u64);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(!pause_after_read().is_zero());
    }

    #[tokio::test]
    async fn concurrent_reads_are_limited() {
        let reads = Reads::new(Pacer::default(), PauseDeadline::default());
        let admit = || reads.admit().now_or_never().flatten();
        let mut permits: Vec<_> = (0..MAX_READS).map(|_| admit().unwrap()).collect();
        assert!(admit().is_none());
        permits.pop();
        assert!(admit().is_some());
    }
}
