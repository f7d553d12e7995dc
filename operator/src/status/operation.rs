//! Pure. Derives the current operation, from which `Progressing` and the phase follow.

use crd::{ConditionType, Operation, OperationKind as Kind, condition_reasons as reason};
use rebalance::{ClusterState, Rebalance, ShardRole, UpgradeStage};

use super::routine::MAX_ROUTINE_SECONDS;
use super::{Reporter, progress, to_i32};
use crate::condition::{ConditionState, truncated};
use crate::factor::FactorDelay;

/// A ready cluster stays ready during a change of voters that is no longer than this.
const MAX_QUIET_SECONDS: i64 = 30;

/// The reason of `Progressing` during an operation.
const fn reason_of(kind: Kind) -> &'static str {
    match kind {
        Kind::Bootstrap => reason::BOOTSTRAPPING,
        Kind::Scale => reason::SCALING,
        Kind::Balance => reason::BALANCING,
        Kind::Colocate => reason::COLOCATING,
        Kind::UpdatePods | Kind::UpdateWorkloads => reason::ROLLING,
        Kind::Drain | Kind::RestartPod | Kind::MovePod | Kind::ReplaceVolume | Kind::Unknown => {
            reason::RESTARTING
        }
        Kind::ChangeStorageClass => reason::CHANGING_CLASS,
        Kind::GrowVolumes => reason::GROWING_VOLUMES,
        Kind::RaiseReplicationFactor
        | Kind::LowerReplicationFactor
        | Kind::CopyReplicas
        | Kind::ChangeMembership => reason::COPYING,
        Kind::Finalize => reason::FINALIZING,
    }
}

impl Reporter<'_> {
    /// The replacement of a pod, or else the most important work that remains.
    pub(super) fn current_operation(&self) -> Option<Operation> {
        let operation = self.pod_replacement().or_else(|| {
            let (kind, waiting_for) = self.remaining_work()?;
            let stored = self.before.operation.as_ref();
            // Neither the notice nor earlier scaling counts towards the deletion of replicas.
            let is_lowered =
                self.before.is_replicated() && self.view.cluster.replication_factor == 1;
            let stored = stored.filter(|it| it.kind == kind && it.pod.is_none() && !is_lowered);
            let start_time = stored.map_or(self.now, |it| &it.start_time).clone();
            Some(Operation { kind, pod: None, start_time, waiting_for })
        })?;
        Some(Operation { waiting_for: truncated(operation.waiting_for), ..operation })
    }

    /// Builds `Progressing`.
    pub(super) fn progressing(&self) -> ConditionState {
        if let Some(why) = self.blocking_problem().filter(|_| self.view.is_bootstrapped()) {
            return ConditionState::no(reason::BLOCKED, why);
        }
        match self.operation.as_ref().filter(|it| !self.is_quiet(it)) {
            // Argo CD overlooks any fault while the reason is `Rolling`.
            Some(it) if reason_of(it.kind) == reason::ROLLING && self.has_unexplained_outage() => {
                ConditionState::yes(reason::RESTARTING, &it.waiting_for)
            }
            Some(it) => ConditionState::yes(reason_of(it.kind), &it.waiting_for),
            None => ConditionState::no(reason::AS_SPECIFIED, "the cluster matches its spec"),
        }
    }

    /// Describes work on the replicas that cannot start, or has been unable to finish for too long.
    pub(super) fn overdue_work(&self) -> Option<String> {
        let (view, replication) = (self.view, &self.view.observed.replication);
        if matches!(view.observed.factor_delay, Some(FactorDelay::NoRoom(_))) {
            return view.scale_in_hold();
        }
        let operation = self.operation.as_ref()?;
        // A shard's own pod may first need a replica.
        let is_idle = replication.advancing_pods.is_empty();
        let is_stuck = match operation.kind {
            Kind::LowerReplicationFactor => is_idle && view.cluster.replication_factor == 1,
            Kind::Scale => is_idle && view.is_lowering_factor() && view.scale_in_hold().is_some(),
            Kind::ChangeMembership => true,
            Kind::RaiseReplicationFactor => replication.shortage().is_some(),
            _ => false,
        };
        (is_stuck && self.seconds_since(&operation.start_time) >= MAX_ROUTINE_SECONDS)
            .then(|| operation.waiting_for.clone())
    }

    /// Whether the operation is too slight to take `Ready` away. Leaders move without any request.
    fn is_quiet(&self, operation: &Operation) -> bool {
        operation.kind == Kind::ChangeMembership
            && self.before.condition(ConditionType::Ready).is_some_and(|it| it.status == "True")
            && self.before.observed_generation == self.view.cluster.generation
            && self.seconds_since(&operation.start_time) < MAX_QUIET_SECONDS
    }

    fn remaining_work(&self) -> Option<(Kind, String)> {
        if !self.view.is_bootstrapped() {
            return Some((Kind::Bootstrap, self.waiting_reason_or("bootstrapping the ring")));
        }
        self.ring_work()
            .or_else(|| self.template_work())
            .or_else(|| self.replica_work())
            .or_else(|| self.final_work())
    }

    fn ring_work(&self) -> Option<(Kind, String)> {
        let view = self.view;
        let colocating = self.colocated().filter(|it| it.reason == reason::COLOCATING);
        match (&view.ring.rebalance, colocating) {
            (None, Some(it)) => Some((Kind::Colocate, it.message)),
            (Some(it), _) if self.is_balancing(it) => {
                Some((Kind::Balance, format!("balancing {} shards: {}", it.to, progress(it))))
            }
            (Some(it @ Rebalance { from, to, .. }), _) => {
                Some((Kind::Scale, format!("scaling from {from} to {to} shards: {}", progress(it))))
            }
            (None, None) => self.is_scaling().then(|| {
                let scaling = format!("scaling to {} shards", view.cluster.spec.replicas);
                (
                    Kind::Scale,
                    view.scale_in_hold().unwrap_or_else(|| self.waiting_reason_or(&scaling)),
                )
            }),
        }
    }

    fn template_work(&self) -> Option<(Kind, String)> {
        if self.pending.outdated_pods > 0 {
            return Some((Kind::UpdatePods, self.rollout_progress()));
        }
        let set = self.view.observed.stateful_set.as_ref();
        if self.pending.is_workload_stale || set.is_none_or(|set| set.update_revision.is_none()) {
            let message = "waiting for Kubernetes to observe the new spec";
            return Some((Kind::UpdateWorkloads, message.to_owned()));
        }
        Some((Kind::ChangeStorageClass, self.class_progress()?))
    }

    fn replica_work(&self) -> Option<(Kind, String)> {
        let (factor, observed) = (self.view.cluster.replication_factor, self.view.observed);
        if observed.factor_delay == Some(FactorDelay::ScaleOut) {
            let message = "each shard gets three replicas once the new shards have their keys";
            return Some((Kind::RaiseReplicationFactor, message.to_owned()));
        }
        let progress = self.replication_progress()?;
        let groups = || observed.replication.groups.values();
        let lacks_groups = groups().len() < self.view.cluster.shards().len();
        let stored = self.before.operation.as_ref();
        let is_raising = lacks_groups
            || groups().any(|group| group.n_voters == 1)
            || stored.is_some_and(|it| it.kind == Kind::RaiseReplicationFactor);
        let are_all_in_place = groups().all(|group| {
            let hosts = &group.desired_hosts;
            group.status.hosts.len() == factor
                && hosts.len() == factor
                && hosts.iter().all(|host| group.is_in_sync_on(host))
        });
        Some(if self.is_being_created() {
            (Kind::Bootstrap, progress)
        } else if factor == 1 {
            (Kind::LowerReplicationFactor, format!("keeping one replica of each shard: {progress}"))
        } else if is_raising {
            let message = format!("creating three replicas of each shard: {progress}");
            (Kind::RaiseReplicationFactor, message)
        } else if are_all_in_place {
            (Kind::ChangeMembership, progress)
        } else {
            (Kind::CopyReplicas, progress)
        })
    }

    fn final_work(&self) -> Option<(Kind, String)> {
        let view = self.view;
        if self.is_restarting() {
            return Some((Kind::RestartPod, "a storage pod is starting".to_owned()));
        }
        if let Some((pod, _)) = view.relocation() {
            return Some((
                Kind::MovePod,
                format!("restarting pod {pod} to move it to another node"),
            ));
        }
        if !view.observed.are_routers_current {
            let message = format!("Deployment {} is rolling out", view.cluster.names().router());
            return Some((Kind::UpdateWorkloads, message));
        }
        if let Some(upgrade) = &view.observed.upgrade
            && upgrade.status.stage == UpgradeStage::Finalizing
        {
            return Some((Kind::Finalize, upgrade.status.message.clone()));
        }
        match self.pending.growing_volumes {
            0 => Some((Kind::LowerReplicationFactor, self.replica_removal()?.to_string())),
            n_volumes => Some((Kind::GrowVolumes, format!("expanding {n_volumes} volumes"))),
        }
    }

    pub(super) fn is_scaling(&self) -> bool {
        let view = self.view;
        let replicas = view.cluster.spec.replicas;
        let in_ring = view.document.map_or(0, |document| document.members.len());
        // The coordinator is also busy after a leader change, which moves no data.
        let is_changing_ring = view.ring.is_balance_pending
            || view.document.is_some_and(|document| {
                document.tag_migration.is_some() || document.dead.iter().any(|it| !it.settled)
            });
        view.ring.rebalance.is_some()
            || view.ring.state == ClusterState::Moving && is_changing_ring
            || to_i32(in_ring) != replicas
            || view.observed.stateful_set.as_ref().is_some_and(|set| set.replicas != replicas)
            || view.ring.shards.iter().any(|one| one.role != ShardRole::Member)
    }

    fn is_restarting(&self) -> bool {
        let pods = &self.view.observed.pods;
        to_i32(pods.len()) != self.view.cluster.spec.replicas
            || pods.values().any(|pod| pod.is_terminating || !pod.is_ready)
            // The reconcile that sees this deletes the pod, and the next one may be seconds away.
            || pods.keys().any(|pod_name| self.view.is_pvc_terminating(pod_name))
    }
}
