//! Pure. The parts of the status that repeat what the routers report, and other warnings.

use crd::condition_reasons as reason;
use crd::names::Component;
use shard_api::health::{Kind, Outage};

use super::{Reporter, joined};
use crate::condition::ConditionState;
use crate::quantity;

impl Reporter<'_> {
    /// Builds `Degraded` if a router is refusing commands.
    pub(super) fn outage(&self) -> Option<ConditionState> {
        let Outage { kind, message } = self.view.observed.findings.outage.as_ref()?;
        let reason = match kind {
            Kind::DiskFull => reason::DISK_FULL,
            _ => reason::COMMANDS_FAILING,
        };
        Some(ConditionState::yes(reason, message))
    }

    /// The message of a cluster that is not degraded, which `kubectl get` shows.
    pub(super) fn warnings(&self, shared_zone: Option<&ConditionState>) -> String {
        let replication = &self.view.observed.replication;
        let reported = self
            .view
            .observed
            .findings
            .warning
            .iter()
            .chain(replication.shortage())
            .chain(&replication.scale_in_risks)
            .chain(&replication.advice);
        let all = reported.chain(shared_zone.map(|it| &it.message)).cloned();
        let tokens =
            self.view.observed.revoked_tokens.iter().map(|it| self.describe_revocation(*it));
        let others = [
            self.describe_larger_volumes(),
            self.describe_crowding(),
            self.describe_cache(),
            self.describe_other_restore_location(),
        ];
        joined(all.chain(tokens).chain(others.into_iter().flatten()))
            .unwrap_or_else(|| "no problems detected".to_owned())
    }

    /// Warns if the caches of a storage pod's replicas cannot fit in its memory limit.
    fn describe_cache(&self) -> Option<String> {
        let node = &self.view.cluster.spec.node;
        let limit = &node.pod.resources.as_ref()?.limits.as_ref()?.get("memory")?.0;
        let cache_bytes = u128::from(node.cache_bytes?.unsigned_abs());
        let total = cache_bytes * self.view.cluster.replication_factor as u128;
        (total >= quantity::bytes(limit)?).then(|| {
            format!(
                "spec.node.cacheBytes lets the replicas of a storage pod cache {}, which its \
                 memory limit of {limit} cannot hold; lower it, omit it, or raise the limit",
                quantity::from_bytes(total)
            )
        })
    }

    fn describe_crowding(&self) -> Option<String> {
        let mut crowding = self.view.crowding();
        crowding.retain_mut(|(_, free)| {
            free.retain(|(name, _)| self.view.observed.nodes_with_room.contains(*name));
            !free.is_empty()
        });
        let (free, _) = crowding.first()?.1.first()?;
        let pods = Vec::from_iter(crowding.iter().map(|(pod, _)| *pod)).join(", ");
        Some(format!("{pods} share a node, although node {free} has no storage pod"))
    }

    fn describe_revocation(&self, component: Component) -> String {
        let names = self.view.cluster.names();
        let workload = match component {
            Component::Router => format!("deployment/{}", names.router()),
            _ => format!("statefulset/{}", self.view.cluster.name),
        };
        format!(
            "ServiceAccount {} was recreated, so for up to an hour its pods may miss changes to \
             the cluster. To renew their tokens now: kubectl rollout restart {workload} \
             --namespace {}",
            names.account(component),
            self.view.cluster.namespace
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::tests::replicated_cluster;

    #[test]
    fn caches_that_exceed_the_memory_limit_cause_a_warning() {
        let warning = |cache_bytes: i64| {
            let mut case = replicated_cluster(3);
            let resources = json!({ "limits": { "memory": "1Gi" } });
            let node = json!({ "cacheBytes": cache_bytes, "resources": resources });
            case.cluster.spec.node = serde_json::from_value(node).unwrap();
            case.report(|it| it.warnings(None))
        };
        assert_eq!(warning(128 << 20), "no problems detected");
        assert!(warning(512 << 20).contains("cache 1536Mi, which its memory limit of 1Gi"));
    }
}
