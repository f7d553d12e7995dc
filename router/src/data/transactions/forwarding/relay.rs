//! Shell. A worker's connections to the shards that pass its messages to workers of other routers.
//! Each is a feed without subscriptions, which exists only while it is used.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use resp::Limits;
use ring::Point;
use router_protocol::feed::{self, Event, MAX_RELAYED_BYTES, Request};
use shell::backoff::Backoff;
use shell::rng::{OsRng, Rng as _};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use transactions::WorkerId;

use crate::data::thread::Thread;
use crate::data::transactions::routes::Routes;
use crate::routing::table::ShardInfo;
use crate::shard_connection::{Dialer, ShardConnection};

/// The delay between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
/// A connection on which nothing arrives between two heartbeats is replaced.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A connection closes after this long without a use. That outlasts nominations and queries.
const MAX_IDLE_TIME: Duration = Duration::from_secs(10);
/// Further messages are dropped while this many wait for a connection.
const MAX_QUEUED_MESSAGES: usize = 16_384;
/// Messages share a write until it has this many bytes.
const BATCH_BYTES: usize = 64 << 10;

/// The connections, by the names of their shards.
#[derive(Default)]
pub(crate) struct Relays(BTreeMap<Arc<str>, Relay>);

/// Dropping it closes the connection, once the queued messages have been sent.
pub(super) struct Relay {
    shard: ShardInfo,
    outbox: mpsc::Sender<Request>,
    used_at: Instant,
}

impl Relays {
    /// Returns the connection to the owner of a point, and opens it if necessary.
    pub(super) fn connect(
        &mut self,
        point: Point,
        routes: &Routes,
        thread: &Rc<Thread>,
    ) -> Option<&Relay> {
        let shard = routes.owner(point).ok().filter(|_| thread.config.joins_relay)?.shard();
        let used_at = thread.now();
        if self.0.get(&shard.name).is_none_or(|relay| relay.shard != *shard) {
            let (outbox, queued) = mpsc::channel(MAX_QUEUED_MESSAGES);
            let cluster = Arc::clone(&routes.table.cluster_id);
            tokio::task::spawn_local(run(Rc::clone(thread), shard.clone(), cluster, queued));
            self.0.insert(Arc::clone(&shard.name), Relay { shard: shard.clone(), outbox, used_at });
        }
        let relay = self.0.get_mut(&shard.name)?;
        relay.used_at = used_at;
        Some(relay)
    }

    pub(super) fn close_unused(&mut self, now: Instant) {
        self.0.retain(|_, relay| now < relay.used_at + MAX_IDLE_TIME);
    }
}

impl Relay {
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
) {
    let mut dialer = Dialer::new(&thread.config, Limits::default(), BACKOFF);
    while !queued.is_closed() {
        // The worker's other connections to the shard report its failures.
        if let Ok(connection) = dialer.dial(&shard, &cluster).await {
            dialer.reset();
            let end = exchange(connection, &thread, &mut queued).await;
            tracing::debug!(%shard, ?end, "a connection for forwarded requests has closed");
        }
        // The origins ask again, so nothing needs to wait for the shard.
        while queued.try_recv().is_ok() {}
        sleep(dialer.next_delay()).await;
    }
}

/// Returns `Ok` once the worker no longer needs the connection.
async fn exchange(
    mut connection: ShardConnection,
    thread: &Thread,
    queued: &mut mpsc::Receiver<Request>,
) -> io::Result<()> {
    let mut output = BytesMut::from(&feed::open(OsRng.next_u64()).raw()[..]);
    output.extend_from_slice(&Request::Start(None).encode());
    output.extend_from_slice(&Request::Listen(thread.id.0).encode());
    let mut heartbeat = interval(HEARTBEAT_INTERVAL);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut has_heard = true;
    loop {
        if !output.is_empty() {
            // A shard keeps reading a feed while it writes, so this cannot deadlock.
            let batch = std::mem::take(&mut output);
            timeout(thread.config.shard_timeout, connection.send(&batch)).await??;
        }
        tokio::select! {
            biased;
            request = queued.recv() => {
                let Some(request) = request else { return Ok(()) };
                output.extend_from_slice(&request.encode());
                while output.len() < BATCH_BYTES && let Ok(request) = queued.try_recv() {
                    output.extend_from_slice(&request.encode());
                }
            }
            read = poll_fn(|cx| connection.poll_read(false, cx)) => {
                read?;
                has_heard = true;
                let ShardConnection { decoder, input, .. } = &mut connection;
                while let Some(frame) = decoder.decode(input).map_err(io::Error::other)? {
                    if let Some(Event::Relayed { from, payload }) = Event::parse(&frame) {
                        thread.router.mail.post(thread.id, (WorkerId(from), payload));
                    }
                }
            }
            _ = heartbeat.tick() => {
                if !std::mem::take(&mut has_heard) {
                    return Err(io::ErrorKind::TimedOut.into());
                }
                if connection.awaits_upgrade(&thread.config.access.tls) {
                    return Err(io::Error::other("reconnecting with TLS"));
                }
                output.extend_from_slice(&Request::Sync(0).encode());
            }
        }
    }
}
