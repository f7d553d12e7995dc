//! Shell. What all looks at clusters share, and what is remembered of each cluster between two.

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
use crate::watches::{Cluster, Watched};

/// What reconciling needs.
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) config: Config,
    pub(crate) watched: Watched,
    pub(crate) infrastructure: Infrastructure,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) recorder: Recorder,
    /// Takes clusters that are to be looked at, because their coordinator has news.
    pub(crate) news: mpsc::Sender<ObjectRef<Cluster>>,
    pub(crate) memories: Mutex<BTreeMap<ClusterName, Memory>>,
}

/// What is remembered of a cluster. All of it is about the resource of one UID.
#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) uid: String,
    /// The status as it was written last; what is watched may lag behind.
    pub(crate) told: Option<KvClusterStatus>,
    /// Which change of the ring was told last to have ended: its epoch and duration, as no two of
    /// them are alike in both.
    pub(crate) told_end: Option<(u64, u64)>,
    pub(crate) written: WrittenObjects,
    /// While the cluster is not paused.
    pub(crate) coordinator: Option<RunningCoordinator>,
    pub(crate) hosting: Option<Hosting>,
    /// Looks that failed, since the last that did not.
    pub(crate) failures: u32,
}

impl Memory {
    /// The committed ring document, if a coordinator is running and knows one.
    pub(crate) fn document(&self) -> Option<RingDocument> {
        let membership = self.coordinator.as_ref()?.coordinator.watch_membership();
        Some(membership.borrow().as_ref()?.document.clone())
    }
}

impl Context {
    /// Takes what is remembered of the cluster, if that is not about an earlier resource of its
    /// name. Nobody else looks at the cluster meanwhile.
    pub(crate) fn recall(&self, cluster: &Cluster) -> Memory {
        let uid = cluster.uid().unwrap_or_default();
        let known = self.memories().remove(&name_of(cluster)).filter(|known| known.uid == uid);
        known.unwrap_or_else(|| Memory { uid, ..Memory::default() })
    }

    pub(crate) fn memories(&self) -> MutexGuard<'_, BTreeMap<ClusterName, Memory>> {
        self.memories.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn name_of(cluster: &Cluster) -> ClusterName {
    ClusterName { namespace: cluster.namespace().unwrap_or_default(), name: cluster.name_any() }
}

pub(crate) fn revision_of(cluster: &Cluster) -> Revision {
    (cluster.uid(), cluster.meta().generation)
}
