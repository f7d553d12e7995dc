//! Pure. Completes the status that the router has derived from the shards with the hosts' reports,
//! and with what only the operator knows.

use std::collections::BTreeSet;

use crd::{ConditionType, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use rebalance::{ClusterState, ShardRole, ShardStatus, Status};

use super::resource::Resource;

impl Resource<'_> {
    /// Returns the cluster status. `surveyed` is `None` until there is a ring document.
    pub(super) fn status(&self, surveyed: Option<Status>) -> Status {
        let mut status = surveyed.unwrap_or_else(|| self.status_without_ring());
        self.add_replicas(&mut status);
        status.version = self.version();
        status.balance.is_advised =
            self.reported.balance.as_ref().is_some_and(|balance| balance.advised);
        if status.state == ClusterState::Converged && self.is_blocked(&status) {
            status.state = ClusterState::Blocked;
        }
        if self.is_changing(&status) {
            status.mark_unfinished();
        }
        status.reasons.extend(self.reasons());
        let mut seen = BTreeSet::new();
        status.reasons.retain(|reason| seen.insert(reason.clone()));
        status
    }

    fn status_without_ring(&self) -> Status {
        let shards = self.reported.servers.iter().map(|shard| ShardStatus {
            name: shard.name.clone(),
            incarnation: shard.incarnation.clone(),
            error: shard.error.clone(),
            ..ShardStatus::default()
        });
        let is_bootstrapping =
            self.reported.conditions.iter().any(|it| it.reason == reason::BOOTSTRAPPING);
        let state =
            if is_bootstrapping { ClusterState::Bootstrapping } else { ClusterState::Starting };
        Status { state, shards: shards.collect(), ..Status::default() }
    }

    /// Adds the state of each shard's replicas, and the best explanation for a shard that is down.
    fn add_replicas(&self, status: &mut Status) {
        let (groups, factor) = (self.groups(), self.desired.replication_factor);
        for shard in &mut status.shards {
            shard.replication = match groups.get(&shard.name) {
                Some(group) => Some(group.reported_status(factor)),
                None => groups.status_without_group(&shard.name, factor),
            };
            if shard.ready {
                continue;
            }
            if groups.get(&shard.name).is_some_and(|group| group.leader().is_none()) {
                shard.error = Some("it has no leader".to_owned());
            }
            // The operator knows why a pod is not running.
            let reported =
                self.reported.servers.iter().find(|it| it.name == shard.name && !it.ready);
            shard.error = reported.and_then(|it| it.error.clone()).or(shard.error.take());
        }
    }

    /// Whether the operator cannot, or may not, apply some part of the spec.
    fn is_blocked(&self, status: &Status) -> bool {
        self.reported.conditions.iter().any(|condition| match &*condition.reason {
            reason::PAUSED => self.is_changing(status),
            reason::BLOCKED
            | reason::INVALID_SPEC
            | reason::RECONCILE_FAILED
            | reason::RESTORE_BLOCKED
            | reason::RESTORE_FAILED
            | reason::VOLUMES_CANNOT_GROW => true,
            _ => false,
        })
    }

    /// Whether some work remains, or the survey predates the current spec or ring.
    fn is_changing(&self, status: &Status) -> bool {
        self.is_unreconciled()
            || self.condition(ConditionType::Progressing, true).is_some()
            || status.epoch != self.observed.ring_epoch()
            || status.desired_members != self.desired.shards
            || status.shards.iter().any(|shard| shard.role != ShardRole::Member)
    }

    /// The messages of the conditions that report a deviation from the spec.
    fn reasons(&self) -> Vec<String> {
        let cluster = self.cluster;
        match (&self.observed.object, &self.observed.document) {
            (None, Some(_)) => return vec![format!("KvCluster {cluster} was deleted")],
            (None, None) => {
                return vec![format!("this router has not seen KvCluster {cluster} yet")];
            }
            (Some(_), _) => {}
        }
        let is_deviation = |condition: &&Condition| {
            let is_true = condition.status == "True";
            match &*condition.type_ {
                "Available" => !is_true,
                "Degraded" => is_true,
                "Progressing" => is_true || condition.reason != reason::AS_SPECIFIED,
                _ => false,
            }
        };
        let text = |condition: &Condition| match &*condition.message {
            "" => condition.reason.clone(),
            message => message.to_owned(),
        };
        let unreconciled = "the operator has not seen the latest spec yet";
        let messages = self.reported.conditions.iter().filter(is_deviation).map(text);
        messages.chain(self.is_unreconciled().then(|| unreconciled.to_owned())).collect()
    }
}

#[cfg(test)]
pub(super) mod tests;
