//! Pure. Tells the outage of a zone from the failure of a node (ADR 75). A pod that left a failed
//! zone for one of the others would have to move back, at the cost of a second volume.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::observed::{
    KeepReason, NodeHealth, ObservedNode, ObservedVolume, ReplacementCause, ZONE,
};
use crate::replicas::scheduling::{feasible_nodes, selects};
use crate::view::ClusterView;

/// The time within which Kubernetes marks all nodes that have failed or returned together. Each has
/// its own heartbeat, every 10 seconds, and their controller looks every 5.
pub(super) const MARKING_TIME: Duration = Duration::from_secs(20);

/// What is known about the zones of a cluster's volumes, by pod name and PVC UID.
#[derive(Debug, Default)]
pub(super) struct Zones(BTreeMap<(String, String), VolumeZone>);

#[derive(Debug, Default)]
struct VolumeZone {
    /// Remembered, because a local volume names only its node, whose Node object may be deleted.
    name: Option<String>,
    /// Until when the nodes of the zone may only seem to differ.
    unsettled_until: Option<Duration>,
}

/// The state of the zone of an unreachable volume.
enum ZoneState {
    /// A storage pod responds there, or the nodes have no zones.
    Serving,
    /// No storage pod responds there, but a node in it or in a spare zone seems usable.
    Silent,
    /// The pod could only crowd another zone.
    Down,
}

impl Zones {
    /// Returns the pods whose volume must be kept for the sake of its zone. `now` is monotonic.
    pub(super) fn observe(
        &mut self,
        view: &ClusterView<'_>,
        now: Duration,
    ) -> BTreeMap<String, KeepReason> {
        let (mut before, mut kept) = (std::mem::take(&mut self.0), BTreeMap::new());
        for (pod_name, pvc) in &view.observed.pvcs {
            let key = (pod_name.clone(), pvc.uid.clone());
            let known = before.remove(&key).unwrap_or_default();
            let name = view.zone_of_volume(pod_name).or(known.name);
            let cause = view.volume_loss(pod_name).filter(|it| *it != ReplacementCause::VolumeLost);
            let state = cause.map(|cause| view.zone_state(pod_name, name.as_ref(), &cause));
            let unsettled_until = state.as_ref().and_then(|state| match state {
                ZoneState::Serving => known.unsettled_until,
                ZoneState::Silent => known.unsettled_until.or(Some(now + MARKING_TIME)),
                ZoneState::Down => Some(now + MARKING_TIME),
            });
            if matches!(state, Some(ZoneState::Down)) {
                kept.insert(pod_name.clone(), KeepReason::ZoneDown);
            } else if unsettled_until > Some(now) {
                kept.insert(pod_name.clone(), KeepReason::ZoneUnsettled);
            }
            self.0.insert(key, VolumeZone { name, unsettled_until });
        }
        kept
    }
}

impl ClusterView<'_> {
    /// The zone of the node that uses a pod's volume or, without one, of all that could. During an
    /// outage, the pod may be gone or unscheduled.
    fn zone_of_volume(&self, pod_name: &str) -> Option<String> {
        let observed = self.observed;
        observed.site(pod_name).and_then(|site| site.zone).or_else(|| {
            let affinity = observed.volumes.get(pod_name)?.affinity.as_ref();
            let nodes = observed.nodes.iter().filter(|(name, node)| selects(affinity, name, node));
            let mut zones = BTreeSet::from_iter(nodes.filter_map(|(_, it)| it.labels.get(ZONE)));
            zones.pop_first().filter(|_| zones.is_empty()).cloned()
        })
    }

    fn zone_state(
        &self,
        pod_name: &str,
        zone: Option<&String>,
        cause: &ReplacementCause,
    ) -> ZoneState {
        let (observed, n_replicas) = (self.observed, self.cluster.replication_factor);
        let mut serving: BTreeMap<String, usize> = BTreeMap::new();
        let reachable = observed.sites().filter(|(pod, _)| !observed.is_unreachable(pod));
        for zone in reachable.filter_map(|(_, site)| site.zone) {
            *serving.entry(zone).or_default() += 1;
        }
        let is_local = observed.volumes.get(pod_name).is_some_and(ObservedVolume::is_node_bound);
        let is_serving = match zone {
            Some(zone) => serving.contains_key(zone),
            // The Node was deleted before this operator saw it. If just one zone is missing for the
            // replicas, the volume may be in that one.
            None if is_local => serving.len() + 1 != n_replicas,
            None => serving.is_empty(),
        };
        if is_serving {
            return ZoneState::Serving;
        }
        // A zone that takes the place of a lost one stays spare until it has as many pods.
        let is_short =
            |n_pods: &usize| serving.len() >= n_replicas && Some(n_pods) < serving.values().max();
        let is_spare = |node: &ObservedNode| {
            node.labels.get(ZONE).and_then(|zone| serving.get(zone)).is_none_or(is_short)
        };
        // Any ready node shows that the zone has outlived a deleted one. It need not have room,
        // because an autoscaler adds a node only once the old PVC is gone.
        let is_ready_in_zone =
            |node: &ObservedNode| node.health == NodeHealth::Ready && node.labels.get(ZONE) == zone;
        let has_node = || match zone {
            Some(_) => observed.nodes.values().any(is_ready_in_zone),
            // A node that would refuse the pod may be in a zone that never had a storage pod.
            None => feasible_nodes(observed, &self.cluster.spec.node.pod, pod_name)
                .iter()
                .any(|(_, node)| node.labels.get(ZONE).is_some_and(|it| !serving.contains_key(it))),
        };
        let is_node_lost = is_local && *cause == ReplacementCause::NodeGone && has_node();
        match is_node_lost || self.destinations(pod_name).iter().any(|(_, node)| is_spare(node)) {
            true => ZoneState::Silent,
            false => ZoneState::Down,
        }
    }
}
