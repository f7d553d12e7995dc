//! Shell. Watches the storage pods of one cluster as hosts of replicas, and sends them commands.
//! Also watches the routers for the problems that clients experience.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crd::KvClusterStatus;
use futures_util::future::join_all;
use handoff::ClusterId;
use kube::runtime::reflector::ObjectRef;
use net::Tls;
use ring::RingDocument;
use shard_api::health::HealthWatch;
use shard_api::{ClientError, HostCommand, HostOperation, HostWatch, Secret, ShardClient, Token};
use shell::clock::{Clock as _, SystemClock, since_boot};
use shell::rng::{OsRng, Rng as _};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::infrastructure::Capacity;
use super::state::ReplicaState;
use crate::coordinator::trigger_on_change;
use crate::kubernetes::watches::Cluster;
use crate::observed::ObservedState;
use crate::validate::ValidCluster;

/// How long a reconcile waits for a host.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// Minimum interval between reconciles triggered by hosts.
const MIN_TRIGGER_INTERVAL: Duration = Duration::from_millis(250);
/// The HTTP status with which a host rejects a command because of its volume.
const INSUFFICIENT_STORAGE: u16 = 507;

/// The connections to one cluster's hosts, and the state that depends on their reports.
pub(crate) struct Hosting {
    pub(crate) replicas: ReplicaState,
    pub(crate) capacity: Capacity,
    pub(crate) health: HealthWatch,
    /// The settings it was started with. Changing them requires a restart.
    settings: (ClusterId, Secret),
    watch: HostWatch,
    client: ShardClient,
}

impl Hosting {
    /// Starts watching the pods and waits for their first reports. Later changes trigger
    /// reconciles.
    pub(crate) async fn start(
        cluster: &ValidCluster,
        status: &KvClusterStatus,
        observed: &ObservedState,
        token: &Secret,
        tls: &Tls,
        triggers: mpsc::Sender<ObjectRef<Cluster>>,
    ) -> Self {
        let fixed = Token::from(token.clone());
        let mut watch = HostWatch::new(cluster.id, Some(&fixed)).with_tls(tls.clone());
        let pods = pods(observed);
        watch.follow(&pods);
        let mut reports = watch.subscribe();
        // A pod that takes longer counts as unreachable until it responds.
        let _ = timeout(MAX_WAIT, reports.wait_for(|reports| reports.0.len() == pods.len()))
            .await
            .is_ok();
        let object = ObjectRef::new(&cluster.name).within(&cluster.namespace);
        let health = HealthWatch::start();
        tokio::spawn(trigger_on_change(
            health.subscribe(),
            MIN_TRIGGER_INTERVAL,
            object.clone(),
            triggers.clone(),
        ));
        tokio::spawn(trigger_on_change(reports, MIN_TRIGGER_INTERVAL, object, triggers));
        let client = ShardClient::new(MAX_WAIT).with_token(Some(&fixed)).with_tls(tls.clone());
        let (replicas, capacity) = (ReplicaState::new(status), Capacity::default());
        let settings = (cluster.id, token.clone());
        Self { replicas, capacity, health, settings, watch, client }
    }

    pub(crate) fn is_usable(&self, cluster: &ValidCluster, token: &Secret) -> bool {
        self.settings == (cluster.id, token.clone())
    }

    /// Updates the set of watched pods, and records their latest reports.
    pub(crate) fn observe(&mut self, observed: &ObservedState, document: Option<&RingDocument>) {
        self.health.set_routers(observed.routers.clone());
        self.watch.follow(&pods(observed));
        let hosts = self.watch.subscribe().borrow().clone();
        self.replicas.observe_hosts(hosts, observed, document, since_boot());
    }

    /// Sends the commands, and returns whether there were any. A failed command is planned again.
    /// `lacks_access` means that a Role, RoleBinding or NetworkPolicy could not be applied.
    pub(crate) async fn send(
        &mut self,
        observed: &ObservedState,
        commands: &[HostCommand],
        lacks_access: bool,
    ) -> bool {
        // A replicated shard needs that access, so without it, leave unreplicated shards unchanged.
        let mut commands: Vec<_> = commands.iter().collect();
        commands.retain(|command| !lacks_access || !matches!(command.expected, Some((_, None))));
        let (pods, client) = (&pods(observed), &self.client);
        let rejections = commands.iter().map(|command| async move {
            let HostCommand { host, shard, operation, .. } = command;
            match client.send_command(&pods.get(host)?.to_string(), command).await {
                Ok(()) if matches!(operation, HostOperation::Configure(_)) => {}
                Ok(()) => tracing::info!(host, shard, ?operation, "host command succeeded"),
                Err(ClientError::Refused(it)) if it.status == INSUFFICIENT_STORAGE => {
                    return Some(format!("the volume of {host}: {}", it.detail));
                }
                Err(error) => {
                    tracing::debug!(host, shard, ?operation, %error, "host command failed");
                }
            }
            None
        });
        self.replicas.rejections = join_all(rejections).await.into_iter().flatten().collect();
        !commands.is_empty()
    }
}

/// Generates a replica group ID: a timestamp, so that IDs increase, followed by random bits.
pub(crate) fn new_group_id() -> u64 {
    const RANDOM_BITS: u32 = 20;
    SystemClock::new().unix_ms() << RANDOM_BITS | OsRng.next_u64() >> (u64::BITS - RANDOM_BITS)
}

fn pods(observed: &ObservedState) -> BTreeMap<String, SocketAddr> {
    let all = observed.addresses().into_iter();
    all.filter_map(|(name, at)| Some((name, at.http.parse().ok()?))).collect()
}
