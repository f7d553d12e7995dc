//! Pure. Decides the size and the storage class that a cluster's volumes should have (ADR 52).

mod class;
mod growth;

pub(crate) use self::growth::GrowthTimer;
use crate::quantity::bytes;
use crate::view::View;

impl View<'_> {
    /// Whether the StatefulSet must be recreated, because its immutable PVC template would give a
    /// new pod a volume of an earlier class, or of the wrong size.
    pub(crate) fn is_pvc_template_outdated(&self) -> bool {
        let Some(set) = &self.observed.stateful_set else { return false };
        // A new StatefulSet gets the class in the spec.
        if self.class_refusal().is_some() {
            return false;
        }
        // Afterwards, nothing but the status tells that the class has changed.
        if self.pending_class().is_some_and(|class| set.pvc_class.as_ref() != Some(class)) {
            return self.observed.is_changing_class;
        }
        let Some(size) = set.pvc_size.as_deref().and_then(bytes) else { return false };
        let shards = self.cluster.shards();
        let largest = self.observed.largest_volume(&shards);
        if self.pending_class().is_none() {
            return self.cluster.max_storage_bytes.is_some() && size < largest;
        }
        // Every volume is about to get the template's size, and may be unable to change it later.
        let desired = self.cluster.storage_bytes.max(largest);
        // The volume that is being replaced may have been the largest.
        let is_bound = |pod: &String| self.observed.pvcs.get(pod).is_some_and(|pvc| pvc.is_bound);
        size < desired || size > desired && shards.iter().all(is_bound)
    }
}
