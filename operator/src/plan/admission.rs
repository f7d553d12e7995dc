//! Pure. Admits the steps that take a serving pod down, one operation at a time.
//!
//! Each step has already been checked against the observed state. The stored operation can only
//! delay it, so losing that record is safe.

use crd::OperationKind;

use super::{PodReplacement, Step};
use crate::view::ClusterView;

impl<'a> Step<'a> {
    /// If this step replaces a serving pod or a healthy volume, returns the operation and its pod.
    pub(crate) fn operation(&self) -> Option<(OperationKind, &'a str)> {
        match self {
            Self::ReplacePod { pod_name, pod, why } if pod.is_ready => match why {
                PodReplacement::Outdated => Some((OperationKind::UpdatePods, pod_name)),
                PodReplacement::Colocated(_) => Some((OperationKind::MovePod, pod_name)),
                PodReplacement::PvcTerminating => Some((OperationKind::ReplaceVolume, pod_name)),
                PodReplacement::Broken | PodReplacement::PvcMissing | PodReplacement::Stranded => {
                    None
                }
            },
            Self::DiscardPvc { pod_name, cause, .. } if cause.is_healthy() => {
                Some((OperationKind::ReplaceVolume, pod_name))
            }
            _ => None,
        }
    }
}

impl ClusterView<'_> {
    /// Whether a step may be taken now. Repairs never wait.
    pub(super) fn admits(&self, step: &Step<'_>) -> bool {
        let Some((_, pod)) = step.operation() else { return true };
        let rollout = &self.observed.rollout;
        let may_lack_successor = rollout.restart_refusal.is_some()
            || rollout.are_routers_rolling()
            || self.unproven_image().is_some();
        self.observed.replaced_pod.as_ref().is_none_or(|replaced| replaced == pod)
            && !(may_lack_successor && step.restart().is_some())
    }
}
