//! Pure. Turns the operator's conditions into problems. Faults that the router sees for itself are
//! left out, because the conditions are not updated while the operator is down.

use std::collections::BTreeMap;
use std::time::Duration;

use crd::api::ClusterName;
use crd::names::Names;
use crd::{ConditionType, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use rebalance::Status;

use super::advice::accept_loss_command;
use super::resource::Resource;
use crate::health::{Kind, Kubernetes, Problem, sentence};

/// How long the operator may take to react to a change of the spec.
const RECONCILE_GRACE: Duration = Duration::from_secs(30);
/// How long a new pod may wait for its volume or its node.
const POD_GRACE: Duration = Duration::from_secs(30);
/// How long a change of the TLS settings may wait for the pods.
const TLS_ROLLOUT_GRACE: Duration = Duration::from_secs(10 * 60);

const DEGRADED_TOPIC: &str = "degraded-is-true-or-spread-is-false";
const JOBS_TOPIC: &str = "backedup-or-restored-is-false";
const SECURITY_TOPIC: &str = "tls-or-users-is-false";

/// The reasons that are normal, or that describe a fault that the router sees for itself.
const IGNORED_REASONS: [&str; 7] = [
    reason::DISK_FULL,
    reason::DATA_LOST,
    reason::SERVERS_UNAVAILABLE,
    reason::ROUTERS_UNAVAILABLE,
    reason::COPIES_MISSING,
    reason::DATA_UNREADABLE,
    reason::NO_BACKUP_YET,
];

impl Resource<'_> {
    /// Collects the facts that problems on Kubernetes are derived from.
    pub(crate) fn facts(&self, status: Option<&Status>) -> Kubernetes {
        let ClusterName { namespace, name } = self.cluster.clone();
        let groups = self.groups().observed(&self.desired);
        let quorums = groups.iter().filter_map(|(shard, it)| Some((shard, it.loss.as_ref()?.1)));
        let volumes = status.iter().flat_map(|status| &status.lost);
        let volumes = volumes.map(|lost| (&lost.shard.name, lost.shard.incarnation));
        let loss_commands: BTreeMap<_, _> = (quorums.chain(volumes))
            .map(|(shard, id)| (shard.clone(), accept_loss_command(self.cluster, shard, &id)))
            .collect();
        let tls = self.condition(ConditionType::Tls, false);
        let reports_client_ca = tls.is_some_and(|tls| tls.reason == reason::CLIENT_CA_EXPIRING);
        Kubernetes { name, namespace, loss_commands, problems: self.problems(), reports_client_ca }
    }

    fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut messages = Vec::new();
        for (of, is_true, topic) in [
            (ConditionType::Degraded, true, DEGRADED_TOPIC),
            (ConditionType::BackedUp, false, JOBS_TOPIC),
            (ConditionType::Tls, false, SECURITY_TOPIC),
            (ConditionType::Users, false, SECURITY_TOPIC),
            (ConditionType::SettingsErased, true, "settingserased-is-true"),
        ] {
            let Some(condition) = self.condition(of, is_true) else { continue };
            // `Tls` and `Users` have the same message, and get a more specific summary.
            if of == ConditionType::Degraded && condition.reason == reason::INVALID_SECRET {
                continue;
            }
            // One cause can show in several conditions.
            if !IGNORED_REASONS.contains(&&*condition.reason)
                && !messages.contains(&&condition.message)
            {
                messages.push(&condition.message);
                problems.push(self.problem(of, condition, topic));
            }
        }
        if self.observed.object.is_none() && self.observed.document.is_some() {
            let summary = format!("KvCluster {} has been deleted.", self.cluster);
            let remedy = "Kubernetes is removing its pods. To keep the data, keep the PVCs, and \
                          create the KvCluster again.";
            problems.push(Problem::new(Kind::ClusterDeleted, summary, remedy));
        } else if self.is_unreconciled() {
            let summary = "The operator has not acted on the latest change to the KvCluster.";
            let remedy = "Keys are still served and failover still works, but nothing is scaled or \
                          repaired. Check that the operator is running.";
            let command = "kubectl get pods -A -l app.kubernetes.io/name=ringkv-operator";
            let problem = Problem::new(Kind::CoordinatorDown, summary, remedy)
                .with_command(command.to_owned());
            problems.push(problem.with_grace(RECONCILE_GRACE));
        }
        problems
    }

    /// The operator's messages state the cause and the remedy, so only a summary is added.
    fn problem(&self, of: ConditionType, condition: &Condition, topic: &'static str) -> Problem {
        let ClusterName { namespace, name } = self.cluster;
        let summary = match (&*condition.reason, of) {
            (reason::BLOCKED, _) => "A change to the cluster is blocked.",
            (reason::COMMANDS_FAILING, _) => "A router is not serving all of its clients.",
            (reason::INVALID_SPEC, _) => "The KvCluster's spec is invalid.",
            (reason::RECONCILE_FAILED, ConditionType::Degraded) => {
                "The operator cannot update the cluster."
            }
            (reason::VOLUMES_CANNOT_GROW, _) => "A volume cannot be expanded.",
            (reason::VOLUME_UNREACHABLE, _) => "A storage pod cannot reach its volume.",
            (reason::SHARED_MACHINE, _) => "Two replicas of a shard are on the same node.",
            (reason::RESTORE_BLOCKED, _) => "The restore cannot start.",
            (reason::RESTORE_FAILED, _) => "The restore failed.",
            (reason::BACKUP_FAILED, _) => "The last backup failed.",
            (reason::BACKUP_OVERDUE, _) => "A backup is overdue.",
            (reason::ARCHIVE_BEHIND, _) => "The continuous backup is behind.",
            (reason::CLIENT_CA_EXPIRING, _) => "The CA that clients trust expires soon.",
            (_, ConditionType::BackedUp) => "Backups cannot run.",
            (_, ConditionType::Tls) => "The TLS settings have not been applied.",
            (_, ConditionType::Users) => "The users have not been updated.",
            (_, ConditionType::SettingsErased) => "A rollback of the operator erased settings.",
            _ => "The cluster is degraded.",
        };
        let failed_job = self.reported.backup.as_ref().and_then(|it| it.last_failure.as_ref());
        let command = match (&*condition.reason, failed_job) {
            (reason::BACKUP_FAILED, Some(failed)) => format!("logs job/{}", failed.job),
            (reason::BACKUP_OVERDUE, _) => format!("describe cronjob/{}", Names(name).backup()),
            (reason::ARCHIVE_BEHIND, _) => format!("logs deployment/{}", Names(name).archiver()),
            (reason::RESTORE_FAILED, _) => format!("logs job/{}", Names(name).restore()),
            _ => format!("describe kvcluster/{name}"),
        };
        let (kind, topic, grace) = match &*condition.reason {
            reason::RESTORE_BLOCKED | reason::RESTORE_FAILED => (Kind::Restoring, JOBS_TOPIC, None),
            reason::SHARED_MACHINE => (Kind::Condition, "two-replicas-share-a-node", None),
            reason::VOLUME_UNREACHABLE => (Kind::Condition, "a-node-has-failed", None),
            reason::BLOCKED => (Kind::Condition, topic, Some(POD_GRACE)),
            reason::PROGRESSING => (Kind::Condition, topic, Some(TLS_ROLLOUT_GRACE)),
            _ => (Kind::Condition, topic, None),
        };
        Problem::new(kind, summary, sentence(&condition.message))
            .with_command(format!("kubectl {command} -n {namespace}"))
            .with_topic(topic)
            .with_grace(grace.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
