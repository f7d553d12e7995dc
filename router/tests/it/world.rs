//! The test fixture: a real router with fake shards and a fake coordinator.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::{get, post};
use handoff::Incarnation;
use net::Tls;
use net::http::Security;
use ring::{Point, RangeMap, RingDocument, RingRange};
use router::{Config, Router, Source};
use shard_api::{RangeClaim, RingMembership, ShardAddresses};
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

use crate::client::Client;
use crate::fake::{self, FakeShard};

/// Timeout for one condition.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct World {
    pub(crate) shards: Vec<FakeShard>,
    pub(crate) router: Router,
    pub(crate) memberships: watch::Sender<RingMembership>,
}

/// A loopback address with an ephemeral port.
pub(crate) fn any_port() -> SocketAddr {
    ([127, 0, 0, 1], 0).into()
}

/// The initial range of shard `index` when the ring is split evenly among `of` shards.
pub(crate) fn part(index: usize, of: usize) -> RingRange {
    let width = u128::MAX / of as u128;
    let start = width * index as u128;
    let last = if index + 1 == of { u128::MAX } else { start + width - 1 };
    RingRange::new(Point(start), Point(last)).expect("a range")
}

/// Keys `k0`, `k1`, ... whose points are in the range.
pub(crate) fn keys_in(range: RingRange) -> impl Iterator<Item = String> {
    let keys = (0..).map(|n: u32| format!("k{n}"));
    keys.filter(move |key| range.contains(Point::of(key.as_bytes())))
}

pub(crate) fn key_in(range: RingRange) -> String {
    keys_in(range).next().expect("a key")
}

/// Starts a runtime on a background thread that lives as long as the process.
pub(crate) fn background() -> Handle {
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let handle = runtime.handle().clone();
    thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    handle
}

/// Serves HTTP on the given runtime, and returns the address.
pub(crate) fn serve(background: &Handle, routes: axum::Router) -> SocketAddr {
    serve_at(background, any_port(), routes, Tls::default())
}

pub(crate) fn serve_at(
    background: &Handle,
    address: SocketAddr,
    routes: axum::Router,
    internal: Tls,
) -> SocketAddr {
    let listener = std::net::TcpListener::bind(address).expect("a port");
    listener.set_nonblocking(true).expect("a setting");
    let address = listener.local_addr().expect("an address");
    background.spawn(async {
        let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
        let security = Security { internal, clients: None };
        net::http::serve(listener, routes, security, std::future::pending()).await;
    });
    address
}

/// Starts one shard at each address, splitting the ring evenly among them.
pub(crate) fn start_shards(background: &Handle, at: &[SocketAddr]) -> Vec<FakeShard> {
    let start = |(index, address): (usize, &SocketAddr)| {
        let claim = RangeClaim { epoch: 1, frozen: false };
        let ranges = RangeMap::from_iter([(part(index, at.len()), claim)]);
        let volume = (&*format!("kv-{index}"), Incarnation(index as u128 + 1));
        FakeShard::start(
            background,
            *address,
            volume,
            fake::State { ranges, ..fake::State::default() },
        )
    };
    at.iter().enumerate().map(start).collect()
}

impl World {
    pub(crate) fn start(shard_count: usize) -> Self {
        Self::start_with(shard_count, |_| {})
    }

    pub(crate) fn start_with(shard_count: usize, configure: impl FnOnce(&mut Config)) -> Self {
        let mut connections = 0;
        let world = Self::launch(shard_count, &Tls::default(), |config| {
            configure(config);
            connections = config.threads + 1;
        });
        until("every thread is connected", || {
            world.shards.iter().all(|shard| shard.state().handshakes >= connections)
        });
        until("the router is ready", || world.get("/readyz").status == 200);
        world
    }

    /// Starts everything without waiting for connections. The shards use `shard_tls`, and the
    /// coordinator shares the router's TLS settings.
    pub(crate) fn launch(
        shard_count: usize,
        shard_tls: &Tls,
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        let background = background();
        let shards = self::start_shards(&background, &vec![any_port(); shard_count]);
        shards.iter().for_each(|shard| shard.state().tls = shard_tls.clone());
        let memberships = watch::Sender::new(membership(&shards));
        let routes = axum::Router::new()
            .route("/membership", get(poll))
            .route("/status", get(status))
            .route("/add-server", post(|body: String| async move { (StatusCode::ACCEPTED, body) }))
            .with_state(memberships.clone());
        let mut config = Config::new(any_port(), any_port(), Source::Coordinator(String::new()));
        config.threads = 2;
        config.drain_timeout = Duration::from_secs(5);
        configure(&mut config);
        let coordinator = serve_at(&background, any_port(), routes, config.access.tls.clone());
        config.source = Source::Coordinator(format!("http://{coordinator}"));
        let router = Router::start(config).expect("the router starts");
        Self { shards, router, memberships }
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.router.resp_address)
    }

    /// Waits until the router's metrics contain this sample.
    pub(crate) fn until_metrics(&self, sample: &str) {
        until(sample, || self.get("/metrics").body.contains(&format!("ringkv_router_{sample}\n")));
    }

    /// Restarts a shard at another address and updates the membership.
    pub(crate) fn restart(&self, index: usize) -> FakeShard {
        let mut shards = self.shards.clone();
        shards[index] = self.shards[index].restart_at(any_port());
        self.announce(&shards);
        shards.swap_remove(index)
    }

    /// Publishes a membership that consists of these shards.
    pub(crate) fn announce(&self, shards: &[FakeShard]) {
        self.memberships.send_modify(|known| {
            *known = RingMembership { generation: known.generation + 1, ..membership(shards) };
        });
    }

    /// Moves a range and its records from one shard to another, as a handoff does.
    pub(crate) fn hand_off(&self, from: usize, to: usize, range: RingRange, epoch: u64) {
        hand_off(&self.shards[from], &self.shards[to], range, epoch);
    }
}

pub(crate) fn hand_off(from: &FakeShard, to: &FakeShard, range: RingRange, epoch: u64) {
    from.freeze(range, true);
    to.own(range, epoch, from.records(range));
    from.give(range);
}

/// Waits for a condition.
pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let limit = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < limit, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(1));
    }
}

pub(crate) fn membership(shards: &[FakeShard]) -> RingMembership {
    let incarnations: Vec<String> =
        shards.iter().map(|shard| shard.incarnation.to_string()).collect();
    let members =
        shards.iter().map(|shard| &*shard.name).zip(incarnations.iter().map(String::as_str));
    let document = RingDocument::bootstrap(&"9".repeat(32), ring::Placement::Classic, 4, members);
    let addresses = |shard: &FakeShard| {
        let at = || shard.address.to_string();
        (shard.name.clone(), ShardAddresses { resp: at(), http: at(), peer: at() })
    };
    RingMembership {
        generation: 1,
        document: document.expect("a document").bootstrapped(),
        shards: shards.iter().map(addresses).collect(),
    }
}

async fn status() -> impl IntoResponse {
    axum::Json(rebalance::Status { epoch: 1, ..rebalance::Status::default() })
}

async fn poll(
    State(memberships): State<watch::Sender<RingMembership>>,
    Query(query): Query<BTreeMap<String, u64>>,
) -> impl IntoResponse {
    let known = query.get("after").copied();
    let mut current = memberships.subscribe();
    let newer = current.wait_for(|membership| Some(membership.generation) != known);
    let _ = tokio::time::timeout(Duration::from_secs(1), newer).await;
    axum::Json(current.borrow().clone())
}
