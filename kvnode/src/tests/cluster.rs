//! Nodes, a coordinator of few lines, and a client that follows MOVED.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use handoff::{ClusterId, HandoffId, Server, Terms};
use parking_lot::Mutex;
use ring::{Move, Placement, RangeMap, RangeSet, Ring, RingDocument};
use shard_api::{
    Change, ClientError, HandoffStatus, Membership, NodeClient, NodeState, Peers, Request, Secret,
    ServerAddresses,
};
use shell::rng::{OsRng, Rng as _};
use store::{Durability, StoreConfig};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::{Notify, oneshot};

use super::client::Client;
use crate::app::{self, Listeners, Parts};
use crate::config::{Addresses, Config};
use crate::ownership::RingSource;
use crate::run_error::RunError;
use crate::unreplicated;

pub(crate) const CLUSTER: ClusterId = ClusterId(0xc1);
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// One node. Dropped, it dies without an orderly end.
pub(crate) struct TestNode {
    pub(crate) addresses: ServerAddresses,
    /// Sent to, it ends in order; dropped, it ends where it is.
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<Result<(), RunError>>>,
}

impl TestNode {
    fn start(config: Config) -> Self {
        let listeners = Listeners::open(&config).unwrap();
        let addresses = listeners.addresses().unwrap();
        let (end, ending) = oneshot::channel();
        let thread = std::thread::spawn(move || run(&config, listeners, ending));
        Self { addresses, end: Some(end), thread: Some(thread) }
    }

    /// As on SIGTERM.
    pub(crate) fn stop(mut self) {
        self.end.take().unwrap().send(()).unwrap();
        self.thread.take().unwrap().join().unwrap().unwrap();
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap().unwrap();
        }
    }
}

/// As [`crate::run`], but it may also end where it is.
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
    runtime.shutdown_timeout(PATIENCE);
    data.blocking_recv().unwrap().unwrap();
    outcome
}

/// What both sides of a handoff are told.
pub(crate) fn terms(peer: Server, ranges: &RangeSet, epoch: u64) -> Terms {
    Terms { peer, ranges: ranges.clone(), epoch }
}

/// Answers every request with this ring document. Where that is, as nodes are told.
fn serve_ring(committed: Arc<Mutex<Option<RingDocument>>>) -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 4096]);
            let document = committed.lock().clone();
            let membership = document.map(|document| {
                let membership = Membership { generation: 1, document, servers: BTreeMap::new() };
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

/// A cluster and what coordinates it.
pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<String, TestNode>,
    /// Where clients find the nodes.
    resp: Arc<Mutex<BTreeMap<String, String>>>,
    runtime: Runtime,
    client: NodeClient,
    /// The ring document that nodes read, and where.
    committed: Arc<Mutex<Option<RingDocument>>>,
    coordinator: String,
    durability: Durability,
    token: Option<Secret>,
    pub(crate) max_bytes_per_second: Option<u64>,
    /// Of nodes that are started from now on.
    pub(crate) trim_delay: Duration,
    /// Last, as it goes when the nodes have gone.
    dir: TempDir,
}

impl Cluster {
    pub(crate) fn new(durability: Durability) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let committed = Arc::default();
        Self {
            coordinator: serve_ring(Arc::clone(&committed)),
            committed,
            dir: TempDir::new().unwrap(),
            nodes: BTreeMap::new(),
            resp: Arc::default(),
            runtime,
            client: NodeClient::new(PATIENCE),
            durability,
            token: None,
            max_bytes_per_second: None,
            trim_delay: Duration::ZERO,
        }
    }

    /// A cluster of these servers that serves.
    pub(crate) fn of(names: &[&str], durability: Durability) -> Self {
        Self::guarded(names, durability, None)
    }

    /// The same, with a token that everybody has to show.
    pub(crate) fn guarded(names: &[&str], durability: Durability, token: Option<Secret>) -> Self {
        let mut cluster = Self::new(durability);
        cluster.client = cluster.client.with_token(token.as_ref());
        cluster.token = token;
        for name in names {
            cluster.start(name);
        }
        let incarnations: BTreeMap<&str, String> = names
            .iter()
            .map(|name| (*name, cluster.server(name).incarnation.to_string()))
            .collect();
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
        cluster.tell_peers();
        for name in names {
            cluster.wait_for(name, |state| state.admitted);
        }
        cluster
    }

    pub(crate) fn start(&mut self, name: &str) {
        let node = TestNode::start(self.config(name));
        self.resp.lock().insert(name.to_owned(), node.addresses.resp.clone());
        self.nodes.insert(name.to_owned(), node);
    }

    pub(crate) fn config(&self, name: &str) -> Config {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let ring_source = RingSource::Coordinator(self.coordinator.clone());
        let addresses = Addresses { resp: any, http: any, peer: any, ring_source };
        let mut config = Config::new(name.to_owned(), CLUSTER, self.dir(name), addresses);
        config.store = StoreConfig { disk_reserve_bytes: 0, ..StoreConfig::small(self.durability) };
        config.access.token = self.token.clone();
        config.drain_wait = Duration::from_secs(3);
        config.handoff.trim_delay = self.trim_delay;
        config
    }

    /// Where a node keeps everything.
    pub(crate) fn dir(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Ends a node where it is, and starts it again.
    pub(crate) fn restart(&mut self, name: &str) {
        self.nodes.remove(name);
        self.start(name);
        self.tell_peers();
    }

    pub(crate) fn stop(&mut self, name: &str) {
        self.nodes.remove(name).unwrap().stop();
    }

    pub(crate) fn ask<T>(
        &self,
        name: &str,
        request: impl AsyncFnOnce(&NodeClient, &str) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.runtime.block_on(request(&self.client, &self.nodes[name].addresses.http))
    }

    /// Asks whatever volume is there for a change.
    pub(crate) fn change(&self, name: &str, change: Change) -> Result<(), ClientError> {
        self.ask(name, async |client, at| {
            let incarnation = client.state(at).await?.server.incarnation;
            client.change(at, &Request { term: 1, incarnation, change }).await
        })
    }

    pub(crate) fn state(&self, name: &str) -> NodeState {
        self.ask(name, async |client, at| client.state(at).await).unwrap()
    }

    pub(crate) fn server(&self, name: &str) -> Server {
        self.state(name).server
    }

    pub(crate) fn wait_for(&self, name: &str, fits: impl Fn(&NodeState) -> bool) -> NodeState {
        let deadline = std::time::Instant::now() + PATIENCE;
        loop {
            let state = self.state(name);
            if fits(&state) {
                return state;
            }
            assert!(std::time::Instant::now() < deadline, "{name} is stuck: {state:#?}");
            std::thread::yield_now();
        }
    }

    fn record(&self, document: &RingDocument) {
        for name in self.nodes.keys() {
            self.change(name, Change::Ring(document.clone())).unwrap();
        }
    }

    /// Every node has recorded the document, then it counts.
    pub(crate) fn commit(&self, document: &RingDocument) {
        self.record(document);
        *self.committed.lock() = Some(document.clone());
    }

    pub(crate) fn document(&self) -> RingDocument {
        self.committed.lock().clone().unwrap()
    }

    pub(crate) fn tell_peers(&self) {
        self.tell_peers_but(|_| {});
    }

    /// Tells the nodes where all are, but for what is changed.
    pub(crate) fn tell_peers_but(&self, change: impl FnOnce(&mut BTreeMap<String, String>)) {
        let nodes = self.nodes.iter();
        let mut addresses =
            nodes.map(|(name, node)| (name.clone(), node.addresses.peer.clone())).collect();
        change(&mut addresses);
        let peers = Peers { addresses, max_bytes_per_second: self.max_bytes_per_second };
        for name in self.nodes.keys() {
            self.change(name, Change::Peers(peers.clone())).unwrap();
        }
    }

    /// Who owns what, by what the nodes say.
    fn owners(&self) -> RangeMap<String> {
        let mut owners = RangeMap::default();
        for name in self.nodes.keys() {
            for (range, _) in self.state(name).owned.iter() {
                owners.insert(range, name.clone());
            }
        }
        owners
    }

    /// What has to move, by the committed document.
    fn moves(&self) -> Vec<Move> {
        let ring = Ring::from_document(&self.document()).unwrap();
        ring::diff(&self.owners(), &ring.assignment())
    }

    /// Starts one handoff.
    pub(crate) fn hand_over(&self, source: &str, target: &str, ranges: &RangeSet) -> HandoffId {
        let highest = self.nodes.keys().map(|name| self.state(name).highest_epoch).max();
        let (id, epoch) = (HandoffId(OsRng.next_u128()), highest.unwrap() + 1);
        let (from, to) = (self.server(source), self.server(target));
        self.receive(target, id, terms(from, ranges, epoch)).unwrap();
        self.give(source, id, terms(to, ranges, epoch)).unwrap();
        id
    }

    pub(crate) fn receive(
        &self,
        target: &str,
        id: HandoffId,
        terms: Terms,
    ) -> Result<(), ClientError> {
        self.change(target, Change::Receive { id, terms })
    }

    pub(crate) fn give(
        &self,
        source: &str,
        id: HandoffId,
        terms: Terms,
    ) -> Result<(), ClientError> {
        self.change(source, Change::Give { id, terms })
    }

    pub(crate) fn cancel(&self, name: &str, id: HandoffId) -> Result<(), ClientError> {
        self.change(name, Change::Cancel { id })
    }

    /// Starts every handoff that is due, and waits until all are finished.
    pub(crate) fn converge(&self) {
        for due in self.moves() {
            self.hand_over(&due.source, &due.target, &due.ranges);
        }
        self.wait_until_quiet();
        assert_eq!(self.moves(), Vec::new());
    }

    pub(crate) fn wait_until_quiet(&self) {
        for name in self.nodes.keys() {
            self.wait_for(name, |state| state.handoffs.iter().all(|handoff| handoff.finished));
        }
    }

    pub(crate) fn handoff(&self, name: &str, id: HandoffId) -> Option<HandoffStatus> {
        let state = self.state(name);
        state.handoffs.into_iter().find(|handoff| handoff.id == id)
    }

    /// Live keys and records of a node in these ranges.
    pub(crate) fn count(&self, name: &str, ranges: &RangeSet) -> shard_api::Count {
        self.ask(name, async |client, at| client.count(at, ranges.clone()).await).unwrap()
    }

    /// Every node holds records of what it owns, once each, and of nothing else.
    pub(crate) fn wait_until_clean(&self, n_keys: u64) {
        let deadline = std::time::Instant::now() + PATIENCE;
        loop {
            let (mut keys, mut records) = (0, 0);
            for name in self.nodes.keys() {
                let owned = self.state(name).owned.ranges();
                keys += self.count(name, &owned).keys;
                records += self.count(name, &RangeSet::full()).records;
            }
            assert_eq!(keys, n_keys);
            if records == n_keys {
                return;
            }
            assert!(std::time::Instant::now() < deadline, "{records} records for {keys} keys");
            std::thread::yield_now();
        }
    }

    /// Status line and headers, and body, of the answer to an HTTP request of these lines.
    pub(crate) fn http(&self, name: &str, head: &str, body: &[u8]) -> (String, String) {
        let mut stream = TcpStream::connect(&self.nodes[name].addresses.http).unwrap();
        let length = body.len();
        let rest = format!("host: n\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
        stream.write_all(format!("{head}\r\n{rest}").as_bytes()).unwrap();
        // A server that refuses a long body need not read all of it.
        let _ = stream.write_all(body);
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer);
        let answer = String::from_utf8(answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.to_owned(), body.to_owned())
    }

    /// A client that knows one node only.
    pub(crate) fn client_of(&self, name: &str) -> Client {
        let node = [(name.to_owned(), self.nodes[name].addresses.resp.clone())];
        Client::new(Arc::new(Mutex::new(node.into())))
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(Arc::clone(&self.resp))
    }
}
