//! Pure. The parts of the status that concern balancing and autoscalers.

use std::collections::BTreeMap;
use std::time::Duration;

use crd::names::Component;
use crd::{BALANCE, BalanceStatus, ConditionType, KvClusterStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rebalance::{ClusterState, Rebalance};
use shard_api::SyncState;

use super::{Reporter, to_i32};

/// The number of characters of the annotation that identify a request.
const MAX_REQUEST: usize = 256;
/// Limit on the slots that the status lists.
const MAX_SLOTS: usize = 16;
/// A requirement that no pod meets, because the spec reserves this prefix of labels.
const NO_POD: &str = "ringkv.dev/autoscaling=paused";
/// Requirements that every pod meets. The chart's admission policy refuses an autoscaler's change
/// while the selector has them, since it sees no other part of the status.
const NO_SCALE_UP: &str = "ringkv.dev/autoscaling!=up";
const NO_SCALE_DOWN: &str = "ringkv.dev/autoscaling!=down";
const DEFAULT_UP_WINDOW_SECONDS: i32 = 60;
const DEFAULT_DOWN_WINDOW_SECONDS: i32 = 300;

/// The balance that the annotations ask for, unless the status shows that it has finished.
pub(crate) fn balance_request(
    annotations: &BTreeMap<String, String>,
    stored: &KvClusterStatus,
) -> Option<String> {
    let request: String = annotations.get(BALANCE)?.chars().take(MAX_REQUEST).collect();
    let completed = stored.balance.as_ref().and_then(|it| it.completed_request.as_ref());
    (!request.is_empty() && completed != Some(&request)).then_some(request)
}

impl Reporter<'_> {
    /// The value of `status.balance`. A new coordinator knows no earlier request.
    pub(super) fn balance_status(&self) -> Option<BalanceStatus> {
        let current = &self.view.ring.balance;
        let earlier = || self.before.balance.as_ref()?.completed_request.clone();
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
        rebalance.from == rebalance.to && to_i32(rebalance.to) == self.view.cluster.spec.replicas
    }

    /// The selector for autoscalers, and the end of their pause if it is known. An autoscaler that
    /// finds no pod has no metrics, and keeps the current size.
    pub(super) fn autoscaler_selector(&self) -> (String, Option<Time>) {
        let Self { before, now, .. } = *self;
        let pods = self.view.cluster.names().selector_text(Component::Storage);
        let paused = format!("{pods},{NO_POD}");
        let was_asleep = before.selector.as_deref() == Some("");
        if was_asleep && before.condition(ConditionType::Hibernated).is_some() {
            return (String::new(), None);
        }
        let pause = self.view.cluster.spec.rebalance.autoscaler_pause_seconds;
        if pause.is_some() && self.is_moving_data() {
            return (paused, None);
        }
        let was_paused = was_asleep || before.selector.as_ref() == Some(&paused);
        let latest_end = after(now, pause.unwrap_or(0));
        let end = match &before.autoscaler_resume_time {
            Some(end) => end.clone().min(latest_end),
            None if was_paused => latest_end,
            None => return (pods, None),
        };
        if *now < end {
            return (paused, Some(end));
        }
        match self.autoscaler_holds(&end, now).as_slice() {
            [] => (pods, None),
            holds => (format!("{pods},{}", holds.join(",")), Some(end)),
        }
    }

    /// The directions in which an autoscaler must not scale yet. A pause empties its stabilization
    /// windows, so it would act on one sample. It fills them even while its changes are refused.
    fn autoscaler_holds(&self, resumed: &Time, now: &Time) -> Vec<&'static str> {
        // It must be able to take back a change that is blocked.
        if self.is_scaling() && self.blocking_problem().is_some() {
            return Vec::new();
        }
        let spec = &self.view.cluster.spec.rebalance;
        let up = spec.autoscaler_up_window_seconds.unwrap_or(DEFAULT_UP_WINDOW_SECONDS);
        let down = spec.autoscaler_down_window_seconds.unwrap_or(DEFAULT_DOWN_WINDOW_SECONDS);
        [(NO_SCALE_UP, up), (NO_SCALE_DOWN, down)]
            .into_iter()
            .filter_map(|(hold, seconds)| (*now < after(resumed, seconds)).then_some(hold))
            .collect()
    }

    /// Whether data moves, or is about to. A change that is blocked does not count, so that the
    /// autoscaler can take it back.
    fn is_moving_data(&self) -> bool {
        let groups = self.view.observed.replication.groups.values();
        let mut replicas = groups.flat_map(|group| group.status.hosts.values());
        let is_blocked = self.view.ring.state == ClusterState::Blocked;
        replicas.any(|state| matches!(state, SyncState::CatchingUp { .. }))
            || self.view.ring.rebalance.is_some() && !is_blocked
            || self.view.is_bootstrapped() && self.is_scaling() && self.blocking_problem().is_none()
    }
}

fn after(time: &Time, seconds: i32) -> Time {
    let delay = Duration::from_secs(seconds.unsigned_abs().into());
    Time(time.0.checked_add(delay).unwrap_or(time.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Pending;
    use crate::tests::{Case, at, stable_cluster};

    fn status(case: &Case, before: &KvClusterStatus, now: i64) -> KvClusterStatus {
        case.view(|view| view.status(Pending::default(), before, &at(now)))
    }

    /// The requirements that follow the cluster and the component.
    fn restrictions(status: &KvClusterStatus) -> Vec<&str> {
        status.selector.as_ref().unwrap().split(',').skip(2).collect()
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
        for (now, expected) in [
            (100, &[NO_POD][..]),
            (159, &[NO_POD]),
            (160, &[NO_SCALE_UP, NO_SCALE_DOWN]),
            (220, &[NO_SCALE_DOWN]),
            (459, &[NO_SCALE_DOWN]),
            (460, &[]),
            (461, &[]),
        ] {
            last = status(&case, &last, now);
            assert_eq!(restrictions(&last), expected, "{now}");
            assert_eq!(last.autoscaler_resume_time, (now < 460).then(|| at(160)));
        }
    }

    #[test]
    fn the_autoscaler_has_no_selector_until_the_cluster_has_woken_up() {
        let case = stable_cluster(2);
        let awake = status(&case, &KvClusterStatus::default(), 0);
        let asleep = case.view(|view| crate::hibernation::stopped_status(view, 0, &awake, &at(1)));
        assert_eq!(asleep.selector.as_deref(), Some(""));
        let waking = status(&case, &asleep, 2);
        assert_eq!(waking.selector, asleep.selector);
        assert_eq!(restrictions(&status(&case, &waking, 3)), [NO_SCALE_UP, NO_SCALE_DOWN]);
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
        assert_eq!(restrictions(&status(&case, &scaling, 2)), [""; 0]);
    }
}
