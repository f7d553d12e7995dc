//! Pure. Decides when the archiver runs, and derives the status of the continuous backup from what
//! the shards report. A new restore point triggers no reconcile, so the operator polls.

use std::time::Duration;

use crd::{ArchiveStatus, Backup, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::condition::ConditionState;
use crate::observed::ObservedJobs;
use crate::validate::ValidCluster;
use crate::view::ClusterView;

/// The age of the newest point at which the archive is behind, in seconds.
const MAX_AGE: i64 = 180;
/// A point up to this age, in seconds, shows that the archiver works. The status then advances in
/// steps of at least this length, because every pod watches it.
const FRESH_AGE: i64 = 45;
const POLL_INTERVAL: Duration = Duration::from_secs(60);
const FIRST_POINT_INTERVAL: Duration = Duration::from_secs(10);

impl ClusterView<'_> {
    /// The UID of the archiver's Deployment, if it has to be deleted. In a copy of a namespace, it
    /// has the address of the original cluster.
    pub(crate) fn unwanted_archiver<'a>(&self, jobs: &'a ObservedJobs) -> Option<&'a str> {
        let archiver = jobs.archiver.as_ref()?;
        (!self.wants_archiver() || archiver.routers != jobs.routers).then_some(&*archiver.uid)
    }

    /// Whether to create or update the archiver. Without a router, a new pod would only back off.
    pub(crate) fn may_apply_archiver(&self, jobs: &ObservedJobs) -> bool {
        self.wants_archiver()
            && self.may_back_up()
            && self.observed.routers_available > 0
            && self.unwanted_archiver(jobs).is_none()
    }

    /// The cluster from which the archiver and the CronJob are built. They keep an image that works
    /// until a pod is ready with a new one.
    pub(crate) fn with_proven_image(&self) -> ValidCluster {
        let mut cluster = self.cluster.clone();
        let proven = &self.observed.rollout.proven_images;
        let applied = self.observed.stateful_set.as_ref().and_then(|set| set.image.as_ref());
        if let Some(image) = &mut cluster.spec.image
            && (applied != Some(&*image) || self.unproven_image().is_some())
            && !proven.contains(image)
            && let Some(working) = proven.first()
        {
            image.clone_from(working);
        }
        cluster
    }

    fn wants_archiver(&self) -> bool {
        // A hibernated cluster takes writes for as long as it waits for a Job.
        let is_stopped = self.cluster.is_hibernated()
            && self.observed.stateful_set.as_ref().is_none_or(|set| set.replicas == 0);
        self.cluster.spec.backup.as_ref().is_some_and(Backup::is_continuous)
            && !self.is_restoring()
            && !is_stopped
    }
}

/// What is known about a continuous backup that should be running.
#[derive(Clone, Debug, Default)]
pub(crate) struct Archive {
    /// Whether any shard has responded. Just after the operator's start, none has.
    pub(crate) is_observed: bool,
    /// The time of the newest restore point, in Unix seconds.
    pub(crate) newest: Option<i64>,
    /// The storage tags of the archiver's pods.
    pub(crate) storage_tags: Vec<Option<String>>,
    /// What is wrong with the archiver's pod.
    pub(crate) trouble: Option<String>,
}

impl Archive {
    pub(crate) fn of(ring: &rebalance::Status, jobs: &ObservedJobs) -> Self {
        Self {
            is_observed: ring.shards.iter().any(|shard| shard.usage.is_some()),
            newest: ring.restorable_ms().map(|ms| (ms / 1_000).cast_signed()),
            storage_tags: jobs.archiver.iter().flat_map(|it| it.storage_tags.clone()).collect(),
            trouble: jobs.archiver.as_ref().and_then(|it| it.trouble.clone()),
        }
    }

    /// Adds the newest point to the previous record. `storage_tag` is the current one.
    pub(super) fn record(
        &self,
        previous: Option<ArchiveStatus>,
        storage_tag: Option<&str>,
        now: &Time,
    ) -> ArchiveStatus {
        let first =
            ArchiveStatus { enabled_time: now.clone(), start_time: None, restorable_time: None };
        let mut record = previous.unwrap_or(first);
        if self.storage_tags.iter().any(|tag| tag.as_deref() != storage_tag) {
            (record.start_time, record.restorable_time) = (None, None);
        } else if !self.storage_tags.is_empty() {
            record.start_time.get_or_insert_with(|| now.clone());
        }
        let recorded = record.restorable_time.as_ref().map(|time| time.0.as_second());
        let next = self.own_point(&record).filter(|newest| {
            !self.is_fresh(&record, now)
                || recorded.is_none_or(|it| (newest - it).abs() >= FRESH_AGE)
        });
        let next = next.and_then(|second| Timestamp::from_second(second).ok()).map(Time);
        ArchiveStatus { restorable_time: next.or(record.restorable_time), ..record }
    }

    /// The state of `BackedUp`, unless the archive is current.
    pub(super) fn fault(
        &self,
        record: &ArchiveStatus,
        was_behind: bool,
        now: &Time,
    ) -> Option<ConditionState> {
        let is_late = self.trouble.is_some() || due_at(record) <= now.0.as_second();
        let is_behind =
            if self.is_observed { is_late && !self.is_fresh(record, now) } else { was_behind };
        if !is_behind {
            let message = "waiting for the archiver's first restore point";
            return record
                .restorable_time
                .is_none()
                .then(|| ConditionState::no(reason::NO_BACKUP_YET, message));
        }
        let cause = self.trouble.as_deref().unwrap_or("see the log of the archiver's Deployment");
        let message = match &record.restorable_time {
            Some(time) => format!("the newest restore point is from {}; {cause}", time.0),
            None => format!("there is no restore point yet; {cause}"),
        };
        Some(ConditionState::no(reason::ARCHIVE_BEHIND, message))
    }

    /// The newest point, unless it may be that of an earlier archiver. Shards do not know where a
    /// point is stored, and keep reporting it for hours.
    fn own_point(&self, record: &ArchiveStatus) -> Option<i64> {
        let start = record.start_time.as_ref()?.0.as_second();
        self.newest.filter(|newest| *newest > start)
    }

    fn is_fresh(&self, record: &ArchiveStatus, now: &Time) -> bool {
        self.own_point(record).is_some_and(|newest| now.0.as_second() - newest <= FRESH_AGE)
    }
}

/// The Unix time, in seconds, at which the archive is behind unless it gets another point.
pub(crate) fn due_at(record: &ArchiveStatus) -> i64 {
    let enabled = record.enabled_time.0;
    record.restorable_time.as_ref().map_or(enabled, |it| it.0.max(enabled)).as_second() + MAX_AGE
}

/// The time until the operator should look for a newer point.
pub(crate) fn poll_in(record: &ArchiveStatus, now: &Time) -> Duration {
    let is_starting = record.restorable_time.is_none() && now.0.as_second() < due_at(record);
    if is_starting { FIRST_POINT_INTERVAL } else { POLL_INTERVAL }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::observed::ObservedArchiver;
    use crate::tests::{Case, stable_cluster};

    /// Whether an existing archiver is applied, and whether it is deleted, after this change.
    fn decide(change: impl FnOnce(&mut Case, &mut ObservedJobs)) -> (bool, bool) {
        let mut case = stable_cluster(1);
        let spec = json!({ "location": "/", "schedule": "@daily", "continuous": true });
        case.cluster.spec.backup = serde_json::from_value(spec).unwrap();
        case.observed.routers_available = 1;
        let routers = Some([10, 96, 0, 7].into());
        let (uid, storage_tags) = ("1".to_owned(), Vec::new());
        let archiver = Some(ObservedArchiver { uid, routers, storage_tags, trouble: None });
        let mut jobs = ObservedJobs { routers, archiver, ..ObservedJobs::default() };
        change(&mut case, &mut jobs);
        case.view(|view| (view.may_apply_archiver(&jobs), view.unwanted_archiver(&jobs).is_some()))
    }

    #[test]
    fn backups_get_a_new_image_once_a_pod_is_ready_with_it() {
        let mut case = stable_cluster(1);
        let image = |case: &Case| case.view(|view| view.with_proven_image().spec.image.unwrap());
        case.cluster.spec.image = Some("new".to_owned());
        case.observed.rollout.proven_images.insert("first".to_owned());
        assert_eq!(image(&case), "first");
        case.observed.stateful_set.as_mut().unwrap().image = Some("new".to_owned());
        assert_eq!(image(&case), "new", "a webhook may have renamed the image of current pods");
        case.pod("demo-0").revision = "old".to_owned();
        assert_eq!(image(&case), "first");
        case.observed.rollout.proven_images.insert("new".to_owned());
        assert_eq!(image(&case), "new");
    }

    #[test]
    fn the_archiver_runs_for_as_long_as_clients_can_write() {
        let [applied, kept, deleted] = [(true, false), (false, false), (false, true)];
        let suspended = decide(|case, _| case.cluster.spec.backup.as_mut().unwrap().suspend = true);
        assert_eq!(suspended, applied);
        assert_eq!(decide(|case, _| case.document = None), kept);
        assert_eq!(decide(|case, _| case.observed.routers_available = 0), kept);
        assert_eq!(decide(|case, _| case.cluster.spec.backup = None), deleted);
        assert_eq!(decide(|_, jobs| jobs.routers = Some([10, 96, 0, 8].into())), deleted);
        for (n_pods, expected) in [(1, applied), (0, deleted)] {
            let hibernated = decide(|case, _| {
                case.cluster.spec.hibernated = Some(true);
                case.observed.stateful_set.as_mut().unwrap().replicas = n_pods;
            });
            assert_eq!(hibernated, expected);
        }
    }
}
