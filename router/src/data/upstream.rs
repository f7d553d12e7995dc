//! Shell. A data thread's connection to one shard. A single task connects, batches queued commands
//! into as few writes as possible, and delivers each reply to its client.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use receipts::Session;
use resp::redis::ScriptSource;
use ring::{Point, RingRange};
use router_protocol::{Header, Welcome, digests};
use shell::backoff::Backoff;
use tokio::time::{Instant, Sleep, sleep};

use crate::data::client::{Client, RequestOutcome, full_frame};
use crate::data::output::Output;
use crate::data::receipts::dial;
use crate::data::thread::Thread;
use crate::error_replies::unreachable;
use crate::routing::table::ShardInfo;
use crate::routing::wait_reason::WaitReason;
use crate::shard_connection::{Dialer, ShardConnection, is_tls_failure};

mod incoming;
mod lock_waiters;
mod lost;
mod queue;
mod replies;
mod sent_scripts;

use incoming::Incoming;
use lock_waiters::LockWaiters;
use lost::LostConnection;
pub(crate) use queue::Destination;
use queue::Queue;
use sent_scripts::SentScripts;

/// The delay between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// The longest delay after a refused connection. Such an attempt costs little, and a restarted
/// replica may become leader at the same address, which leaves the routing table unchanged.
const MAX_DELAY_AFTER_REFUSAL: Duration = Duration::from_millis(100);
/// Timeout for replies from a shard's old address after the shard has moved.
pub(crate) const MOVED_TIMEOUT: Duration = Duration::from_millis(200);
/// How often a reply that waits for memory tries again.
const MEMORY_RETRY_DELAY: Duration = Duration::from_millis(1);
/// Maximum rounds of reading and writing before the task yields.
const MAX_ROUNDS: usize = 8;

/// A connection from one data thread to one shard, which reconnects when it fails.
pub(crate) struct Upstream {
    shard: ShardInfo,
    cluster_id: Arc<str>,
    thread: Rc<Thread>,
    queue: RefCell<Queue>,
    lock_waiters: RefCell<LockWaiters>,
    /// The reply that is arriving, if it needs memory from the budget.
    incoming: RefCell<Option<Incoming>>,
    waker: RefCell<Option<Waker>>,
    connected: Cell<bool>,
    /// The shard's reply to the handshake. Without a connection it is that of the oldest release,
    /// because the next request could reach any.
    welcome: Cell<Welcome>,
    sent_scripts: RefCell<SentScripts>,
    /// Why the latest connection attempt failed, if TLS was the cause.
    tls_failure: RefCell<Option<String>>,
    retired: Cell<bool>,
    /// Whether the shard has moved to another address. The process at this address has then either
    /// stopped or not yet noticed that it was replaced.
    has_moved: Cell<bool>,
    /// Set by the worker's tick when a reply has timed out and the connection must be closed.
    timed_out: Cell<bool>,
    /// Clients with new replies to flush.
    to_flush: RefCell<Vec<Rc<Client>>>,
    /// A second connection, opened if the shard acknowledges writes only after fsync. Replies
    /// arrive in command order, so a read behind another client's write would also wait for the
    /// disk. Clients with only reads in flight use this connection instead.
    read_connection: RefCell<Option<Rc<Self>>>,
    /// Whether this is the read connection of another `Upstream`.
    is_for_reads: bool,
}

impl Upstream {
    /// Spawns the connection task. Must be called inside a `LocalSet`.
    pub(crate) fn start(
        shard: ShardInfo,
        cluster_id: Arc<str>,
        thread: Rc<Thread>,
        is_for_reads: bool,
    ) -> Rc<Self> {
        let upstream = Rc::new(Self {
            shard,
            cluster_id,
            queue: RefCell::new(Queue::new(thread.now())),
            thread,
            lock_waiters: RefCell::default(),
            incoming: RefCell::default(),
            waker: RefCell::default(),
            connected: Cell::new(false),
            welcome: Cell::default(),
            sent_scripts: RefCell::default(),
            tls_failure: RefCell::default(),
            retired: Cell::new(false),
            has_moved: Cell::new(false),
            timed_out: Cell::new(false),
            to_flush: RefCell::default(),
            read_connection: RefCell::default(),
            is_for_reads,
        });
        tokio::task::spawn_local(Rc::clone(&upstream).run());
        upstream
    }

    pub(crate) fn shard(&self) -> &ShardInfo {
        &self.shard
    }

    /// Whether the handshake has completed and the connection is still open.
    pub(crate) fn is_connected(&self) -> bool {
        self.connected.get()
    }

    /// Why the latest connection attempt failed, if TLS was the cause.
    pub(crate) fn tls_failure(&self) -> Option<String> {
        self.tls_failure.borrow().clone()
    }

    /// Whether the connection is retired and has no pending requests.
    pub(crate) fn is_finished(&self) -> bool {
        let is_finished =
            self.retired.get() && !self.connected.get() && self.queue.borrow().is_empty();
        is_finished
            && self.read_connection.borrow().as_ref().is_none_or(|reads| reads.is_finished())
    }

    /// Returns the read connection if `for_reads` is set and that connection is up. Otherwise
    /// returns this one.
    pub(crate) fn connection_for(self: Rc<Self>, for_reads: bool) -> Rc<Self> {
        if !for_reads {
            return self;
        }
        let reads = self.read_connection.borrow().clone();
        reads.filter(|reads| reads.is_connected()).unwrap_or(self)
    }

    /// Fails if a command on this point must wait. A request that runs alone may bypass refused
    /// ranges. If a lock is the cause, `client` is woken when it can send.
    #[inline]
    pub(crate) fn check(
        &self,
        point: Point,
        client: &Rc<Client>,
        bypasses_refusals: bool,
    ) -> Result<(), WaitReason> {
        let queue = self.queue.borrow();
        if queue.refuses_point(point) && (!bypasses_refusals || queue.is_leaving()) {
            return Err(self.hold(point.slot(), client));
        }
        self.check_room(&queue)
    }

    /// Like [`Self::check`], for a command on a range.
    pub(crate) fn check_range(
        &self,
        range: RingRange,
        client: &Rc<Client>,
    ) -> Result<(), WaitReason> {
        let queue = self.queue.borrow();
        if queue.refuses_range(&range) {
            return Err(self.hold(range, client));
        }
        self.check_room(&queue)
    }

    #[cold]
    fn hold(&self, refused: RingRange, client: &Rc<Client>) -> WaitReason {
        if self.queue.borrow().is_leaving() {
            WaitReason::ConnectionLost
        } else if self.lock_waiters.borrow_mut().hold(refused, client) {
            WaitReason::Locked
        } else {
            WaitReason::Frozen
        }
    }

    #[inline]
    fn check_room(&self, queue: &Queue) -> Result<(), WaitReason> {
        if queue.output().len() >= self.thread.config.upstream_queue_bytes_max {
            return Err(WaitReason::Busy(self.shard.name.to_string()));
        }
        Ok(())
    }

    /// Replaces the scripts that the shard should know with their digests. The result must be sent
    /// next, with `has_digests`. Returns `None` if the frame should be sent in full.
    #[inline]
    pub(crate) fn abbreviate(&self, frame: &Bytes, pinned: Option<&ScriptSource>) -> Option<Bytes> {
        let is_short = pinned.is_none() && frame.len() < *digests::SCRIPT_BYTES.start();
        if is_short || !self.connected.get() {
            return None;
        }
        let mut sent = self.sent_scripts.borrow_mut();
        if let Some(source) = pinned.filter(|source| sent.contains(source)) {
            return digests::abbreviate_call(frame, source);
        }
        digests::abbreviate(&full_frame(frame, pinned), |text| {
            sent.digest_or_insert(text, |digest| self.thread.scripts.text_of(digest))
        })
    }

    /// Queues a command. The connection task runs after the other ready tasks, so commands from
    /// many clients share one write.
    #[inline]
    pub(crate) fn send(
        &self,
        header: &Header,
        frame: &Bytes,
        to: Destination,
        writes: bool,
        now: Instant,
    ) {
        self.queue.borrow_mut().push_request((header, frame), Some(to), writes, now);
        self.wake();
    }

    /// Stops reconnecting because the shard has moved or left. Requests already sent may finish.
    pub(crate) fn retire(&self, has_moved: bool) {
        if let Some(reads) = &*self.read_connection.borrow() {
            reads.retire(has_moved);
        }
        self.retired.set(true);
        self.has_moved.set(has_moved);
        if !self.connected.get() {
            self.on_disconnected(None);
        } else if has_moved {
            // A leader that was replaced for its silence has used up its timeout already.
            self.check_timeouts(self.thread.now());
        }
        self.wake();
    }

    /// Gives the shard the full timeout again for its next reply.
    pub(crate) fn restart_timeouts(&self, now: Instant) {
        if let Some(reads) = &*self.read_connection.borrow() {
            reads.restart_timeouts(now);
        }
        self.queue.borrow_mut().made_progress(now);
    }

    /// Fails requests that waited too long for a connection, and closes an unresponsive connection.
    pub(crate) fn check_timeouts(&self, now: Instant) {
        if let Some(reads) = &*self.read_connection.borrow() {
            reads.check_timeouts(now);
        }
        let wait =
            if self.has_moved.get() { MOVED_TIMEOUT } else { self.thread.config.shard_timeout };
        if self.connected.get() {
            let silent = self.queue.borrow().silent_since();
            if silent.is_some_and(|since| since + wait <= now) {
                self.timed_out.set(true);
                self.wake();
            }
            return;
        }
        self.drop_abandoned_requests();
        let Some(limit) = now.checked_sub(wait) else { return };
        let expired = self.queue.borrow_mut().expire(limit);
        if expired.is_empty() {
            return;
        }
        let error = unreachable(&self.shard, self.tls_failure().as_deref());
        for request in expired {
            self.finish(request, RequestOutcome::Reply(error.clone().into()));
        }
        self.flush_clients();
    }

    /// Lets the shard delete the receipts of the replies that have arrived.
    pub(crate) fn acknowledge(&self, now: Instant) {
        if let Some(reads) = &*self.read_connection.borrow() {
            reads.acknowledge(now);
        }
        let queue = &mut *self.queue.borrow_mut();
        let is_ending = self.retired.get() || queue.is_leaving();
        if !is_ending && queue.acknowledge(now) {
            self.wake();
        }
    }

    /// Fails the requests that wait for the connection although they must no longer start.
    fn drop_abandoned_requests(&self) {
        let abandoned = self.queue.borrow_mut().remove(|it| it.refusal().is_some());
        for (outcome, request) in abandoned.into_iter().filter_map(|it| Some((it.refusal()?, it))) {
            self.finish(request, outcome);
        }
        self.flush_clients();
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Connects and reconnects until the upstream is retired and has no pending requests.
    async fn run(self: Rc<Self>) {
        let config = &self.thread.config;
        let mut dialer = Dialer::new(config, self.thread.reply_limits(), BACKOFF);
        while !self.retired.get() {
            let mut max_delay = BACKOFF.max();
            let dialed = dial(&dialer, &self.thread, &self.shard, &self.cluster_id).await;
            match dialed.map_err(io::Error::from) {
                // Retiring has already handed the queued requests back to their clients.
                Ok(_) if self.retired.get() => break,
                Ok((mut connection, session)) => {
                    dialer.reset();
                    self.drop_abandoned_requests();
                    self.on_connected(&connection, session);
                    let connected_at = self.thread.now();
                    let end = self.drive(&mut connection).await;
                    self.connected.set(false);
                    if let Err(error) = &end
                        && !self.retired.get()
                    {
                        let shard = &*self.shard.name;
                        tracing::warn!(shard, %error, "lost the connection to a shard");
                    }
                    let is_expected =
                        end.is_ok() || self.timed_out.get() || self.queue.borrow().is_leaving();
                    self.on_disconnected((!is_expected).then_some(connected_at));
                    if end.is_ok() && connection.awaits_upgrade(&config.access.tls) {
                        continue;
                    }
                }
                Err(error) => {
                    if error.kind() == io::ErrorKind::ConnectionRefused {
                        max_delay = MAX_DELAY_AFTER_REFUSAL;
                    }
                    self.tls_failure.replace(is_tls_failure(&error).then(|| error.to_string()));
                    if dialer.should_log(&error) {
                        tracing::warn!(shard = %self.shard, %error, "cannot reach a shard");
                    }
                }
            }
            if !self.retired.get() {
                sleep(dialer.next_delay().min(max_delay)).await;
            }
        }
        self.on_disconnected(None);
    }

    fn on_connected(&self, connection: &ShardConnection, session: Session) {
        self.connected.set(true);
        self.queue.borrow_mut().on_connected(connection.n_calls, session);
        self.welcome.set(connection.welcome);
        self.sent_scripts.take();
        self.tls_failure.take();
        self.timed_out.set(false);
        self.queue.borrow_mut().made_progress(self.thread.now());
        if self.is_for_reads {
            self.thread.reroute();
        } else if connection.welcome.replies_after_fsync && self.read_connection.borrow().is_none()
        {
            let (cluster, thread) = (Arc::clone(&self.cluster_id), Rc::clone(&self.thread));
            self.read_connection.replace(Some(Self::start(
                self.shard.clone(),
                cluster,
                thread,
                true,
            )));
        }
    }

    /// Whether the connection has no more work and can be closed.
    fn is_done(&self) -> bool {
        let queue = self.queue.borrow();
        queue.has_received_bye() || (queue.is_empty() && (self.retired.get() || queue.is_leaving()))
    }

    async fn drive(&self, connection: &mut ShardConnection) -> io::Result<()> {
        // More input may have arrived together with the handshake reply.
        self.process_replies(&mut connection.decoder, &mut connection.input)?;
        let mut timer = pin!(sleep(Duration::ZERO));
        // Opt out of tokio's cooperative budget, which would cut reads short while many clients are
        // being flushed. `poll` yields on its own.
        tokio::task::unconstrained(poll_fn(|cx| self.poll(connection, timer.as_mut(), cx))).await
    }

    fn poll(
        &self,
        connection: &mut ShardConnection,
        mut timer: Pin<&mut Sleep>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        for _ in 0..MAX_ROUNDS {
            if self.timed_out.get() {
                return Poll::Ready(Err(io::Error::other("timed out")));
            }
            let now = self.thread.now();
            // Read before writing: the shard may have announced that it accepts no more commands.
            let input = match &*self.incoming.borrow() {
                Some(incoming) if incoming.is_waiting() => Poll::Ready(Ok(())),
                incoming => {
                    connection.poll_read(incoming.as_ref().is_some_and(Incoming::is_sized), cx)
                }
            };
            let reading = match input {
                Poll::Ready(read) => {
                    read?;
                    self.queue.borrow_mut().made_progress(now);
                    let ShardConnection { decoder, input, .. } = connection;
                    self.process_replies(decoder, input)?;
                    self.queue.borrow_mut().resume(now);
                    let is_refused = |slot| self.queue.borrow().refuses_point(slot);
                    self.lock_waiters.borrow_mut().on_resume(is_refused);
                    let is_waiting =
                        self.incoming.borrow().as_ref().is_some_and(Incoming::is_waiting);
                    if is_waiting {
                        timer.as_mut().reset(Instant::now() + MEMORY_RETRY_DELAY);
                    }
                    !is_waiting || timer.as_mut().poll(cx).is_ready()
                }
                Poll::Pending => false,
            };
            if self.is_done() {
                return Poll::Ready(Ok(()));
            }
            let flush = |output: &mut Output| output.poll_flush(&mut connection.stream, cx);
            // If the flush is pending, the task is woken to continue it.
            let _ = self.queue.borrow_mut().write(now, flush)?;
            if !reading {
                self.register_waker(cx);
                return Poll::Pending;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn register_waker(&self, cx: &Context<'_>) {
        let mut waker = self.waker.borrow_mut();
        if !waker.as_ref().is_some_and(|known| known.will_wake(cx.waker())) {
            *waker = Some(cx.waker().clone());
        }
    }

    /// Hands the pending requests to a [`LostConnection`].
    fn on_disconnected(&self, crashed_after: Option<Instant>) {
        if let Some(mut incoming) = self.incoming.take() {
            incoming.release();
        }
        self.lock_waiters.take();
        let Welcome { commits_messages, .. } = self.welcome.take();
        let lost = self.queue.borrow_mut().take_lost(self.thread.now());
        let connection = LostConnection {
            thread: Rc::clone(&self.thread),
            shard: self.shard.clone(),
            cluster_id: Arc::clone(&self.cluster_id),
            commits_messages,
            crashed_after,
            lost_at: self.thread.now(),
        };
        // Replies may have been delivered before the input turned out to be malformed.
        self.flush_clients();
        connection.resolve(lost);
    }

    /// Passes all queued bytes to `socket` and marks them as written.
    #[cfg(feature = "testing")]
    pub(crate) fn write(&self, now: Instant, socket: impl FnMut(&[u8])) {
        self.queue.borrow_mut().write(now, |output| {
            output.chunks().for_each(socket);
            output.advance(output.len());
        });
    }
}
