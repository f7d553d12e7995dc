//! Pure. The parts of the status that describe stuck expansions, and PVC deletions.

use crd::ConditionType::Degraded;
use crd::{KvClusterStatus, VolumeReplacement};
use rebalance::ShardRole;

use super::{Reporter, joined};
use crate::error::EXPANSION_REMEDY;
use crate::observed::VolumeDecision;
use crate::quantity::bytes;

/// An expansion that takes longer counts as stuck.
const MAX_EXPANSION_MINUTES: i64 = 5;

/// Withdraws the announced deletions once their timers have stopped. The caller must summarize
/// the status afterwards, to update the conditions that are derived from `Degraded`.
pub(crate) fn without_announcements(mut status: KvClusterStatus) -> KvClusterStatus {
    let canceled = std::mem::take(&mut status.volume_replacements).into_iter().map(|it| {
        format!(
            "PVC {} ({}) is kept while the cluster is not being reconciled",
            it.claim, it.reason
        )
    });
    let replicas = status.replica_removal.take();
    let canceled = canceled.chain(
        replicas
            .map(|_| "the replicas are kept while the cluster is not being reconciled".to_owned()),
    );
    // The replacement of a pod goes on by itself, and must still be recognized afterwards.
    status.operation.take_if(|operation| operation.pod.is_none());
    let degraded = status.conditions.iter_mut().find(|it| it.type_ == Degraded.as_str());
    if let Some((degraded, message)) = degraded.zip(joined(canceled)) {
        degraded.message = message;
    }
    status
}

impl Reporter<'_> {
    /// The value of `status.volumeReplacements`.
    pub(super) fn volume_replacements(&self) -> Vec<VolumeReplacement> {
        let announced = self.decisions().filter_map(|(pvc, decision)| match decision {
            VolumeDecision::Keep(..) => None,
            VolumeDecision::Schedule(cause, time) | VolumeDecision::Delete(cause, time) => {
                let (pvc, reason) = (pvc.to_owned(), cause.reason().to_owned());
                Some(VolumeReplacement { claim: pvc, reason, time: time.clone() })
            }
        });
        announced.collect()
    }

    /// Describes which PVCs will be deleted or kept, and why.
    pub(super) fn volume_decisions(&self) -> Option<String> {
        joined(self.decisions().map(|(pvc, decision)| decision.describe(pvc)))
    }

    /// Describes the pods that are down because their volumes are unreachable.
    pub(super) fn unreachable_volumes(&self) -> Option<String> {
        let pods = self.view.observed.replication.volume_decisions.keys();
        let down = pods.filter(|pod| self.view.observed.is_unreachable(pod));
        joined(down.map(|pod| format!("the replicas of pod {pod} have moved to other pods")))
    }

    /// Describes a volume that its driver cannot expand to the desired size, or takes too long to.
    pub(super) fn stuck_volume(&self) -> Option<String> {
        let desired = self.view.volume_bytes();
        self.view.observed.pvcs.iter().find_map(|(pod, pvc)| {
            let size = &pvc.capacity;
            bytes(size).filter(|capacity| *capacity < desired)?;
            if let Some(error) = &pvc.resize_error {
                return Some(format!(
                    "cannot expand the {size} volume of {pod}: {error}; {EXPANSION_REMEDY}"
                ));
            }
            // The file system of a volume without a pod grows once it is mounted.
            let (condition, since) =
                pvc.pending_resize.as_ref().filter(|_| self.view.is_desired(pod))?;
            (self.now.0.as_second() - since >= 60 * MAX_EXPANSION_MINUTES).then(|| {
                format!(
                    "the {size} volume of {pod} has not grown for {MAX_EXPANSION_MINUTES} minutes \
                     ({condition}); see kubectl describe pvc {}, and restart the pod if its driver \
                     cannot expand a mounted volume",
                    pvc.name
                )
            })
        })
    }

    /// Describes a PVC whose deletion is stuck or would lose data, with the remedy.
    pub(super) fn terminating_pvc_problem(&self) -> Option<String> {
        let mut ending = self.view.observed.pvcs.iter().filter(|(_, pvc)| pvc.is_terminating);
        ending.find_map(|(pod_name, pvc)| {
            let (name, pod) = (&pvc.name, self.view.observed.pods.get(pod_name));
            if pod.is_none_or(|pod| pod.node_name.is_none()) {
                let finalizers = pvc.finalizers.join(", ");
                return (self.view.is_desired(pod_name) && !finalizers.is_empty()).then(|| {
                    format!(
                        "pod {pod_name} is waiting for the deletion of PVC {name}, which is \
                         blocked by the finalizers {finalizers}. Check their controllers"
                    )
                });
            }
            let is_member =
                self.view.shard(pod_name).is_some_and(|it| it.role == ShardRole::Member);
            // Its leaders are moving away, so their groups briefly seem to lack a quorum.
            let is_stopping =
                self.replaced_pod() == Some(pod_name) && pod.is_some_and(|pod| pod.is_terminating);
            let remedy = match self.view.cluster.replication_factor {
                1 => &format!(
                    "To save the data, {}, or scale down to remove this shard",
                    self.view.cluster.replication_advice()
                ),
                _ => "The operator will replace the pod once the other replicas are in sync",
            };
            (is_member && !is_stopping && !self.view.has_quorum_without(pod_name)).then(|| {
                format!(
                    "PVC {name} is being deleted, and its data will be lost as soon as pod \
                     {pod_name} terminates. Do not restart the pod. {remedy}"
                )
            })
        })
    }

    fn decisions(&self) -> impl Iterator<Item = (&str, &VolumeDecision)> {
        let decisions = self.view.observed.replication.volume_decisions.iter();
        decisions
            .filter_map(|(pod_name, it)| Some((&*self.view.observed.pvcs.get(pod_name)?.name, it)))
    }
}
