//! Shell. Watches Nodes, PersistentVolumes, VolumeAttachments and StorageClasses, which provide the
//! evidence for replacing a volume. If the operator may not read them, it runs without them and
//! never deletes a PVC because of a failed node or a new class.

mod cache;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{join_all, join4};
use k8s_openapi::api::core::v1::{NodeSelector, PersistentVolume, Pod};
use k8s_openapi::api::storage::v1::{StorageClass, VolumeAttachment};
use kube::Client;
use kube::api::{Api, ListParams};
use shell::clock::since_boot;
use tokio::sync::watch;

use self::cache::{Cache, State};
use super::healing::Turn;
use super::scheduling::has_room;
use crate::error::api::is_forbidden;
use crate::hold::queue::Queue;
use crate::observed::{ObservedNode, ObservedState, ObservedVolume};
use crate::view::ClusterView;

/// Maximum number of nodes whose pods one reconcile lists.
const MAX_MEASURED: usize = 16;
/// How long a node's capacity measurement is reused.
const MEASUREMENT_TTL: Duration = Duration::from_secs(15);

/// What the reconciles of all namespaces share: the cluster-scoped objects, and the turns.
#[derive(Clone)]
pub(crate) struct Infrastructure {
    nodes: watch::Receiver<Cache<ObservedNode>>,
    /// The node affinity of each PersistentVolume.
    volumes: watch::Receiver<Cache<Option<NodeSelector>>>,
    attachments: watch::Receiver<Cache<FailedAttachment>>,
    /// Whether each StorageClass allows expansion.
    classes: watch::Receiver<Cache<bool>>,
    turn: Arc<Mutex<Turn>>,
    upgrades: Arc<Mutex<Queue>>,
}

/// A VolumeAttachment whose driver reports an error.
#[derive(Clone)]
struct FailedAttachment {
    volume: String,
    node: String,
    error: String,
}

impl Infrastructure {
    /// Returns the caches, and the future that maintains them.
    pub(crate) fn new(client: &Client) -> (Self, impl Future<Output = ()> + use<>) {
        let (nodes, of_nodes) =
            cache::new(Api::all(client.clone()), |node| Some(ObservedNode::of(node)));
        let (volumes, of_volumes) = cache::new(Api::all(client.clone()), |it| Some(affinity(it)));
        let (attachments, of_attachments) = cache::new(Api::all(client.clone()), failure);
        let (classes, of_classes) = cache::new(Api::all(client.clone()), |it: &StorageClass| {
            Some(it.allow_volume_expansion == Some(true))
        });
        let (turn, upgrades) = (Arc::default(), Arc::new(Mutex::new(Queue::new(since_boot()))));
        let infrastructure = Self { nodes, volumes, attachments, classes, turn, upgrades };
        (infrastructure, join4(of_nodes, of_volumes, of_attachments, of_classes).map(drop))
    }

    /// Locks the [`Turn`]: the right to replace a volume, which one cluster holds at a time.
    pub(crate) fn turn(&self) -> MutexGuard<'_, Turn> {
        self.turn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the queue of the clusters that are to get the operator's image.
    pub(crate) fn upgrades(&self) -> MutexGuard<'_, Queue> {
        self.upgrades.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the first list of each kind has either succeeded or failed.
    pub(crate) async fn wait_until_loaded(&self) {
        async fn loaded<T>(mut cache: watch::Receiver<Cache<T>>) {
            drop(cache.wait_for(|it| it.state != State::Loading).await);
        }
        loaded(self.nodes.clone()).await;
        loaded(self.volumes.clone()).await;
        loaded(self.attachments.clone()).await;
        loaded(self.classes.clone()).await;
    }

    /// Adds the nodes, the classes, and the volumes of the cluster's PVCs to its observed state.
    pub(crate) fn add_to_observed(&self, observed: ObservedState) -> ObservedState {
        let (nodes, volumes) = (self.nodes.borrow(), self.volumes.borrow());
        let attachments = self.attachments.borrow();
        let of_pvcs = observed.pvcs.iter().filter_map(|(pod_name, pvc)| {
            let name = pvc.volume.as_ref()?;
            let node = observed.pods.get(pod_name).and_then(|pod| pod.node_name.as_ref());
            let mut failed = attachments.objects.values();
            let failed = failed.find(|it| it.volume == *name && Some(&it.node) == node);
            let affinity = volumes.objects.get(name)?.clone();
            let attach_error = failed.map(|it| it.error.clone());
            Some((pod_name.clone(), ObservedVolume { affinity, attach_error }))
        });
        let states = [nodes.state, volumes.state, attachments.state];
        let classes = self.classes.borrow();
        ObservedState {
            storage_classes: (classes.state == State::Current)
                .then(|| Arc::clone(&classes.objects)),
            nodes: Arc::clone(&nodes.objects),
            volumes: of_pvcs.collect(),
            is_infrastructure_stale: states.contains(&State::Stale),
            ..observed
        }
    }
}

fn affinity(volume: &PersistentVolume) -> Option<NodeSelector> {
    volume.spec.as_ref()?.node_affinity.as_ref()?.required.clone()
}

fn failure(attachment: &VolumeAttachment) -> Option<FailedAttachment> {
    let status = attachment.status.as_ref().filter(|status| !status.attached)?;
    Some(FailedAttachment {
        error: status.attach_error.as_ref()?.message.clone().unwrap_or_default(),
        volume: attachment.spec.source.persistent_volume_name.clone()?,
        node: attachment.spec.node_name.clone(),
    })
}

/// Tracks which nodes have room for another storage pod of one cluster. Watching all pods would
/// take too much memory, so pods are listed only for the nodes that a storage pod might move to.
/// Maps each node to the time of its measurement and whether it had room.
#[derive(Default)]
pub(crate) struct Capacity(BTreeMap<String, (Duration, bool)>);

impl Capacity {
    /// Returns the nodes that are known to have room. Nodes without a measurement are measured
    /// first, then the oldest. Measurements from before `valid_since` are repeated at once.
    pub(crate) async fn measure(
        &mut self,
        client: &Client,
        view: &ClusterView<'_>,
        valid_since: Duration,
    ) -> BTreeSet<String> {
        let (now, destinations) = (since_boot(), view.possible_destinations());
        self.0.retain(|name, _| destinations.contains_key(name));
        let measured_at = |name: &String| self.0.get(name).map(|(at, _)| *at);
        let mut to_measure: Vec<_> = destinations.into_iter().collect();
        to_measure.retain(|(name, _)| {
            measured_at(name).is_none_or(|at| at < valid_since || at + MEASUREMENT_TTL <= now)
        });
        to_measure.sort_by_key(|(name, _)| measured_at(name));
        to_measure.truncate(MAX_MEASURED);
        let measurements = to_measure.into_iter().map(|(name, node)| async move {
            let on_node = ListParams::default().fields(&format!("spec.nodeName={name}"));
            let pods = match Api::<Pod>::all(client.clone()).list(&on_node.match_any()).await {
                Ok(pods) => pods.items,
                // Without this permission, only the node's allocatable resources are checked.
                Err(error) if is_forbidden(&error) => Vec::new(),
                Err(error) => {
                    tracing::warn!(%error, node = name, "cannot list the pods of a node");
                    return None;
                }
            };
            Some((name.clone(), (now, has_room(node, &pods, &view.cluster.spec.node.pod))))
        });
        self.0.extend(join_all(measurements).await.into_iter().flatten());
        self.0.iter().filter(|(_, (_, has_room))| *has_room).map(|(name, _)| name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{client, error_response};

    #[tokio::test]
    async fn a_list_that_fails_does_not_block_reconciles() {
        for (code, is_stale) in [(500, true), (404, true), (403, false)] {
            let (infrastructure, maintain) =
                Infrastructure::new(&client(move |_, _, _| error_response(code)));
            tokio::spawn(maintain);
            infrastructure.wait_until_loaded().await;
            let expected =
                ObservedState { is_infrastructure_stale: is_stale, ..ObservedState::default() };
            assert_eq!(
                infrastructure.add_to_observed(ObservedState::default()),
                expected,
                "{code}"
            );
        }
    }
}
