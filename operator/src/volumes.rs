//! Pure. Decides the size and the storage class that a cluster's volumes should have (ADR 22).

mod class;
mod growth;

pub(crate) use self::growth::GrowthTimer;
use crate::pvc_metadata::PvcMetadata;
use crate::quantity::bytes;
use crate::view::ClusterView;

impl ClusterView<'_> {
    /// Whether the StatefulSet must be recreated, because its immutable PVC template would give a
    /// new pod a volume of an earlier class, or with the wrong size or metadata.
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
        if set.pvc_metadata != PvcMetadata::desired(&self.cluster.spec.storage) {
            return true;
        }
        let Some(size) = set.pvc_size.as_deref().and_then(bytes) else { return false };
        let shards = self.cluster.shards();
        let largest = self.observed.largest_volume(&shards);
        let desired = self.cluster.storage_bytes.max(largest);
        // A volume that is being replaced may have been the largest.
        let are_all_bound =
            shards.iter().all(|pod| self.observed.pvcs.get(pod).is_some_and(|pvc| pvc.is_bound));
        if self.pending_class().is_none() {
            // Otherwise a new volume is expanded to the size in the spec, which fits the data.
            let may_outgrow_spec =
                self.cluster.max_storage_bytes.is_some() || self.is_size_lowered();
            // A mistyped size may be the reason why a new cluster has got no volume.
            let is_unused =
                self.document.is_none() && self.observed.pods_with_volume().count() == 0;
            return (may_outgrow_spec && size < largest)
                || ((is_unused || are_all_bound) && size > desired);
        }
        // Every volume is about to get the template's size, and may be unable to change it later.
        size < desired || size > desired && are_all_bound
    }

    /// Whether every PVC requests more than `spec.storage.size`.
    fn is_size_lowered(&self) -> bool {
        let requests = self.used_pvcs().filter_map(|(_, pvc)| bytes(&pvc.size));
        requests.min() > Some(self.cluster.storage_bytes)
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::stable_cluster;

    #[test]
    fn a_mistyped_size_is_corrected_as_far_as_kubernetes_allows() {
        let mut case = stable_cluster(1);
        case.pvc("demo-0").size = "100Ti".to_owned();
        case.pvc("demo-0").capacity = "1Gi".to_owned();
        assert_eq!(case.steps(), [""; 0], "a request cannot return to the capacity");
        case.cluster.storage_bytes = 200 << 30;
        assert_eq!(case.steps(), ["expand PVC data-demo-0"]);
        case.pvc("demo-0").size = "200Gi".to_owned();
        assert_eq!(case.steps(), [""; 0]);
        case.observed.stateful_set.as_mut().unwrap().pvc_size = Some("100Ti".to_owned());
        assert_eq!(case.steps(), ["recreate the StatefulSet"]);
    }

    #[test]
    fn a_lower_size_is_reported_and_new_volumes_match_the_existing_ones() {
        let mut case = stable_cluster(2);
        case.observed.stateful_set.as_mut().unwrap().pvc_size = Some("1Gi".to_owned());
        assert_eq!(case.report(|it| it.describe_larger_volumes()), None);
        for (pod, steps) in [("demo-0", &[][..]), ("demo-1", &["recreate the StatefulSet"])] {
            case.pvc(pod).size = "2Gi".to_owned();
            case.pvc(pod).capacity = "2Gi".to_owned();
            assert_eq!(case.steps(), steps);
            let message = case.report(|it| it.describe_larger_volumes()).unwrap();
            assert!(message.contains("asks for 1Gi, but the volumes have up to 2Gi"), "{message}");
        }
        case.observed.stateful_set.as_mut().unwrap().pvc_size = Some("2Gi".to_owned());
        assert_eq!(case.steps(), [""; 0]);

        case.observed.pvcs.clear();
        case.document = None;
        assert_eq!(case.steps(), ["recreate the StatefulSet"], "no volume has that size");
    }
}
