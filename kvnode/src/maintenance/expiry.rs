//! Shell. The background task that removes expired keys, at a pace that leaves the disk to clients.

use std::sync::Arc;
use std::time::Duration;

use shell::drain::DrainToken;
use store::{ExpiredKeys, HybridClock, RecordKey, Store, SweepCost, Sweeper, Task};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::sleep_unless_draining;
use crate::executor::{ControlRequest, ControlSender, Expired};
use crate::metrics::Metrics;

/// Maximum number of keys in one step of the sweeper.
const STEP_KEYS: usize = 256;
/// The data thread removes this many of them between two commands.
const BATCH_KEYS: usize = 32;
/// After so many attempts, each of which reads the next page, the data thread waits for the disk.
const MAX_ATTEMPTS: usize = 32;
/// Delay between steps when no more records have expired.
const IDLE_DELAY: Duration = Duration::from_millis(500);
/// Delay between steps when there is a backlog, so that clients are served in between.
const BUSY_DELAY: Duration = Duration::from_millis(2);
/// For how long steps stay busy after one has left expired fields behind.
const BACKLOG_TIME: Duration = Duration::from_millis(50);
/// The least time for a random read. A backlog then builds up until a lap is cheaper.
const RANDOM_READ_TIME: Duration = Duration::from_millis(2);
/// An older backlog is removed at up to half of the disk's speed, whatever the budget for reads.
const MAX_PACED_BACKLOG: Duration = Duration::from_secs(15 * 60);

/// The inputs and outputs of the task.
pub(crate) struct Expiry {
    pub(crate) store: Store,
    pub(crate) clock: HybridClock,
    pub(crate) requests: ControlSender,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) drain: DrainToken,
}

impl Expiry {
    /// Runs until the drain signal.
    pub(crate) async fn run(self) -> Option<()> {
        let mut sweeper = Sweeper::new(self.store.clone());
        // When expired fields were last left over. Their hash may take a few steps to return.
        let mut fields_left_at = None;
        loop {
            let now_ms = self.clock.expiry_now();
            let started = Instant::now();
            let work = move || (step(&mut sweeper, now_ms), sweeper);
            let (expired, returned) = shell::blocking::run(work).await.ok()?;
            sweeper = returned;
            let read_time = started.elapsed();
            let backlog_ms = sweeper.backlog_start_ms().map_or(0, |ms| now_ms.saturating_sub(ms));
            let backlog = Duration::from_millis(backlog_ms);
            self.metrics.expiry_backlog_seconds.set(backlog.as_secs_f64());
            if self.remove(&expired.keys).await? {
                fields_left_at = Some(Instant::now());
            }
            let is_busy =
                expired.has_more || fields_left_at.is_some_and(|at| at.elapsed() < BACKLOG_TIME);
            let pause = self.pause_for(sweeper.take_cost(), read_time, backlog);
            let pause = pause.max(if is_busy { BUSY_DELAY } else { IDLE_DELAY });
            sleep_unless_draining(&self.drain, pause).await.then_some(())?;
        }
    }

    /// The pause that pays for the reads of a step.
    fn pause_for(&self, cost: SweepCost, read_time: Duration, backlog: Duration) -> Duration {
        let n_reads = u32::try_from(cost.n_random_reads).unwrap_or(u32::MAX);
        let for_reads = (RANDOM_READ_TIME * n_reads).saturating_sub(read_time);
        if cost.n_bytes() == 0 {
            Duration::ZERO
        } else if backlog > MAX_PACED_BACKLOG || self.store.is_short_of_space() {
            for_reads.max(self.store.pacer().pause_after(Task::LateExpiry, read_time))
        } else {
            for_reads.max(self.store.pacer().pause_after_read(cost.n_bytes()))
        }
    }

    /// Has the data thread remove the keys, and waits for the commit. Returns whether expired
    /// fields may remain, or `None` at shutdown.
    async fn remove(&self, keys: &[RecordKey]) -> Option<bool> {
        let mut has_more = false;
        let mut last_batch = 0;
        for keys in keys.chunks(BATCH_KEYS) {
            let mut keys = keys.to_vec();
            for attempt in 1..=MAX_ATTEMPTS {
                let (removed, reply) = oneshot::channel();
                let may_wait = attempt == MAX_ATTEMPTS;
                let _ = self.requests.send(ControlRequest::Expire { keys, may_wait, removed });
                let Expired { has_more: has_fields, cold_keys, cold_reads, batch } =
                    reply.await.ok()?;
                has_more |= has_fields;
                last_batch = batch;
                keys = cold_keys;
                if keys.is_empty() {
                    break;
                }
                let store = self.store.clone();
                let read = move || cold_reads.iter().for_each(|read| read.prefetch(&store));
                shell::blocking::run(read).await.ok()?;
            }
        }
        let mut released = self.store.released_watch();
        tokio::select! {
            biased;
            () = self.drain.signaled() => None,
            it = released.wait_for(|batch| *batch >= last_batch) => it.is_ok().then_some(has_more),
        }
    }
}

fn step(sweeper: &mut Sweeper, now_ms: u64) -> ExpiredKeys {
    let expired = sweeper.consider_lap(now_ms).and_then(|()| sweeper.next(now_ms, STEP_KEYS));
    expired.unwrap_or_else(|error| {
        error.log_or_exit("cannot scan for expired records");
        ExpiredKeys::default()
    })
}
