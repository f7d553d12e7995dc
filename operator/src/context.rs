//! Shell. The state that all reconciles share, and the state kept per cluster between reconciles.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crd::KvClusterStatus;
use crd::api::ClusterName;
use kube::runtime::events::Recorder;
use kube::runtime::reflector::ObjectRef;
use kube::{Client, Resource as _, ResourceExt};
use ring::RingDocument;
use tokio::sync::mpsc;

use crate::apply::WrittenObjects;
use crate::backlog::Revision;
use crate::config::Config;
use crate::coordinator::RunningCoordinator;
use crate::hosting::Hosting;
use crate::infrastructure::Infrastructure;
use crate::metrics::Metrics;
use crate::validate::ValidCluster;
use crate::watches::{Cluster, Watched};

/// The clients, caches and metrics that all reconciles of one controller share.
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) config: Config,
    pub(crate) watched: Watched,
    pub(crate) infrastructure: Infrastructure,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) recorder: Recorder,
    /// Queues a reconcile when a cluster's coordinator or hosts report a change.
    pub(crate) triggers: mpsc::Sender<ObjectRef<Cluster>>,
    pub(crate) memories: Mutex<BTreeMap<ClusterName, ClusterMemory>>,
}

/// The in-memory state of one KvCluster, identified by its UID.
#[derive(Default)]
pub(crate) struct ClusterMemory {
    pub(crate) uid: String,
    /// The status that was last written. The cache may lag behind it.
    pub(crate) last_status: Option<KvClusterStatus>,
    /// The epoch and duration of the last rebalance whose completion was published as an event.
    pub(crate) last_rebalance_end: Option<(u64, u64)>,
    pub(crate) written: WrittenObjects,
    /// `None` while the cluster is paused.
    pub(crate) coordinator: Option<RunningCoordinator>,
    pub(crate) hosting: Option<Hosting>,
    /// The last valid spec that the coordinator was given.
    pub(crate) last_valid: Option<ValidCluster>,
    /// Why the backup CronJob could not run as specified when it was last reconciled.
    pub(crate) backup_problem: Option<String>,
    /// The number of consecutive failed reconciles.
    pub(crate) failures: u32,
}

impl ClusterMemory {
    /// Returns the committed ring document, if a coordinator is running and has one.
    pub(crate) fn document(&self) -> Option<RingDocument> {
        let membership = self.coordinator.as_ref()?.coordinator.watch_membership();
        Some(membership.borrow().as_ref()?.document.clone())
    }
}

impl Context {
    /// Takes the cluster's state, discarding any left by an earlier KvCluster of the same name. The
    /// controller never reconciles one cluster concurrently.
    pub(crate) fn take_memory(&self, cluster: &Cluster) -> ClusterMemory {
        let uid = cluster.uid().unwrap_or_default();
        let known = self.memories().remove(&name_of(cluster)).filter(|known| known.uid == uid);
        known.unwrap_or_else(|| ClusterMemory { uid, ..ClusterMemory::default() })
    }

    pub(crate) fn memories(&self) -> MutexGuard<'_, BTreeMap<ClusterName, ClusterMemory>> {
        self.memories.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn name_of(cluster: &Cluster) -> ClusterName {
    ClusterName { namespace: cluster.namespace().unwrap_or_default(), name: cluster.name_any() }
}

pub(crate) fn revision_of(cluster: &Cluster) -> Revision {
    (cluster.uid(), cluster.meta().generation)
}
