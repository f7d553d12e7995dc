//! Shell. A router's connection to the *relay*: the shard that owns the ring's first point, and
//! passes messages between routers. The connection is a feed without subscriptions.

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::io;
use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use resp::Limits;
use ring::Point;
use router_protocol::feed::{self, Event, MAX_RELAYED_BYTES};
use serde::{Deserialize, Serialize};
use shell::backoff::Backoff;
use tokio::sync::watch;
use tokio::time::Instant;

use super::message::{Request, Response};
use super::roster::{Presence, Roster};
use super::{Envelope, Inbox, OtherRouters, Peers, merge};
use crate::Config;
use crate::routing::table::{Owner, ShardInfo, Table};
use crate::shard_connection::{Dialer, RelayFeed};
use crate::terms::Terms;

/// The delay between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));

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
    terms: Arc<Terms>,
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
        *peers.confirmed_at.lock() = None;
        let stay_connected = async {
            let Location::At { shard, cluster } = &location else { return pending::<()>().await };
            let mut dialer = Dialer::new(&config, &terms, Limits::default(), BACKOFF);
            loop {
                // The workers' connections to the same shard report its failures.
                let connection = dialer.connect(shard, cluster, |_, _| {}).await;
                let mut link = PeerLink {
                    peers: &peers,
                    config: &config,
                    roster: &mut roster,
                    joined_at: None,
                    unanswered: VecDeque::from([Instant::now()]),
                    feed: RelayFeed::open(connection, &config, config.shard_timeout),
                    last_number: 0,
                    sent: BTreeMap::new(),
                    received: FuturesUnordered::new(),
                };
                let Err(error) = link.run(&mut outbox).await;
                tracing::debug!(%shard, %error, "the connection to the relay has closed");
                if link.joined_at.is_some() {
                    dialer.reset();
                }
                peers.other_routers.send_replace(OtherRouters::Unknown);
                *peers.confirmed_at.lock() = None;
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
struct PeerLink<'a> {
    peers: &'a Peers,
    config: &'a Config,
    roster: &'a mut Roster,
    joined_at: Option<Instant>,
    /// When the request to join and each heartbeat were sent, until the relay has answered them.
    unanswered: VecDeque<Instant>,
    feed: RelayFeed<'a>,
    last_number: u64,
    /// The requests that await a response, by the ID of their router and their number.
    sent: BTreeMap<(u64, u64), Envelope>,
    /// The requests of other routers that the workers are executing. Each yields the ID of its
    /// router, its number and the response.
    received: FuturesUnordered<LocalBoxFuture<'static, (u64, u64, Response)>>,
}

impl PeerLink<'_> {
    /// Exchanges messages until the connection fails.
    async fn run(&mut self, outbox: &mut Inbox) -> io::Result<!> {
        self.feed.push(&feed::Request::Join(self.peers.id));
        loop {
            self.feed.flush().await?;
            tokio::select! {
                biased;
                Some((router, number, response)) = self.received.next() => {
                    self.send(router, &Message::Response(number, response));
                }
                Some(envelope) = outbox.recv(), if self.joined_at.is_some() => {
                    self.forward(envelope);
                    while self.feed.has_room() && let Ok(envelope) = outbox.try_recv() {
                        self.forward(envelope);
                    }
                }
                event = self.feed.receive() => match event? {
                    None => self.on_heartbeat(),
                    Some(Event::Routers(routers)) => {
                        self.on_routers(&routers);
                    }
                    Some(Event::Synced { .. }) => self.on_answer(),
                    Some(Event::Relayed { from, payload }) => self.on_message(from, &payload),
                    Some(_) => {}
                },
            }
        }
    }

    /// Queues a message, unless the relay would refuse it. Its request then times out.
    fn send(&mut self, to: u64, message: &Message<&Request>) {
        let payload = serde_json::to_vec(message).ok();
        if let Some(payload) = payload.filter(|payload| payload.len() <= MAX_RELAYED_BYTES) {
            self.feed.push(&feed::Request::Relay { to, payload: payload.into() });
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

    fn on_routers(&mut self, routers: &[u64]) {
        let now = Instant::now();
        if self.joined_at.is_none() {
            self.joined_at = Some(now);
            self.on_answer();
        }
        self.roster.update(routers, now);
        self.sent.retain(|(router, _), _| routers.contains(router));
        let attendance = self.roster.attendance(self.joined_at);
        self.peers.attendance.send_if_modified(|it| replace(it, attendance) != attendance);
        self.publish_routers();
    }

    /// An answer may have waited in a buffer, so only the time of its request proves anything.
    fn on_answer(&mut self) {
        *self.peers.confirmed_at.lock() = self.unanswered.pop_front();
    }

    fn on_heartbeat(&mut self) {
        let now = Instant::now();
        self.unanswered.push_back(now);
        self.sent.retain(|_, envelope| now < envelope.deadline);
        if self.joined_at.is_some() {
            self.roster.expire(now);
            self.publish_routers();
        }
    }

    fn on_message(&mut self, from: u64, payload: &[u8]) {
        match serde_json::from_slice::<Message<Request>>(payload) {
            Ok(Message::Request(number, request)) => {
                if matches!(request, Request::Leave) {
                    self.roster.dismiss(from);
                    self.publish_routers();
                }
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
