//! Shell. A router's connection to the *relay*: the shard that owns the ring's first point, and
//! passes messages between routers. The connection is a feed without subscriptions.

use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::StreamExt as _;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use resp::Limits;
use ring::Point;
use router_protocol::feed::{self, Event, MAX_RELAYED_BYTES};
use serde::{Deserialize, Serialize};
use shell::backoff::Backoff;
use shell::rng::{OsRng, Rng as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::message::{Request, Response};
use super::roster::{Presence, Roster};
use super::{Envelope, Inbox, OtherRouters, Peers, merge};
use crate::Config;
use crate::routing::table::{Owner, ShardInfo, Table};
use crate::shard_connection::{Dialer, ShardConnection, unexpected_reply};

/// The delay between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));
/// How often the router checks that the relay responds.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Further requests share a write until it has this many bytes.
const BATCH_BYTES: usize = 64 << 10;

/// What one router sends to another. The number matches a response to its request.
#[derive(Serialize, Deserialize)]
enum Message<R> {
    Request(u64, R),
    Response(u64, Response),
}

/// Where the relay is, according to a routing table.
#[derive(PartialEq, Eq)]
enum Location {
    Unsupported,
    Unknown,
    At { shard: ShardInfo, cluster: Arc<str> },
}

impl Location {
    fn of(table: &Table) -> Self {
        let shard = table.owners.get(Point::MIN).and_then(|owner| {
            let (Owner::Claimed { shard, .. } | Owner::Expected(shard)) = owner;
            table.shard(*shard).cloned()
        });
        let cluster = Arc::clone(&table.cluster_id);
        shard.map_or(Self::Unknown, |shard| Self::At { shard, cluster })
    }
}

/// Keeps the router connected to the relay, until the router stops.
pub(crate) async fn run(
    peers: Arc<Peers>,
    config: Arc<Config>,
    mut tables: watch::Receiver<Arc<Table>>,
) {
    let Some(mut outbox) = peers.relay.inbox.lock().take() else { return };
    let locate = |table: &Table| {
        if config.joins_relay { Location::of(table) } else { Location::Unsupported }
    };
    let mut roster = Roster::default();
    loop {
        let location = locate(&tables.borrow_and_update());
        let is_supported = location != Location::Unsupported;
        let routers = if is_supported { OtherRouters::Unknown } else { OtherRouters::Unsupported };
        peers.other_routers.send_replace(routers);
        let stay_connected = async {
            let Location::At { shard, cluster } = &location else { return pending::<()>().await };
            let mut dialer = Dialer::new(&config, Limits::default(), BACKOFF);
            loop {
                let mut link = Link::new(&peers, &config, &mut roster);
                let Err(error) = link.run(&dialer, shard, cluster, &mut outbox).await;
                // The workers' connections to the same shard report its failures.
                tracing::debug!(%shard, %error, "the connection to the relay has closed");
                if link.has_joined {
                    dialer.reset();
                }
                drop(link);
                peers.other_routers.send_replace(OtherRouters::Unknown);
                sleep(dialer.next_delay()).await;
            }
        };
        tokio::select! {
            biased;
            moved = tables.wait_for(|table| locate(table) != location) => {
                if moved.is_err() {
                    return;
                }
            }
            () = stay_connected => {}
        }
    }
}

/// One connection to the relay. Dropping it fails the requests that have no response yet.
struct Link<'a> {
    peers: &'a Peers,
    config: &'a Config,
    roster: &'a mut Roster,
    has_joined: bool,
    output: BytesMut,
    last_number: u64,
    /// The requests that await a response, by the ID of their router and their number.
    sent: BTreeMap<(u64, u64), Envelope>,
    /// The requests of other routers that the workers are executing. Each yields the ID of its
    /// router, its number and the response.
    received: FuturesUnordered<LocalBoxFuture<'static, (u64, u64, Response)>>,
}

impl<'a> Link<'a> {
    fn new(peers: &'a Peers, config: &'a Config, roster: &'a mut Roster) -> Self {
        Self {
            peers,
            config,
            roster,
            has_joined: false,
            output: BytesMut::new(),
            last_number: 0,
            sent: BTreeMap::new(),
            received: FuturesUnordered::new(),
        }
    }

    /// Connects, and exchanges messages until the connection fails.
    async fn run(
        &mut self,
        dialer: &Dialer<'_>,
        shard: &ShardInfo,
        cluster: &str,
        outbox: &mut Inbox,
    ) -> io::Result<std::convert::Infallible> {
        let Config { access, shard_timeout, .. } = self.config;
        let mut connection = dialer.dial(shard, cluster).await?;
        self.output.extend_from_slice(feed::open(OsRng.next_u64()).raw());
        self.push(&feed::Request::Start(None));
        self.push(&feed::Request::Join(self.peers.id));
        let mut heard_at = Instant::now();
        let mut heartbeat_at = heard_at + HEARTBEAT_INTERVAL;
        loop {
            // A shard keeps reading a feed while it writes, so this cannot deadlock.
            let output = std::mem::take(&mut self.output);
            timeout(*shard_timeout, connection.send(&output)).await??;
            tokio::select! {
                biased;
                () = sleep_until(heartbeat_at) => {
                    if heartbeat_at > heard_at + HEARTBEAT_INTERVAL + *shard_timeout {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                    if connection.awaits_upgrade(&access.tls) {
                        return Err(io::Error::other("reconnecting with TLS"));
                    }
                    heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
                    self.on_heartbeat();
                }
                Some((router, number, response)) = self.received.next() => {
                    self.send(router, &Message::Response(number, response));
                }
                Some(envelope) = outbox.recv(), if self.has_joined => {
                    self.forward(envelope);
                    while self.output.len() < BATCH_BYTES && let Ok(envelope) = outbox.try_recv() {
                        self.forward(envelope);
                    }
                }
                read = poll_fn(|cx| connection.poll_read(false, cx)) => {
                    read?;
                    heard_at = Instant::now();
                    self.handle_events(&mut connection)?;
                }
            }
        }
    }

    fn push(&mut self, request: &feed::Request) {
        self.output.extend_from_slice(&request.encode());
    }

    /// Queues a message, unless the relay would refuse it. Its request then times out.
    fn send(&mut self, to: u64, message: &Message<&Request>) {
        let payload = serde_json::to_vec(message).ok();
        if let Some(payload) = payload.filter(|payload| payload.len() <= MAX_RELAYED_BYTES) {
            self.push(&feed::Request::Relay { to, payload: payload.into() });
        }
    }

    /// Sends a worker's request to its router. Dropping the envelope makes the outcome unknown.
    fn forward(&mut self, envelope: Envelope) {
        match self.roster.router_of(envelope.address) {
            _ if envelope.deadline <= Instant::now() => {}
            Some((_, Presence::Missing { .. })) => {}
            Some((router, Presence::Joined)) if router != self.peers.id => {
                self.last_number += 1;
                self.send(router, &Message::Request(self.last_number, &*envelope.request));
                self.sent.insert((router, self.last_number), envelope);
            }
            _ => drop(envelope.respond_to.send(Response::default())),
        }
    }

    fn on_heartbeat(&mut self) {
        self.push(&feed::Request::Sync(0));
        let now = Instant::now();
        self.sent.retain(|_, envelope| now < envelope.deadline);
        if self.has_joined {
            self.roster.expire(now);
            self.publish_routers();
        }
    }

    fn handle_events(&mut self, connection: &mut ShardConnection) -> io::Result<()> {
        let ShardConnection { decoder, input, .. } = connection;
        while let Some(frame) = decoder.decode(input).map_err(io::Error::other)? {
            match Event::parse(&frame).ok_or_else(|| unexpected_reply(&frame))? {
                Event::Routers(routers) => {
                    self.has_joined = true;
                    self.roster.update(&routers, Instant::now());
                    self.sent.retain(|(router, _), _| routers.contains(router));
                    self.publish_routers();
                }
                Event::Relayed { from, payload } => self.on_message(from, &payload),
                _ => {}
            }
        }
        Ok(())
    }

    fn on_message(&mut self, from: u64, payload: &[u8]) {
        match serde_json::from_slice::<Message<Request>>(payload) {
            Ok(Message::Request(number, request)) => {
                let deadline = Instant::now() + self.config.peer_timeout();
                let pending = self.peers.post_locally(&Arc::new(request), deadline);
                let responding = async move { (from, number, merge(pending, deadline).await) };
                self.received.push(Box::pin(responding));
            }
            Ok(Message::Response(number, response)) => {
                if let Some(envelope) = self.sent.remove(&(from, number)) {
                    // The worker may have stopped waiting.
                    let _ = envelope.respond_to.send(response);
                }
            }
            Err(error) => tracing::debug!(%error, "ignored a message from another router"),
        }
    }

    fn publish_routers(&self) {
        let others = self.roster.others(self.peers.id);
        self.peers
            .other_routers
            .send_replace(others.map_or(OtherRouters::Unknown, OtherRouters::Known));
    }
}
