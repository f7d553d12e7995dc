//! Pure. Decides which volume is replaced next after the storage class has changed. The rule in
//! [`crate::replicas::healing`] decides when.

use crate::observed::{ObservedPvc, ReplacementCause};
use crate::view::ClusterView;

impl<'a> ClusterView<'a> {
    /// The class that the volumes are moving to. A move starts only if the spec differs from the
    /// PVC template, because adopted PVCs may have any class although nobody has changed it.
    pub(crate) fn pending_class(&self) -> Option<&'a String> {
        let class = self.cluster.spec.storage.class.as_ref()?;
        let set = self.observed.stateful_set.as_ref();
        let is_requested = set.is_some_and(|set| set.pvc_class.as_ref() != Some(class));
        let is_unfinished =
            self.observed.is_changing_class && self.pvcs_outside(class).next().is_some();
        (is_requested || is_unfinished).then_some(class)
    }

    /// Why the volumes cannot move to the pending class.
    pub(crate) fn class_refusal(&self) -> Option<String> {
        let class = self.pending_class()?;
        let why = match &self.observed.storage_classes {
            _ if self.cluster.replication_factor == 1 => {
                &format!("that takes replication; {}", self.cluster.replication_advice())
            }
            None => "the operator cannot read StorageClasses; check its log and rbac.readNodes",
            Some(all) if !all.contains_key(class) => {
                "it does not exist; correct spec.storage.class, or create the class"
            }
            Some(_) => return None,
        };
        Some(format!("no volume moves to StorageClass {class:?}, because {why}"))
    }

    /// The pod whose volume is next. There is none until the previous pod runs on its new volume.
    pub(crate) fn class_change(&self) -> Option<(&'a str, ReplacementCause)> {
        let class = self.class_of_replacements()?;
        let is_healthy = self.cluster.shards().iter().all(|it| !self.observed.is_unreachable(it))
            && self.observed.pvcs.values().all(|pvc| !pvc.is_terminating);
        let (pod_name, _) = self.pvcs_outside(class).next().filter(|_| is_healthy)?;
        Some((pod_name, ReplacementCause::ClassChanged(class.clone())))
    }

    /// Whether an unbound PVC waits for an empty volume of a class that has been given up.
    pub(crate) fn awaits_earlier_class(&self, pvc: &ObservedPvc) -> bool {
        !pvc.may_hold_data()
            && self.class_of_replacements().is_some_and(|class| pvc.class.as_ref() != Some(class))
    }

    /// Whether a PVC's class is known to refuse expansion.
    pub(crate) fn has_fixed_size(&self, pvc: &ObservedPvc) -> bool {
        let classes = self.observed.storage_classes.as_ref();
        classes.zip(pvc.class.as_ref()).is_some_and(|(all, class)| all.get(class) == Some(&false))
    }

    /// Whether a PVC can reach a new size only through its pending replacement.
    pub(crate) fn grows_by_replacement(&self, pvc: &ObservedPvc) -> bool {
        self.has_fixed_size(pvc)
            && self.pending_class().is_some_and(|class| pvc.class.as_ref() != Some(class))
    }

    /// The pending class, once the StatefulSet would give a replaced volume that class.
    fn class_of_replacements(&self) -> Option<&'a String> {
        let set = self.observed.stateful_set.as_ref().filter(|set| !set.is_terminating)?;
        let is_ready = self.class_refusal().is_none() && !self.is_pvc_template_outdated();
        self.pending_class().filter(|class| is_ready && set.pvc_class.as_ref() == Some(*class))
    }

    /// The PVCs of desired pods that have another class, by pod name.
    pub(crate) fn pvcs_outside(
        &self,
        class: &'a String,
    ) -> impl Iterator<Item = (&'a str, &'a ObservedPvc)> + use<'a> {
        let cluster = self.cluster;
        let pvcs = self.observed.pvcs.iter().map(|(pod_name, pvc)| (pod_name.as_str(), pvc));
        pvcs.filter(move |(pod, pvc)| cluster.is_desired(pod) && pvc.class.as_ref() != Some(class))
    }
}
