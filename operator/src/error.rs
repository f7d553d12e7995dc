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
        let (reason, progressing, degraded) = match self {
            Self::Paused => (reason::PAUSED, Some(false), None),
            Self::InvalidSpec(_) => (reason::INVALID_SPEC, Some(false), Some(true)),
            Self::Waiting(_) => (reason::BOOTSTRAPPING, Some(true), None),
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
