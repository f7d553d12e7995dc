//! Pure. Tells a lasting error from a brief one, and a slow copy from a stuck one. Only the status
//! depends on it.

use std::collections::BTreeMap;
use std::time::Duration;

use shard_api::SyncState;

use crate::observed::ObservedReplication;

/// A replica may report an error for this long while it restarts, as it does when leadership moves.
const MAX_BRIEF_ERROR: Duration = Duration::from_secs(30);
/// A copy that gains no percent for this long is stuck.
const MAX_STANDSTILL: Duration = Duration::from_secs(600);

/// The recent history of a cluster's replicas, in monotonic time.
#[derive(Debug, Default)]
pub(super) struct Trends {
    /// Since when replicas have been reporting errors, by pod.
    errors: BTreeMap<String, Duration>,
    /// The highest percentage of each copy and when it was reached, by pod and shard. It is kept
    /// until the whole pod is in sync, which bridges the gaps between its copies.
    copies: BTreeMap<(String, String), (u8, Duration)>,
}

impl Trends {
    /// Records the state of the groups, and fills in the failing and the advancing pods.
    pub(super) fn observe(&mut self, replication: &mut ObservedReplication, now: Duration) {
        let erring = replication.groups.values().flat_map(|group| group.health_issues.keys());
        let since = |pod: &String| (pod.clone(), self.errors.get(pod).copied().unwrap_or(now));
        self.errors = erring.map(since).collect();
        self.copies
            .retain(|(pod, _), _| replication.groups_on(pod).any(|it| !it.is_in_sync_on(pod)));
        for (shard, group) in &replication.groups {
            for (pod, state) in &group.status.hosts {
                let SyncState::CatchingUp { percent } = *state else { continue };
                let best =
                    self.copies.entry((pod.clone(), shard.clone())).or_insert((percent, now));
                if percent > best.0 {
                    *best = (percent, now);
                }
            }
        }
        let failing = self.errors.iter().filter(|(_, since)| now >= **since + MAX_BRIEF_ERROR);
        replication.failing_pods = failing.map(|(pod, _)| pod.clone()).collect();
        let advancing = self.copies.iter().filter(|((pod, _), (_, time))| {
            now < *time + MAX_STANDSTILL && !replication.failing_pods.contains(pod)
        });
        replication.advancing_pods = advancing.map(|((pod, _), _)| pod.clone()).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{pod_name, replicated_cluster};

    #[test]
    fn a_copy_advances_only_while_it_gets_further_than_before_without_lasting_errors() {
        let mut trends = Trends::default();
        let copying = |percent| SyncState::CatchingUp { percent };
        for (second, state, has_error, is_advancing, is_failing) in [
            (0, SyncState::Empty, false, false, false),
            (1, copying(5), false, true, false),
            (600, copying(6), false, true, false),
            (700, SyncState::Lagging, false, true, false),
            (1_200, copying(6), false, false, false),
            (1_201, copying(7), true, true, false),
            (1_230, copying(8), true, true, false),
            (1_231, copying(9), true, false, true),
            (1_232, SyncState::InSync, false, false, false),
            (1_233, copying(1), true, true, false),
        ] {
            let mut case = replicated_cluster(3);
            case.set_replicas_on("demo-1", state);
            let replication = &mut case.observed.replication;
            let issues = &mut replication.groups.get_mut("demo-0").unwrap().health_issues;
            issues.extend(has_error.then(|| (pod_name(1), "disk full".to_owned())));
            trends.observe(replication, Duration::from_secs(second));
            let found = [&replication.advancing_pods, &replication.failing_pods];
            let found = found.map(|pods| pods.contains("demo-1"));
            assert_eq!(found, [is_advancing, is_failing], "{second}");
        }
    }
}
