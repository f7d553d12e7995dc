//! Shell. The state shared by the data thread's tasks, and the task that seals batches, that is,
//! closes them to further writes and submits them for commit.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use resp::redis::ServerInfo;
use shell::clock::since_boot;
use shell::drain::DrainToken;
use shell::open_files::{self, Purpose};
use store::{BatchNo, BlockingLimit, Durability};
use tokio::sync::{Mutex, Notify, oneshot, watch};
use tokio::time::Instant;

use super::lone_writer::InlineFsyncPolicy;
use super::output::Output;
use super::readers::Readers;
use super::recent_keys::RecentKeys;
use super::wakeups::{Alarm, Mailboxes};
use crate::config::Config;
use crate::executor::{ControlRequest, Executor, Hold, LockWaiter, MAX_ABSENCE};
use crate::memory::UNCOUNTED_BYTES;
use crate::metrics::Metrics;

/// How long a write for which no client waits may stay uncommitted, to join the commit of another.
const LAZY_COMMIT_DELAY: Duration = Duration::from_millis(5);
/// How often a write that waits for eviction checks whether the disk has space again.
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The state shared by all connections of a shard.
pub(super) struct DataThread {
    pub(super) executor: RefCell<Executor>,
    pub(super) config: Config,
    /// Connections above this limit are refused.
    pub(super) max_connections: usize,
    pub(super) metrics: Arc<Metrics>,
    pub(super) drain: DrainToken,
    /// The newest batch whose replies may be sent.
    pub(super) released: watch::Receiver<BatchNo>,
    /// The newest delivery whose replies may be sent.
    pub(super) delivered: watch::Sender<u64>,
    /// Notified whenever held commands (those that could not run yet) should be retried.
    pub(super) retry_tx: watch::Sender<()>,
    pub(super) readers: Readers,
    pub(super) recent_keys: RefCell<RecentKeys>,
    pub(super) mailboxes: Mailboxes,
    /// Held by the feed that stores a setting.
    pub(super) storing_setting: Mutex<()>,
    lock_alarm: Alarm,
    commit_alarm: Alarm,
    absence_alarm: Alarm,
    seal_requested: Notify,
    is_seal_scheduled: Cell<bool>,
    started: Instant,
}

impl DataThread {
    pub(super) fn new(
        executor: Executor,
        config: Config,
        metrics: Arc<Metrics>,
        drain: DrainToken,
    ) -> Self {
        let released = executor.released_watch();
        Self {
            readers: Readers::new(executor.state.store().clone(), config.memory.budget_bytes()),
            recent_keys: RefCell::new(RecentKeys::new()),
            executor: RefCell::new(executor),
            max_connections: open_files::cap_to_quota(config.clients_max, Purpose::Clients),
            metrics,
            config,
            drain,
            released,
            delivered: watch::Sender::new(0),
            retry_tx: watch::Sender::new(()),
            mailboxes: Mailboxes::default(),
            storing_setting: Mutex::new(()),
            lock_alarm: Alarm::default(),
            commit_alarm: Alarm::default(),
            absence_alarm: Alarm::default(),
            seal_requested: Notify::new(),
            is_seal_scheduled: Cell::new(false),
            started: Instant::now(),
        }
    }

    /// Wakes the sealing task. Connection tasks that are already runnable are scheduled before it,
    /// so their writes go into the same batch.
    pub(super) fn seal_soon(&self) {
        if !self.is_seal_scheduled.replace(true) {
            self.seal_requested.notify_one();
        }
    }

    /// Makes all writes so far durable after [`LAZY_COMMIT_DELAY`] at the latest.
    pub(super) fn commit_lazily(&self) {
        self.commit_alarm.ring_by(since_boot() + LAZY_COMMIT_DELAY);
    }

    /// Sends the wake-ups for the locks that have been released. Call it after running commands.
    pub(super) fn check_locks(&self) {
        let due = self.executor.borrow_mut().state.next_lock_poll();
        match due {
            None => {}
            Some(Duration::ZERO) => self.poll_locks(),
            Some(deadline) => self.lock_alarm.ring_by(deadline),
        }
    }

    fn poll_locks(&self) {
        let mut executor = self.executor.borrow_mut();
        for (waiter, wakeup) in executor.state.poll_locks(since_boot()) {
            match waiter {
                LockWaiter::Router(connection) => self.mailboxes.send(connection, wakeup),
                LockWaiter::Clients => self.retry_tx.send_replace(()),
            }
        }
        if let Some(deadline) = executor.state.next_lock_poll() {
            self.lock_alarm.ring_by(deadline);
        }
    }

    /// Makes the reply that is queued next wait for the deliveries that its request depends on.
    #[inline]
    pub(super) fn end_request(&self, executor: &mut Executor, output: &mut Output) {
        if let Some(number) = self.start_waiting(executor) {
            output.await_delivery(number);
        }
    }

    /// Makes the response to a table that freezes a range wait for the deliveries so far. Otherwise
    /// the events of the range's next owner could overtake them.
    pub(super) fn delay_freeze(&self, request: &mut ControlRequest) {
        let ControlRequest::Publish { range_table, applied } = request else { return };
        if !range_table.ranges.iter().any(|(_, claim)| claim.frozen) {
            return;
        }
        let mut executor = self.executor.borrow_mut();
        executor.state.deliveries().await_all();
        let Some(number) = self.start_waiting(&mut executor) else { return };
        let (sender, response) = oneshot::channel();
        let applied = std::mem::replace(applied, sender);
        let mut delivered = self.delivered.subscribe();
        shell::task::spawn_local(async move {
            if delivered.wait_for(|completed| *completed >= number).await.is_ok()
                && let Ok(batch) = response.await
            {
                let _ = applied.send(batch);
            }
        });
    }

    /// Ends the running request, and returns the delivery that it waits for.
    #[inline]
    fn start_waiting(&self, executor: &mut Executor) -> Option<u64> {
        let number = executor.state.deliveries().end_request()?;
        executor.state.deliveries().limit_wait(since_boot() + MAX_ABSENCE);
        self.check_deliveries(executor);
        // Even a lazy write must be committed now, because its deliveries wait for that.
        if executor.has_open_writes() {
            self.seal_soon();
        }
        Some(number)
    }

    /// Wakes the replies whose deliveries are completed, and sets the timer for the others.
    pub(super) fn check_deliveries(&self, executor: &mut Executor) {
        let completed = executor.state.deliveries().completed();
        self.delivered.send_if_modified(|known| std::mem::replace(known, completed) != completed);
        if let Some(deadline) = executor.state.absence_deadline() {
            self.absence_alarm.ring_by(deadline);
        }
    }

    /// Gives up on the feeds that do not return in time, until it is dropped or the store closes.
    pub(super) async fn cut_off_absent_feeds(&self) {
        let mut released = self.released.clone();
        loop {
            self.check_deliveries(&mut self.executor.borrow_mut());
            self.absence_alarm.wait().await;
            if self.executor.borrow().state.absence_deadline().is_none_or(|at| at > since_boot()) {
                continue;
            }
            let batch = self.executor.borrow_mut().state.cut_off_absent_feeds();
            self.seal_soon();
            if released.wait_for(|released| *released >= batch).await.is_err() {
                return;
            }
            self.executor.borrow_mut().state.deliveries().forget_cut_off();
        }
    }

    /// Expires locks and starts lazy commits, until it is dropped.
    pub(super) async fn run_timers(&self) {
        loop {
            tokio::select! {
                biased;
                () = self.commit_alarm.wait() => {
                    self.executor.borrow_mut().request_sync();
                    self.seal_soon();
                }
                () = self.lock_alarm.wait() => self.poll_locks(),
            }
        }
    }

    /// Seals a batch whenever `seal_soon` requests it, and measures commit latency. Runs until it
    /// is dropped or the store closes.
    pub(super) async fn run_sealer(&self, mut lone_writer: Option<InlineFsyncPolicy>) {
        let mut released = self.released.clone();
        let mut sealed: VecDeque<(BatchNo, Instant)> = VecDeque::new();
        let mut memory = self.config.memory.shared.charge(0);
        loop {
            tokio::select! {
                () = self.seal_requested.notified() => {
                    self.is_seal_scheduled.set(false);
                    let now = Instant::now();
                    let blocking_limit = lone_writer.as_mut().map_or(BlockingLimit::None, |policy| {
                        policy.blocking_limit(self.metrics.total_non_writes(), sealed.len())
                    });
                    if let Some(batch) = self.executor.borrow_mut().seal(blocking_limit) {
                        self.metrics.batches.inc();
                        sealed.push_back((batch, now));
                    }
                }
                // Memory may also be held for a batch that a request for a sync has sealed.
                changed = released.changed(), if !sealed.is_empty() || memory.bytes() > 0 => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
            let released = *released.borrow_and_update();
            while let Some((batch, since)) = sealed.front().copied()
                && batch <= released
            {
                sealed.pop_front();
                let latency = since.elapsed();
                self.metrics.commit_seconds.observe(latency.as_secs_f64());
                lone_writer.iter_mut().for_each(|lone_writer| lone_writer.record_commit(latency));
            }
            // A commit copies the writes: first for the log, and then into the memtable.
            let pending_bytes = self.executor.borrow_mut().state.pending_bytes();
            memory.resize(2 * pending_bytes.saturating_sub(UNCOUNTED_BYTES));
        }
    }

    /// Waits until a held command can be retried, or until the deadline. `changed` must have been
    /// marked as seen before the command ran, so that no change is missed.
    pub(super) async fn wait_for_retry(
        &self,
        hold: &Hold,
        changed: &mut watch::Receiver<()>,
        deadline: Instant,
    ) {
        let hold_cleared = async {
            match hold {
                Hold::RangeTable(_) | Hold::Read => std::future::pending().await,
                Hold::CaptureFull(queue) => {
                    let drained = queue.drained();
                    if queue.over_limit() {
                        drained.await;
                    }
                }
                Hold::Barrier(until) => {
                    tokio::time::sleep(until.saturating_sub(since_boot())).await;
                }
                Hold::Eviction => tokio::time::sleep(SPACE_POLL_INTERVAL).await,
                Hold::Lease(lease, arrived) => lease.wait(*arrived).await,
                Hold::Memory => {
                    // Commands that have waited longer go first.
                    tokio::task::yield_now().await;
                    self.config.memory.wait_for_admission().await;
                }
                Hold::Backlog => {
                    let mut released = self.released.clone();
                    released.mark_unchanged();
                    if self.executor.borrow_mut().state.has_backlog() {
                        // This fails only if the store has closed, which also ends the wait.
                        let _ = released.changed().await;
                    }
                }
            }
        };
        tokio::select! {
            () = hold_cleared => {}
            _ = changed.changed() => {}
            () = tokio::time::sleep_until(deadline) => {}
        }
    }

    /// Collects the process and connection statistics for INFO and CONFIG.
    pub(super) fn server_info(&self) -> ServerInfo {
        let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        ServerInfo {
            process_id: std::process::id(),
            port: self.config.addresses.resp.port(),
            uptime_seconds: self.started.elapsed().as_secs(),
            connected_clients: u64::try_from(self.metrics.connections.get()).unwrap_or(0),
            max_clients: count(self.max_connections),
            total_connections: self.metrics.total_connections.get(),
            total_commands: self.metrics.total_commands(),
            max_value_bytes: count(self.config.decoder_limits().max_bulk_bytes),
            appendfsync: Some(match self.config.store.durability {
                Durability::Always => "always",
                Durability::EverySec => "everysec",
            }),
            ..ServerInfo::default()
        }
    }
}
