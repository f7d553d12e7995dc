//! Pure. The parts of the status that describe a rollout, and why pods are not created or updated.

use super::{Reporter, joined};

impl Reporter<'_> {
    /// Describes a rolling update of the storage pods, and what it waits for.
    pub(super) fn rollout_progress(&self) -> String {
        let (n_outdated, n_pods) = (self.pending.outdated_pods, self.view.observed.pods.len());
        let mut parts =
            vec![format!("{n_outdated} of {n_pods} storage pods still need to be updated")];
        if self.view.ring.shards.iter().any(|shard| shard.has_open_snapshot) {
            parts.push("waiting for a backup or export to finish".to_owned());
        }
        if self.view.observed.rollout.are_routers_rolling() {
            parts.push("waiting for the routers to be replaced".to_owned());
        }
        parts.extend(self.describe_unproven_image());
        parts.join("; ")
    }

    /// Describes the pods that cannot be created, and the restarts that are held back.
    pub(super) fn rollout_problem(&self) -> Option<String> {
        let rollout = &self.view.observed.rollout;
        let failure =
            self.view.unproven_image().and_then(|image| rollout.router_failures.get(image));
        let routers = failure.map(|failure| format!("a new router is not running: {failure}"));
        let routers = routers.or_else(|| rollout.deployment_failure.clone());
        let image = self.describe_unproven_image().filter(|_| routers.is_some());
        let all = [rollout.failed_create.clone(), rollout.restart_refusal.clone(), routers, image];
        joined(all.into_iter().flatten())
    }

    fn describe_unproven_image(&self) -> Option<String> {
        Some(format!(
            "storage pods are restarted only once a router is ready with image {}. If none becomes \
             ready, check its log and spec.image: the release may be too old for the data or TLS",
            self.view.unproven_image()?
        ))
    }
}

#[cfg(test)]
mod tests {
    use crd::{ConditionType, KvClusterStatus};

    use crate::status::Pending;
    use crate::tests::{Case, at, stable_cluster};

    /// The number of planned steps, and the reason and message of `Degraded`.
    fn outcome(case: &Case) -> String {
        case.view(|view| {
            let status = view.status(Pending::default(), &KvClusterStatus::default(), &at(1));
            let degraded = status.condition(ConditionType::Degraded).unwrap();
            format!("{} {}: {}", view.plan().steps.len(), degraded.reason, degraded.message)
        })
    }

    #[test]
    fn a_serving_pod_is_restarted_only_if_its_successor_can_run() {
        let mut case = stable_cluster(2);
        case.pod("demo-1").revision = "old".to_owned();
        case.observed.stateful_set.as_mut().unwrap().image = Some("new".to_owned());
        assert!(outcome(&case).starts_with("0 AsSpecified"));
        assert!(case.report(|it| it.rollout_progress()).contains("ready with image new"));
        case.observed.rollout.router_failures.insert("new".to_owned(), "ErrImagePull".to_owned());
        assert!(outcome(&case).starts_with("0 Blocked: a new router is not running: ErrImagePull"));
        case.observed.rollout.proven_images.insert("new".to_owned());
        assert!(outcome(&case).starts_with("1 AsSpecified"));
        case.observed.rollout.is_router_draining = true;
        assert!(outcome(&case).starts_with("0 AsSpecified"));
        case.observed.rollout.is_router_draining = false;
        case.observed.rollout.restart_refusal = Some("no quota".to_owned());
        assert_eq!(outcome(&case), "0 Blocked: no quota");

        case.observed.rollout.proven_images.clear();
        case.pod("demo-1").is_ready = false;
        case.pod("demo-1").failure = Some("it crashes".to_owned());
        assert!(outcome(&case).starts_with("1 "), "a broken pod has nothing to lose");
    }

    #[test]
    fn a_pod_that_cannot_be_created_degrades_the_cluster() {
        let mut case = stable_cluster(2);
        case.observed.rollout.deployment_failure = Some("no router".to_owned());
        case.observed.rollout.failed_create = Some("no quota".to_owned());
        assert_eq!(outcome(&case), "0 Blocked: no quota; no router");
        case.observed.pods.remove("demo-1");
        case.shard_status("demo-1").ready = false;
        assert!(case.view(|view| view.is_pod_missing()));
        assert_eq!(outcome(&case), "0 ServersUnavailable: demo-1 has no pod: no quota");
    }
}
