//! Pure. The parts of the status that concern balancing and autoscalers.

use std::collections::BTreeMap;
use std::time::Duration;

use crd::names::Component;
use crd::{BALANCE, BalanceStatus, KvClusterStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rebalance::{ClusterState, Rebalance};
use shard_api::SyncState;

use super::to_i32;
use crate::view::View;

/// The number of characters of the annotation that identify a request.
const MAX_REQUEST: usize = 256;
/// Limit on the slots that the status lists.
const MAX_SLOTS: usize = 16;
/// A requirement that no pod meets, because the spec reserves this prefix of labels.
const NO_POD: &str = "ringkv.dev/autoscaling=paused";

/// The balance that the annotations ask for, unless the status shows that it has finished.
pub(crate) fn balance_request(
    annotations: &BTreeMap<String, String>,
    stored: &KvClusterStatus,
) -> Option<String> {
    let request: String = annotations.get(BALANCE)?.chars().take(MAX_REQUEST).collect();
    let completed = stored.balance.as_ref().and_then(|it| it.completed_request.as_ref());
    (!request.is_empty() && completed != Some(&request)).then_some(request)
}

impl View<'_> {
    /// The value of `status.balance`. A new coordinator knows no earlier request.
    pub(super) fn balance_status(&self, before: &KvClusterStatus) -> Option<BalanceStatus> {
        let current = &self.ring.balance;
        let earlier = || before.balance.as_ref()?.completed_request.clone();
        let slots = current.oversized_slots.iter().take(MAX_SLOTS);
        let status = BalanceStatus {
            completed_request: current.completed_request.clone().or_else(earlier),
            oversized_slots: slots.map(ToString::to_string).collect(),
            advised: current.is_advised,
        };
        (status != BalanceStatus::default()).then_some(status)
    }

    /// Whether a rebalance moves data between the shards that the spec asks for.
    pub(super) fn is_balancing(&self, rebalance: &Rebalance) -> bool {
        rebalance.from == rebalance.to && to_i32(rebalance.to) == self.cluster.spec.replicas
    }

    /// The selector for autoscalers, and the end of their pause if it is known. An autoscaler that
    /// finds no pod has no metrics, and keeps the current size.
    pub(super) fn autoscaler_selector(
        &self,
        before: &KvClusterStatus,
        now: &Time,
    ) -> (String, Option<Time>) {
        let pods = self.cluster.names().selector_text(Component::Storage);
        let Some(seconds) = self.cluster.spec.rebalance.autoscaler_pause_seconds else {
            return (pods, None);
        };
        let paused = format!("{pods},{NO_POD}");
        if self.is_moving_data() {
            return (paused, None);
        }
        let pause = Duration::from_secs(seconds.unsigned_abs().into());
        let from_now = || Time(now.0.checked_add(pause).unwrap_or(now.0));
        let end = before.autoscaler_resume_time.clone().unwrap_or_else(from_now);
        match before.selector.as_ref() == Some(&paused) && *now < end {
            true => (paused, Some(end)),
            false => (pods, None),
        }
    }

    /// Whether data moves, or is about to. A change that is blocked does not count, so that the
    /// autoscaler can take it back.
    fn is_moving_data(&self) -> bool {
        let groups = self.observed.replication.groups.values();
        let mut replicas = groups.flat_map(|group| group.status.hosts.values());
        let is_blocked = self.ring.state == ClusterState::Blocked;
        replicas.any(|state| matches!(state, SyncState::CatchingUp { .. }))
            || self.ring.rebalance.is_some() && !is_blocked
            || self.is_bootstrapped() && self.is_scaling() && self.blocking_problem().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Pending;
    use crate::tests::{Case, at, stable_cluster};

    fn status(case: &Case, before: &KvClusterStatus, now: i64) -> KvClusterStatus {
        case.view(|view| view.status(Pending::default(), before, &at(now)))
    }

    fn is_paused(status: &KvClusterStatus) -> bool {
        status.selector.as_ref().unwrap().ends_with(NO_POD)
    }

    #[test]
    fn a_completed_request_outlives_its_coordinator() {
        let annotations = [(BALANCE.to_owned(), "é".repeat(999))].into();
        let mut case = stable_cluster(2);
        let before = status(&case, &KvClusterStatus::default(), 1);
        assert_eq!(before.balance, None);
        case.ring.balance.completed_request = balance_request(&annotations, &before);
        let completed = status(&case, &before, 2);
        assert!(completed.balance.is_some());

        let restarted = status(&stable_cluster(2), &completed, 3);
        assert_eq!(balance_request(&annotations, &restarted), None);
        let next = [(BALANCE.to_owned(), "again".to_owned())].into();
        assert_eq!(balance_request(&next, &restarted).as_deref(), Some("again"));
    }

    #[test]
    fn the_autoscaler_pauses_while_data_moves_and_for_a_while_afterwards() {
        let mut case = stable_cluster(2);
        case.ring.rebalance = Some(Rebalance { from: 2, to: 2, ..Rebalance::default() });
        let unasked = status(&case, &KvClusterStatus::default(), 1);
        assert_eq!(unasked.phase.as_deref(), Some("Balancing"));
        assert!(!is_paused(&unasked));

        case.cluster.spec.rebalance.autoscaler_pause_seconds = Some(60);
        let mut last = status(&case, &unasked, 1);
        assert!(is_paused(&last));
        case.ring.rebalance = None;
        for (now, expected) in [(100, true), (159, true), (160, false), (161, false)] {
            last = status(&case, &last, now);
            assert_eq!(is_paused(&last), expected, "{now}");
            assert_eq!(last.autoscaler_resume_time, expected.then(|| at(160)));
        }
    }

    #[test]
    fn the_autoscaler_can_take_back_a_change_that_is_blocked() {
        let mut case = stable_cluster(2);
        case.cluster.spec.rebalance.autoscaler_pause_seconds = Some(0);
        case.cluster.spec.replicas = 1;
        let scaling = status(&case, &KvClusterStatus::default(), 1);
        assert!(is_paused(&scaling));
        case.ring.state = ClusterState::Blocked;
        case.ring.reasons = vec!["demo-0 lacks space".to_owned()];
        assert!(!is_paused(&status(&case, &scaling, 2)));
    }
}
