//! Shell. Carries a data thread's requests to one shard, over one connection after another. It
//! writes them, times them out and acknowledges their replies. Its [`Owner`] reads the replies, and
//! decides what becomes of the requests of a lost connection.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use shell::backoff::Backoff;
use tokio::time::{Instant, sleep};

use crate::data::output::Output;
use crate::data::thread::Thread;
use crate::routing::table::ShardInfo;
use crate::shard_connection::{Dialer, ShardConnection};

mod queue;
mod settling;

pub(crate) use queue::{LostRequests, PendingRequest, Queue};

/// Timeout for replies from a shard's old address after the shard has moved.
pub(crate) const MOVED_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum rounds of reading and writing before the task yields.
const MAX_ROUNDS: usize = 8;

/// The user of a [`Channel`]. `T` is who waits for the reply to a request.
pub(crate) trait Owner<T> {
    fn channel(&self) -> &Channel<T>;

    /// Called before the requests that have waited for this connection are numbered.
    fn on_connected(&self, connection: &ShardConnection);

    /// Reads available input, as [`ShardConnection::poll_read`] does.
    fn poll_read(&self, from: &mut ShardConnection, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Handles the input so far. If it cannot yet, it returns how long to wait.
    fn on_input(&self, from: &mut ShardConnection, now: Instant) -> io::Result<Option<Duration>>;

    /// Must take the pending requests with [`Queue::take_lost`].
    fn on_lost(&self, end: &io::Result<()>, connected_at: Instant);

    /// See [`Dialer::connect`].
    fn on_unreachable(&self, error: &io::Error, should_log: bool);
}

/// The requests for one shard at one address, and the state of their connection.
pub(crate) struct Channel<T> {
    pub(crate) shard: ShardInfo,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) thread: Rc<Thread>,
    /// Call [`Self::wake`] after adding to it.
    pub(crate) queue: RefCell<Queue<T>>,
    waker: Cell<Option<Waker>>,
    is_connected: Cell<bool>,
    is_retired: Cell<bool>,
    /// Whether a reply is overdue, so that the connection must be closed.
    has_timed_out: Cell<bool>,
    timeout: Cell<Duration>,
}

impl<T> Channel<T> {
    pub(crate) fn new(shard: ShardInfo, cluster_id: Arc<str>, thread: Rc<Thread>) -> Self {
        Self {
            shard,
            cluster_id,
            queue: RefCell::new(Queue::new(thread.now())),
            waker: Cell::default(),
            is_connected: Cell::new(false),
            is_retired: Cell::new(false),
            has_timed_out: Cell::new(false),
            timeout: Cell::new(thread.config.shard_timeout),
            thread,
        }
    }

    /// Whether the handshake has completed and the connection is still open.
    pub(crate) fn is_connected(&self) -> bool {
        self.is_connected.get()
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.is_retired.get()
    }

    /// Whether the latest connection is, or was, closed for its silence.
    pub(crate) fn has_timed_out(&self) -> bool {
        self.has_timed_out.get()
    }

    /// Whether the connection closes once the pending requests have their replies.
    pub(crate) fn is_ending(&self) -> bool {
        self.is_retired() || self.queue.borrow().is_leaving()
    }

    /// How long the shard may be silent.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout.get()
    }

    /// Whether requests are pending, and the shard has made no progress for `duration`.
    pub(crate) fn is_silent(&self, duration: Duration, now: Instant) -> bool {
        self.queue.borrow().silent_since().is_some_and(|since| since + duration <= now)
    }

    /// Stops reconnecting because the shard has moved or left. Requests already sent may finish.
    /// After a move, the old process has either stopped or not yet noticed that it was replaced.
    pub(crate) fn retire(&self, has_moved: bool) {
        self.is_retired.set(true);
        if has_moved {
            self.timeout.set(MOVED_TIMEOUT);
        }
        // A leader that was replaced for its silence has used up its timeout already.
        self.check_timeout(self.thread.now());
        self.wake();
    }

    /// Closes an unresponsive connection.
    pub(crate) fn check_timeout(&self, now: Instant) {
        if self.is_connected() && self.is_silent(self.timeout(), now) {
            self.has_timed_out.set(true);
            self.wake();
        }
    }

    /// Lets the shard delete the receipts of the replies that have arrived.
    pub(crate) fn acknowledge(&self, now: Instant) {
        if !self.is_ending() && self.queue.borrow_mut().acknowledge(now) {
            self.wake();
        }
    }

    /// Schedules the connection's task. It runs after the other ready tasks, which share one write.
    #[inline]
    pub(crate) fn wake(&self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn register_waker(&self, cx: &Context<'_>) {
        let known = self.waker.take().filter(|known| known.will_wake(cx.waker()));
        self.waker.set(known.or_else(|| Some(cx.waker().clone())));
    }
}

/// Connects and reconnects until the owner's channel is retired and has no pending requests.
pub(crate) async fn run<T>(owner: &impl Owner<T>, backoff: Backoff, opens_sessions: bool) {
    let channel @ Channel { shard, cluster_id, thread, .. } = owner.channel();
    let mut dialer =
        Dialer::new(&thread.config, &thread.router.terms, thread.reply_limits(), backoff);
    dialer.opens_sessions = opens_sessions;
    loop {
        let retired = poll_fn(|cx| {
            channel.register_waker(cx);
            if channel.is_retired() { Poll::Ready(()) } else { Poll::Pending }
        });
        let on_failure = |error: &_, should_log| owner.on_unreachable(error, should_log);
        let mut connection = tokio::select! {
            biased;
            () = retired => return,
            connection = dialer.connect(shard, cluster_id, on_failure) => connection,
        };
        dialer.reset();
        owner.on_connected(&connection);
        let now = thread.now();
        channel.queue.borrow_mut().on_connected(connection.n_calls, connection.session, now);
        channel.is_connected.set(true);
        channel.has_timed_out.set(false);
        let end = drive(owner, &mut connection).await;
        channel.is_connected.set(false);
        owner.on_lost(&end, now);
        if end.is_ok() && connection.awaits_upgrade(&thread.config.access.tls) {
            dialer.max_delay = Duration::ZERO;
        }
    }
}

/// Returns `Ok` when the connection has ended without the shard running any pending request.
async fn drive<T>(owner: &impl Owner<T>, connection: &mut ShardConnection) -> io::Result<()> {
    let channel = owner.channel();
    // More input may have arrived together with the handshake reply.
    owner.on_input(connection, channel.thread.now())?;
    let mut timer = pin!(sleep(Duration::ZERO));
    let exchange = poll_fn(|cx| {
        for _ in 0..MAX_ROUNDS {
            if channel.has_timed_out() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            let now = channel.thread.now();
            // Read before writing: the shard may have announced that it accepts no more requests.
            let mut is_reading = owner.poll_read(connection, cx)?.is_ready();
            if is_reading {
                channel.queue.borrow_mut().made_progress(now);
                if let Some(delay) = owner.on_input(connection, now)? {
                    timer.as_mut().reset(Instant::now() + delay);
                    is_reading = timer.as_mut().poll(cx).is_ready();
                }
            }
            let queue = &mut *channel.queue.borrow_mut();
            if queue.has_received_bye()
                || queue.is_empty() && (channel.is_retired() || queue.is_leaving())
            {
                return Poll::Ready(Ok(()));
            }
            // What it has been sent is from before the router knew of the next term. Its input may
            // yet say that it is leaving in an orderly way.
            if connection.is_superseded() && !queue.is_leaving() {
                if is_reading {
                    continue;
                }
                // This tells the owner that the shard has not crashed.
                queue.on_leaving();
                return Poll::Ready(Err(io::Error::other("another replica has a higher term")));
            }
            let flush = |output: &mut Output| output.poll_flush(&mut connection.stream, cx);
            // If the flush is pending, the task is woken to continue it.
            let _ = queue.write(now, flush)?;
            if !is_reading {
                channel.register_waker(cx);
                return Poll::Pending;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    });
    // Opt out of tokio's cooperative budget, which would cut reads short while many clients are
    // being flushed. The exchange yields on its own.
    tokio::task::unconstrained(exchange).await
}
