//! An in-process test cluster with a minimal coordinator.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use handoff::{ClusterId, HandoffId, HandoffTerms, Shard};
use net::Tls;
use parking_lot::Mutex;
use ring::{Move, Placement, RangeMap, RangeSet, Ring, RingDocument};
use shard_api::{
    Change, ClientError, HandoffStatus, Peers, Request, RingMembership, Secret, ShardAddresses,
    ShardClient, ShardState, Token,
};
use shell::rng::{OsRng, Rng as _};
use store::{Durability, StoreConfig};
use tempfile::TempDir;
use testkit::{try_until, until};
use tokio::runtime::Runtime;
use tokio::sync::{Notify, oneshot};

use super::client::Client;
use crate::app::{self, Listeners, Parts};
use crate::config::{Addresses, Config};
use crate::ownership::RingSource;
use crate::run_error::RunError;
use crate::unreplicated;

pub(crate) const CLUSTER: ClusterId = ClusterId(0xc1);
pub(crate) const TEST_TIMEOUT: Duration = testkit::TIMEOUT;

/// A running shard. Dropping it simulates a crash.
pub(crate) struct TestShard {
    pub(crate) addresses: ShardAddresses,
    /// Sending triggers a graceful shutdown, and dropping triggers a crash.
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<Result<(), RunError>>>,
}

impl TestShard {
    fn start(config: Config) -> Self {
        let listeners = Listeners::open(&config).unwrap();
        let addresses = listeners.addresses().unwrap();
        let (end, ending) = oneshot::channel();
        let thread = std::thread::spawn(move || run(&config, listeners, ending));
        Self { addresses, end: Some(end), thread: Some(thread) }
    }

    /// Shuts down gracefully, as on SIGTERM.
    pub(crate) fn stop(mut self) {
        self.end.take().unwrap().send(()).unwrap();
        self.thread.take().unwrap().join().unwrap().unwrap();
    }
}

impl Drop for TestShard {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap().unwrap();
        }
    }
}

/// Like [`crate::run`], but can also simulate a crash.
fn run(
    config: &Config,
    listeners: Listeners,
    ending: oneshot::Receiver<()>,
) -> Result<(), RunError> {
    let opened = unreplicated::open(config)?;
    let _lock = Arc::clone(&opened.lock);
    let Parts { data, control, drain } = app::assemble(config, listeners, &opened)?;
    let mut data = data.start().unwrap();
    let killed = Notify::new();
    let stop = async {
        if ending.await.is_err() {
            killed.notify_one();
            std::future::pending::<()>().await;
        }
        Ok(())
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let outcome = runtime.block_on(async {
        tokio::select! {
            ended = app::supervise(opened, control, drain, &mut data, stop) => ended,
            () = killed.notified() => Ok(()),
        }
    });
    runtime.shutdown_timeout(TEST_TIMEOUT);
    data.blocking_recv().unwrap().unwrap();
    outcome
}

pub(crate) fn terms(peer: Shard, ranges: &RangeSet, epoch: u64) -> HandoffTerms {
    HandoffTerms { peer, ranges: ranges.clone(), epoch }
}

/// Serves the committed ring document over HTTP and returns the URL.
fn serve_ring(committed: Arc<Mutex<Option<RingDocument>>>) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 4096]);
            let document = committed.lock().clone();
            let membership = document.map(|document| {
                let membership = RingMembership::new(1, document, BTreeMap::new());
                serde_json::to_string(&membership).unwrap()
            });
            let status = if membership.is_some() { "200 OK" } else { "503 Unavailable" };
            let body = membership.unwrap_or_default();
            let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}", body.len());
            let _ = write!(stream, "{head}\r\nconnection: close\r\n\r\n{body}");
        }
    });
    url
}

/// A set of shards, with the test acting as their coordinator.
pub(crate) struct Cluster {
    pub(crate) shards: BTreeMap<String, TestShard>,
    /// The RESP address of each shard, shared with clients.
    resp: Arc<Mutex<BTreeMap<String, String>>>,
    runtime: Runtime,
    client: ShardClient,
    /// The ring document served at the `coordinator` URL.
    committed: Arc<Mutex<Option<RingDocument>>>,
    coordinator: String,
    durability: Durability,
    token: Option<Token>,
    /// Shared by all shards and the admin client.
    pub(crate) tls: Tls,
    pub(crate) max_bytes_per_second: Option<u64>,
    /// Applies to shards that are started later.
    pub(crate) trim_delay: Duration,
    /// Declared last, so that it is dropped after the shards.
    dir: TempDir,
}

impl Cluster {
    pub(crate) fn new(durability: Durability) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (committed, tls) = (Arc::default(), Tls::default());
        Self {
            coordinator: serve_ring(Arc::clone(&committed)),
            committed,
            dir: TempDir::new().unwrap(),
            shards: BTreeMap::new(),
            resp: Arc::default(),
            runtime,
            client: ShardClient::new(TEST_TIMEOUT).with_tls(tls.clone()),
            tls,
            durability,
            token: None,
            max_bytes_per_second: None,
            trim_delay: Duration::ZERO,
        }
    }

    /// Starts and bootstraps a cluster of the named shards.
    pub(crate) fn of(names: &[&str], durability: Durability) -> Self {
        Self::with_token(names, durability, None)
    }

    /// Like [`Self::of`], but the shards require `token`.
    pub(crate) fn with_token(
        names: &[&str],
        durability: Durability,
        token: Option<Secret>,
    ) -> Self {
        let mut cluster = Self::new(durability);
        let token = token.map(Token::from);
        cluster.client = cluster.client.with_token(token.as_ref());
        cluster.token = token;
        for name in names {
            cluster.start(name);
        }
        let incarnations: BTreeMap<&str, String> =
            names.iter().map(|name| (*name, cluster.shard(name).incarnation.to_string())).collect();
        let members = incarnations.iter().map(|(name, incarnation)| (*name, &**incarnation));
        let id = CLUSTER.to_string();
        let document = RingDocument::bootstrap(&id, Placement::Balanced, 8, members).unwrap();
        cluster.record(&document);
        let ring = Ring::from_document(&document).unwrap();
        for name in names {
            let ranges = ring.assignment().ranges_where(|owner| owner == name);
            let grant = Change::Grant { ranges, epoch: 1, ring_epoch: 1 };
            cluster.change(name, grant).unwrap();
        }
        cluster.commit(&document.bootstrapped());
        cluster.send_peers();
        for name in names {
            cluster.wait_for(name, |state| state.admitted);
        }
        cluster
    }

    pub(crate) fn start(&mut self, name: &str) {
        let shard = TestShard::start(self.config(name));
        self.resp.lock().insert(name.to_owned(), shard.addresses.resp.clone());
        self.shards.insert(name.to_owned(), shard);
    }

    pub(crate) fn config(&self, name: &str) -> Config {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let ring_source = RingSource::Coordinator(self.coordinator.clone());
        let addresses = Addresses { resp: any, http: any, peer: any, ring_source };
        let mut config = Config::new(name.to_owned(), CLUSTER, self.dir(name), addresses);
        config.store = StoreConfig { disk_reserve_bytes: 0, ..StoreConfig::small(self.durability) };
        config.access.token = self.token.clone();
        config.access.tls = self.tls.clone();
        config.drain_wait = Duration::from_secs(3);
        config.handoff.trim_delay = self.trim_delay;
        config
    }

    /// Returns a shard's data directory.
    pub(crate) fn dir(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Crashes a shard and starts it again.
    pub(crate) fn restart(&mut self, name: &str) {
        self.shards.remove(name);
        self.start(name);
        self.send_peers();
    }

    pub(crate) fn stop(&mut self, name: &str) {
        self.shards.remove(name).unwrap().stop();
    }

    pub(crate) fn request<T>(
        &self,
        name: &str,
        request: impl AsyncFnOnce(&ShardClient, &str) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.runtime.block_on(request(&self.client, &self.shards[name].addresses.http))
    }

    /// Sends a change to the shard's current incarnation.
    pub(crate) fn change(&self, name: &str, change: Change) -> Result<(), ClientError> {
        self.request(name, async |client, at| {
            let incarnation = client.state(at).await?.shard.incarnation;
            client.change(at, &Request { term: 1, incarnation, change }).await
        })
    }

    pub(crate) fn state(&self, name: &str) -> ShardState {
        self.request(name, async |client, at| client.state(at).await).unwrap()
    }

    pub(crate) fn shard(&self, name: &str) -> Shard {
        self.state(name).shard
    }

    pub(crate) fn wait_for(
        &self,
        name: &str,
        predicate: impl Fn(&ShardState) -> bool,
    ) -> ShardState {
        let mut state = None;
        let waited = try_until("the state matches", TEST_TIMEOUT, || {
            Ok(predicate(state.insert(self.state(name))))
        });
        assert!(waited.is_ok(), "{name} is stuck: {state:#?}");
        state.unwrap()
    }

    fn record(&self, document: &RingDocument) {
        for name in self.shards.keys() {
            self.change(name, Change::Ring(document.clone())).unwrap();
        }
    }

    /// Records the document on every shard, then commits it.
    pub(crate) fn commit(&self, document: &RingDocument) {
        self.record(document);
        *self.committed.lock() = Some(document.clone());
    }

    pub(crate) fn document(&self) -> RingDocument {
        self.committed.lock().clone().unwrap()
    }

    pub(crate) fn send_peers(&self) {
        self.send_peers_with(|_| {});
    }

    /// Sends the peer addresses to every shard, after `change` has edited them.
    pub(crate) fn send_peers_with(&self, change: impl FnOnce(&mut BTreeMap<String, String>)) {
        let shards = self.shards.iter();
        let mut addresses =
            shards.map(|(name, shard)| (name.clone(), shard.addresses.peer.clone())).collect();
        change(&mut addresses);
        let peers = Peers { addresses, max_bytes_per_second: self.max_bytes_per_second };
        for name in self.shards.keys() {
            self.change(name, Change::Peers(peers.clone())).unwrap();
        }
    }

    /// Returns the owner of each range, as reported by the shards.
    fn owners(&self) -> RangeMap<String> {
        let mut owners = RangeMap::default();
        for name in self.shards.keys() {
            for (range, _) in self.state(name).owned.iter() {
                owners.insert(range, name.clone());
            }
        }
        owners
    }

    /// Returns the moves that the committed document requires.
    fn moves(&self) -> Vec<Move> {
        let ring = Ring::from_document(&self.document()).unwrap();
        ring::diff(&self.owners(), &ring.assignment())
    }

    pub(crate) fn start_handoff(&self, source: &str, target: &str, ranges: &RangeSet) -> HandoffId {
        let highest = self.shards.keys().map(|name| self.state(name).highest_epoch).max();
        let (id, epoch) = (HandoffId(OsRng.next_u128()), highest.unwrap() + 1);
        let (from, to) = (self.shard(source), self.shard(target));
        self.receive(target, id, terms(from, ranges, epoch)).unwrap();
        self.give(source, id, terms(to, ranges, epoch)).unwrap();
        id
    }

    pub(crate) fn receive(
        &self,
        target: &str,
        id: HandoffId,
        terms: HandoffTerms,
    ) -> Result<(), ClientError> {
        self.change(target, Change::Receive { id, terms })
    }

    pub(crate) fn give(
        &self,
        source: &str,
        id: HandoffId,
        terms: HandoffTerms,
    ) -> Result<(), ClientError> {
        self.change(source, Change::Give { id, terms })
    }

    pub(crate) fn cancel(&self, name: &str, id: HandoffId) -> Result<(), ClientError> {
        self.change(name, Change::Cancel { id })
    }

    /// Starts all required handoffs and waits for them to finish.
    pub(crate) fn converge(&self) {
        for due in self.moves() {
            self.start_handoff(&due.source, &due.target, &due.ranges);
        }
        self.wait_for_handoffs();
        assert_eq!(self.moves(), Vec::new());
    }

    pub(crate) fn wait_for_handoffs(&self) {
        for name in self.shards.keys() {
            self.wait_for(name, |state| state.handoffs.iter().all(|handoff| handoff.finished));
        }
    }

    pub(crate) fn handoff(&self, name: &str, id: HandoffId) -> Option<HandoffStatus> {
        let state = self.state(name);
        state.handoffs.into_iter().find(|handoff| handoff.id == id)
    }

    /// Counts a shard's live keys and records in `ranges`.
    pub(crate) fn count(&self, name: &str, ranges: &RangeSet) -> shard_api::Count {
        self.request(name, async |client, at| client.count(at, ranges.clone()).await).unwrap()
    }

    /// Waits until the shards store one record per live key they own, and nothing else.
    pub(crate) fn wait_until_clean(&self, n_keys: u64) {
        until("there is one record for each key", || {
            let (mut keys, mut records) = (0, 0);
            for name in self.shards.keys() {
                let owned = self.state(name).owned.ranges();
                keys += self.count(name, &owned).keys;
                records += self.count(name, &RangeSet::full()).records;
            }
            assert_eq!(keys, n_keys);
            records == n_keys
        });
    }

    /// Sends a raw HTTP request and returns the response's head and body.
    pub(crate) fn http(&self, name: &str, head: &str, body: &[u8]) -> (String, String) {
        let mut stream = TcpStream::connect(&self.shards[name].addresses.http).unwrap();
        let length = body.len();
        let rest = format!("host: n\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
        stream.write_all(format!("{head}\r\n{rest}").as_bytes()).unwrap();
        // The server may reject a long body without reading all of it.
        let _ = stream.write_all(body);
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        let response = String::from_utf8(response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.to_owned(), body.to_owned())
    }

    /// Returns a client that talks to only one shard.
    pub(crate) fn client_of(&self, name: &str) -> Client {
        let shard = [(name.to_owned(), self.shards[name].addresses.resp.clone())];
        Client::new(Arc::new(Mutex::new(shard.into())))
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(Arc::clone(&self.resp))
    }
}
