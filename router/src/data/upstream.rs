//! Shell. A data thread's connection to one shard. A single task connects, batches queued commands
//! into as few writes as possible, and delivers each reply to its client.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use resp::redis::ScriptSource;
use ring::{Point, RingRange};
use router_protocol::{Header, Welcome, digests};
use shell::backoff::Backoff;
use tokio::time::Instant;

use crate::data::channel::{self, Channel, Owner, Queue};
use crate::data::client::{Client, RequestOutcome, full_frame};
use crate::data::thread::Thread;
use crate::error_replies::unreachable;
use crate::routing::table::ShardInfo;
use crate::routing::wait_reason::WaitReason;
use crate::shard_connection::{ShardConnection, is_tls_failure};

mod incoming;
mod lock_waiters;
mod lost;
mod replies;
mod sent_scripts;

use incoming::Incoming;
use lock_waiters::LockWaiters;
use lost::LostConnection;
use sent_scripts::SentScripts;

/// The delay between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// How often a reply that waits for memory tries again.
const MEMORY_RETRY_DELAY: Duration = Duration::from_millis(1);

/// Identifies the client command that a reply belongs to.
#[derive(Clone)]
pub(crate) struct Destination {
    pub(crate) client: Rc<Client>,
    /// The command's sequence number in the client's pipeline.
    pub(crate) sequence: u64,
    /// The part number within a multi-part command.
    pub(crate) part: u32,
}

/// A connection from one data thread to one shard, which reconnects when it fails.
pub(crate) struct Upstream {
    channel: Channel<Destination>,
    lock_waiters: RefCell<LockWaiters>,
    /// The reply that is arriving, if it needs memory from the budget.
    incoming: RefCell<Option<Incoming>>,
    /// The shard's reply to the handshake. Without a connection it is that of the oldest release,
    /// because the next request could reach any.
    welcome: Cell<Welcome>,
    sent_scripts: RefCell<SentScripts>,
    /// Why the latest connection attempt failed, if TLS was the cause.
    tls_failure: RefCell<Option<String>>,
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
            channel: Channel::new(shard, cluster_id, thread),
            lock_waiters: RefCell::default(),
            incoming: RefCell::default(),
            welcome: Cell::default(),
            sent_scripts: RefCell::default(),
            tls_failure: RefCell::default(),
            to_flush: RefCell::default(),
            read_connection: RefCell::default(),
            is_for_reads,
        });
        let owner = Rc::clone(&upstream);
        tokio::task::spawn_local(async move {
            channel::run(&*owner, BACKOFF, true).await;
            owner.on_disconnected(None);
        });
        upstream
    }

    pub(crate) fn shard(&self) -> &ShardInfo {
        &self.channel.shard
    }

    /// Whether the handshake has completed and the connection is still open.
    pub(crate) fn is_connected(&self) -> bool {
        self.channel.is_connected()
    }

    /// Why the latest connection attempt failed, if TLS was the cause.
    pub(crate) fn tls_failure(&self) -> Option<String> {
        self.tls_failure.borrow().clone()
    }

    /// Whether the connection is retired and has no pending requests.
    pub(crate) fn is_finished(&self) -> bool {
        let is_finished = self.channel.is_retired()
            && !self.is_connected()
            && self.channel.queue.borrow().is_empty();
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
        let queue = self.channel.queue.borrow();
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
        let queue = self.channel.queue.borrow();
        if queue.refuses_range(&range) {
            return Err(self.hold(range, client));
        }
        self.check_room(&queue)
    }

    #[cold]
    fn hold(&self, refused: RingRange, client: &Rc<Client>) -> WaitReason {
        if self.channel.queue.borrow().is_leaving() {
            WaitReason::ConnectionLost
        } else if self.lock_waiters.borrow_mut().hold(refused, client) {
            WaitReason::Locked
        } else {
            WaitReason::Frozen
        }
    }

    #[inline]
    fn check_room(&self, queue: &Queue<Destination>) -> Result<(), WaitReason> {
        if queue.output().len() >= self.channel.thread.config.upstream_queue_bytes_max {
            return Err(WaitReason::Busy(self.shard().name.to_string()));
        }
        Ok(())
    }

    /// Replaces the scripts that the shard should know with their digests. The result must be sent
    /// next, with `has_digests`. Returns `None` if the frame should be sent in full.
    #[inline]
    pub(crate) fn abbreviate(&self, frame: &Bytes, pinned: Option<&ScriptSource>) -> Option<Bytes> {
        let is_short = pinned.is_none() && frame.len() < *digests::SCRIPT_BYTES.start();
        if is_short || !self.is_connected() {
            return None;
        }
        let mut sent = self.sent_scripts.borrow_mut();
        if let Some(source) = pinned.filter(|source| sent.contains(source)) {
            return digests::abbreviate_call(frame, source);
        }
        digests::abbreviate(&full_frame(frame, pinned), |text| {
            sent.digest_or_insert(text, |digest| self.channel.thread.scripts.text_of(digest))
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
        self.channel.queue.borrow_mut().push_request((header, frame), Some(to), writes, now);
        self.channel.wake();
    }

    /// Stops reconnecting because the shard has moved or left. Requests already sent may finish.
    pub(crate) fn retire(&self, has_moved: bool) {
        if let Some(reads) = &*self.read_connection.borrow() {
            reads.retire(has_moved);
        }
        self.channel.retire(has_moved);
        if !self.is_connected() {
            self.on_disconnected(None);
        }
    }

    /// Gives the shard the full timeout again for its next reply.
    pub(crate) fn restart_timeouts(&self, now: Instant) {
        if let Some(reads) = &*self.read_connection.borrow() {
            reads.restart_timeouts(now);
        }
        self.channel.queue.borrow_mut().made_progress(now);
    }

    /// Fails requests that waited too long for a connection, and closes an unresponsive connection.
    pub(crate) fn check_timeouts(&self, now: Instant) {
        if let Some(reads) = &*self.read_connection.borrow() {
            reads.check_timeouts(now);
        }
        if self.is_connected() {
            return self.channel.check_timeout(now);
        }
        self.drop_abandoned_requests();
        let Some(limit) = now.checked_sub(self.channel.timeout()) else { return };
        let expired = self.channel.queue.borrow_mut().expire(limit);
        if expired.is_empty() {
            return;
        }
        let error = unreachable(self.shard(), self.tls_failure().as_deref());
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
        self.channel.acknowledge(now);
    }

    /// Fails the requests that wait for the connection although they must no longer start.
    fn drop_abandoned_requests(&self) {
        let abandoned = self.channel.queue.borrow_mut().remove(|it| it.refusal().is_some());
        for (outcome, request) in abandoned.into_iter().filter_map(|it| Some((it.refusal()?, it))) {
            self.finish(request, outcome);
        }
        self.flush_clients();
    }

    /// Hands the pending requests to a [`LostConnection`].
    fn on_disconnected(&self, crashed_after: Option<Instant>) {
        if let Some(mut incoming) = self.incoming.take() {
            incoming.release();
        }
        self.lock_waiters.take();
        let Welcome { commits_messages, .. } = self.welcome.take();
        let lost = self.channel.queue.borrow_mut().take_lost(self.channel.thread.now());
        let connection = LostConnection {
            thread: Rc::clone(&self.channel.thread),
            shard: self.shard().clone(),
            commits_messages,
            crashed_after,
            lost_at: self.channel.thread.now(),
        };
        // Replies may have been delivered before the input turned out to be malformed.
        self.flush_clients();
        connection.resolve(lost, &self.channel);
    }

    /// Passes all queued bytes to `socket` and marks them as written.
    #[cfg(feature = "testing")]
    pub(crate) fn write(&self, now: Instant, socket: impl FnMut(&[u8])) {
        self.channel.queue.borrow_mut().write(now, |output| {
            output.chunks().for_each(socket);
            output.advance(output.len());
        });
    }
}

impl Owner<Destination> for Upstream {
    fn channel(&self) -> &Channel<Destination> {
        &self.channel
    }

    fn on_connected(&self, connection: &ShardConnection) {
        self.drop_abandoned_requests();
        self.welcome.set(connection.welcome);
        self.sent_scripts.take();
        self.tls_failure.take();
        let Channel { shard, cluster_id, thread, .. } = &self.channel;
        if self.is_for_reads {
            thread.reroute();
        } else if connection.welcome.replies_after_fsync && self.read_connection.borrow().is_none()
        {
            let (shard, cluster) = (shard.clone(), Arc::clone(cluster_id));
            self.read_connection.replace(Some(Self::start(
                shard,
                cluster,
                Rc::clone(thread),
                true,
            )));
        }
    }

    fn poll_read(&self, from: &mut ShardConnection, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &*self.incoming.borrow() {
            Some(incoming) if incoming.is_waiting() => Poll::Ready(Ok(())),
            incoming => from.poll_read(incoming.as_ref().is_some_and(Incoming::is_sized), cx),
        }
    }

    fn on_input(&self, from: &mut ShardConnection, now: Instant) -> io::Result<Option<Duration>> {
        self.process_replies(&mut from.decoder, &mut from.input)?;
        self.channel.queue.borrow_mut().resume(now);
        let is_refused = |slot| self.channel.queue.borrow().refuses_point(slot);
        self.lock_waiters.borrow_mut().on_resume(is_refused);
        let is_waiting = self.incoming.borrow().as_ref().is_some_and(Incoming::is_waiting);
        Ok(is_waiting.then_some(MEMORY_RETRY_DELAY))
    }

    fn on_lost(&self, end: &io::Result<()>, connected_at: Instant) {
        if let Err(error) = end
            && !self.channel.is_retired()
        {
            tracing::warn!(shard = &*self.shard().name, %error, "lost the connection to a shard");
        }
        let is_expected =
            end.is_ok() || self.channel.has_timed_out() || self.channel.queue.borrow().is_leaving();
        self.on_disconnected((!is_expected).then_some(connected_at));
    }

    fn on_unreachable(&self, error: &io::Error, should_log: bool) {
        self.tls_failure.replace(is_tls_failure(error).then(|| error.to_string()));
        if should_log {
            tracing::warn!(shard = %self.shard(), %error, "cannot reach a shard");
        }
    }
}
