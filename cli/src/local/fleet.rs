//! Shell. Runs the hosts of a local cluster, as a StatefulSet and the kubelet do on Kubernetes:
//! gives each a directory and ports, restarts it when it exits, and records that in cluster.json.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use shard_api::{CopyPorts, HostAddresses, PortRequest, ServerAddresses};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::cluster_file::{ClusterFile, Ports};
use super::data_dir::DataDir;
use super::keeper::{Keeper, Place};
use super::ports;
use super::role::Role;
use super::secrets::Secrets;
use crate::bars::Console;

/// How long a host may take to exit before its process is killed.
const STOP_GRACE: Duration = Duration::from_secs(20);

/// The addresses and secrets with which the processes of a cluster connect to each other.
#[derive(Clone, Debug)]
pub(super) struct Meeting {
    /// The IP address at which other processes reach the hosts.
    pub(super) reached_at: IpAddr,
    /// The base URL of the coordinator.
    pub(super) coordinator_url: String,
    pub(super) secrets: Secrets,
}

/// All hosts of a local cluster.
pub(super) struct Fleet {
    pub(super) data: DataDir,
    pub(super) meeting: Meeting,
    console: Console,
    place: Place,
    cluster: watch::Sender<ClusterFile>,
    running: Mutex<BTreeMap<String, Keeper>>,
}

impl Fleet {
    /// Creates a fleet without starting any host.
    pub(super) fn new(
        data: DataDir,
        cluster: ClusterFile,
        console: Console,
        meeting: Meeting,
        place: Place,
    ) -> Self {
        let (cluster, running) = (watch::Sender::new(cluster), Mutex::default());
        Self { data, meeting, console, place, cluster, running }
    }

    /// The current contents of cluster.json.
    pub(super) fn cluster(&self) -> ClusterFile {
        self.cluster.borrow().clone()
    }

    /// Subscribes to changes of cluster.json.
    pub(super) fn watch(&self) -> watch::Receiver<ClusterFile> {
        self.cluster.subscribe()
    }

    /// Changes cluster.json. If the file cannot be stored, nothing changes.
    pub(super) fn edit(&self, edit: impl FnOnce(&mut ClusterFile)) -> anyhow::Result<()> {
        let mut cluster = self.cluster();
        edit(&mut cluster);
        let cluster = cluster.with_oldest_format();
        if cluster != *self.cluster.borrow() {
            self.data.store(&cluster)?;
            self.cluster.send_replace(cluster);
        }
        Ok(())
    }

    /// Records which shards should be in the ring. The coordinator has already accepted them, so
    /// they take effect even if the file cannot be stored.
    pub(super) fn store_wanted(&self, wanted: Vec<String>) -> anyhow::Result<()> {
        self.cluster.send_modify(|cluster| cluster.wanted = wanted);
        self.data.store(&self.cluster())
    }

    /// The HTTP address of each host that has been given ports.
    pub(super) fn host_addresses(&self, cluster: &ClusterFile) -> HostAddresses {
        let hosts = cluster.servers.iter().filter(|host| host.ports.http != 0);
        hosts.map(|it| (it.name.clone(), (self.meeting.reached_at, it.ports.http).into())).collect()
    }

    /// Starts every host that cluster.json names, and finishes interrupted removals.
    pub(super) fn start_known(self: &Arc<Self>) -> anyhow::Result<()> {
        for host in self.cluster().servers {
            if host.removing {
                self.delete(&host.name)?;
            } else {
                self.start(&host.name);
            }
        }
        Ok(())
    }

    /// Starts a host, unless it is running or being removed.
    pub(super) fn start(self: &Arc<Self>, name: &str) {
        let is_removing = self.cluster.borrow().server(name).is_some_and(|host| host.removing);
        if is_removing || self.running().contains_key(name) {
            return;
        }
        // The entry is stored together with its ports, before the host creates any file.
        self.cluster.send_modify(|cluster| _ = cluster.server_mut(name));
        let (fleet, host, console) = (Arc::clone(self), name.to_owned(), self.console.clone());
        let role = Role { name: host.clone(), log: self.data.log(name), console };
        let arguments = Box::new(move || fleet.prepare_start(&host));
        self.running().insert(name.to_owned(), Keeper::start(role, self.place.clone(), arguments));
    }

    /// Stops a host and deletes its volume. If this is interrupted by a crash,
    /// [`Fleet::start_known`] completes the removal.
    pub(super) async fn remove(&self, name: &str) -> anyhow::Result<()> {
        self.edit(|cluster| cluster.server_mut(name).removing = true)?;
        let keeper = self.running().remove(name);
        if let Some(keeper) = keeper {
            keeper.stop(STOP_GRACE).await;
        }
        self.delete(name)
    }

    /// Stops all hosts at the same time.
    pub(super) async fn stop(&self) {
        let keepers = std::mem::take(&mut *self.running()).into_values();
        keepers.map(|keeper| keeper.stop(STOP_GRACE)).collect::<JoinSet<()>>().join_all().await;
    }

    /// Allocates the ports of a replica that is about to start, preferring its previous ones.
    pub(super) fn allocate_ports(&self, request: PortRequest) -> anyhow::Result<CopyPorts> {
        let (cluster, PortRequest { host, shard }) = (self.cluster(), request);
        let replicas = &cluster.server(&host).context("there is no such host")?.replicas;
        // A host that was down may still hold a replica of a removed shard, with ports allocated.
        ensure!(
            cluster.server(&shard).is_some() || replicas.contains_key(&shard),
            "there is no such shard"
        );
        let stored = replicas.get(&shard).copied().unwrap_or_default().all();
        let [resp, http, peer, copy] = ports::choose(stored, &cluster.ports_beside(&stored))?;
        let ports = CopyPorts { resp, http, peer, copy };
        self.edit(|cluster| _ = cluster.server_mut(&host).replicas.insert(shard, ports))?;
        Ok(ports)
    }

    fn delete(&self, name: &str) -> anyhow::Result<()> {
        self.data.delete(name)?;
        self.edit(|cluster| cluster.servers.retain(|host| host.name != name))
    }

    /// Allocates the ports of a host that is about to start, and returns its command line.
    fn prepare_start(&self, name: &str) -> anyhow::Result<Vec<OsString>> {
        let cluster = self.cluster();
        let stored = cluster.server(name).context("the host was removed")?.ports.all();
        let [resp, http, peer] = ports::choose(stored, &cluster.ports_beside(&stored))?;
        let ports = Ports { resp, http, peer };
        self.edit(|cluster| cluster.server_mut(name).ports = ports)?;

        let (id, coordinator) = (cluster.cluster.to_string(), &self.meeting.coordinator_url);
        let ServerAddresses { resp, http, peer } = addresses_of(Ipv4Addr::LOCALHOST.into(), ports);
        let words = ["node", "--exit-with-stdin", "--name", name, "--cluster", &id];
        let places =
            ["--resp", &resp, "--http", &http, "--peer", &peer, "--coordinator", coordinator];
        let more = ["--durability", cluster.durability.as_str()].into_iter();
        let more = more.chain(cluster.no_leases.then_some("--no-leases"));
        let words = words.into_iter().chain(places).chain(more).map(OsString::from);
        let paths = [("--data", self.data.host(name)), ("--replica-logs", self.data.logs())];
        let paths = paths.into_iter().flat_map(|(option, path)| [option.into(), path.into()]);
        let limits = cluster.limits.node_options().map(OsString::from);
        Ok(words.chain(paths).chain(limits).chain(self.meeting.secrets.options()).collect())
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<String, Keeper>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn addresses_of(ip: IpAddr, ports: Ports) -> ServerAddresses {
    let [resp, http, peer] = ports.all().map(|port| SocketAddr::new(ip, port).to_string());
    ServerAddresses { resp, http, peer }
}
