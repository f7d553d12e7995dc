//! Shell. A worker's connections to the shards that pass its messages to workers of other routers.
//! Each is a feed without subscriptions, which exists only while it is used.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use resp::Limits;
use ring::Point;
use router_protocol::feed::{Event, MAX_RELAYED_BYTES, Request};
use shell::backoff::Backoff;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use transactions::WorkerId;

use crate::data::thread::Thread;
use crate::data::transactions::routes::Routes;
use crate::routing::table::ShardInfo;
use crate::shard_connection::{Dialer, RelayFeed, ShardConnection};

/// The delay between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
/// A connection closes after this long without a use. That outlasts nominations and queries.
const MAX_IDLE_TIME: Duration = Duration::from_secs(10);
/// Further messages are dropped while this many wait for a connection.
const MAX_QUEUED_MESSAGES: usize = 16_384;

/// The connections, by the names of their shards.
#[derive(Default)]
pub(crate) struct RelayConnections(BTreeMap<Arc<str>, RelayConnection>);

/// Dropping it closes the connection, once the queued messages have been sent.
pub(super) struct RelayConnection {
    shard: ShardInfo,
    outbox: mpsc::Sender<Request>,
    used_at: Instant,
    /// Stops the attempts to connect when it is dropped.
    _is_used: oneshot::Sender<()>,
}

impl RelayConnections {
    /// Returns the connection to the owner of a point, and opens it if necessary.
    pub(super) fn connect(
        &mut self,
        point: Point,
        routes: &Routes,
        thread: &Rc<Thread>,
    ) -> Option<&RelayConnection> {
        let shard = routes.owner(point).ok().filter(|_| thread.config.joins_relay)?.shard();
        let used_at = thread.now();
        if self.0.get(&shard.name).is_none_or(|relay| relay.shard != *shard) {
            let (outbox, queued) = mpsc::channel(MAX_QUEUED_MESSAGES);
            let cluster = Arc::clone(&routes.table.cluster_id);
            let (_is_used, dropped) = oneshot::channel();
            tokio::task::spawn_local(run(
                Rc::clone(thread),
                shard.clone(),
                cluster,
                queued,
                dropped,
            ));
            let relay = RelayConnection { shard: shard.clone(), outbox, used_at, _is_used };
            self.0.insert(Arc::clone(&shard.name), relay);
        }
        let relay = self.0.get_mut(&shard.name)?;
        relay.used_at = used_at;
        Some(relay)
    }

    pub(super) fn close_unused(&mut self, now: Instant) {
        self.0.retain(|_, relay| now < relay.used_at + MAX_IDLE_TIME);
    }
}

impl RelayConnection {
    /// Queues a message. Returns false if it has been dropped.
    pub(super) fn send(&self, to: WorkerId, payload: Bytes) -> bool {
        payload.len() <= MAX_RELAYED_BYTES
            && self.outbox.try_send(Request::Relay { to: to.0, payload }).is_ok()
    }
}

async fn run(
    thread: Rc<Thread>,
    shard: ShardInfo,
    cluster: Arc<str>,
    mut queued: mpsc::Receiver<Request>,
    mut dropped: oneshot::Receiver<()>,
) {
    let mut dialer = Dialer::new(&thread.config, &thread.router.terms, Limits::default(), BACKOFF);
    // The origins ask again, so nothing needs to wait for the shard.
    let clear = |queued: &mut mpsc::Receiver<_>| while queued.try_recv().is_ok() {};
    loop {
        let connection = tokio::select! {
            biased;
            _ = &mut dropped => return,
            // The worker's other connections to the shard report its failures.
            connection = dialer.connect(&shard, &cluster, |_, _| clear(&mut queued)) => connection,
        };
        dialer.reset();
        let end = exchange(connection, &thread, &mut queued).await;
        tracing::debug!(%shard, ?end, "a connection for forwarded requests has closed");
        clear(&mut queued);
    }
}

/// Returns `Ok` once the worker no longer needs the connection.
async fn exchange(
    connection: ShardConnection,
    thread: &Thread,
    queued: &mut mpsc::Receiver<Request>,
) -> io::Result<()> {
    let mut feed = RelayFeed::open(connection, &thread.config, Duration::ZERO);
    feed.push(&Request::Listen(thread.id.0));
    loop {
        feed.flush().await?;
        tokio::select! {
            biased;
            request = queued.recv() => {
                let Some(request) = request else { return Ok(()) };
                feed.push(&request);
                while feed.has_room() && let Ok(request) = queued.try_recv() {
                    feed.push(&request);
                }
            }
            event = feed.receive() => {
                if let Some(Event::Relayed { from, payload }) = event? {
                    thread.router.mail.post(thread.id, (WorkerId(from), payload));
                }
            }
        }
    }
}
