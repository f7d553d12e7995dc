//! Pure. Tells the outages that a cluster's creation or a rolling update causes from real faults.
//! Tools such as Argo CD fail a sync on the latter.

use crd::{ConditionType, KvClusterStatus, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use shard_api::SyncState;

use crate::condition::ConditionState;
use crate::view::View;

/// An outage that has lasted this many seconds is not routine.
const MAX_ROUTINE_SECONDS: i64 = 600;
/// For this many seconds after a pod was replaced, replicas on other pods may be restarting too,
/// because leadership has moved.
const MAX_SETTLING_SECONDS: i64 = 120;

fn is_overdue(condition: &Condition, now: &Time) -> bool {
    now.0.as_second() - condition.last_transition_time.0.as_second() >= MAX_ROUTINE_SECONDS
}

/// Whether the status may change with time alone, once routine work is overdue.
pub(crate) fn has_routine_deadline(status: &KvClusterStatus) -> bool {
    let progressing = status.condition(ConditionType::Progressing);
    progressing.is_some_and(|it| [reason::BOOTSTRAPPING, reason::ROLLING].contains(&&*it.reason))
}

impl View<'_> {
    /// Whether the cluster is not `available` only because its first pods are still starting.
    pub(super) fn is_first_start(
        &self,
        available: &ConditionState,
        before: &KvClusterStatus,
        now: &Time,
    ) -> bool {
        let previous = before.condition(ConditionType::Available);
        previous.is_some_and(|it| it.reason == reason::BOOTSTRAPPING && !is_overdue(it, now))
            && [reason::SERVERS_UNAVAILABLE, reason::ROUTERS_UNAVAILABLE]
                .contains(&available.reason)
            && !self.has_failure()
    }

    /// Whether the cluster has never been ready, so that its replicas may still be starting.
    pub(super) fn is_being_created(&self, before: &KvClusterStatus, now: &Time) -> bool {
        before.condition(ConditionType::Progressing).is_some_and(|it| {
            [reason::BOOTSTRAPPING, reason::RESTORING].contains(&&*it.reason)
                && !is_overdue(it, now)
        }) && !self.has_failure()
    }

    /// Whether the replacement of a pod explains the replicas that are missing, if any are.
    pub(super) fn is_routine_outage(&self, now: &Time) -> bool {
        let observed = self.observed;
        let newest = observed.pods.iter().max_by_key(|(_, pod)| pod.changed_at);
        let replaced = newest.filter(|_| !self.is_pod_missing());
        // A replica that is shutting down reports a health issue, so that alone is no failure.
        let is_healthy = observed.replication.is_in_sync()
            && observed.replication.groups.values().all(|group| group.health_issues.is_empty());
        let is_explained = replaced.is_none_or(|(name, pod)| {
            let mut groups = observed.replication.groups_on(name);
            let is_back = pod.is_ready && groups.all(|group| group.is_in_sync_on(name));
            let limit = if is_back { MAX_SETTLING_SECONDS } else { MAX_ROUTINE_SECONDS };
            is_back && is_healthy || now.0.as_second() - pod.changed_at < limit
        });
        let mut down = observed.pods.iter().filter(|(_, pod)| !pod.is_ready);
        is_explained
            && down.all(|(name, _)| replaced.is_some_and(|(replaced, _)| replaced == name))
            && !self.has_failure()
    }

    /// Whether the last pod of a rolling update is still starting or catching up.
    pub(super) fn is_rollout_ending(&self, before: &KvClusterStatus, now: &Time) -> bool {
        before.condition(ConditionType::Progressing).is_some_and(|it| it.reason == reason::ROLLING)
            && (self.is_restarting() || self.missing_replicas(before).is_some())
            && self.is_routine_outage(now)
    }

    fn has_failure(&self) -> bool {
        let observed = self.observed;
        !observed.rollout.router_failures.is_empty()
            || observed.pods.values().any(|pod| pod.failure.is_some())
            || observed.pods.keys().any(|pod| observed.unreachable_node(pod).is_some())
            || (observed.replication.groups.values())
                .any(|group| group.status.hosts.values().any(|it| *it == SyncState::Diverged))
            || self.blocking_problem().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::NodeHealth;
    use crate::status::Pending;
    use crate::tests::{Case, at, replicated_cluster};

    /// Updates `status`, and returns the reasons of `Progressing` and `Degraded`.
    fn advance(case: &Case, status: &mut KvClusterStatus, second: i64) -> String {
        *status = case.view(|view| {
            let pending =
                Pending { outdated_pods: view.plan().outdated_pods, ..Pending::default() };
            view.status(pending, status, &at(second))
        });
        let reason = |of| &status.condition(of).unwrap().reason;
        format!("{} {}", reason(ConditionType::Progressing), reason(ConditionType::Degraded))
    }

    #[test]
    fn a_new_cluster_is_bootstrapping_until_it_is_available_or_overdue() {
        let mut case = replicated_cluster(3);
        let mut status = KvClusterStatus::default();
        let document = case.document.take();
        assert_eq!(advance(&case, &mut status, 0), "Bootstrapping AsSpecified");
        case.document = document;
        case.observed.routers_available = 0;
        assert_eq!(advance(&case, &mut status, 599), "Bootstrapping AsSpecified");
        assert_eq!(advance(&case, &mut status.clone(), 600), "AsSpecified RoutersUnavailable");

        case.observed.routers_available = 1;
        assert_eq!(advance(&case, &mut status, 599), "AsSpecified AsSpecified");
        case.observed.routers_available = 0;
        assert_eq!(advance(&case, &mut status, 599), "AsSpecified RoutersUnavailable");
    }

    #[test]
    fn the_replicas_of_a_new_cluster_may_start_late() {
        let mut case = replicated_cluster(3);
        let mut status = KvClusterStatus::default();
        let document = case.document.take();
        advance(&case, &mut status, 0);
        case.set_replicas_on("demo-2", SyncState::Unreachable);
        assert_eq!(advance(&case, &mut status, 1), "Bootstrapping AsSpecified");
        case.document = document;
        assert_eq!(advance(&case, &mut status, 599), "Bootstrapping AsSpecified");
        assert_eq!(advance(&case, &mut status.clone(), 600), "Copying CopiesMissing");
        advance(&replicated_cluster(3), &mut status, 599);
        assert_eq!(advance(&case, &mut status, 599), "Copying CopiesMissing");
    }

    #[test]
    fn a_fault_before_the_first_restart_of_an_update_is_not_routine() {
        let mut case = replicated_cluster(3);
        let mut status = KvClusterStatus::default();
        case.pod("demo-0").revision = "old".to_owned();
        assert_eq!(advance(&case, &mut status, 9_000), "Rolling AsSpecified");
        case.set_replicas_on("demo-1", SyncState::Unreachable);
        assert_eq!(advance(&case, &mut status, 9_001), "Restarting CopiesMissing");
    }

    #[test]
    fn a_health_issue_during_an_update_is_routine_unless_it_lasts() {
        let mut case = replicated_cluster(3);
        let mut status = KvClusterStatus::default();
        case.pod("demo-0").revision = "old".to_owned();
        assert_eq!(advance(&case, &mut status, 0), "Rolling AsSpecified");

        let mut case = replicated_cluster(3);
        case.pod("demo-0").changed_at = 1;
        for group in case.observed.replication.groups.values_mut() {
            group.health_issues.insert("demo-1".to_owned(), "it is stopping".to_owned());
        }
        assert_eq!(advance(&case, &mut status, 120), "Rolling AsSpecified");
        assert_eq!(advance(&case, &mut status, 121), "AsSpecified CopiesMissing");
    }

    #[test]
    fn telling_the_shards_a_new_leaders_address_is_not_scaling() {
        let mut case = replicated_cluster(3);
        let mut status = KvClusterStatus::default();
        case.ring.state = rebalance::ClusterState::Moving;
        assert_eq!(advance(&case, &mut status, 0), "AsSpecified AsSpecified");
        case.ring.is_balance_pending = true;
        assert_eq!(advance(&case, &mut status, 0), "Scaling AsSpecified");
    }

    #[test]
    fn an_update_is_rolling_until_its_last_pod_is_in_sync_unless_something_fails() {
        let mut case = replicated_cluster(3);
        let mut status = KvClusterStatus::default();
        case.pod("demo-0").revision = "old".to_owned();
        assert_eq!(advance(&case, &mut status, 0), "Rolling AsSpecified");
        let mut failed = case.clone();
        failed.node("m1").health = NodeHealth::Unreachable;
        failed.set_replicas_on("demo-1", SyncState::Unreachable);
        assert_eq!(advance(&failed, &mut status.clone(), 1), "Restarting CopiesMissing");

        let mut case = replicated_cluster(3);
        case.pod("demo-0").changed_at = 1;
        case.set_replicas_on("demo-0", SyncState::Lagging);
        assert_eq!(advance(&case, &mut status, 1), "Rolling AsSpecified");
        assert_eq!((status.phase.as_deref(), status.in_sync_copies), (Some("Rolling"), Some(2)));
        let mut crashing = case.clone();
        crashing.pod("demo-0").failure = Some("it keeps exiting".to_owned());
        assert_eq!(advance(&crashing, &mut status.clone(), 2), "Copying CopiesMissing");
        let mut second_fault = case.clone();
        second_fault.pod("demo-1").is_ready = false;
        assert_eq!(advance(&second_fault, &mut status.clone(), 2), "Copying CopiesMissing");
        let mut elsewhere = replicated_cluster(3);
        elsewhere.pod("demo-0").changed_at = 1;
        elsewhere.set_replicas_on("demo-1", SyncState::Unreachable);
        assert_eq!(advance(&elsewhere, &mut status.clone(), 120), "Rolling AsSpecified");
        assert_eq!(advance(&elsewhere, &mut status.clone(), 121), "Copying CopiesMissing");
        assert_eq!(advance(&case, &mut status, 600), "Rolling AsSpecified");
        assert_eq!(advance(&case, &mut status.clone(), 601), "Copying CopiesMissing");
        assert_eq!(advance(&replicated_cluster(3), &mut status, 601), "AsSpecified AsSpecified");
    }
}
