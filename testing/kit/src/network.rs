//! Shell. A fault-injecting proxy between the processes of a cluster. It can delay, hold, reset or
//! drop their traffic, and counts it.
//!
//! `ringkv local --reached-at IP` listens on 127.0.0.1 but advertises its ports at IP, where the
//! proxy listens on the same ports. The proxy identifies the process behind each connection, so a
//! rule can target a single link.

mod connection;
mod lookup;
mod meter;
mod rules;
mod timer;

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::process::replica_name;
use connection::Link;
use lookup::Lookup;
use meter::{Meter, Totals};
pub use rules::{Effect, Party, Rule, Rules};

/// The address that the processes of a cluster advertise to each other.
pub const REACHED_AT: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// Interval between polls for new ports.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running proxy.
pub struct Network {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

struct Shared {
    /// The path of `cluster.json`, which lists the ports.
    cluster_file: PathBuf,
    round_trip: Duration,
    totals: Totals,
    /// Zero until it is set.
    supervisor: AtomicU32,
    lookup: Mutex<Lookup>,
    rules: watch::Sender<Rules>,
    stop: AtomicBool,
    connections: AtomicU64,
    unknown: AtomicU64,
}

impl Network {
    /// Starts the proxy, given the cluster's data directory and its coordinator's port. It adds
    /// `round_trip` to the round-trip time of every connection.
    pub fn start(data: &Path, coordinator: u16, round_trip: Duration) -> anyhow::Result<Self> {
        shell::open_files::raise();
        let shared = Arc::new(Shared {
            cluster_file: data.join("cluster.json"),
            round_trip,
            totals: Totals::default(),
            supervisor: AtomicU32::new(0),
            lookup: Mutex::default(),
            rules: watch::Sender::new(Rules::default()),
            stop: AtomicBool::new(false),
            connections: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
        });
        let thread = std::thread::Builder::new().name("network".to_owned()).spawn({
            let shared = Arc::clone(&shared);
            move || block_on(run(shared, coordinator))
        })?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Sets the process ID of the current supervisor. Rules apply only to connections that are
    /// opened afterwards. Identifying each of those briefly stalls all traffic.
    pub fn set_supervisor(&self, id: u32) {
        self.shared.supervisor.store(id, Ordering::Relaxed);
    }

    /// Registers a router that the supervisor has not started.
    pub fn add_router(&self, id: u32) {
        if let Ok(mut lookup) = self.shared.lookup.lock() {
            lookup.routers.push(id);
        }
    }

    pub(crate) fn totals(&self) -> &Totals {
        &self.shared.totals
    }

    /// Replaces all rules.
    pub fn set_rules(&self, rules: Rules) {
        self.shared.rules.send_replace(rules);
    }

    /// Replaces all rules with one that holds the traffic from one process to another.
    pub fn hold(&self, from: Party, to: Party) {
        self.set_rules(Rules(vec![Rule { from: Some(from), to: Some(to), effect: Effect::Hold }]));
    }

    /// Returns the total number of connections and the number whose origin was not identified.
    pub fn connections(&self) -> (u64, u64) {
        let of = |number: &AtomicU64| number.load(Ordering::Relaxed);
        (of(&self.shared.connections), of(&self.shared.unknown))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(Ok(Err(error))) = self.thread.take().map(JoinHandle::join) {
            eprintln!("the proxy failed: {error:#}");
        }
    }
}

async fn run(shared: Arc<Shared>, coordinator: u16) -> anyhow::Result<()> {
    let (mut written, mut ports) = (Vec::new(), Vec::new());
    let mut listeners: BTreeMap<(u16, Party), tokio::task::JoinHandle<()>> = BTreeMap::new();
    while !shared.stop.load(Ordering::Relaxed) {
        // Compare contents, because two writes may have the same modification time.
        let now = fs::read(&shared.cluster_file).unwrap_or_default();
        if ports.is_empty() || now != written {
            ports = ports_in(&now);
            ports.push((coordinator, Party::Coordinator));
            written = now;
        }
        listeners.retain(|port, listener| {
            let stays = ports.contains(port);
            if !stays {
                listener.abort();
            }
            stays
        });
        for port in &ports {
            if listeners.contains_key(port) {
                continue;
            }
            // If the previous listener still holds the port, the next poll retries.
            if let Ok(listener) = TcpListener::bind((REACHED_AT, port.0)).await {
                let task = accept(listener, port.clone(), Arc::clone(&shared));
                listeners.insert(port.clone(), tokio::task::spawn_local(task));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Every port in `cluster.json`, with the process that listens on it.
fn ports_in(json: &[u8]) -> Vec<(u16, Party)> {
    #[derive(Default, Deserialize)]
    struct ClusterFile {
        /// Absent if shards have one replica.
        copies: Option<u16>,
        servers: Vec<ShardEntry>,
    }
    #[derive(Deserialize)]
    struct ShardEntry {
        name: String,
        /// The ports, by purpose.
        ports: BTreeMap<String, u16>,
        /// The ports of the replicas on this host, by shard.
        #[serde(default)]
        replicas: BTreeMap<String, BTreeMap<String, u16>>,
    }
    let file: ClusterFile = serde_json::from_slice(json).unwrap_or_default();
    let is_replicated = file.copies.is_some();
    let of = |ShardEntry { name, ports, replicas }: ShardEntry| {
        let own =
            if is_replicated { Party::Host(name.clone()) } else { Party::Shard(name.clone()) };
        let replicas = replicas
            .into_iter()
            .map(move |(shard, it)| (Party::Shard(replica_name(&shard, &name)), it));
        let all = [(own, ports)].into_iter().chain(replicas);
        all.flat_map(|(party, ports)| ports.into_values().map(move |port| (port, party.clone())))
    };
    // Port 0 means that the port has not been chosen yet.
    file.servers.into_iter().flat_map(of).filter(|(port, _)| *port != 0).collect()
}

async fn accept(listener: TcpListener, (port, to): (u16, Party), shared: Arc<Shared>) {
    let address = format!("{}:{port}", Ipv4Addr::LOCALHOST);
    let own = SocketAddrV4::new(REACHED_AT, port);
    loop {
        let Ok((client, SocketAddr::V4(peer))) = listener.accept().await else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        shared.connections.fetch_add(1, Ordering::Relaxed);
        let supervisor = shared.supervisor.load(Ordering::Relaxed);
        let from =
            (supervisor != 0).then(|| shared.lookup.lock().ok()?.identify(supervisor, peer, own));
        let endpoints = from.flatten().map(|from| [from, to.clone()]);
        if endpoints.is_none() {
            shared.unknown.fetch_add(1, Ordering::Relaxed);
        }
        let shared = Arc::clone(&shared);
        let address = address.clone();
        tokio::task::spawn_local(async move {
            let meter = Meter::new(&shared.totals);
            let link = Link { endpoints, latency: shared.round_trip / 2, meter };
            connection::forward(client, &address, &link, shared.rules.subscribe()).await;
        });
    }
}

fn block_on(future: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, future)
}

#[cfg(test)]
mod tests;
