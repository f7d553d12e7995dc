//! Pure. Allows one volume replacement at a time across all clusters. When a node fails, their
//! timers expire together, and they would otherwise all count on the same free capacity.

use std::time::Duration;

use crate::observed::ObservedState;

/// How long a replacement may keep others waiting.
const MAX_TURN: Duration = Duration::from_secs(60);

/// The exclusive right to replace a volume. Times come from a monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    holder: Option<Holder>,
    /// When the last turn started or ended. Earlier capacity measurements are outdated.
    changed_at: Duration,
}

/// The PVC that is being replaced.
#[derive(Debug, PartialEq, Eq)]
struct Holder {
    cluster_uid: String,
    pod_name: String,
    pvc_uid: String,
}

impl Turn {
    /// Ends the turn if it has timed out, or if this cluster holds it and the scheduler has handled
    /// the new pod. Returns when the last turn started or ended; capacity measurements from before
    /// then are outdated.
    pub(crate) fn observe(
        &mut self,
        cluster_uid: &str,
        observed: &ObservedState,
        now: Duration,
    ) -> Duration {
        let is_over = |holder: &mut Holder| {
            let (pod, pvc) =
                (observed.pods.get(&holder.pod_name), observed.pvcs.get(&holder.pod_name));
            let is_replaced = holder.cluster_uid == cluster_uid
                && pvc.is_some_and(|pvc| pvc.uid != holder.pvc_uid)
                && pod.is_some_and(|pod| pod.node_name.is_some() || pod.failure.is_some());
            is_replaced || now >= self.changed_at + MAX_TURN
        };
        if self.holder.take_if(is_over).is_some() {
            self.changed_at = now;
        }
        self.changed_at
    }

    /// Tries to acquire the turn to delete this PVC. `valid_since` is what [`Self::observe`]
    /// returned before the capacity was measured.
    pub(crate) fn try_acquire(
        &mut self,
        [cluster_uid, pod_name, pvc_uid]: [&str; 3],
        valid_since: Duration,
        now: Duration,
    ) -> bool {
        let holder = Some(Holder {
            cluster_uid: cluster_uid.into(),
            pod_name: pod_name.into(),
            pvc_uid: pvc_uid.into(),
        });
        if self.holder.is_none() && self.changed_at == valid_since {
            (self.holder, self.changed_at) = (holder, now);
            return true;
        }
        self.holder == holder
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::replicated_cluster;

    #[test]
    fn a_cluster_waits_for_the_previous_replacement_and_measures_again() {
        let (mut turn, mut case, at) =
            (Turn::default(), replicated_cluster(3), Duration::from_secs);
        let (first, second) = (["a", "demo-1", ""], ["b", "demo-1", ""]);
        let valid_since = turn.observe("a", &case.observed, at(1));
        assert!(
            turn.try_acquire(first, valid_since, at(1))
                && turn.try_acquire(first, valid_since, at(2))
        );
        let valid_since = turn.observe("a", &case.observed, at(3));
        assert!(!turn.try_acquire(second, valid_since, at(3)));

        case.pvc("demo-1").uid = "new".to_owned();
        assert_eq!(turn.observe("b", &case.observed, at(4)), at(1));
        assert_eq!(turn.observe("a", &case.observed, at(5)), at(5));
        assert!(
            !turn.try_acquire(second, valid_since, at(6)) && turn.try_acquire(second, at(5), at(6))
        );
        assert_eq!(turn.observe("a", &case.observed, at(6) + MAX_TURN), at(6) + MAX_TURN);
    }
}
