//! Pure. The parts of the status that repeat what the routers report, and other warnings.

use crd::condition_reasons as reason;
use crd::names::Component;
use shard_api::health::{Kind, Outage};

use super::joined;
use crate::condition::ConditionState;
use crate::view::View;

impl View<'_> {
    /// Builds `Degraded` if a router is refusing commands.
    pub(super) fn outage(&self) -> Option<ConditionState> {
        let Outage { kind, message } = self.observed.findings.outage.as_ref()?;
        let reason = match kind {
            Kind::DiskFull => reason::DISK_FULL,
            _ => reason::COMMANDS_FAILING,
        };
        Some(ConditionState::yes(reason, message))
    }

    /// The message of a cluster that is not degraded, which `kubectl get` shows.
    pub(super) fn warnings(&self, shared_zone: Option<&ConditionState>) -> String {
        let replication = &self.observed.replication;
        let reported = self
            .observed
            .findings
            .warning
            .iter()
            .chain(replication.shortage())
            .chain(&replication.advice);
        let all = reported.chain(shared_zone.map(|it| &it.message)).cloned();
        let tokens = self.observed.revoked_tokens.iter().map(|it| self.describe_revocation(*it));
        joined(
            all.chain(tokens).chain(self.describe_larger_volumes()).chain(self.describe_crowding()),
        )
        .unwrap_or_else(|| "no problems detected".to_owned())
    }

    fn describe_crowding(&self) -> Option<String> {
        let mut crowding = self.crowding();
        crowding.retain_mut(|(_, free)| {
            free.retain(|(name, _)| self.observed.nodes_with_room.contains(*name));
            !free.is_empty()
        });
        let (free, _) = crowding.first()?.1.first()?;
        let pods = Vec::from_iter(crowding.iter().map(|(pod, _)| *pod)).join(", ");
        Some(format!("{pods} share a node, although node {free} has no storage pod"))
    }

    fn describe_revocation(&self, component: Component) -> String {
        let names = self.cluster.names();
        let workload = match component {
            Component::Router => format!("deployment/{}", names.router()),
            _ => format!("statefulset/{}", self.cluster.name),
        };
        format!(
            "ServiceAccount {} was recreated, so for up to an hour its pods may miss changes to \
             the cluster. To renew their tokens now: kubectl rollout restart {workload} \
             --namespace {}",
            names.account(component),
            self.cluster.namespace
        )
    }
}
