//! Shell. A worker's feed from one shard: connects, reconnects, and passes on the shard's events.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use resp::PIECE_BYTES;
use router_protocol::feed::{self, Event, Request};
use shell::backoff::Backoff;
use tokio::sync::watch;
use tokio::time::{Sleep, sleep};

use super::Messaging;
use super::coverage::Coverage;
use crate::data::channel::MOVED_TIMEOUT;
use crate::data::output::Output;
use crate::data::thread::Thread;
use crate::memory::{Account, Denied, Need, Usage};
use crate::routing::table::ShardInfo;
use crate::shard_connection::{Dialer, ShardConnection, reallocate, unexpected_reply};

/// The delay between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));
/// How often the feed checks that its shard responds.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The feed from one shard, across the shard's processes and addresses.
pub(super) struct Feed {
    id: u64,
    shard: watch::Sender<ShardInfo>,
    pub(super) coverage: RefCell<Coverage>,
    /// Set once the shard has left the table: the sync after which nothing more can arrive.
    pub(super) last_sync: Cell<Option<u64>>,
    /// The unsent requests. `None` while there is no connection.
    output: RefCell<Option<Output>>,
    /// The shard as of the latest connection.
    connected_to: RefCell<Option<ShardInfo>>,
    n_connections: Cell<u64>,
    waker: Cell<Option<Waker>>,
}

impl Feed {
    pub(super) fn new(id: u64, shard: ShardInfo, coverage: Coverage) -> Self {
        Self {
            id,
            shard: watch::Sender::new(shard),
            coverage: RefCell::new(coverage),
            last_sync: Cell::default(),
            output: RefCell::default(),
            connected_to: RefCell::default(),
            n_connections: Cell::default(),
            waker: Cell::default(),
        }
    }

    pub(super) fn name(&self) -> Arc<str> {
        Arc::clone(&self.shard.borrow().name)
    }

    /// Sets the address for the next connection. An open one stays, to receive the last messages.
    pub(super) fn set_shard(&self, shard: &ShardInfo) {
        if *self.shard.borrow() != *shard {
            self.shard.send_replace(shard.clone());
        }
    }

    /// Whether events arrive from the process that the table names.
    pub(super) fn is_current(&self) -> bool {
        self.coverage.borrow().is_started()
            && self.connected_to.borrow().as_ref() == Some(&*self.shard.borrow())
    }

    /// Whether the shard has left, and nothing more will arrive from it.
    pub(super) fn is_finished(&self) -> bool {
        self.last_sync.get().is_some_and(|sync| !self.coverage.borrow().delays(sync, false))
    }

    /// Queues a request. Without a connection it is dropped, because the next one starts afresh.
    pub(super) fn send(&self, frame: &Bytes) {
        if let Some(output) = &mut *self.output.borrow_mut() {
            output.push(frame);
            self.waker.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Acknowledges a checkpoint, once the invalidations that are `under_way` have arrived.
    pub(super) fn acknowledge(
        self: &Rc<Self>,
        number: u64,
        under_way: Option<impl Future<Output = ()> + 'static>,
    ) {
        let frame = Request::Acknowledge(number).encode();
        let Some(under_way) = under_way else { return self.send(&frame) };
        let (feed, connection) = (Rc::clone(self), self.n_connections.get());
        tokio::task::spawn_local(async move {
            under_way.await;
            // The number may mean something else on another connection.
            if feed.n_connections.get() == connection {
                feed.send(&frame);
            }
        });
    }

    /// Connects and reconnects until the task is aborted.
    pub(super) async fn run(self: Rc<Self>, messaging: Rc<Messaging>) {
        let mut moves = self.shard.subscribe();
        let thread = &messaging.thread;
        let mut dialer =
            Dialer::new(&thread.config, &thread.router.terms, thread.reply_limits(), BACKOFF);
        loop {
            let shard = moves.borrow().clone();
            let cluster = Arc::clone(&messaging.table.borrow().cluster_id);
            let mut connection = tokio::select! {
                biased;
                _ = moves.changed() => {
                    dialer.reset();
                    dialer.max_delay = Duration::ZERO;
                    continue;
                }
                // The worker's other connections to the shard report a failure to connect.
                connection = dialer.connect(&shard, &cluster, |_, _| {}) => connection,
            };
            self.connected_to.replace(Some(shard.clone()));
            self.output.replace(Some(Output::default()));
            self.n_connections.update(|count| count + 1);
            self.send(feed::open(self.id).raw());
            if connection.welcome.sends_checkpoints {
                self.send(&Request::Acknowledge(0).encode());
            }
            messaging.on_connected(&self);
            let error = self.drive(&mut connection, &messaging).await;
            tracing::debug!(%shard, %error, "a feed has closed");
            if self.coverage.borrow().is_started() {
                dialer.reset();
            }
            self.output.take();
            messaging.on_closed(&self);
        }
    }

    /// Exchanges requests and events until the connection fails.
    async fn drive(
        self: &Rc<Self>,
        connection: &mut ShardConnection,
        messaging: &Messaging,
    ) -> io::Error {
        let thread = &messaging.thread;
        let shard = self.shard.borrow().clone();
        let heard_at = Cell::new(thread.now());
        let heartbeats = async {
            while thread.now() < heard_at.get() + HEARTBEAT_INTERVAL + thread.config.shard_timeout {
                sleep(HEARTBEAT_INTERVAL).await;
                if messaging.table.borrow().is_busy(&shard) {
                    heard_at.set(thread.now());
                }
                self.send(&Request::Sync(messaging.last_sync.get()).encode());
            }
        };
        // A leader that hangs would otherwise delay its successor's messages by the whole timeout.
        let replaced = async {
            let _ = self.shard.subscribe().wait_for(|current| *current != shard).await;
            while !self.coverage.borrow().can_resume()
                || thread.now() < heard_at.get() + MOVED_TIMEOUT
            {
                sleep(MOVED_TIMEOUT / 2).await;
            }
        };
        let mut room = Room {
            account: thread.router.budget.account(),
            is_sized: false,
            has_backlog: false,
            retry: None,
        };
        let events = poll_fn(|cx| match self.poll(connection, &mut room, messaging, cx) {
            Poll::Ready(Err(error)) => Poll::Ready(error),
            Poll::Ready(Ok(())) => {
                heard_at.set(thread.now());
                // Yield, so that subscribers write their messages before more are read.
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Poll::Pending => Poll::Pending,
        });
        tokio::select! {
            biased;
            error = events => error,
            () = heartbeats => io::ErrorKind::TimedOut.into(),
            () = replaced => io::Error::other("the shard has moved"),
        }
    }

    /// Writes requests, and handles the events of one read.
    fn poll(
        self: &Rc<Self>,
        connection: &mut ShardConnection,
        room: &mut Room,
        messaging: &Messaging,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.waker.set(Some(cx.waker().clone()));
        // A failed write is ignored: the last events may still be unread, and reading fails next.
        if let Some(output) = &mut *self.output.borrow_mut()
            && let Poll::Ready(Err(_)) = output.poll_flush(&mut connection.stream, cx)
        {
            output.clear();
        }
        std::task::ready!(room.poll(connection, &messaging.thread, cx))?;
        if !std::mem::take(&mut room.has_backlog) {
            std::task::ready!(connection.poll_read(room.is_sized, cx))?;
        }
        messaging.delivered_bytes.set(0);
        let ShardConnection { decoder, input, .. } = connection;
        while let Some(frame) = decoder.decode(input).map_err(io::Error::other)? {
            messaging.on_event(self, Event::parse(&frame).ok_or_else(|| unexpected_reply(&frame))?);
            if std::mem::take(&mut room.is_sized) {
                *input = BytesMut::from(&input[..]);
            }
            // Many subscribers multiply one read, and the budget learns of that only when they run.
            if messaging.delivered_bytes.get() > messaging.thread.config.clients_bytes_max / 32 {
                room.has_backlog = true;
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// A feed's memory for incoming messages. Without it, they wait in the shard.
struct Room {
    account: Account,
    /// Whether the input buffer holds exactly one long message.
    is_sized: bool,
    /// Whether the input buffer may hold events that have not been decoded.
    has_backlog: bool,
    retry: Option<Pin<Box<Sleep>>>,
}

impl Room {
    /// Waits until there is memory for the next read.
    fn poll(
        &mut self,
        connection: &mut ShardConnection,
        thread: &Thread,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_sized {
            return Poll::Ready(Ok(()));
        }
        let n_bytes = connection.decoder.needed_bytes(&connection.input);
        if n_bytes > thread.config.reply_bytes_max() {
            return Poll::Ready(Err(io::Error::other("a message exceeds the memory budget")));
        }
        let is_long = n_bytes > PIECE_BYTES && n_bytes > connection.input.len();
        let need = if is_long {
            Need::Reply { may_queue: true, is_urgent: false }
        } else {
            Need::Messages
        };
        if self.retry.take().is_none() {
            // The subscribers have been charged for the previous messages by now.
            self.account.release();
        }
        while let Err(Denied::Wait(delay)) = self.account.ask(Usage::default(), need, n_bytes) {
            std::task::ready!(self.retry.insert(Box::pin(sleep(delay))).as_mut().poll(cx));
        }
        self.retry = None;
        if is_long {
            reallocate(&mut connection.input, n_bytes);
            self.is_sized = true;
        }
        Poll::Ready(Ok(()))
    }
}
