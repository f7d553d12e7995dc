//! Pure. The steps of a reconcile that decide about replicas and volumes, with the in-memory state
//! that they carry from one reconcile to the next.

use std::collections::BTreeSet;
use std::time::Duration;

use crd::{AcceptedLoss, KvClusterStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use ring::RingDocument;
use shard_api::{HostCommand, Hosts};

use super::groups::Groups;
use super::healing::Healer;
use super::trends::Trends;
use crate::observed::{ObservedReplication, ObservedState};
use crate::plan::Plan;
use crate::status::{Pending, Reporter};
use crate::view::ClusterView;
use crate::volumes::GrowthTimer;

/// The time within which the StatefulSet controller retries the creation of a pod.
const MAX_POD_CREATION: Duration = Duration::from_secs(10);

/// The replica groups and replacement timers of one cluster. `now` is always monotonic time, and
/// `wall` wall-clock time.
pub(crate) struct ReplicaState {
    pub(crate) groups: Groups,
    pub(crate) healer: Healer,
    growth: GrowthTimer,
    trends: Trends,
    pod_missing_since: Option<Duration>,
    /// Why hosts rejected the commands of the previous reconcile.
    pub(crate) rejections: Vec<String>,
}

impl ReplicaState {
    /// Starts from the stored status.
    pub(crate) fn new(status: &KvClusterStatus) -> Self {
        Self {
            groups: Groups::default(),
            healer: Healer::new(status),
            growth: GrowthTimer::default(),
            trends: Trends::default(),
            pod_missing_since: None,
            rejections: Vec::new(),
        }
    }

    /// Updates the replica groups from the reports of the hosts.
    pub(crate) fn observe_hosts(
        &mut self,
        hosts: Hosts,
        observed: &ObservedState,
        document: Option<&RingDocument>,
        now: Duration,
    ) {
        self.groups.observe(hosts, observed, document, now);
        self.groups.vacating = self.healer.pod_to_vacate().map(str::to_owned);
    }

    /// Decides where replicas belong. Returns the observed state with that placement added, and the
    /// commands that implement it. The closure generates the ID of a new replica group.
    pub(crate) fn place_replicas(
        &mut self,
        base: ClusterView<'_>,
        accepted: &[AcceptedLoss],
        new_id: impl Fn() -> u64,
    ) -> (ObservedState, Vec<HostCommand>) {
        let has_hidden_pods = self.groups.has_hidden_pods(base.observed);
        let accepted = if has_hidden_pods { &[] } else { accepted };
        let commands = self.groups.commands(&base, accepted, new_id);
        let (tried_moves, rejections) = (self.healer.tried_moves.clone(), self.rejections.clone());
        let mut replication =
            ObservedReplication { tried_moves, rejections, ..self.groups.observed(base.cluster) };
        if has_hidden_pods {
            replication.groups.values_mut().for_each(|group| group.loss = None);
        }
        (ObservedState { replication, ..base.observed.clone() }, commands)
    }

    /// Advances the timers. Returns the observed state with any growth added, and a decision for
    /// each volume that is unreachable, on the wrong node or of the wrong class.
    pub(crate) fn review_volumes(
        &mut self,
        placed: ClusterView<'_>,
        nodes_with_room: BTreeSet<String>,
        stored: &KvClusterStatus,
        now: Duration,
        wall: &Time,
    ) -> ObservedState {
        let growth = self.growth.observe(placed.next_volume_bytes(), now);
        let replaced_pod = stored.operation.as_ref().and_then(|it| it.pod.clone());
        let mut observed =
            ObservedState { nodes_with_room, growth, replaced_pod, ..placed.observed.clone() };
        self.trends.observe(&mut observed.replication, now);
        let announced = &stored.volume_replacements;
        let volume_decisions = self.healer.observe(&placed.with(&observed), announced, now, wall);
        ObservedState {
            replication: ObservedReplication { volume_decisions, ..observed.replication },
            ..observed
        }
    }

    /// Returns the next status. The stored one is kept during a brief election or just after the
    /// operator has started, so that the conditions do not flicker.
    pub(crate) fn status(
        &self,
        view: ClusterView<'_>,
        plan: &Plan<'_>,
        is_workload_stale: bool,
        stored: KvClusterStatus,
        wall: &Time,
    ) -> KvClusterStatus {
        let next =
            Reporter::new(view, Pending::of(plan, is_workload_stale), &stored, wall).status();
        if !self.healer.is_unsettled() {
            return KvClusterStatus { attempted_moves: self.healer.attempted_moves(), ..next };
        }
        // A pod that stops causes an election, and may be gone by the end of that.
        let replacement = next.operation.filter(|operation| operation.pod.is_some());
        KvClusterStatus { operation: replacement.or(stored.operation), ..stored }
    }

    /// Whether the StatefulSet has lacked a pod for so long that its last failure to create one
    /// still applies. Its events remain after their cause, such as a terminating PVC, has gone.
    pub(crate) fn is_pod_overdue(&mut self, view: ClusterView<'_>, now: Duration) -> bool {
        self.pod_missing_since =
            view.is_pod_missing().then(|| self.pod_missing_since.unwrap_or(now));
        self.pod_missing_since.is_some_and(|since| now >= since + MAX_POD_CREATION)
    }

    /// Whether a decision may change without any event that would trigger a reconcile.
    pub(crate) fn is_waiting(&self, view: ClusterView<'_>) -> bool {
        self.healer.is_unsettled()
            || view.observed.is_placement_pending()
            || view.pending_class().is_some()
            || view.observed.replaced_pod.is_some()
            || view.observed.factor_delay.is_some()
    }
}
