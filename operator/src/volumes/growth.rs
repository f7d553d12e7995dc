//! Pure. Decides when the volumes grow by themselves.
//!
//! All volumes have one size, because any pod may have to take the replicas or the keys of another.
//! That size is the largest one that a PVC requests, so no state is needed to finish a step.

use std::time::Duration;

use shard_api::Usage;

use crate::observed::ObservedPvc;
use crate::quantity::bytes;
use crate::view::ClusterView;

/// The share of a volume at which it grows. The alert RingkvDiskAlmostFull fires at 0.85.
const MAX_USED_SHARE: f64 = 0.75;
/// How long space must be short. A measurement from before the last expansion is replaced sooner.
const MIN_SHORTAGE: Duration = Duration::from_secs(10);
/// A smaller file system, as a percentage of its volume, has not been expanded yet.
const MIN_FILE_SYSTEM_PERCENT: u128 = 80;
/// A larger file system is shared with other volumes, and would stay as full however they grew.
const MAX_FILE_SYSTEM_PERCENT: u128 = 110;
/// Most providers allocate whole gibibytes.
const SIZE_UNIT: u128 = 1 << 30;

/// Confirms a proposed size once it has been proposed without interruption for [`MIN_SHORTAGE`].
#[derive(Debug, Default)]
pub(crate) struct GrowthTimer(Option<(u128, Duration)>);

impl GrowthTimer {
    /// Returns `proposed` if it is confirmed. `now` is from a monotonic clock.
    pub(crate) fn observe(&mut self, proposed: Option<u128>, now: Duration) -> Option<u128> {
        self.0.take_if(|(size, _)| Some(*size) != proposed);
        let (size, since) = *self.0.get_or_insert((proposed?, now));
        (now >= since + MIN_SHORTAGE).then_some(size)
    }
}

/// What a pod reports about its volume.
struct Measurement<'a> {
    pod_name: &'a str,
    capacity: u128,
    usage: Usage,
}

impl Measurement<'_> {
    fn file_system_percent(&self) -> u128 {
        u128::from(self.usage.disk_bytes) * 100 / self.capacity.max(1)
    }
}

impl<'a> ClusterView<'a> {
    /// The size that every volume should have, in bytes.
    pub(crate) fn volume_bytes(&self) -> u128 {
        let requested = self.used_pvcs().filter_map(|(_, pvc)| bytes(&pvc.size)).max();
        let grown = requested.max(self.observed.growth).min(self.cluster.max_storage_bytes);
        self.cluster.storage_bytes.max(grown.unwrap_or(0))
    }

    /// The next size, if a volume is short of space and the previous step has finished. Steps are
    /// large, because providers limit how often a volume can be changed.
    pub(crate) fn next_volume_bytes(&self) -> Option<u128> {
        let max = self.cluster.max_storage_bytes?;
        let current = self.volume_bytes();
        // A leader reports the space on a quorum, so one volume that lags makes all look full.
        let mut running = self.used_pvcs().filter(|(pod, _)| !self.observed.is_unreachable(pod));
        if running.any(|(_, pvc)| bytes(&pvc.capacity) < Some(current)) {
            return None;
        }
        let short = self.measurements().filter(|it| {
            it.capacity >= current
                && (MIN_FILE_SYSTEM_PERCENT..=MAX_FILE_SYSTEM_PERCENT)
                    .contains(&it.file_system_percent())
                && it.usage.disk_used_share() >= MAX_USED_SHARE
        });
        let capacity = short.map(|it| it.capacity).max()?;
        let next = (capacity + capacity / 2).next_multiple_of(SIZE_UNIT).min(max);
        (next > capacity).then_some(next)
    }

    /// A pod whose volume is part of a larger file system.
    pub(crate) fn pod_on_shared_file_system(&self) -> Option<&'a str> {
        let shared = self.measurements().find(|it| {
            // The file system grows before the PVC reports its new capacity.
            it.file_system_percent() > MAX_FILE_SYSTEM_PERCENT && it.capacity >= self.volume_bytes()
        });
        shared.map(|it| it.pod_name)
    }

    /// The bound PVCs of the pods that stay or may still own data, by pod name.
    pub(crate) fn used_pvcs(
        &self,
    ) -> impl Iterator<Item = (&'a String, &'a ObservedPvc)> + use<'a> {
        let view = *self;
        self.observed.pvcs.iter().filter(move |(pod, pvc)| {
            pvc.is_bound && !pvc.is_terminating && (view.is_desired(pod) || view.is_listed(pod))
        })
    }

    fn measurements(&self) -> impl Iterator<Item = Measurement<'a>> + use<'a> {
        let observed = self.observed;
        // Shards of an older release report only the volumes of their leaders.
        let unmeasured = if self.ring.volumes.is_empty() { &self.ring.shards[..] } else { &[] };
        let of_leaders = unmeasured.iter().filter_map(move |shard| {
            let pod_name = match observed.replication.groups.get(&shard.name) {
                Some(group) => group.status.leader.as_ref()?,
                None => &shard.name,
            };
            Some((pod_name, shard.usage?))
        });
        let volumes = self.ring.volumes.iter().map(|volume| (&volume.host, volume.usage));
        volumes.chain(of_leaders).filter_map(move |(pod_name, usage)| {
            let capacity = bytes(&observed.pvcs.get(pod_name)?.capacity)?;
            Some(Measurement { pod_name, capacity, usage })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::quantity::from_bytes;
    use crate::tests::{Case, replicated_cluster};

    const GIB: u64 = 1 << 30;

    /// Three volumes of 10Gi that may grow to 30Gi. That of `demo-1` is 80% full.
    fn short_of_space() -> Case {
        let mut case = replicated_cluster(3);
        case.cluster.storage_bytes = 10 << 30;
        case.cluster.max_storage_bytes = Some(30 << 30);
        case.observed.stateful_set.as_mut().unwrap().pvc_size = Some("10Gi".to_owned());
        resize(&mut case, "10Gi");
        measure(&mut case, 10, 2);
        case
    }

    fn resize(case: &mut Case, size: &str) {
        for pvc in case.observed.pvcs.values_mut() {
            pvc.size = size.to_owned();
            pvc.capacity = size.to_owned();
        }
    }

    fn measure(case: &mut Case, total_gib: u64, free_gib: u64) {
        case.shard_status("demo-1").usage = Some(Usage {
            disk_bytes: total_gib * GIB,
            disk_free_bytes: free_gib * GIB,
            ..Usage::default()
        });
    }

    fn next(case: &Case) -> Option<String> {
        case.view(|view| view.next_volume_bytes()).map(from_bytes)
    }

    fn condition(case: &Case) -> &'static str {
        case.report(|it| it.auto_growth()).unwrap().reason
    }

    #[test]
    fn volumes_grow_by_half_up_to_the_maximum() {
        let mut case = short_of_space();
        for (size, expected) in [(10, Some("15Gi")), (15, Some("23Gi")), (23, Some("30Gi"))] {
            resize(&mut case, &format!("{size}Gi"));
            measure(&mut case, size, size / 2);
            assert_eq!(next(&case), None);
            measure(&mut case, size, 2);
            assert_eq!(next(&case).as_deref(), expected);
            assert_eq!(condition(&case), "BelowMaximum");
        }
        resize(&mut case, "30Gi");
        measure(&mut case, 30, 0);
        assert_eq!((next(&case), condition(&case)), (None, "MaximumReached"));
        case.cluster.max_storage_bytes = None;
        assert_eq!(case.view(|view| view.volume_bytes()), 10 << 30);
    }

    #[test]
    fn a_step_is_finished_from_the_pvcs_alone_and_before_the_next_one() {
        let mut case = short_of_space();
        case.observed.growth = Some(15 << 30);
        assert_eq!(case.steps().len(), 3);
        case.observed.growth = None;
        case.pvc("demo-1").size = "15Gi".to_owned();
        assert_eq!(case.steps(), ["expand PVC data-demo-0", "expand PVC data-demo-2"]);

        resize(&mut case, "15Gi");
        assert_eq!(next(&case), None, "the file system has not grown yet");
        measure(&mut case, 15, 2);
        case.pvc("demo-2").capacity = "10Gi".to_owned();
        assert_eq!(next(&case), None, "another volume has not grown yet");
        case.observed.replication.reachable.remove("demo-2");
        assert_eq!(next(&case).as_deref(), Some("23Gi"), "a dead node holds nothing up");
    }

    #[test]
    fn lowering_the_maximum_takes_back_a_failed_step() {
        let mut case = short_of_space();
        case.pvc("demo-1").size = "15Gi".to_owned();
        case.cluster.max_storage_bytes = Some(10 << 30);
        assert_eq!(case.steps(), [""; 0]);
    }

    #[test]
    fn volumes_that_cannot_gain_space_are_reported() {
        let mut case = short_of_space();
        measure(&mut case, 500, 1);
        assert_eq!((next(&case), condition(&case)), (None, "SharedFileSystem"));
        case.pvc("demo-0").class = Some("fixed".to_owned());
        case.observed.storage_classes = Some(Arc::new([("fixed".to_owned(), false)].into()));
        assert_eq!(condition(&case), "NotExpandable");
    }

    #[test]
    fn the_template_follows_the_volumes_only_if_the_spec_would_not_expand_a_new_one() {
        let mut case = short_of_space();
        assert_eq!(case.steps(), [""; 0]);
        resize(&mut case, "15Gi");
        case.cluster.spec.replicas = 4;
        assert_eq!(case.steps(), ["recreate the StatefulSet"]);
        assert_eq!(case.view(|view| view.plan().n_pods), 3, "a new pod needs the new template");
        case.cluster.max_storage_bytes = None;
        case.cluster.storage_bytes = 15 << 30;
        assert_eq!(case.steps(), [""; 0]);
    }

    #[test]
    fn a_brief_shortage_is_ignored() {
        let mut timer = GrowthTimer::default();
        let mut at = |second, proposed| timer.observe(proposed, Duration::from_secs(second));
        assert_eq!([at(0, Some(2)), at(9, None), at(10, Some(2)), at(19, Some(2))], [None; 4]);
        assert_eq!([at(20, Some(2)), at(21, Some(3))], [Some(2), None]);
    }
}
