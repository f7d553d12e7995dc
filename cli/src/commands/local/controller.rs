//! Shell. Drives replica placement for a local cluster, as the operator does on Kubernetes: watches
//! the hosts, gives the leaders' addresses to the coordinator, and sends commands to the hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use handoff::Shard;
use placement::{Desired, Groups, Infrastructure, ReplicaGroup, View};
use rebalance::{Coordinator, ShardRole, Status, VersionStatus};
use shard_api::{
    ClientError, HostCommand, HostOperation, HostWatch, Hosts, RingMembership, RouterContact,
    ShardAddresses, ShardClient,
};
use shell::clock::{Clock as _, SystemClock, since_boot};
use shell::rng::{OsRng, Rng as _};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::cluster_file::{ClusterFile, HostRecord};
use super::fleet::{Fleet, addresses_of};

/// The time between two reconciles. A failover does not wait for one.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before retrying after a disk error.
const DISK_ERROR_DELAY: Duration = Duration::from_secs(2);
/// How long a host may take to execute a command. After that, the command is planned again.
const MAX_COMMAND_TIME: Duration = Duration::from_secs(2);
/// The HTTP status with which a host reports a failed or full disk.
const INSUFFICIENT_STORAGE: u16 = 507;
/// The ID of a new group is the time in milliseconds, followed by this many random bits.
const RANDOM_BITS: u32 = 20;

/// Connects [`Groups`] to the hosts and the coordinator of a local cluster.
pub(super) struct Controller {
    pub(super) fleet: Arc<Fleet>,
    pub(super) coordinator: Coordinator,
    /// The router learns the leaders from the coordinator, so the hosts are polled on its behalf.
    pub(super) routers: RouterContact,
    /// Where the coordinator reaches each shard.
    addresses: watch::Sender<BTreeMap<String, ShardAddresses>>,
    replace_after: Duration,
    client: ShardClient,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    groups: Groups,
    /// Shards that the coordinator has released for removal, and whose hosts still exist.
    retired: BTreeSet<String>,
    /// The disk errors of the last reconcile.
    errors: Vec<String>,
    version: Option<VersionStatus>,
}

impl Controller {
    pub(super) fn new(
        fleet: Arc<Fleet>,
        coordinator: Coordinator,
        addresses: watch::Sender<BTreeMap<String, ShardAddresses>>,
        replace_after: Duration,
    ) -> Self {
        let client = ShardClient::new(MAX_COMMAND_TIME)
            .with_token(fleet.connectivity.secrets.token())
            .with_tls(fleet.connectivity.certificates.internal.clone());
        Self {
            fleet,
            coordinator,
            routers: RouterContact::default(),
            addresses,
            replace_after,
            client,
            state: Mutex::default(),
        }
    }

    /// Runs until it is dropped. Observing and reconciling are separate loops, so a host that is
    /// slow to execute a command cannot delay a failover.
    pub(super) async fn run(self: Arc<Self>) {
        let mut hosts = HostWatch::new(
            self.fleet.cluster().cluster_id,
            self.fleet.connectivity.secrets.token(),
        )
        .with_tls(self.fleet.connectivity.certificates.internal.clone())
        .on_behalf_of(self.routers.clone());
        let (mut reports, latest) = (hosts.subscribe(), hosts.subscribe());
        let mut cluster = self.fleet.watch();
        let observing = async {
            loop {
                hosts.follow(&self.fleet.host_addresses(&cluster.borrow_and_update()));
                self.observe(reports.borrow_and_update().clone());
                tokio::select! {
                    _ = reports.changed() => {}
                    _ = cluster.changed() => {}
                }
            }
        };
        let reconciling = async {
            loop {
                self.observe(latest.borrow().clone());
                let mut errors =
                    self.reconcile().await.unwrap_or_else(|it| vec![format!("{it:#}")]);
                if let Err(error) = self.fleet.connectivity.secrets.restore_token() {
                    errors.push(format!("cannot restore the deleted cluster.token: {error}"));
                }
                let delay = if errors.is_empty() { RECONCILE_INTERVAL } else { DISK_ERROR_DELAY };
                self.state().errors = errors;
                sleep(delay).await;
            }
        };
        tokio::join!(observing, reconciling, self.remove_unused_hosts());
    }

    /// Bootstraps a new group from the surviving replica of a shard, which must be on `host`.
    pub(super) async fn accept_lost_replicas(&self, shard: &str, host: &str) -> anyhow::Result<()> {
        let mut groups = self.state().groups.observed(&self.desired(&self.fleet.cluster()));
        let loss =
            groups.remove(shard).and_then(|group| group.loss).filter(|(last, _)| last == host);
        let (_, incarnation) = loss.context("/status reports no surviving replica on that host")?;
        let commands = self.plan(&[Shard { name: shard.to_owned(), incarnation }])?;
        let is_bootstrap = |it: &HostCommand| {
            it.shard == shard && matches!(it.operation, HostOperation::Bootstrap(_))
        };
        let results = self.send(commands.into_iter().filter(is_bootstrap)).await;
        Ok(results.into_iter().next().context("the shard is being removed")?.1?)
    }

    /// Adds the replicas and the version to the coordinator's status. The result is `converged`
    /// only when removed hosts are gone and all replicas are in place. The coordinator sees
    /// neither.
    pub(super) fn with_replicas(&self, status: &Status) -> Status {
        let (cluster, mut status) = (self.fleet.cluster(), status.clone());
        status.version = self.version();
        let (State { groups, errors, .. }, desired) = (&*self.state(), self.desired(&cluster));
        let policy = desired.policy();
        status.reasons.extend(groups.hosts().refusals().map(|(host, refusal)| {
            format!("{host} is running, but {refusal}; restart `ringkv local`, which loses no data")
        }));
        status.reasons.extend(groups.all().flat_map(ReplicaGroup::reasons).chain(errors.clone()));
        let mut is_finished = cluster.hosts.len() == cluster.desired.len();
        for shard in &mut status.shards {
            let (name, group) = (&shard.name, groups.get(&shard.name));
            shard.replication = match group {
                Some(group) => Some(group.status(policy)),
                None => groups.status_without_group(name, policy.replication_factor),
            };
            let is_placed =
                group.map_or(policy.replication_factor == 1, |group| group.is_placed(policy));
            is_finished &= is_placed && shard.role == ShardRole::Member;
        }
        if !is_finished {
            status.mark_unfinished();
        }
        status
    }

    /// Records the reports of the hosts, and passes new leaders on to the coordinator.
    fn observe(&self, reports: Hosts) {
        let (cluster, membership) = (self.fleet.cluster(), self.membership());
        let groups = &mut self.state().groups;
        groups.observe(reports, [], membership.as_ref().map(|it| &it.document), since_boot());
        let current = groups.addresses(&self.desired(&cluster), &self.infrastructure(&cluster));
        // Wake the coordinator only if an address has changed.
        self.addresses.send_if_modified(|known| std::mem::replace(known, current) != *known);
    }

    /// Starts missing hosts and sends the planned commands. Returns the hosts' disk errors.
    async fn reconcile(&self) -> anyhow::Result<Vec<String>> {
        let (cluster, membership) = (self.fleet.cluster(), self.membership());
        let listed = membership.iter().flat_map(|it| it.document.listed()).map(|it| &it.name);
        cluster.desired.iter().chain(listed).for_each(|host| self.fleet.start(host));
        let removable = self.coordinator.watch_removable().borrow().clone();
        let retired: Vec<_> =
            removable.into_iter().filter(|shard| self.coordinator.claim_removal(shard)).collect();
        self.state().retired.extend(retired);

        let is_unreplicated =
            |host: &HostRecord| self.state().groups.unreplicated_shard(&host.name).is_some();
        if cluster.replication_factor == 1 && cluster.hosts.iter().all(is_unreplicated) {
            // No replica groups remain. Forgetting them lowers the format version of cluster.json,
            // so that earlier releases can open the directory again.
            self.fleet.edit(|cluster| {
                cluster.highest_group_id = None;
                cluster.hosts.iter_mut().for_each(|host| host.replicas.clear());
            })?;
        }
        let mut errors = Vec::new();
        for (HostCommand { host, shard, operation, .. }, result) in self.send(self.plan(&[])?).await
        {
            match result {
                Ok(()) if operation == HostOperation::Discard => self.fleet.edit(|cluster| {
                    let entry = cluster.hosts.iter_mut().find(|entry| entry.name == host);
                    entry.and_then(|entry| entry.replicas.remove(&shard));
                })?,
                Ok(()) => {}
                Err(ClientError::Refused(problem)) if problem.status == INSUFFICIENT_STORAGE => {
                    errors.push(format!("the volume of {host}: {}", problem.detail));
                }
                Err(error) => tracing::debug!(host, shard, ?operation, %error, "a command failed"),
            }
        }
        Ok(errors)
    }

    /// Plans the next host commands. The IDs of new groups are persisted before they are returned.
    /// `accepted_losses` lists the shards whose loss of quorum the user has accepted.
    fn plan(&self, accepted_losses: &[Shard]) -> anyhow::Result<Vec<HostCommand>> {
        let (cluster, membership) = (self.fleet.cluster(), self.membership());
        let ring = self.coordinator.status();
        let document = membership.as_ref().map(|it| &it.document);
        let view = View {
            desired: &self.desired(&cluster).with_remaining_members(document, &ring),
            infrastructure: &self.infrastructure(&cluster),
            document,
            ring: &ring,
            is_ring_current: BTreeSet::from_iter(&ring.desired_members)
                == BTreeSet::from_iter(&cluster.desired),
        };
        // A new ID must exceed all earlier ones. The clock does not ensure that, because groups
        // that were converted from format 1 or 2 have random IDs.
        let base =
            cluster.highest_group_id.unwrap_or(0).max(SystemClock::new().unix_ms() << RANDOM_BITS);
        let new_id = || base.saturating_add(1 + (OsRng.next_u64() >> (u64::BITS - RANDOM_BITS)));
        let commands = self.state().groups.commands(&view, accepted_losses, new_id);
        let ids = commands.iter().filter_map(|command| match command.operation {
            HostOperation::Bootstrap(id) => Some(id),
            _ => None,
        });
        self.fleet
            .edit(|cluster| cluster.highest_group_id = cluster.highest_group_id.max(ids.max()))?;
        Ok(commands)
    }

    async fn send(
        &self,
        commands: impl IntoIterator<Item = HostCommand>,
    ) -> Vec<(HostCommand, Result<(), ClientError>)> {
        let hosts = self.fleet.host_addresses(&self.fleet.cluster());
        let requests = commands.into_iter().filter_map(|command| {
            let (client, address) = (self.client.clone(), hosts.get(&command.host)?.to_string());
            Some(async move {
                let result = client.send_command(&address, &command).await;
                (command, result)
            })
        });
        requests.collect::<JoinSet<_>>().join_all().await
    }

    async fn remove_unused_hosts(&self) {
        loop {
            sleep(RECONCILE_INTERVAL).await;
            while let Some(host) = self.unused_host() {
                if let Err(error) = self.fleet.remove(&host).await {
                    tracing::error!(host, error = format!("{error:#}"), "cannot remove the host");
                    sleep(DISK_ERROR_DELAY).await;
                }
            }
        }
    }

    /// A host whose shard has left the ring, and whose volume no other shard needs.
    fn unused_host(&self) -> Option<String> {
        let (cluster, membership) = (self.fleet.cluster(), self.membership()?);
        let (State { groups, retired, .. }, desired) = (&mut *self.state(), self.desired(&cluster));
        retired.retain(|shard| !cluster.desired.contains(shard) && cluster.host(shard).is_some());
        let is_settled = |shard: &String| match groups.get(shard) {
            Some(group) => group.status(desired.policy()).settled,
            None => groups.unreplicated_shard(shard).is_some(),
        };
        let is_unused = |name: &String| {
            let is_vacated = match groups.hosts().reachable(name) {
                Some(host) if host.replicas.is_empty() => true,
                Some(_) => retired.contains(name) && groups.unreplicated_shard(name).is_some(),
                // An unreachable host may hold any replica, so wait until every shard has all of
                // its replicas in sync on other hosts.
                None => {
                    retired.contains(name)
                        && (!cluster.is_replicated() || cluster.desired.iter().all(is_settled))
                }
            };
            let is_independent = |group: &ReplicaGroup| {
                group.leader().is_some() && group.hosts().all(|it| it != name)
            };
            !cluster.desired.contains(name)
                && !membership.document.lists(name)
                && is_vacated
                && groups.all().all(is_independent)
        };
        // A removal that has begun must finish, even if the shard is desired again.
        let host = cluster.hosts.iter().find(|host| host.removing || is_unused(&host.name));
        host.map(|host| host.name.clone())
    }

    fn desired(&self, cluster: &ClusterFile) -> Desired {
        Desired {
            shards: cluster.desired.clone(),
            replication_factor: cluster.replication_factor.into(),
            replace_after: self.replace_after,
            max_bytes_per_second: cluster.max_bytes_per_second,
            vacating: None,
        }
    }

    fn infrastructure(&self, cluster: &ClusterFile) -> Infrastructure {
        let hosts: BTreeSet<_> = cluster.hosts.iter().map(|host| host.name.clone()).collect();
        let started = cluster.hosts.iter().filter(|host| host.ports.http != 0);
        let ip = self.fleet.connectivity.advertised_ip;
        let addresses = started.map(|it| (it.name.clone(), addresses_of(ip, it.ports))).collect();
        Infrastructure { volumes: hosts.clone(), hosts, addresses, ..Infrastructure::default() }
    }

    /// The cluster version, as the status shows it.
    pub(super) fn version(&self) -> Option<VersionStatus> {
        self.state().version.clone()
    }

    pub(super) fn set_version(&self, version: VersionStatus) {
        self.state().version = Some(version);
    }

    pub(super) fn membership(&self) -> Option<Arc<RingMembership>> {
        self.coordinator.watch_membership().borrow().clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
