//! Pure. Translates a KvCluster, its pods and its PVCs into the inputs of [`placement`].

use std::collections::BTreeMap;
use std::time::Duration;

use capacity::Volumes;
use crd::AcceptedLoss;
use handoff::Shard;
use placement::{Desired, Infrastructure};
use ring::RingDocument;
use shard_api::{HostCommand, Hosts, ShardAddresses};

use crate::observed::{ObservedReplication, ObservedState};
use crate::validate::ValidCluster;
use crate::view::ClusterView;

/// The replica groups of one KvCluster.
#[derive(Default)]
pub(crate) struct Groups {
    placement: placement::Groups,
    /// The pod whose replicas should move to other pods before it gets a new volume.
    pub(crate) vacating: Option<String>,
    /// The desired state of the last placement.
    placed: Desired,
}

impl Groups {
    /// Records the pods' reports. `now` is from a monotonic clock.
    pub(crate) fn observe(
        &mut self,
        hosts: Hosts,
        observed: &ObservedState,
        document: Option<&RingDocument>,
        now: Duration,
    ) {
        self.placement.observe(hosts, observed.sites(), document, now);
    }

    /// Whether any shard that may hold data is replicated.
    pub(crate) fn has_replicated_shards(&self) -> bool {
        self.placement.has_replicated_shards()
    }

    /// The volumes of the reachable pods, unless some member of the ring has no replica on them.
    pub(crate) fn volumes(&self, document: &RingDocument) -> Option<Volumes> {
        let hosts = || self.placement.hosts().0.iter().filter(|(_, host)| host.is_reachable);
        let is_reported = |shard| hosts().any(|(_, host)| host.replicas.contains_key(shard));
        let volumes = hosts().filter_map(|(name, host)| Some((name.clone(), host.volume.clone()?)));
        document.members.iter().all(|member| is_reported(&member.name)).then(|| volumes.collect())
    }

    /// The addresses at which the coordinator reaches each shard.
    pub(crate) fn addresses(
        &self,
        cluster: &ValidCluster,
        observed: &ObservedState,
    ) -> BTreeMap<String, ShardAddresses> {
        self.placement.addresses(&self.desired(cluster), &infrastructure(cluster, observed))
    }

    /// The observed state of the replicas, compared with the last call of [`Self::commands`].
    pub(crate) fn observed(&self, cluster: &ValidCluster) -> ObservedReplication {
        let desired = &self.placed;
        let reachable = self.placement.hosts().0.iter().filter(|(_, host)| host.is_reachable);
        let refusals = self.placement.hosts().refusals();
        ObservedReplication {
            refusals: refusals.map(|(name, refusal)| (name.clone(), *refusal)).collect(),
            advice: self.placement.layout().advice(),
            scale_in_risks: self.placement.layout().risks_of(&cluster.shards()),
            is_enabled: self.placement.is_replication_enabled(desired),
            groups: self.placement.observed(desired),
            reachable: reachable.map(|(name, host)| (name.clone(), host.replicas.len())).collect(),
            ..ObservedReplication::default()
        }
    }

    /// Whether a pod passes its kubelet's probes, but does not report to the operator. A network
    /// policy or a partition may then be hiding a healthy quorum.
    pub(crate) fn has_hidden_pods(&self, observed: &ObservedState) -> bool {
        observed.pods.iter().any(|(name, pod)| {
            pod.is_ready
                && !pod.is_terminating
                && observed.unreachable_node(name).is_none()
                && self.placement.hosts().reachable(name).is_none()
        })
    }

    /// Plans the commands to send to the pods. The closure generates the ID of a new group.
    pub(crate) fn commands(
        &mut self,
        view: &ClusterView<'_>,
        accepted: &[AcceptedLoss],
        new_id: impl Fn() -> u64,
    ) -> Vec<HostCommand> {
        let terminating = view.observed.pvcs.keys().filter(|pod| view.is_pvc_terminating(pod));
        let desired = self.desired(view.cluster);
        // Too few pods for the replicas cannot take them over early, whatever space is lacking.
        let is_too_small = desired.shards.len() < desired.replication_factor;
        let ring = if is_too_small { &rebalance::Status::default() } else { view.ring };
        self.placed = desired.with_remaining_members(view.document, ring);
        let view = placement::View {
            desired: &self.placed,
            infrastructure: &Infrastructure {
                terminating_volumes: terminating.cloned().collect(),
                ..infrastructure(view.cluster, view.observed)
            },
            document: view.document,
            ring: view.ring,
            is_ring_current: view.has_desired_members(),
        };
        let shard =
            |it: &AcceptedLoss| Shard { name: it.shard.clone(), incarnation: it.incarnation };
        self.placement.commands(&view, &accepted.iter().map(shard).collect::<Vec<_>>(), new_id)
    }

    fn desired(&self, cluster: &ValidCluster) -> Desired {
        let rate = cluster.spec.rebalance.max_bytes_per_second;
        Desired {
            shards: cluster.shards(),
            replication_factor: cluster.replication_factor,
            replace_after: cluster.replace_after(),
            max_bytes_per_second: rate.map(i64::unsigned_abs),
            vacating: self.vacating.clone(),
        }
    }
}

fn infrastructure(cluster: &ValidCluster, observed: &ObservedState) -> Infrastructure {
    let n_pods = observed.stateful_set.as_ref().map_or(0, |set| set.replicas);
    let is_retained =
        |pod: &&String| cluster.names().ordinal(pod) >= Some(n_pods.max(cluster.spec.replicas));
    Infrastructure {
        hosts: observed.pods.keys().cloned().collect(),
        addresses: observed.addresses(),
        volumes: observed.pods_with_volume().cloned().collect(),
        retained_volumes: observed.pods_with_volume().filter(is_retained).cloned().collect(),
        has_mixed_releases: observed.images.len() > 1,
        ..Infrastructure::default()
    }
}
