//! Pure. The errors that stop a reconcile, and how they appear in the status.

pub(crate) mod api;

use crd::{ConditionType, KvClusterStatus, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Error;

use self::api::error_message;
use crate::condition::{ConditionState, summarize};

/// The remedy for a volume that cannot be expanded.
pub(crate) const EXPANSION_REMEDY: &str = "allow expansion in the storage class and the quota, \
    or set spec.storage.size, and maxSize if it is set, back to status.volumeSize";

/// For this long, a new cluster's failed requests count as part of its start. An API server that
/// checks owner references, as OpenShift's does, takes up to 30 seconds to notice a new CRD.
const START_GRACE_SECONDS: i64 = 40;

/// Why a reconcile could not complete. All but `Paused` and `InvalidSpec` are retried.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReconcileError {
    #[error("reconciliation is paused; set spec.paused to false to resume")]
    Paused,
    /// The spec is invalid.
    #[error("{0}")]
    InvalidSpec(String),
    /// An object of an earlier KvCluster of the same name still exists, or a new cluster is waiting
    /// for a Secret that its spec names.
    #[error("{0}")]
    Waiting(String),
    /// A volume cannot be expanded to the requested size.
    #[error("{0}; {EXPANSION_REMEDY}")]
    CannotGrow(String),
    /// A request to the API server, or another external dependency, failed.
    #[error("{0}")]
    Failed(String),
    /// The reconcile exceeded its deadline, in seconds.
    #[error("the reconcile did not finish within {0} s; see the operator's log")]
    TimedOut(u64),
}

impl ReconcileError {
    /// Maps an API error to [`Self::Failed`]. `action` is what failed, such as `read Secret a`.
    pub(crate) fn context(action: impl std::fmt::Display) -> impl FnOnce(Error) -> Self {
        move |error| Self::Failed(format!("cannot {action}: {}", error_message(&error)))
    }

    /// Returns the status with this error in its conditions. Other fields keep their values.
    pub(crate) fn apply_to_status(
        &self,
        status: &KvClusterStatus,
        before: &KvClusterStatus,
        generation: Option<i64>,
        now: &Time,
    ) -> KvClusterStatus {
        let is_new = before.condition(ConditionType::Progressing).is_none_or(|it| {
            it.reason == reason::BOOTSTRAPPING
                && now.0.as_second() - it.last_transition_time.0.as_second() < START_GRACE_SECONDS
        });
        let (reason, progressing, degraded) = match self {
            Self::Paused => (reason::PAUSED, Some(false), None),
            Self::InvalidSpec(_) => (reason::INVALID_SPEC, Some(false), Some(true)),
            Self::Waiting(_) => (reason::BOOTSTRAPPING, Some(true), None),
            Self::Failed(_) if is_new => (reason::BOOTSTRAPPING, Some(true), None),
            Self::CannotGrow(_) => (reason::VOLUMES_CANNOT_GROW, None, Some(true)),
            Self::Failed(_) | Self::TimedOut(_) => {
                (reason::RECONCILE_FAILED, Some(true), Some(true))
            }
        };
        let mut next = status.clone();
        next.observed_generation = generation;
        next.phase = Some(reason.to_owned());
        let found =
            [(ConditionType::Progressing, progressing), (ConditionType::Degraded, degraded)];
        for (of, is_true) in found {
            let Some(is_true) = is_true else { continue };
            let state = ConditionState { is_true, reason, message: self.to_string() };
            state.set(of, &mut next, before, now);
        }
        summarize(next, before, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::at;

    #[test]
    fn a_failed_request_degrades_a_new_cluster_only_if_it_keeps_failing() {
        let error = ReconcileError::Failed("cannot write Secret a".to_owned());
        let mut status = KvClusterStatus::default();
        let phases = [0, START_GRACE_SECONDS - 1, START_GRACE_SECONDS, 41].map(|second| {
            status = error.apply_to_status(&status, &status, None, &at(second));
            assert_eq!(status.condition(ConditionType::Ready).unwrap().message, error.to_string());
            (status.phase.clone().unwrap(), status.condition(ConditionType::Degraded).is_some())
        });
        let (starting, failed) =
            (("Bootstrapping".into(), false), ("ReconcileFailed".into(), true));
        assert_eq!(phases, [starting.clone(), starting, failed.clone(), failed]);
    }
}
