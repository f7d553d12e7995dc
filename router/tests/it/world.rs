//! The test fixture: a router, real shards behind proxies, and a scripted coordinator.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::{get, post};
use kvnode::{Durability, Policies};
use net::Tls;
use ring::{ClusterVersion, Point, RingRange};
use router::{Config, OptionValues, PipelineOrder, Router, Source, ThreadUse};
use shard_api::{Access, RingMembership, ShardAddresses};
use testkit::{Client, TIMEOUT, until};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::proxy::Proxy;
use crate::servers::{any_port, background, serve_at};
use crate::storage::{Storage, initial_document};

pub(crate) struct World {
    pub(crate) shards: Vec<Proxy>,
    pub(crate) router: Router,
    pub(crate) memberships: watch::Sender<RingMembership>,
    pub(crate) config: Config,
    _storage: Storage,
}

/// The initial range of shard `index` when the ring is split evenly among `of` shards.
pub(crate) fn part(index: usize, of: usize) -> RingRange {
    let width = u128::MAX / of as u128;
    let start = width * index as u128;
    let last = if index + 1 == of { u128::MAX } else { start + width - 1 };
    RingRange::new(Point(start), Point(last)).expect("a range")
}

fn parts(count: usize) -> Vec<RingRange> {
    (0..count).map(|index| part(index, count)).collect()
}

/// Keys `k0`, `k1`, ... whose points are in the range.
pub(crate) fn keys_in(range: RingRange) -> impl Iterator<Item = String> {
    let keys = (0..).map(|n: u32| format!("k{n}"));
    keys.filter(move |key| range.contains(Point::of(key.as_bytes())))
}

pub(crate) fn key_in(range: RingRange) -> String {
    keys_in(range).next().expect("a key")
}

/// Stores ones and an `x` as one record of `n_bytes`, without sending that much. Zeros would be
/// stored in pages.
pub(crate) fn store_long(client: &mut Client, key: &str, n_bytes: usize) {
    let last_byte = format!("BITFIELD {key} SET u8 #{} {}", n_bytes - 1, !b'x');
    assert_eq!(client.call(&last_byte), "[0]");
    assert_eq!(client.call(&format!("BITOP NOT {key} {key}")), n_bytes.to_string());
}

/// A router's configuration, with timeouts that only a failing test reaches.
fn config(source: Source) -> Config {
    Config {
        threads: 2,
        options: OptionValues { thread_use: ThreadUse::All, ..OptionValues::default() },
        shard_timeout: TIMEOUT,
        retry_timeout: TIMEOUT,
        unread_timeout: TIMEOUT,
        slow_client_grace: TIMEOUT,
        drain_timeout: TIMEOUT,
        // Tests count the requests that reach the shards.
        health_interval: None,
        joins_relay: false,
        ..Config::new(any_port(), any_port(), source)
    }
}

/// Lets pipelined commands for different shards run in parallel, and fail independently.
pub(crate) const fn per_key(config: &mut Config) {
    config.options.pipeline_order = PipelineOrder::PerKey;
}

impl World {
    pub(crate) fn start(shard_count: usize) -> Self {
        Self::start_with(shard_count, |_| {})
    }

    pub(crate) fn start_with(shard_count: usize, configure: impl FnOnce(&mut Config)) -> Self {
        Self::start_in(ClusterVersion::NEWEST, shard_count, configure)
    }

    /// Starts a cluster whose shards cannot say what became of a lost write.
    pub(crate) fn start_without_receipts(
        shard_count: usize,
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        let world = Self::start_with(shard_count, configure);
        world.shards.iter().for_each(|shard| shard.state().loses_receipts = true);
        world
    }

    pub(crate) fn start_in(
        version: ClusterVersion,
        shard_count: usize,
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        Self::start_evicting(version, shard_count, Policies::default(), configure)
    }

    /// Starts a cluster whose shards have these eviction policies.
    pub(crate) fn start_evicting(
        version: ClusterVersion,
        shard_count: usize,
        eviction: Policies,
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        Self::start_any(version, shard_count, &|shard| shard.eviction = eviction, configure)
    }

    /// Like [`Self::start_with`], and also configures each shard.
    pub(crate) fn start_configured(
        shard_count: usize,
        configure_shard: &dyn Fn(&mut kvnode::Config),
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        Self::start_any(ClusterVersion::NEWEST, shard_count, configure_shard, configure)
    }

    fn start_any(
        version: ClusterVersion,
        shard_count: usize,
        configure_shard: &dyn Fn(&mut kvnode::Config),
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        let mut connections = 0;
        let tls = Tls::default();
        let world = Self::launch_in(
            version,
            shard_count,
            &tls,
            Durability::EverySec,
            configure_shard,
            |config| {
                configure(config);
                connections = config.threads + 1;
            },
        );
        until("every thread is connected", || {
            world.shards.iter().all(|shard| shard.state().handshakes >= connections)
        });
        world.until_metrics("table_complete 1");
        until("the router is ready", || world.get("/readyz").status == 200);
        world
    }

    /// Starts everything without waiting for connections. The shards use `shard_tls` and require
    /// the router's token. The coordinator shares the router's TLS settings.
    pub(crate) fn launch(
        shard_count: usize,
        shard_tls: &Tls,
        durability: Durability,
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        Self::launch_in(
            ClusterVersion::NEWEST,
            shard_count,
            shard_tls,
            durability,
            &|_| {},
            configure,
        )
    }

    fn launch_in(
        version: ClusterVersion,
        shard_count: usize,
        shard_tls: &Tls,
        durability: Durability,
        configure_shard: &dyn Fn(&mut kvnode::Config),
        configure: impl FnOnce(&mut Config),
    ) -> Self {
        let background = background();
        let mut config = config(Source::Coordinator(String::new()));
        configure(&mut config);
        let access = Access { tls: shard_tls.clone(), password: None, ..config.access.clone() };
        let storage = Storage::start(
            &background,
            &parts(shard_count),
            &access,
            durability,
            configure_shard,
            version,
        );
        let shards: Vec<_> = storage.shards.iter().map(|it| Proxy::start(it, any_port())).collect();
        let memberships = watch::Sender::new(membership(&shards));
        config.source = start_coordinator(&memberships, &config);
        let router = Router::start(config.clone()).expect("the router starts");
        Self { shards, router, memberships, config, _storage: storage }
    }

    /// Starts one shard at each address, and a router with one thread that relies on `source`.
    pub(crate) fn with_source(background: &Handle, at: &[SocketAddr], source: Source) -> Self {
        let storage = Storage::start(
            background,
            &parts(at.len()),
            &Access::default(),
            Durability::EverySec,
            &|_| {},
            ClusterVersion::NEWEST,
        );
        let shards: Vec<_> =
            storage.shards.iter().zip(at).map(|(shard, at)| Proxy::start(shard, *at)).collect();
        let memberships = watch::Sender::new(membership(&shards));
        let config = Config { threads: 1, ..config(source) };
        let router = Router::start(config.clone()).expect("a router");
        Self { shards, router, memberships, config, _storage: storage }
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.router.resp_address.port())
    }

    /// Waits until the router's metrics contain this sample.
    pub(crate) fn until_metrics(&self, sample: &str) {
        until(sample, || self.get("/metrics").body.contains(&format!("ringkv_router_{sample}\n")));
    }

    /// Restarts a shard at another address and updates the membership.
    pub(crate) fn restart(&self, index: usize) -> Proxy {
        let mut shards = self.shards.clone();
        shards[index] = self.shards[index].restart_at(any_port());
        self.announce(&shards);
        shards.swap_remove(index)
    }

    /// Publishes a membership that consists of these shards.
    pub(crate) fn announce(&self, shards: &[Proxy]) {
        self.memberships.send_modify(|known| {
            *known = RingMembership { generation: known.generation + 1, ..membership(shards) };
        });
    }

    /// Connects the router to the shards themselves. A proxy expects a reply to every request,
    /// which a feed does not give.
    pub(crate) fn bypass_proxies(&self) {
        self.memberships.send_modify(|known| {
            known.generation += 1;
            for (addresses, proxy) in known.shards.values_mut().zip(&self.shards) {
                addresses.resp = proxy.shard.addresses.resp.to_string();
            }
        });
        until("the router has left the proxies", || {
            self.shards.iter().all(|proxy| proxy.state().connections == 0)
        });
        self.until_metrics("table_complete 1");
    }

    /// Hands a range off from one shard to another.
    pub(crate) fn hand_off(&self, from: usize, to: usize, range: RingRange, epoch: u64) {
        self.shards[from].hand_off(&self.shards[to], range, epoch);
    }
}

/// Serves these memberships to routers that have the TLS settings of `config`.
pub(crate) fn start_coordinator(
    memberships: &watch::Sender<RingMembership>,
    config: &Config,
) -> Source {
    let routes = axum::Router::new()
        .route("/membership", get(poll))
        .route("/status", get(status))
        .route("/add-server", post(|body: String| async move { (StatusCode::ACCEPTED, body) }))
        .with_state(memberships.clone());
    let coordinator = serve_at(&background(), any_port(), routes, config.access.tls.clone());
    Source::Coordinator(format!("http://{coordinator}"))
}

pub(crate) fn membership(shards: &[Proxy]) -> RingMembership {
    let addresses = |proxy: &Proxy| {
        let at = || proxy.address.to_string();
        let http = proxy.shard.addresses.http.to_string();
        (proxy.shard.id.name.clone(), ShardAddresses { resp: at(), http, peer: at() })
    };
    let document = initial_document(shards.iter().map(|proxy| &proxy.shard)).bootstrapped();
    RingMembership::new(1, document, shards.iter().map(addresses).collect())
}

async fn status() -> impl IntoResponse {
    axum::Json(rebalance::Status { epoch: 1, ..rebalance::Status::default() })
}

async fn poll(
    State(memberships): State<watch::Sender<RingMembership>>,
    Query(query): Query<BTreeMap<String, String>>,
) -> impl IntoResponse {
    let known = query.get("after").map(|it| it.parse().expect("a generation"));
    let mut current = memberships.subscribe();
    let newer = current.wait_for(|membership| Some(membership.generation) != known);
    let _ = tokio::time::timeout(Duration::from_secs(1), newer).await;
    axum::Json(current.borrow().clone())
}
