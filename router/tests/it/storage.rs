//! Real shards inside the test process. The test is their coordinator, so it decides which ranges
//! they own and when those move.

use std::collections::BTreeMap;
use std::thread::{self, JoinHandle};

use axum::routing::get;
use handoff::{ClusterId, HandoffId, HandoffTerms};
use kvnode::{Access, Addresses, Durability, RingSource, RunError, StoreConfig};
use net::Tls;
use ring::{ClusterVersion, Mode, Placement, RingDocument, RingRange};
use shard_api::{Change, Peers, Request, RingMembership, ShardClient, ShardState};
use shell::rng::{OsRng, Rng as _};
use tempfile::TempDir;
use testkit::{TIMEOUT, free_address, until};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::LocalPoolHandle;

use crate::servers::{any_port, serve_at};

const CLUSTER: ClusterId = ClusterId(9);

/// Running shards, which are stopped on drop.
pub(crate) struct Storage {
    pub(crate) shards: Vec<Shard>,
    stop: CancellationToken,
    threads: Vec<JoinHandle<Result<(), RunError>>>,
    _dir: TempDir,
}

/// A handle to a running shard.
#[derive(Clone)]
pub(crate) struct Shard {
    pub(crate) id: handoff::Shard,
    pub(crate) addresses: Addresses,
    pub(crate) tls: Tls,
    pub(crate) background: Handle,
    pub(crate) stop: CancellationToken,
    admin: ShardClient,
    version: ClusterVersion,
}

impl Storage {
    /// Starts one shard for each range, and waits until they serve.
    pub(crate) fn start(
        background: &Handle,
        ranges: &[RingRange],
        access: &Access,
        durability: Durability,
        configure: &dyn Fn(&mut kvnode::Config),
        version: ClusterVersion,
    ) -> Self {
        let committed = watch::Sender::new(None);
        let ring_source = serve_ring(background, committed.subscribe(), access.tls.clone());
        let dir = TempDir::new().expect("a directory");
        let pool = LocalPoolHandle::new(1);
        let stop = CancellationToken::new();
        let start = |index| {
            let name = format!("kv-{index}");
            let [resp, http, peer] = [(); 3].map(|()| free_address().expect("a port"));
            let addresses = Addresses { resp, http, peer, ring_source: ring_source.clone() };
            let data = dir.path().join(&name);
            let mut config = kvnode::Config::new(name, CLUSTER, data, addresses.clone());
            config.access = access.clone();
            config.store = StoreConfig { disk_reserve_bytes: 0, ..StoreConfig::small(durability) };
            // A slow machine must not make a handoff fail.
            config.handoff.pause_limit = TIMEOUT;
            config.handoff.silence_limit = TIMEOUT;
            configure(&mut config);
            let pool = pool.clone();
            let stopped = stop.clone();
            let thread = thread::spawn(move || kvnode::run_on_pool(&config, &pool, &stopped));
            (Shard::connect(background, addresses, access, stop.clone(), version), thread)
        };
        let (shards, threads) = (0..ranges.len()).map(start).unzip();
        let storage = Self { shards, stop, threads, _dir: dir };
        storage.bootstrap(ranges, &committed);
        storage
    }

    fn bootstrap(&self, ranges: &[RingRange], committed: &watch::Sender<Option<RingMembership>>) {
        let initial = initial_document(&self.shards);
        let document = initial.bootstrapped();
        let peer = |shard: &Shard| (shard.id.name.clone(), shard.addresses.peer.to_string());
        let addresses = self.shards.iter().map(peer).collect();
        let peers = Peers { addresses, max_bytes_per_second: None };
        for (shard, &range) in self.shards.iter().zip(ranges) {
            let ranges = range.into();
            shard.change(Change::Ring(initial.clone()));
            shard.change(Change::Grant { ranges, epoch: 1, ring_epoch: 1 });
            shard.change(Change::Ring(document.clone()));
            shard.change(Change::Peers(peers.clone()));
        }
        let membership = RingMembership::new(1, document, BTreeMap::new());
        committed.send_replace(Some(membership));
        until("the shards serve", || self.shards.iter().all(|shard| shard.state().admitted));
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        self.stop.cancel();
        for shard in self.threads.drain(..) {
            let exit = shard.join();
            assert!(thread::panicking() || matches!(exit, Ok(Ok(()))), "{exit:?}");
        }
    }
}

impl Shard {
    fn connect(
        background: &Handle,
        addresses: Addresses,
        access: &Access,
        stop: CancellationToken,
        version: ClusterVersion,
    ) -> Self {
        let tls = access.tls.clone();
        let admin =
            ShardClient::new(TIMEOUT).with_tls(tls.clone()).with_token(access.token.as_ref());
        let state = || background.block_on(admin.state(&addresses.http.to_string()));
        until("the shard responds", || state().is_ok());
        let id = state().expect("a state").shard;
        Self { id, addresses, tls, background: background.clone(), stop, admin, version }
    }

    /// Hands `range` off to `target`, and waits until both shards have finished.
    pub(crate) fn hand_off(&self, target: &Self, range: RingRange, epoch: u64) {
        let id = HandoffId(OsRng.next_u128());
        let terms =
            |peer: &Self| HandoffTerms { peer: peer.id.clone(), ranges: range.into(), epoch };
        target.change(Change::Receive { id, terms: terms(self) });
        self.change(Change::Give { id, terms: terms(target) });
        for shard in [self, target] {
            until("the handoff has finished", || {
                shard.state().handoffs.iter().all(|handoff| handoff.id != id || handoff.finished)
            });
        }
        assert!(target.state().owned.ranges().covers(&range.into()), "the handoff was aborted");
    }

    /// The number of live keys that the shard stores in `range`.
    pub(crate) fn count(&self, range: RingRange) -> u64 {
        let address = self.addresses.http.to_string();
        self.background.block_on(self.admin.count(&address, range.into())).expect("a count").keys
    }

    fn state(&self) -> ShardState {
        let address = self.addresses.http.to_string();
        self.background.block_on(self.admin.state(&address)).expect("a state")
    }

    fn change(&self, change: Change) {
        let address = self.addresses.http.to_string();
        let request = Request { term: 1, incarnation: self.id.incarnation, change };
        self.background.block_on(self.admin.change(&address, &request)).expect("accepted");
    }
}

/// The ring document with which a cluster of these shards bootstraps.
pub(crate) fn initial_document<'a>(shards: impl IntoIterator<Item = &'a Shard>) -> RingDocument {
    let mut shards = shards.into_iter().peekable();
    let version = shards.peek().map_or(ClusterVersion::NEWEST, |shard| shard.version);
    let members: Vec<(&str, String)> =
        shards.map(|it| (&*it.id.name, it.id.incarnation.to_string())).collect();
    let members = members.iter().map(|(name, incarnation)| (*name, &**incarnation));
    RingDocument::bootstrap_at(
        version,
        Mode::Serving,
        &CLUSTER.to_string(),
        Placement::Classic,
        4,
        members,
    )
    .expect("a ring")
}

/// Serves the ring document to the shards. Their requests wait until it is committed.
fn serve_ring(
    background: &Handle,
    mut committed: watch::Receiver<Option<RingMembership>>,
    tls: Tls,
) -> RingSource {
    let read = || async move {
        axum::Json(committed.wait_for(Option::is_some).await.expect("a commit").clone())
    };
    let routes = axum::Router::new().route("/membership", get(read));
    RingSource::Coordinator(format!("http://{}", serve_at(background, any_port(), routes, tls)))
}
