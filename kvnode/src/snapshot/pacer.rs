//! Shell. Limits how many pages are read at once, and pauses between them on a busy shard.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shell::clock::thread_time;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use crate::metrics::Metrics;
use crate::transfer::{Activity, PauseDeadline};

/// Maximum number of pages that a shard reads at once.
const MAX_READS: usize = 2;
/// Maximum time that a request waits for its turn. It is below the routers' timeout for a page.
const MAX_WAIT: Duration = Duration::from_secs(15);
/// Ratio of a pause to the CPU time of the read before it. Reading is about an eighth of what a
/// page costs; the router and the backup command, which may share the CPUs, account for the rest.
const PAUSE_FACTOR: u32 = 30;
/// Maximum pause after one page.
const MAX_PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Pacer {
    reads: Arc<Semaphore>,
    clients: Arc<Metrics>,
    activity: Mutex<Activity>,
    pauses: PauseDeadline,
}

impl Pacer {
    /// Creates a pacer that detects load from the command count in `clients`.
    pub(super) fn new(clients: Arc<Metrics>, pauses: PauseDeadline) -> Self {
        let reads = Arc::new(Semaphore::new(MAX_READS));
        Self { reads, clients, activity: Mutex::new(Activity::new()), pauses }
    }

    /// Waits until a page may be read. Returns `None` if that takes too long.
    pub(super) async fn admit(&self) -> Option<OwnedSemaphorePermit> {
        let admitted = async {
            let permit = Arc::clone(&self.reads).acquire_owned().await.ok()?;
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
        self.charge(thread_time().saturating_sub(before), Instant::now());
        result
    }

    fn charge(&self, cpu_time: Duration, now: Instant) {
        if self.activity.lock().is_under_load(now, self.clients.total_commands()) {
            self.pauses.add(cpu_time.saturating_mul(PAUSE_FACTOR).min(MAX_PAUSE), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use prometheus_client::registry::Registry;

    use super::*;

    fn pacer() -> Pacer {
        Pacer::new(Arc::new(Metrics::register(&mut Registry::default())), PauseDeadline::default())
    }

    #[test]
    fn reads_are_followed_by_pauses_only_under_client_load() {
        let (pacer, ms) = (pacer(), Duration::from_millis(1));
        let idle = Instant::now() + 100 * ms;
        pacer.charge(2 * ms, idle);
        assert_eq!(pacer.pauses.remaining(idle), Duration::ZERO);
        (0..1_000).for_each(|_| pacer.clients.count_command(None));
        let busy = idle + 100 * ms;
        pacer.charge(2 * ms, busy);
        pacer.charge(10_000 * ms, busy);
        assert_eq!(pacer.pauses.remaining(busy), 2 * PAUSE_FACTOR * ms + MAX_PAUSE);
    }

    #[tokio::test]
    async fn concurrent_reads_are_limited() {
        let pacer = pacer();
        let admit = || pacer.admit().now_or_never().flatten();
        let mut permits: Vec<_> = (0..MAX_READS).map(|_| admit().unwrap()).collect();
        assert!(admit().is_none());
        permits.pop();
        assert!(admit().is_some());
    }
}
