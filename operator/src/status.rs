//! Pure. Derives the status of a KvCluster from the observed state and the plan.

mod balance;
mod colocation;
mod health;
mod operation;
mod recovery;
mod replication;
mod rollout;
mod routine;
mod storage;
mod volumes;

use crd::{
    ACCEPT_DATA_LOSS, ConditionType, KvClusterStatus, Operation, OperationKind, RebalanceStatus,
    ShardSummary, condition_reasons as reason,
};
use handoff::Incarnation;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rebalance::{ClusterState, Rebalance, ShardRole, ShardStatus};

pub(crate) use self::balance::balance_request;
pub(crate) use self::replication::min_in_sync_replicas;
pub(crate) use self::volumes::without_announcements;
use crate::condition::{ConditionState, summarize};
use crate::plan::{Plan, Step};
use crate::upgrade::version_status;
use crate::view::ClusterView;

const NO_ROUTER: &str = "no router is ready, so clients cannot connect; check the router pods";

/// The result of a plan, as far as the status shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pending {
    pub(crate) outdated_pods: usize,
    pub(crate) growing_volumes: usize,
    /// The operation that a step begins or continues, and its pod.
    pub(crate) replacement: Option<(OperationKind, String)>,
    /// Whether a StatefulSet or Deployment was just changed, and the cache does not show it yet.
    pub(crate) is_workload_stale: bool,
}

impl Pending {
    pub(crate) fn of(plan: &Plan<'_>, is_workload_stale: bool) -> Self {
        let growing = plan.steps.iter().filter(|step| matches!(step, Step::ExpandPvc { .. }));
        let replacement = plan.steps.iter().find_map(Step::operation);
        Self {
            outdated_pods: plan.outdated_pods,
            growing_volumes: growing.count(),
            replacement: replacement.map(|(kind, pod)| (kind, pod.to_owned())),
            is_workload_stale,
        }
    }
}

/// Describes a cluster after a reconcile. It reads the plan's result, and no plan can call it.
pub(crate) struct Reporter<'a> {
    view: ClusterView<'a>,
    pending: Pending,
    /// The stored status.
    before: &'a KvClusterStatus,
    now: &'a Time,
    operation: Option<Operation>,
}

impl<'a> Reporter<'a> {
    pub(crate) fn new(
        view: ClusterView<'a>,
        pending: Pending,
        before: &'a KvClusterStatus,
        now: &'a Time,
    ) -> Self {
        let reporter = Self { view, pending, before, now, operation: None };
        Self { operation: reporter.current_operation(), ..reporter }
    }

    /// Builds the status, without the ring document and the attempted moves. Conditions whose
    /// status is unchanged keep their transition times.
    pub(crate) fn status(&self) -> KvClusterStatus {
        let Self { before, now, .. } = *self;
        // Count only desired shards: a shard that is leaving may be ready too.
        let ready = self.of_role(ShardRole::Member).filter(|one| one.ready);
        let ready = ready.filter(|one| self.view.is_desired(&one.name)).count();
        let spread = self.spread();
        let [available, progressing, degraded] = self.main_conditions(spread.as_ref());
        let activity = match &self.view.ring.rebalance {
            Some(rebalance) if progressing.reason == reason::SCALING => {
                format!("Scaling {} to {}", rebalance.from, rebalance.to)
            }
            _ if progressing.is_true => progressing.reason.to_owned(),
            _ => "Running".to_owned(),
        };
        let (generation, in_sync) = (self.view.cluster.generation, min_in_sync_replicas(self.view));
        let conditions = [
            (ConditionType::Available, available),
            (ConditionType::Progressing, progressing),
            (ConditionType::Degraded, degraded),
            (ConditionType::Rebalancing, self.rebalancing()),
        ];
        let spread = spread.map(|state| (ConditionType::Spread, state));
        let colocated = self.colocated().map(|state| (ConditionType::Colocated, state));
        let growth = self.auto_growth().map(|state| (ConditionType::AutoGrowth, state));
        let (selector, autoscaler_resume_time) = self.autoscaler_selector();
        let status = KvClusterStatus {
            observed_generation: generation,
            cluster_id: Some(self.view.cluster.id.to_string()),
            operator_version: before.operator_version.clone(),
            operator_namespace: before.operator_namespace.clone(),
            version: self.view.observed.upgrade.as_ref().map(version_status),
            replicas: to_i32(self.view.observed.pods.len()),
            ready_replicas: to_i32(ready),
            ready: Some(format!("{ready}/{}", self.view.cluster.spec.replicas)),
            copies: Some(format!("{in_sync}/{}", self.view.cluster.replication_factor)),
            in_sync_copies: Some(to_i32(in_sync)),
            phase: Some(activity),
            operation: self.operation.clone(),
            replica_removal: self.replica_removal().cloned(),
            volume_size: self
                .view
                .observed
                .smallest_volume(&self.view.cluster.shards())
                .map(str::to_owned),
            pending_storage_class: self.view.pending_class().cloned(),
            selector: Some(selector),
            autoscaler_resume_time,
            ring: None,
            rebalance: self.view.ring.rebalance.as_ref().map(rebalance_status),
            balance: self.balance_status(),
            servers: self.view.ring.shards.iter().map(|one| self.shard_summary(one)).collect(),
            colocated_databases: self.colocated_databases(),
            attempted_moves: Vec::new(),
            backup: before.backup.clone(),
            restore: before.restore.clone(),
            tls: before.tls.clone(),
            volume_replacements: self.volume_replacements(),
            conditions: conditions
                .into_iter()
                .chain(spread)
                .chain(colocated)
                .chain(growth)
                .chain(self.started_empty().map(|it| (ConditionType::StartedEmpty, it)))
                .map(|(of, state)| state.condition(of, generation, before, now))
                .collect(),
        };
        summarize(status, before, now)
    }

    /// Builds `Available`, `Progressing` and `Degraded`.
    fn main_conditions(&self, spread: Option<&ConditionState>) -> [ConditionState; 3] {
        let available = self.available();
        if self.is_first_start(&available) {
            return [
                ConditionState::no(reason::BOOTSTRAPPING, &available.message),
                ConditionState::yes(reason::BOOTSTRAPPING, available.message),
                ConditionState::no(reason::AS_SPECIFIED, self.warnings(None)),
            ];
        }
        [available, self.progressing(), self.degraded(spread)]
    }

    fn of_role(&self, role: ShardRole) -> impl Iterator<Item = &ShardStatus> {
        self.view.ring.shards.iter().filter(move |one| one.role == role)
    }

    /// Describes the unavailable shards that may own data, each with its cause.
    fn unavailable_shards(&self) -> Option<String> {
        let unavailable = self.view.unavailable_shards();
        let (leaderless, others): (Vec<_>, Vec<_>) = unavailable.partition(|one| {
            let group = self.view.observed.replication.groups.get(&one.name);
            group.is_some_and(|group| group.status.leader.is_none() && group.loss.is_none())
        });
        let others = others
            .into_iter()
            .map(|one| format!("{} {}", one.name, self.unavailability_cause(one)));
        joined(others.chain(self.describe_leaderless(leaderless.into_iter().map(|one| &one.name))))
    }

    /// Why a shard is unavailable. Its pod's status is more informative than a connection error.
    fn unavailability_cause(&self, shard: &ShardStatus) -> String {
        if let Some(cause) = self.leaderless_cause(&shard.name) {
            return cause;
        }
        let Some(pod) = self.view.observed.pods.get(&shard.name) else {
            let set = &self.view.cluster.name;
            return match &self.view.observed.rollout.failed_create {
                Some(why) => format!("has no pod: {why}"),
                None => format!("has no pod; see kubectl events --for statefulset/{set}"),
            };
        };
        match (&pod.failure, &shard.error) {
            (Some(failure), _) => format!("is not running: {failure}"),
            (None, Some(error)) => format!("is not serving: {error}"),
            (None, None) => "is not serving yet".to_owned(),
        }
    }

    fn available(&self) -> ConditionState {
        if !self.view.is_bootstrapped() {
            let message = self.waiting_reason_or("bootstrapping the ring");
            return ConditionState::no(reason::BOOTSTRAPPING, message);
        }
        if let Some(loss) = self.describe_data_loss() {
            return ConditionState::no(reason::DATA_LOST, loss);
        }
        if let Some(unavailable) = self.unavailable_shards() {
            return match self.describe_refusals() {
                Some(refusals) => ConditionState::no(reason::ACCESS_REFUSED, refusals),
                None => ConditionState::no(reason::SERVERS_UNAVAILABLE, unavailable),
            };
        }
        if self.view.observed.routers_available == 0 {
            return ConditionState::no(reason::ROUTERS_UNAVAILABLE, NO_ROUTER);
        }
        if let Some(outage) = self.outage() {
            return ConditionState::no(outage.reason, outage.message);
        }
        ConditionState::yes(reason::ALL_ARCS_SERVED, "all shards are serving")
    }

    /// Builds `Degraded` from the worst problem. Its message starts with any zone to wait for, and
    /// with what is going to be deleted.
    fn degraded(&self, spread: Option<&ConditionState>) -> ConditionState {
        let mut worst = self.worst_problem(spread);
        let zones = self.describe_zone_outage().filter(|_| worst.is_true);
        let removal = self.replica_removal().map(ToString::to_string);
        if let Some(first) = joined([zones, removal, self.volume_decisions()].into_iter().flatten())
        {
            worst.message = format!("{first}; {}", worst.message);
        }
        worst
    }

    fn worst_problem(&self, spread: Option<&ConditionState>) -> ConditionState {
        let is_shard_restarting = self.explains_unavailable_shards();
        if let Some(loss) = self.describe_data_loss() {
            return ConditionState::yes(reason::DATA_LOST, loss);
        }
        if let Some(refusals) = self.describe_refusals() {
            return ConditionState::yes(reason::ACCESS_REFUSED, refusals);
        }
        if let Some(unavailable) = self
            .unavailable_shards()
            .filter(|_| self.view.is_bootstrapped() && !is_shard_restarting)
        {
            return ConditionState::yes(reason::SERVERS_UNAVAILABLE, unavailable);
        }
        if let Some(why) = self.blocking_problem() {
            return ConditionState::yes(reason::BLOCKED, why);
        }
        if self.view.is_bootstrapped() && self.view.observed.routers_available == 0 {
            return ConditionState::yes(reason::ROUTERS_UNAVAILABLE, NO_ROUTER);
        }
        if let Some(missing) = self.missing_replicas().filter(|_| !self.explains_missing_replicas())
        {
            return ConditionState::yes(reason::COPIES_MISSING, missing);
        }
        let serving = self.view.ring.shards.iter().filter(|one| one.ready);
        let errors =
            serving.filter_map(|one| Some(format!("{}: {}", one.name, one.error.as_ref()?)));
        if let Some(unreadable) = joined(errors) {
            return ConditionState::yes(reason::DATA_UNREADABLE, unreadable);
        }
        if let Some(why) = self.stuck_volume() {
            return ConditionState::yes(reason::VOLUMES_CANNOT_GROW, why);
        }
        if let Some(unreachable) = self.unreachable_volumes() {
            return ConditionState::yes(reason::VOLUME_UNREACHABLE, unreachable);
        }
        let is_lasting =
            |it: &ConditionState| !is_shard_restarting || it.reason == reason::DISK_FULL;
        if let Some(outage) = self.outage().filter(is_lasting) {
            return outage;
        }
        // During a rollout, the refusal may only say that the upgrade is not finished.
        let refused = self.colocated().filter(|it| it.reason == reason::COLOCATION_REFUSED);
        if let Some(it) = refused.filter(|_| self.view.is_rolled_out()) {
            return ConditionState::yes(it.reason, it.message);
        }
        match spread.filter(|spread| !spread.is_true) {
            Some(it) if it.reason == reason::SHARED_MACHINE => {
                ConditionState::yes(it.reason, &it.message)
            }
            shared_zone => ConditionState::no(reason::AS_SPECIFIED, self.warnings(shared_zone)),
        }
    }

    fn rebalancing(&self) -> ConditionState {
        let Some(rebalance) = &self.view.ring.rebalance else {
            return ConditionState::no(reason::AT_REST, "no rebalance is in progress");
        };
        let Rebalance { from, to, keys_moved, keys_total, .. } = rebalance;
        let message = format!("{from} to {to} shards: {keys_moved} of {keys_total} keys moved");
        ConditionState::yes(reason::MOVING, message)
    }

    /// Describes a problem that blocks scaling and will not resolve itself, or that endangers data.
    fn blocking_problem(&self) -> Option<String> {
        let is_member = |shard: &str| self.of_role(ShardRole::Member).any(|one| one.name == shard);
        if let Some(why) = self.terminating_pvc_problem().or_else(|| self.foreign_volumes()) {
            return Some(why);
        }
        let serves =
            |name: &str| is_member(name) && self.view.shard(name).is_some_and(|one| one.ready);
        let desired = self.view.cluster.shards().into_iter();
        let desired = desired.filter(|shard| self.replaced_pod() != Some(shard));
        let stuck = desired.filter(|shard| !serves(shard)).filter_map(|it| self.pod_failure(&it));
        let stuck = stuck.chain(self.view.observed.replication.rejections.iter().cloned());
        let others = [self.rollout_problem(), self.view.class_refusal(), self.overdue_work()];
        if let Some(stuck) = joined(stuck.chain(others.into_iter().flatten())) {
            return Some(stuck);
        }
        let is_starting = self.view.ring.shards.iter().any(|one| one.incarnation.is_none());
        let is_blocked = self.view.ring.state == ClusterState::Blocked && !is_starting;
        let reasons = self
            .view
            .ring
            .reasons
            .iter()
            .filter(|_| is_blocked && self.unavailable_shards().is_none());
        let reasons = joined(reasons.cloned())?;
        joined([reasons].into_iter().chain(self.view.observed.replication.scale_in_risks.clone()))
    }

    fn pod_failure(&self, pod: &str) -> Option<String> {
        Some(format!(
            "{pod} is not running: {}",
            self.view.observed.pods.get(pod)?.failure.as_ref()?
        ))
    }

    /// The first of these that exists: a pod failure, what the ring waits for, `otherwise`.
    fn waiting_reason_or(&self, otherwise: &str) -> String {
        let stuck = self.view.observed.pods.keys().find_map(|pod| self.pod_failure(pod));
        let reason = || self.unread_volumes().or_else(|| self.view.ring.reasons.first().cloned());
        stuck.or_else(reason).unwrap_or_else(|| otherwise.to_owned())
    }

    /// Describes any lost data, and how to accept the loss.
    fn describe_data_loss(&self) -> Option<String> {
        joined(self.view.ring.lost.iter().map(|lost| {
            let handoff::Shard { name: shard, incarnation } = &lost.shard;
            // A real time would change the status in every reconcile.
            let restore = self.view.cluster.restore_shard_command(shard, "TIME_BEFORE_ACCEPTING");
            let restore =
                restore.map(|it| format!("Once the loss is accepted, `{it}` restores its keys. "));
            format!(
                "volume {incarnation} of shard {shard} is lost, and with it {:.1}% of the ring. \
                 {}Restore the volume, or accept the data loss with: {}",
                lost.share * 100.0,
                restore.unwrap_or_default(),
                self.accept_loss_command(shard, *incarnation)
            )
        }))
    }

    /// The kubectl command that accepts a data loss.
    fn accept_loss_command(&self, shard: &str, loss: Incarnation) -> String {
        let (name, namespace) = (&self.view.cluster.name, &self.view.cluster.namespace);
        format!(
            "kubectl annotate kvcluster {name} --namespace {namespace} --overwrite \
             {ACCEPT_DATA_LOSS}={shard}/{loss}"
        )
    }

    fn shard_summary(&self, one: &ShardStatus) -> ShardSummary {
        let role = match one.role {
            ShardRole::Joining => "Joining",
            ShardRole::Member => "Member",
            ShardRole::Leaving => "Leaving",
            ShardRole::Retired => "Retired",
        };
        let group = self.view.observed.replication.groups.get(&one.name);
        ShardSummary {
            leader: group.and_then(|group| group.last_leader.clone()),
            copies: group.map(replication::replica_states).unwrap_or_default(),
            name: one.name.clone(),
            incarnation: one.incarnation.clone(),
            role: role.to_owned(),
            ready: one.ready,
            share: format!("{:.1} %", one.ring_share * 100.0),
            error: if one.ready { one.error.clone() } else { Some(self.unavailability_cause(one)) },
        }
    }
}

/// Converts a rebalance to its representation in the status.
pub(crate) fn rebalance_status(rebalance: &Rebalance) -> RebalanceStatus {
    let unfinished = rebalance.handoffs.iter().filter(|handoff| !handoff.state.is_finished());
    let count = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    RebalanceStatus {
        from: to_i32(rebalance.from),
        to: to_i32(rebalance.to),
        progress: progress(rebalance),
        keys_moved: count(rebalance.keys_moved),
        keys_total: count(rebalance.keys_total),
        bytes_moved: count(rebalance.bytes_moved),
        bytes_total: count(rebalance.bytes_total),
        handoffs_open: to_i32(unfinished.count()),
    }
}

/// Formats progress in percent. The totals are estimates, so it is capped at 99.
fn progress(rebalance: &Rebalance) -> String {
    let percent =
        rebalance.bytes_moved.saturating_mul(100).checked_div(rebalance.bytes_total).unwrap_or(0);
    format!("{} %", percent.min(99))
}

/// Joins messages with semicolons. Returns `None` if there are none.
fn joined(texts: impl Iterator<Item = String>) -> Option<String> {
    texts.reduce(|all, text| format!("{all}; {text}"))
}

fn to_i32(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests;
