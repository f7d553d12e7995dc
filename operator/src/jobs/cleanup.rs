//! Pure. Decides when to delete a Job that will not finish, or a CronJob that must not run.
//!
//! Kubernetes neither replaces nor gives up on a Job's pod until its kubelet confirms that it has
//! ended, and meanwhile the CronJob skips every run. Deleting a Job deletes no data.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::observed::{JobPod, JobState, ObservedJob, ObservedJobs};
use crate::view::ClusterView;

/// Kubernetes dates this taint when it sets it on a node that has stopped reporting.
const UNREACHABLE_TAINT: &str = "node.kubernetes.io/unreachable";
/// How long to wait for a stranded backup, in seconds. It does no harm if it is still running.
const BACKUP_GRACE: i64 = 15;
/// How long to wait for a stranded restore, in seconds. One that is merely cut off retries its last
/// batch for two minutes, which could bring back keys that clients have deleted by then.
const RESTORE_GRACE: i64 = 150;

impl ClusterView<'_> {
    /// The UID of the CronJob, if it has to be deleted. Even a suspended one could be run by hand.
    pub(crate) fn unwanted_cron_job<'a>(&self, jobs: &'a ObservedJobs) -> Option<&'a str> {
        let cron_job = jobs.cron_job.as_ref()?;
        // It is only updated while backups may run, and its address may be another cluster's.
        let is_misdirected = cron_job.routers != jobs.routers && !self.may_back_up();
        let is_unwanted = self.cluster.spec.backup.is_none() || self.is_restoring();
        (is_unwanted || is_misdirected).then_some(&*cron_job.uid)
    }

    /// Why this backup Job has to be deleted, if it does. `storage_tag` is the current one.
    pub(crate) fn reason_to_abandon(
        &self,
        job: &ObservedJob,
        jobs: &ObservedJobs,
        storage_tag: Option<&str>,
        now: &Time,
    ) -> Option<String> {
        let cannot_run = job.refusal.is_some() || job.pod.as_ref().is_some_and(|it| it.cannot_run);
        let is_outdated = jobs.cron_job.as_ref().is_some_and(|it| it.spec_hash != job.spec_hash);
        if !job.is_active() || matches!(job.state, JobState::Succeeded(_)) {
            None
        } else if jobs.is_misdirected(job) {
            Some("it did not have the address of this cluster's Service".to_owned())
        } else if job.storage_tag.as_deref().zip(storage_tag).is_some_and(|(old, new)| old != new) {
            // It would delay the backup that is needed, for hours if its storage is down.
            Some("its storage settings have changed".to_owned())
        } else if cannot_run && is_outdated {
            Some("it could not start, and its settings have changed since".to_owned())
        } else {
            let node = self.stranded_on(job.pod.as_ref()?, BACKUP_GRACE, now)?;
            Some(format!("node {node}, which ran its pod, stopped responding"))
        }
    }

    /// Whether the restore Job has to start again on another node.
    pub(super) fn is_restore_stranded(&self, job: &ObservedJob, now: &Time) -> bool {
        job.pod.as_ref().is_some_and(|pod| self.stranded_on(pod, RESTORE_GRACE, now).is_some())
    }

    /// The pod's node, if it has been unreachable for `grace` seconds, or is that late in ending
    /// the pod. The latter needs no permission to read nodes.
    fn stranded_on<'a>(&self, pod: &'a JobPod, grace: i64, now: &Time) -> Option<&'a String> {
        let name = pod.node_name.as_ref()?;
        let node = self.observed.nodes.get(name).filter(|_| !self.observed.is_infrastructure_stale);
        let taints = node.into_iter().flat_map(|node| &node.taints);
        let unreachable_since = taints
            .filter(|taint| taint.key == UNREACHABLE_TAINT)
            // A pod that tolerates everything can be scheduled on a node that is already dead.
            .filter_map(|taint| Some(taint.time_added.as_ref()?.0.as_second().max(pod.created)));
        let since = unreachable_since.chain(pod.deadline).min()?;
        (now.0.as_second() >= since + grace).then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::Taint;
    use serde_json::json;

    use super::*;
    use crate::observed::{ObservedCronJob, ObservedNode};
    use crate::tests::{Case, at, failed_job, job, stable_cluster, succeeded_job};

    fn running(pod: Option<JobPod>) -> ObservedJob {
        ObservedJob { pod, ..job(JobState::Running { trouble: None }) }
    }

    fn on(node: &str) -> JobPod {
        JobPod { node_name: Some(node.to_owned()), ..JobPod::default() }
    }

    /// A Service at 10.96.0.7, and a CronJob with this address.
    fn scheduled(address: &str) -> ObservedJobs {
        let cron_job = ObservedCronJob {
            uid: "cron".to_owned(),
            routers: address.parse().ok(),
            spec_hash: Some("new".to_owned()),
        };
        let routers = "10.96.0.7".parse().ok();
        ObservedJobs { routers, cron_job: Some(cron_job), ..ObservedJobs::default() }
    }

    /// The first second at which this backup Job is abandoned.
    fn abandoned_at(case: &Case, job: &ObservedJob) -> Option<i64> {
        let jobs = scheduled("10.96.0.7");
        case.view(|view| {
            (0..999).find(|it| view.reason_to_abandon(job, &jobs, Some("2-b"), &at(*it)).is_some())
        })
    }

    #[test]
    fn a_job_on_a_dead_node_is_abandoned_after_a_grace_period() {
        let mut case = stable_cluster(1);
        let key = UNREACHABLE_TAINT.to_owned();
        let taint = Taint { key, time_added: Some(at(100)), ..Taint::default() };
        let node = ObservedNode { taints: vec![taint], ..ObservedNode::default() };
        case.observed.nodes = Arc::new([("dead".to_owned(), node)].into());
        let stranded = running(Some(on("dead")));
        for (job, since) in [
            (stranded.clone(), Some(100)),
            (running(Some(on("unknown"))), None),
            (running(Some(JobPod { created: 200, ..on("dead") })), Some(200)),
            (running(Some(JobPod { deadline: Some(300), ..on("unknown") })), Some(300)),
            (ObservedJob { pod: Some(on("dead")), ..failed_job(1, "deadline") }, Some(100)),
            (ObservedJob { pod: Some(on("dead")), ..succeeded_job(1, None) }, None),
        ] {
            assert_eq!(abandoned_at(&case, &job), since.map(|it| it + BACKUP_GRACE), "{job:?}");
        }
        assert!(!case.view(|view| view.is_restore_stranded(&stranded, &at(99 + RESTORE_GRACE))));
        assert!(case.view(|view| view.is_restore_stranded(&stranded, &at(100 + RESTORE_GRACE))));
        case.observed.is_infrastructure_stale = true;
        assert_eq!(abandoned_at(&case, &stranded), None);
    }

    #[test]
    fn new_settings_displace_only_a_job_that_cannot_start() {
        let case = stable_cluster(1);
        for (mut job, expected) in [
            (ObservedJob { refusal: Some("quota".to_owned()), ..running(None) }, Some(0)),
            (running(Some(JobPod { cannot_run: true, ..on("a") })), Some(0)),
            (running(Some(on("a"))), None),
            (running(None), None),
        ] {
            assert_eq!(abandoned_at(&case, &job), expected, "{job:?}");
            job.spec_hash = Some("new".to_owned());
            assert_eq!(abandoned_at(&case, &job), None, "{job:?}");
        }
    }

    #[test]
    fn new_storage_displaces_a_running_job() {
        for (tag, expected) in [(Some("1-a"), Some(0)), (Some("2-b"), None), (None, None)] {
            let job = ObservedJob { storage_tag: tag.map(str::to_owned), ..running(Some(on("a"))) };
            assert_eq!(abandoned_at(&stable_cluster(1), &job), expected, "{tag:?}");
        }
    }

    #[test]
    fn nothing_keeps_running_with_the_address_of_another_service() {
        let mut case = stable_cluster(1);
        let backup = json!({ "location": "/", "schedule": "@daily" });
        case.cluster.spec.backup = serde_json::from_value(backup).unwrap();
        let job = ObservedJob { routers: "10.96.0.8".parse().ok(), ..running(None) };
        assert_eq!(abandoned_at(&case, &job), Some(0));

        let own = scheduled("10.96.0.7");
        let copied = scheduled("10.96.0.8");
        assert_eq!(case.view(|view| view.unwanted_cron_job(&copied)), None, "it is updated");
        case.document = None;
        assert_eq!(case.view(|view| view.unwanted_cron_job(&copied)), Some("cron"));
        assert_eq!(case.view(|view| view.unwanted_cron_job(&own)), None);
    }
}
