//! Shell. The servers of a local cluster: their processes, ports, directories, and what is kept
//! about them in cluster.json.

mod groups;
mod steps;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use placement::CopyGroup;
use shard_api::ServerAddresses;
use shell::rng::{OsRng, Rng as _};
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

use super::cluster_file::{ClusterFile, Copy, CopyPorts, GroupEntry, Ports, ServerEntry};
use super::data_dir::DataDir;
use super::keeper::{Keeper, Place};
use super::ports;
use super::role::Role;
use super::secrets::Secrets;
use crate::bars::Console;

/// How long a server may take to end before its process is killed.
const STOP_GRACE: Duration = Duration::from_secs(20);

/// Where servers are reached, by name.
type Addresses = BTreeMap<String, ServerAddresses>;

/// How the processes of a cluster find each other.
#[derive(Clone, Debug)]
pub(super) struct Meeting {
    /// The address of the servers' ports for everybody else.
    pub(super) reached_at: IpAddr,
    /// Where the coordinator answers.
    pub(super) coordinator_url: String,
    pub(super) secrets: Secrets,
}

/// All servers that run.
pub(super) struct Fleet {
    data: DataDir,
    console: Console,
    meeting: Meeting,
    place: Place,
    addresses: watch::Sender<Addresses>,
    replace_after: Duration,
    /// Told when a roster may have changed.
    rosters: watch::Sender<()>,
    /// Held by whoever stops copies or works in their directories.
    changing: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

struct State {
    cluster: ClusterFile,
    running: BTreeMap<Copy, Running>,
    /// Those that are founded, by their servers.
    groups: BTreeMap<String, CopyGroup>,
}

struct Running {
    keeper: Keeper,
    /// Where it is one of several copies.
    _asking: Option<AbortOnDropHandle<()>>,
}

impl State {
    /// The copies of a server, to be stopped. What they have said is forgotten.
    fn take_running(&mut self, server: &str) -> BTreeMap<Copy, Running> {
        self.groups.remove(server);
        let all = std::mem::take(&mut self.running).into_iter();
        let (taken, kept) = all.partition(|(copy, _)| copy.server == server);
        self.running = kept;
        taken
    }
}

impl Fleet {
    /// No process is started yet.
    pub(super) fn new(
        data: DataDir,
        cluster: ClusterFile,
        console: Console,
        meeting: Meeting,
        place: Place,
        replace_after: Duration,
    ) -> Self {
        let (running, groups, addresses, rosters, changing) = Default::default();
        let state = Mutex::new(State { cluster, running, groups });
        Self { data, console, meeting, place, addresses, replace_after, rosters, changing, state }
    }

    /// Where the servers are reached, with each change.
    pub(super) fn watch_addresses(&self) -> watch::Receiver<Addresses> {
        self.addresses.subscribe()
    }

    /// What is kept in cluster.json.
    pub(super) fn cluster(&self) -> ClusterFile {
        self.state().cluster.clone()
    }

    pub(super) fn data(&self) -> &DataDir {
        &self.data
    }

    /// Starts every server that cluster.json names, and finishes the removal of those that were
    /// being removed.
    pub(super) fn start_known(self: &Arc<Self>) -> anyhow::Result<()> {
        let cluster = self.cluster();
        for entry in cluster.servers.iter().filter(|entry| entry.removing) {
            self.delete(&entry.name)?;
        }
        let known = cluster.servers.iter().filter(|entry| !entry.removing);
        known.for_each(|entry| self.start_copies(&entry.name));
        self.start(&cluster.wanted);
        Ok(())
    }

    /// Starts those of the servers that are new.
    pub(super) fn start<'a>(self: &Arc<Self>, names: impl IntoIterator<Item = &'a String>) {
        for name in names {
            let mut state = self.state();
            if state.cluster.server(name).is_none() {
                let group =
                    GroupEntry { is_withheld: true, ..GroupEntry::new(OsRng.next_u64(), name) };
                state.cluster.server_mut(name).group = (state.cluster.copies > 1).then_some(group);
                drop(state);
                self.start_copies(name);
            }
        }
    }

    /// Starts the copies of a server that have no process, unless their group is to be founded.
    fn start_copies(self: &Arc<Self>, server: &str) {
        let State { cluster, running, groups } = &mut *self.state();
        let Some(entry) = cluster.server(server) else { return };
        if let Some(group) = &entry.group {
            if !group.is_founded {
                return;
            }
            let new = || CopyGroup::new(server, group.copies.keys().cloned());
            groups.entry(server.to_owned()).or_insert_with(new);
        }
        for copy in entry.copies() {
            running.entry(copy).or_insert_with_key(|copy| self.run(copy, entry.group.is_some()));
        }
    }

    fn run(self: &Arc<Self>, copy: &Copy, has_others: bool) -> Running {
        let (fleet, started) = (Arc::clone(self), copy.clone());
        let (name, console) = (copy.to_string(), self.console.clone());
        let kill = Arc::new(Notify::new());
        let role = Role { log: self.data.log(&name), name, console, kill: Arc::clone(&kill) };
        let arguments = Box::new(move || fleet.prepare_start(&started));
        // A copy that ceases to lead begins its process anew.
        let place = if has_others { Place::Apart } else { self.place.clone() };
        let ask = || AbortOnDropHandle::new(tokio::spawn(Arc::clone(self).ask(copy.clone(), kill)));
        Running { keeper: Keeper::start(role, place, arguments), _asking: has_others.then(ask) }
    }

    /// Changes cluster.json. Where that cannot be kept, nothing has changed.
    fn edit<T>(&self, edit: impl FnOnce(&mut ClusterFile) -> T) -> anyhow::Result<T> {
        let mut state = self.state();
        let mut cluster = state.cluster.clone();
        let edited = edit(&mut cluster);
        self.data.store(&cluster)?;
        state.cluster = cluster;
        self.rosters.send_replace(());
        Ok(edited)
    }

    /// Keeps durably which servers are wanted in the ring.
    pub(super) fn store_wanted(&self, wanted: Vec<String>) -> anyhow::Result<()> {
        let mut state = self.state();
        state.cluster.wanted = wanted;
        self.data.store(&state.cluster)
    }

    /// Stops a server that has retired, and deletes all that it had. A crash in between is taken
    /// up again by [`Fleet::start_known`].
    pub(super) async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let _changing = self.changing.lock().await;
        self.edit(|cluster| cluster.server_mut(name).removing = true)?;
        let running = self.state().take_running(name);
        stop_all(running, STOP_GRACE).await;
        self.delete(name)
    }

    /// Stops all servers at the same time.
    pub(super) async fn stop(&self) {
        let running = std::mem::take(&mut self.state().running);
        stop_all(running, STOP_GRACE).await;
    }

    fn delete(&self, name: &str) -> anyhow::Result<()> {
        let copies = self.state().cluster.server(name).map(ServerEntry::copies);
        copies.iter().flatten().try_for_each(|copy| self.data.delete(copy))?;
        let mut state = self.state();
        state.cluster.servers.retain(|entry| entry.name != name);
        self.data.store(&state.cluster)?;
        self.addresses.send_modify(|addresses| {
            addresses.remove(name);
        });
        Ok(())
    }

    /// Settles the ports of a copy that is about to start, tells everybody where the server is, and
    /// makes the command line.
    fn prepare_start(&self, copy: &Copy) -> anyhow::Result<Vec<OsString>> {
        let (cluster, Copy { server, host }) = (self.cluster(), copy);
        let (entry, mut taken) =
            (cluster.server(server).context("it is gone")?, cluster.ports_beside(server));
        let Some(mut group) = entry.group.clone() else {
            let [resp, http, peer] = ports::choose(entry.ports.all(), &taken)?;
            let ports = Ports { resp, http, peer };
            self.edit(|cluster| cluster.server_mut(server).ports = ports)?;
            self.tell_address(server, ports);
            return Ok(self.arguments(&cluster, copy, ports));
        };
        let stored = group.copies.remove(host).context("it is gone")?;
        taken.extend(group.copies.values().flat_map(|other| other.all()));
        let [resp, http, peer, port] = ports::choose(stored.all(), &taken)?;
        let (ports, id) = (Ports { resp, http, peer }, group.id.to_string());
        group.copies.insert(host.clone(), CopyPorts { ports, copy: port });
        self.edit(|cluster| cluster.server_mut(server).group = Some(group))?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port)).to_string();
        let more = ["--copy", &address, "--host", host, "--group", &id].into_iter();
        let more = more.chain(cluster.no_leases.then_some("--no-leases")).map(OsString::from);
        Ok(self.arguments(&cluster, copy, ports).into_iter().chain(more).collect())
    }

    fn tell_address(&self, server: &str, ports: Ports) {
        let is_new = self.addresses.send_if_modified(|addresses| {
            let new = addresses_of(self.meeting.reached_at, ports);
            addresses.insert(server.to_owned(), new.clone()) != Some(new)
        });
        self.rosters.send_if_modified(|()| is_new);
    }

    fn arguments(&self, cluster: &ClusterFile, copy: &Copy, ports: Ports) -> Vec<OsString> {
        let (id, coordinator) = (cluster.cluster.to_string(), &self.meeting.coordinator_url);
        let ServerAddresses { resp, http, peer } = addresses_of(Ipv4Addr::LOCALHOST.into(), ports);
        let words = ["node", "--exit-with-stdin", "--name", &copy.server, "--cluster", &id];
        let places =
            ["--resp", &resp, "--http", &http, "--peer", &peer, "--coordinator", coordinator];
        let data = ["--data".into(), self.data.copy(copy).into_os_string()];
        let more = ["--durability", cluster.durability.as_str()];
        let words = words.into_iter().chain(places).chain(more).map(OsString::from);
        let limits = cluster.limits.node_options().map(OsString::from);
        words.chain(data).chain(limits).chain(self.meeting.secrets.options()).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn stop_all(running: impl IntoIterator<Item = (Copy, Running)>, grace: Duration) {
    let stops = running.into_iter().map(|(_, running)| tokio::spawn(running.keeper.stop(grace)));
    let stops: Vec<_> = stops.collect();
    for stop in stops {
        let _ = stop.await;
    }
}

fn addresses_of(ip: IpAddr, ports: Ports) -> ServerAddresses {
    let address = |port| SocketAddr::new(ip, port).to_string();
    ServerAddresses {
        resp: address(ports.resp),
        http: address(ports.http),
        peer: address(ports.peer),
    }
}
