//! Pure. Tells the outages that a cluster's creation or the orderly replacement of one pod causes
//! from real faults. Tools such as Argo CD fail a sync on the latter.

use crd::{ConditionType, Operation, OperationKind as Kind, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use shard_api::SyncState;

use super::{Reporter, joined};
use crate::condition::ConditionState;
use crate::observed::VolumeDecision;

/// Work that has lasted this many seconds is not routine, unless it is still copying data.
pub(super) const MAX_ROUTINE_SECONDS: i64 = 600;
/// For this many seconds after a pod was replaced, replicas on other pods may be restarting too,
/// because leadership has moved.
const MAX_SETTLING_SECONDS: i64 = 120;
/// For this many seconds, the scheduler may refuse a new pod because its volume is not ready.
const MAX_SCHEDULING_SECONDS: i64 = 30;
/// For this many seconds, a shard may be down while its replication factor changes.
const MAX_SWITCH_SECONDS: i64 = 30;

impl Reporter<'_> {
    pub(super) fn seconds_since(&self, time: &Time) -> i64 {
        self.now.0.as_second() - time.0.as_second()
    }

    /// Whether the cluster is not `available` only because its first pods are still starting.
    pub(super) fn is_first_start(&self, available: &ConditionState) -> bool {
        [reason::SERVERS_UNAVAILABLE, reason::ROUTERS_UNAVAILABLE].contains(&available.reason)
            && self.is_starting(ConditionType::Available, &[reason::BOOTSTRAPPING])
    }

    /// Whether the cluster has never been ready, so that its replicas may still be starting.
    pub(super) fn is_being_created(&self) -> bool {
        self.is_starting(ConditionType::Progressing, &[reason::BOOTSTRAPPING, reason::RESTORING])
    }

    /// Whether this condition has had one of these reasons, not for too long, and nothing fails.
    fn is_starting(&self, of: ConditionType, reasons: &[&str]) -> bool {
        self.before.condition(of).is_some_and(|it| {
            reasons.contains(&&*it.reason)
                && self.seconds_since(&it.last_transition_time) < MAX_ROUTINE_SECONDS
        }) && self.view.observed.rollout.router_failures.is_empty()
            && self.view.observed.pods.values().all(|pod| pod.failure.is_none())
            && !self.has_broken_infrastructure()
            && self.blocking_problem().is_none()
    }

    /// The pod that is being replaced in an orderly way.
    pub(super) fn replaced_pod(&self) -> Option<&str> {
        self.operation.as_ref()?.pod.as_deref()
    }

    /// Whether the current operation explains the replicas that are missing, if any are.
    pub(super) fn explains_missing_replicas(&self) -> bool {
        self.operation.as_ref().is_some_and(|operation| match operation.kind {
            _ if operation.pod.is_some() => true,
            Kind::Bootstrap => self.is_being_created(),
            // Leaders return to the previous pod while the update waits to restart the next.
            Kind::UpdatePods => {
                self.view.observed.pods.keys().any(|pod| self.is_settling(pod))
                    && self.ring_pods().all(|pod| self.is_back(pod))
                    && !self.has_broken_infrastructure()
            }
            _ => false,
        })
    }

    /// Whether it explains the shards that are down. Only an unreplicated one stops with its pod.
    pub(super) fn explains_unavailable_shards(&self) -> bool {
        self.replaced_pod().is_some_and(|pod| {
            !self.view.observed.replication.groups.contains_key(pod)
                && self.view.unavailable_shards().all(|shard| shard.name == pod)
        }) || self.is_switching_factor()
    }

    /// Whether healthy shards are restarting, because they start or stop being replicated.
    fn is_switching_factor(&self) -> bool {
        let (view, before) = (self.view, self.before);
        let down = before.condition(ConditionType::Available).filter(|it| it.status == "False");
        let is_changing = match view.cluster.replication_factor {
            // The last shard to switch has no replicas left to show for it.
            1 => down.is_some() || before.servers.iter().any(|shard| !shard.copies.is_empty()),
            // The last shard to switch may have a group, but no leader to count its voters.
            _ => {
                let is_single = |shard: &str| {
                    let group = view.observed.replication.groups.get(shard);
                    group.is_none_or(|group| group.n_voters == 1)
                        || before.servers.iter().any(|it| it.name == shard && it.copies.is_empty())
                };
                self.ring_pods().any(is_single)
                    || down.is_some_and(|it| it.reason == reason::SERVERS_UNAVAILABLE)
            }
        };
        let runs = |name| {
            self.replaced_pod() == Some(name)
                || !view.observed.is_unreachable(name)
                    && view.observed.pods.get(name).is_some_and(|pod| pod.failure.is_none())
        };
        is_changing
            && !self.had_outage()
            && down
                .is_none_or(|it| self.seconds_since(&it.last_transition_time) < MAX_SWITCH_SECONDS)
            && self.ring_pods().all(runs)
    }

    /// Whether the stored status has a fault. A failed reconcile says nothing about the shards.
    pub(super) fn had_outage(&self) -> bool {
        self.before.fault().is_some_and(|it| it != reason::RECONCILE_FAILED)
    }

    /// Whether a shard or a replica is down, and the current operation is not the reason.
    pub(super) fn has_unexplained_outage(&self) -> bool {
        self.missing_replicas().is_some() && !self.explains_missing_replicas()
            || self.view.unavailable_shards().next().is_some()
                && !self.explains_unavailable_shards()
    }

    /// The orderly replacement of a pod: the stored one until it ends, or else one that begins.
    pub(super) fn pod_replacement(&self) -> Option<Operation> {
        let stored = self.before.operation.as_ref();
        let stored = stored.and_then(|it| Some((it.kind, it.pod.as_deref()?, &it.start_time)));
        let planned = self.pending.replacement.as_ref().map(|(kind, pod)| (*kind, pod.as_str()));
        let is_planned = |name| planned.is_some_and(|(_, pod)| pod == name);
        let evicted = self.evicted_pod();
        // A drain evicts the next pod as soon as this one is back.
        let has_ended = |pod| self.is_replaced(pod) || evicted.is_some() && self.is_back(pod);
        let (kind, pod, start) = stored
            .filter(|(_, pod, _)| is_planned(*pod) || !has_ended(*pod))
            .or_else(|| planned.or(evicted).map(|it| (it.0, it.1, self.now)))?;
        let kind = match kind {
            Kind::ReplaceVolume if self.view.pending_class().is_some() => Kind::ChangeStorageClass,
            kind => kind,
        };
        let is_advancing = self.view.observed.replication.advancing_pods.contains(pod);
        let is_routine = (is_advancing || self.seconds_since(start) < MAX_ROUTINE_SECONDS)
            && self.is_orderly(kind, pod);
        is_routine.then(|| Operation {
            kind,
            pod: Some(pod.to_owned()),
            start_time: start.clone(),
            waiting_for: self.describe_replacement(kind, pod),
        })
    }

    /// A pod of a healthy cluster that someone else has evicted or deleted.
    fn evicted_pod(&self) -> Option<(Kind, &str)> {
        let (view, before) = (self.view, self.before);
        let holding = |of| before.condition(of).filter(|it| it.status == "True");
        let was_replacing = before.operation.as_ref().is_some_and(|it| it.pod.is_some());
        if before.fault().is_some() || holding(ConditionType::Available).is_none() && !was_replacing
        {
            return None;
        }
        let ready_since = holding(ConditionType::Ready).map(|it| it.last_transition_time.0);
        let name = self.ring_pods().find(|name| {
            view.observed.pods.get(*name).is_none_or(|pod| {
                // No reconcile may have seen its predecessor terminate.
                let is_new = match ready_since {
                    Some(since) => pod.changed_at > since.as_second(),
                    None => {
                        !pod.is_running
                            && before.servers.iter().any(|it| it.name == *name && it.ready)
                    }
                };
                pod.is_terminating || is_new && self.is_settling(name) && !self.is_back(name)
            })
        })?;
        let is_drained = match view.observed.node(name) {
            Some(node) => node.is_cordoned,
            None => (view.observed.nodes.iter())
                .any(|node| node.1.is_cordoned && view.can_volume_follow(name, node)),
        };
        let kind = if view.is_pvc_terminating(name) {
            Kind::ReplaceVolume
        } else if is_drained {
            Kind::Drain
        } else {
            Kind::RestartPod
        };
        Some((kind, name))
    }

    /// Whether nothing is wrong, other than what the replacement of this pod causes.
    fn is_orderly(&self, kind: Kind, name: &str) -> bool {
        let (view, observed) = (self.view, self.view.observed);
        let can_run = observed.pods.get(name).is_none_or(|pod| match (kind, &pod.node_name) {
            _ if pod.failure.is_none() => true,
            (Kind::UpdatePods, _) | (_, Some(_)) => false,
            // Its volume may tie it to the node, until that is uncordoned.
            (Kind::Drain, None) => true,
            (_, None) => self.now.0.as_second() - pod.changed_at < MAX_SCHEDULING_SECONDS,
        });
        let loses_data = view.is_pvc_terminating(name) && observed.replication.groups.is_empty();
        let is_healthy = |other| {
            let has_replicas = observed.replication.groups_on(other).next().is_some();
            observed.pods.get(other).is_some_and(|pod| pod.is_ready)
                && !(has_replicas && observed.is_unreachable(other))
                && !observed.replication.failing_pods.contains(other)
        };
        can_run
            && !loses_data
            && self.ring_pods().all(|other| other == name || is_healthy(other))
            && observed.rollout.failed_create.is_none()
            && !self.has_broken_infrastructure()
    }

    /// Whether the pod has returned, and no longer explains anything that is still down.
    fn is_replaced(&self, name: &str) -> bool {
        let is_healthy = self.missing_replicas().is_none() && self.outage().is_none();
        !self.ring_pods().any(|pod| pod == name)
            || self.is_back(name) && (is_healthy || !self.is_settling(name))
    }

    fn is_back(&self, name: &str) -> bool {
        let (view, replication) = (self.view, &self.view.observed.replication);
        view.observed.pods.get(name).is_some_and(|pod| pod.is_ready && !pod.is_terminating)
            && !view.is_pvc_terminating(name)
            && replication.groups_on(name).all(|group| group.is_in_sync_on(name))
            && view.unavailable_shards().all(|shard| shard.name != name)
    }

    fn is_settling(&self, name: &str) -> bool {
        let pod = self.view.observed.pods.get(name);
        pod.is_some_and(|pod| self.now.0.as_second() - pod.changed_at < MAX_SETTLING_SECONDS)
    }

    /// The names of the pods whose shards are in the ring.
    fn ring_pods(&self) -> impl Iterator<Item = &str> {
        self.view.document.into_iter().flat_map(|it| it.listed()).map(|it| it.name.as_str())
    }

    /// Whether a node, a volume or the data of a replica has failed.
    fn has_broken_infrastructure(&self) -> bool {
        let observed = self.view.observed;
        observed.pods.keys().any(|pod| observed.unreachable_node(pod).is_some())
            || observed.replication.volume_decisions.values().any(|decision| {
                let (VolumeDecision::Keep(cause, _)
                | VolumeDecision::Schedule(cause, _)
                | VolumeDecision::Delete(cause, _)) = decision;
                !cause.is_healthy()
            })
            || (observed.replication.groups.values())
                .any(|group| group.status.hosts.values().any(|it| *it == SyncState::Diverged))
    }

    fn describe_replacement(&self, kind: Kind, name: &str) -> String {
        let awaited = match self.view.observed.pods.get(name) {
            None => "to be created",
            Some(pod) if pod.is_terminating => "to stop",
            Some(pod) if pod.is_ready && self.pending.replacement.is_some() => "to stop",
            Some(pod) if pod.node_name.is_none() => "to be scheduled",
            Some(_) => "to start and catch up",
        };
        let context = match kind {
            Kind::UpdatePods if self.pending.outdated_pods > 0 => Some(self.rollout_progress()),
            Kind::ChangeStorageClass => self.class_progress(),
            _ => self.view.scale_in_hold(),
        };
        let parts =
            [Some(format!("waiting for pod {name} {awaited}")), self.pod_failure(name), context];
        joined(parts.into_iter().flatten()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
