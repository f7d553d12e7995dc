//! Pure. Tells the outages that a cluster's creation or a rolling update causes from real faults.
//! Tools such as Argo CD fail a sync on the latter.

use crd::{ConditionType, KvClusterStatus, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::condition::ConditionState;
use crate::view::View;

/// An outage that has lasted this many seconds is not routine.
const MAX_ROUTINE_SECONDS: i64 = 600;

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

    /// Whether a rolling update explains why the cluster is degraded, if it is.
    pub(super) fn is_routine_outage(&self, before: &KvClusterStatus, now: &Time) -> bool {
        let has_lasted = |of, value| {
            before.condition(of).is_some_and(|it| it.status == value && is_overdue(it, now))
        };
        // `Ready` is false throughout an update, and `Degraded` is true while pods share a node.
        let is_overdue = has_lasted(ConditionType::Degraded, "True")
            && has_lasted(ConditionType::Ready, "False");
        let n_down = self.observed.pods.values().filter(|pod| !pod.is_ready).count();
        n_down <= 1 && !is_overdue && !self.has_failure()
    }

    /// Whether the last pod of a rolling update is still starting or catching up.
    pub(super) fn is_rollout_ending(&self, before: &KvClusterStatus, now: &Time) -> bool {
        before.condition(ConditionType::Progressing).is_some_and(|it| it.reason == reason::ROLLING)
            && (self.is_restarting() || self.missing_replicas(before).is_some())
            && self.is_routine_outage(before, now)
    }

    fn has_failure(&self) -> bool {
        let observed = self.observed;
        !observed.rollout.router_failures.is_empty()
            || observed.pods.values().any(|pod| pod.failure.is_some())
            || observed.pods.keys().any(|pod| observed.unreachable_node(pod).is_some())
            || self.blocking_problem().is_some()
    }
}

#[cfg(test)]
mod tests {
    use shard_api::SyncState;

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
        case.set_replicas_on("demo-0", SyncState::Lagging);
        assert_eq!(advance(&case, &mut status, 1), "Rolling CopiesMissing");
        let mut crashing = case.clone();
        crashing.pod("demo-0").failure = Some("it keeps exiting".to_owned());
        assert_eq!(advance(&crashing, &mut status.clone(), 2), "Copying CopiesMissing");
        assert_eq!(advance(&case, &mut status, 600), "Rolling CopiesMissing");
        assert_eq!(advance(&case, &mut status.clone(), 601), "Copying CopiesMissing");
        assert_eq!(advance(&replicated_cluster(3), &mut status, 601), "AsSpecified AsSpecified");
    }
}
