//! Shell. Runs the hosts of a local cluster, as a StatefulSet and the kubelet do on Kubernetes:
//! gives each a directory and ports, restarts it when it exits, and records that in cluster.json.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use shard_api::{HostAddresses, PortRequest, ReplicaPorts, ShardAddresses};
use shell::memory::{limit_bytes, physical_bytes};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::certificates::Certificates;
use super::cluster_file::{ClusterFile, Ports};
use super::component::Component;
use super::data_dir::{DataDir, GUEST_REPLICAS_DIR};
use super::limits::memory_option;
use super::ports;
use super::secrets::Secrets;
use super::supervised::{ProcessMode, Supervised};
use crate::output::logging;
use crate::output::terminal::Terminal;

/// How long a host may take to exit before its process is killed.
const STOP_GRACE: Duration = Duration::from_secs(20);

/// The addresses and secrets with which the processes of a cluster connect to each other.
#[derive(Clone, Debug)]
pub(super) struct Connectivity {
    /// The IP address at which other processes reach the hosts.
    pub(super) advertised_ip: IpAddr,
    pub(super) coordinator_url: String,
    pub(super) secrets: Secrets,
    pub(super) certificates: Certificates,
}

/// All hosts of a local cluster. A host runs the replicas that are stored on one volume.
pub(super) struct Fleet {
    pub(super) data: DataDir,
    pub(super) connectivity: Connectivity,
    terminal: Terminal,
    mode: ProcessMode,
    cluster: watch::Sender<ClusterFile>,
    running: Mutex<BTreeMap<String, Supervised>>,
}

impl Fleet {
    /// Creates a fleet without starting any host.
    pub(super) fn new(
        data: DataDir,
        cluster: ClusterFile,
        terminal: Terminal,
        connectivity: Connectivity,
        mode: ProcessMode,
    ) -> Self {
        let (cluster, running) = (watch::Sender::new(cluster), Mutex::default());
        Self { data, connectivity, terminal, mode, cluster, running }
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
        let cluster = cluster.with_oldest_safe_format();
        if cluster != *self.cluster.borrow() {
            self.data.store(&cluster)?;
            self.cluster.send_replace(cluster);
        }
        Ok(())
    }

    /// Records which shards should be in the ring. The coordinator has already accepted them, so
    /// they take effect even if the file cannot be stored.
    pub(super) fn store_desired(&self, desired: Vec<String>) -> anyhow::Result<()> {
        self.cluster.send_modify(|cluster| cluster.desired = desired);
        self.data.store(&self.cluster())
    }

    /// The HTTP address of each host that has been given ports.
    pub(super) fn host_addresses(&self, cluster: &ClusterFile) -> HostAddresses {
        let hosts = cluster.hosts.iter().filter(|host| host.ports.http != 0);
        hosts
            .map(|it| (it.name.clone(), (self.connectivity.advertised_ip, it.ports.http).into()))
            .collect()
    }

    /// Starts every host that cluster.json names, and finishes interrupted removals.
    pub(super) fn restore_hosts(self: &Arc<Self>) -> anyhow::Result<()> {
        for host in self.cluster().hosts {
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
        let is_removing = self.cluster.borrow().host(name).is_some_and(|host| host.removing);
        if is_removing || self.running().contains_key(name) {
            return;
        }
        // In memory only: `prepare_start` persists the entry before the host creates any file.
        self.cluster.send_modify(|cluster| _ = cluster.host_mut(name));
        let (fleet, host, terminal) = (Arc::clone(self), name.to_owned(), self.terminal.clone());
        let component = Component { name: host.clone(), log: self.data.log(name), terminal };
        let arguments = Box::new(move || fleet.prepare_start(&host));
        self.running()
            .insert(name.to_owned(), Supervised::start(component, self.mode.clone(), arguments));
    }

    /// Stops a host and deletes its volume. If this is interrupted by a crash,
    /// [`Fleet::restore_hosts`] completes the removal.
    pub(super) async fn remove(&self, name: &str) -> anyhow::Result<()> {
        self.edit(|cluster| cluster.host_mut(name).removing = true)?;
        let process = self.running().remove(name);
        if let Some(process) = process {
            process.stop(STOP_GRACE).await;
        }
        self.delete(name)
    }

    /// Stops all hosts at the same time.
    pub(super) async fn stop(&self) {
        let processes = std::mem::take(&mut *self.running()).into_values();
        processes.map(|process| process.stop(STOP_GRACE)).collect::<JoinSet<()>>().join_all().await;
    }

    /// Allocates the ports of a replica that is about to start, preferring its previous ones.
    pub(super) fn allocate_ports(&self, request: PortRequest) -> anyhow::Result<ReplicaPorts> {
        let (cluster, PortRequest { host, shard }) = (self.cluster(), request);
        let replicas = &cluster.host(&host).context("there is no such host")?.replicas;
        // A host that was down may still hold a replica of a removed shard, with ports allocated.
        ensure!(
            cluster.host(&shard).is_some() || replicas.contains_key(&shard),
            "there is no such shard"
        );
        let stored = replicas.get(&shard).copied().unwrap_or_default().all();
        let [resp, http, peer, raft] = ports::choose(stored, &cluster.ports_except(&stored))?;
        let ports = ReplicaPorts { resp, http, peer, raft };
        self.edit(|cluster| _ = cluster.host_mut(&host).replicas.insert(shard, ports))?;
        Ok(ports)
    }

    fn delete(&self, name: &str) -> anyhow::Result<()> {
        // A host that was down when it was removed has not discarded its replicas.
        for shard in self.cluster().host(name).iter().flat_map(|host| host.replicas.keys()) {
            self.data.delete(&format!("{name}/{GUEST_REPLICAS_DIR}/{shard}"))?;
        }
        self.data.delete(name)?;
        self.edit(|cluster| cluster.hosts.retain(|host| host.name != name))
    }

    /// Allocates the ports of a host that is about to start, and returns its command line.
    fn prepare_start(&self, name: &str) -> anyhow::Result<Vec<OsString>> {
        let cluster = self.cluster();
        let stored = cluster.host(name).context("the host was removed")?.ports.all();
        let [resp, http, peer] = ports::choose(stored, &cluster.ports_except(&stored))?;
        let ports = Ports { resp, http, peer };
        self.edit(|cluster| cluster.host_mut(name).ports = ports)?;

        let (id, coordinator) =
            (cluster.cluster_id.to_string(), &self.connectivity.coordinator_url);
        let ShardAddresses { resp, http, peer } = addresses_of(Ipv4Addr::LOCALHOST.into(), ports);
        let args = ["node", "--exit-with-stdin", "--name", name, "--cluster", &id];
        let address_args =
            ["--resp", &resp, "--http", &http, "--peer", &peer, "--coordinator", coordinator];
        let extra_args = ["--durability", cluster.durability.as_str()].into_iter();
        let extra_args = extra_args.chain(cluster.no_leases.then_some("--no-leases"));
        let extra_args = extra_args.chain(logging::child_option());
        let args = args.into_iter().chain(address_args).chain(extra_args).map(OsString::from);
        let paths = [("--data", self.data.host(name)), ("--replica-logs", self.data.logs())];
        let paths = paths.into_iter().flat_map(|(option, path)| [option.into(), path.into()]);
        let n_hosts = cluster.hosts.len().max(cluster.desired.len());
        let memory = memory_option(limit_bytes(), physical_bytes(), n_hosts);
        let eviction = cluster.eviction.iter().map(|policy| format!("--eviction={policy}"));
        let limits =
            cluster.host_options().into_iter().chain(memory).chain(eviction).map(OsString::from);
        let Connectivity { secrets, certificates, .. } = &self.connectivity;
        let access = secrets.host_options().chain(certificates.host_options());
        Ok(args.chain(paths).chain(limits).chain(access).collect())
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<String, Supervised>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn addresses_of(ip: IpAddr, ports: Ports) -> ShardAddresses {
    let [resp, http, peer] = ports.all().map(|port| SocketAddr::new(ip, port).to_string());
    ShardAddresses { resp, http, peer }
}
