//! Shell. A fault-injecting proxy between the processes of a cluster. It can delay, hold, reset or
//! drop their traffic.
//!
//! `ringkv local --reached-at IP` listens on 127.0.0.1 but advertises its ports at IP, where the
//! proxy listens on the same ports. The proxy identifies the process behind each connection, so a
//! rule can target a single link.

mod connection;
mod lookup;
mod rules;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde::Deserialize;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::process::replica_name;
use connection::Endpoints;
use lookup::Lookup;
pub use rules::Party;
pub(crate) use rules::{Effect, Rule, Rules};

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
    supervisor: AtomicU32,
    rules: watch::Sender<Rules>,
    stop: AtomicBool,
    connections: AtomicU64,
    unknown: AtomicU64,
}

impl Network {
    /// Starts the proxy, given the cluster's data directory and its coordinator's port.
    pub fn start(data: &Path, coordinator: u16) -> anyhow::Result<Self> {
        let shared = Arc::new(Shared {
            cluster_file: data.join("cluster.json"),
            supervisor: AtomicU32::new(0),
            rules: watch::Sender::new(Rules::default()),
            stop: AtomicBool::new(false),
            connections: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
        });
        let thread = std::thread::Builder::new().name("network".to_owned()).spawn({
            let shared = Arc::clone(&shared);
            move || crate::scenario(run(shared, coordinator))
        })?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Sets the process ID of the current supervisor.
    pub fn set_supervisor(&self, id: u32) {
        self.shared.supervisor.store(id, Ordering::Relaxed);
    }

    /// Replaces all rules.
    pub(crate) fn set_rules(&self, rules: Rules) {
        self.shared.rules.send_replace(rules);
    }

    /// Replaces all rules with one that holds the traffic from one process to another.
    pub fn hold(&self, from: Party, to: Party) {
        self.set_rules(Rules(vec![Rule { from: Some(from), to: Some(to), effect: Effect::Hold }]));
    }

    /// Returns the total number of connections and the number whose origin was not identified.
    pub(crate) fn connections(&self) -> (u64, u64) {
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
    let lookup = Rc::new(RefCell::new(Lookup::default()));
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
                let task = accept(listener, port.clone(), Arc::clone(&shared), Rc::clone(&lookup));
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

async fn accept(
    listener: TcpListener,
    (port, to): (u16, Party),
    shared: Arc<Shared>,
    lookup: Rc<RefCell<Lookup>>,
) {
    let address = format!("{}:{port}", Ipv4Addr::LOCALHOST);
    let own = SocketAddrV4::new(REACHED_AT, port);
    loop {
        let Ok((client, SocketAddr::V4(peer))) = listener.accept().await else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        shared.connections.fetch_add(1, Ordering::Relaxed);
        let supervisor = shared.supervisor.load(Ordering::Relaxed);
        let from = lookup.borrow_mut().identify(supervisor, peer, own);
        if from.is_none() {
            shared.unknown.fetch_add(1, Ordering::Relaxed);
        }
        let (to, rules, address) = (to.clone(), shared.rules.subscribe(), address.clone());
        tokio::task::spawn_local(async move {
            match from {
                Some(from) => {
                    connection::forward(client, &address, &Endpoints { from, to }, rules).await;
                }
                None => forward_directly(client, &address).await,
            }
        });
    }
}

/// Forwards a connection from outside the cluster, such as the test's own, without faults.
async fn forward_directly(mut client: TcpStream, address: &str) {
    if let Ok(mut server) = TcpStream::connect(address).await {
        // However the copy ends, both sides are closed.
        let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
    }
}

#[cfg(test)]
mod tests;
