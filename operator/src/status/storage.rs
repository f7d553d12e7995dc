//! Pure. The parts of the status that describe the size and the class of the volumes.

use crd::condition_reasons as reason;

use super::Reporter;
use crate::condition::ConditionState;
use crate::quantity::{bytes, from_bytes};

impl Reporter<'_> {
    /// Builds the condition `AutoGrowth`, if the spec has a maximum size.
    pub(crate) fn auto_growth(&self) -> Option<ConditionState> {
        let max = self.view.cluster.max_storage_bytes?;
        let limit = from_bytes(max);
        let smallest =
            self.view.observed.smallest_volume(&self.view.cluster.shards()).and_then(bytes);
        let shared = self.view.pod_on_shared_file_system();
        let fixed = self.view.used_pvcs().find(|(_, pvc)| self.view.has_fixed_size(pvc));
        Some(if smallest >= Some(max) {
            let message = format!(
                "the volumes have reached spec.storage.maxSize, {limit}; raise it or add shards \
                 before they are full"
            );
            ConditionState::no(reason::MAXIMUM_REACHED, message)
        } else if let Some((_, pvc)) = fixed {
            let message = format!(
                "the storage class of PVC {} does not allow expansion; allow it, or change \
                 spec.storage.class",
                pvc.name
            );
            ConditionState::no(reason::NOT_EXPANDABLE, message)
        } else if let Some(pod_name) = shared {
            let message = format!(
                "the volume of {pod_name} is part of a larger file system, so expanding it would \
                 add no space; watch that file system instead"
            );
            ConditionState::no(reason::SHARED_FILE_SYSTEM, message)
        } else {
            ConditionState::yes(reason::BELOW_MAXIMUM, format!("the volumes can grow to {limit}"))
        })
    }

    /// Describes the volumes if one is larger than the spec could have made it.
    pub(crate) fn describe_larger_volumes(&self) -> Option<String> {
        let largest = self.view.observed.largest_volume(&self.view.cluster.shards());
        let limit = self.view.cluster.max_storage_bytes.unwrap_or(self.view.cluster.storage_bytes);
        (largest > limit).then(|| {
            format!(
                "spec.storage asks for {}, but the volumes have up to {} and cannot shrink; they \
                 stay as they are",
                from_bytes(limit),
                from_bytes(largest)
            )
        })
    }

    /// Describes a move that is in progress.
    pub(super) fn class_progress(&self) -> Option<String> {
        let class = self.view.pending_class()?;
        let n_left = self.view.pvcs_outside(class).count();
        let n_pods = self.view.cluster.spec.replicas;
        Some(format!("{n_left} of {n_pods} volumes still have to move to StorageClass {class}"))
    }
}
