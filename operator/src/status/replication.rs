//! Pure. The parts of the status that describe replication.

use std::collections::{BTreeMap, BTreeSet};

use crd::names::CLUSTER_LABEL;
use crd::{ConditionType, ReplicaRemoval, condition_reasons as reason};
use shard_api::SyncState;

use super::{Reporter, joined};
use crate::condition::ConditionState;
use crate::factor::FactorDelay;
use crate::observed::{NodeHealth, ObservedGroup, ObservedNode, ZONE};
use crate::view::ClusterView;

/// Progress is rounded down to a multiple of this, since each change writes the status.
const PERCENT_STEP: u8 = 5;
const NO_NODE_ACCESS: &str = "the operator cannot read Nodes, PersistentVolumes or \
    VolumeAttachments, so it will not move pods or replace volumes (check its log and \
    rbac.readNodes)";

/// The lowest number of in-sync replicas of any shard in the ring.
pub(crate) fn min_in_sync_replicas(view: ClusterView<'_>) -> usize {
    let in_sync = |shard: &str| match view.observed.replication.groups.get(shard) {
        Some(group) => group.status.in_sync,
        None => view.shard(shard).is_some_and(|one| one.ready).into(),
    };
    let listed = view.document.into_iter().flat_map(|document| document.listed());
    listed.map(|member| in_sync(&member.name)).min().unwrap_or(0)
}

impl Reporter<'_> {
    /// The value of `status.replicaRemoval`.
    pub(super) fn replica_removal(&self) -> Option<&ReplicaRemoval> {
        match self.view.observed.factor_delay.as_ref()? {
            FactorDelay::Notice(removal) => Some(removal),
            FactorDelay::NoRoom(_) | FactorDelay::ScaleOut => None,
        }
    }

    /// Advises waiting, if no node responds in a zone that has a storage pod or its volume.
    pub(super) fn describe_zone_outage(&self) -> Option<String> {
        let observed = self.view.observed;
        let is_down = |zone: &&String| {
            let mut nodes = observed.nodes.values().filter(|it| it.labels.get(ZONE) == Some(zone));
            nodes.all(|node| node.health == NodeHealth::Unreachable)
        };
        let needs = |pod: &String, node: (&String, &ObservedNode)| match observed
            .pods
            .get(pod)
            .and_then(|pod| pod.node_name.as_ref())
        {
            Some(own) => own == node.0,
            None => self.view.can_volume_follow(pod, node),
        };
        let unreachable = observed.nodes.iter().filter(|it| it.1.health == NodeHealth::Unreachable);
        let needed = unreachable.filter(|node| observed.pvcs.keys().any(|pod| needs(pod, *node)));
        let zones = BTreeSet::from_iter(needed.filter_map(|(_, node)| node.labels.get(ZONE)));
        let down = Vec::from_iter(zones.into_iter().filter(is_down).map(String::as_str));
        (!down.is_empty()).then(|| {
            format!(
                "zone {} is down. Wait for it to return, and act on the following only if it is \
                 lost for good",
                down.join(" and zone ")
            )
        })
    }

    /// Names the pods that refuse the operator. What it reports about their shards is unreliable.
    pub(super) fn describe_refusals(&self) -> Option<String> {
        let refusals = self.view.observed.replication.refusals.iter();
        // The address of a pod that has ended may already belong to another cluster.
        let running = refusals.filter(|(name, _)| {
            self.view
                .observed
                .pods
                .get(*name)
                .is_some_and(|pod| pod.is_running && !pod.is_terminating)
        });
        let pods = joined(running.map(|(pod, refusal)| format!("{pod} {refusal}")))?;
        Some(format!(
            "{pods}. No data is lost, and clients may still be served. If the pods have not loaded \
             their Secrets within two minutes, restart them: kubectl delete pods --namespace {} \
             --selector {CLUSTER_LABEL}={}",
            self.view.cluster.namespace, self.view.cluster.name
        ))
    }

    /// Explains why a replicated shard has no leader. Returns `None` if it has one.
    pub(super) fn leaderless_cause(&self, shard: &str) -> Option<String> {
        let group = self
            .view
            .observed
            .replication
            .groups
            .get(shard)
            .filter(|it| it.status.leader.is_none())?;
        let is_starting = group.status.survivor.as_ref().is_some_and(|it| it.is_starting);
        Some(match group.loss.as_ref().filter(|_| !is_starting) {
            None => {
                format!("has no leader: {}", self.describe_replicas([shard]).unwrap_or_default())
            }
            Some((last, loss)) => format!(
                "has only one replica left, on {last}. Restore another replica or, if both are \
                 permanently lost, accept losing the writes that only they had with: {}",
                self.accept_loss_command(shard, *loss)
            ),
        })
    }

    /// Names these leaderless shards, and describes the state of their replicas.
    pub(super) fn describe_leaderless<'a>(
        &self,
        shards: impl Iterator<Item = &'a String>,
    ) -> Option<String> {
        let shards: Vec<&str> = shards.map(String::as_str).collect();
        let verb = if shards.len() == 1 { "has" } else { "have" };
        Some(format!("{} {verb} no leader: {}", shards.join(", "), self.describe_replicas(shards)?))
    }

    /// Describes replica problems of shards that are still serving. Having too few replicas is
    /// normal while the replication factor is being raised, but not during recovery.
    pub(super) fn missing_replicas(&self) -> Option<String> {
        let is_recovering = self.had_outage();
        let groups = self
            .view
            .observed
            .replication
            .groups
            .iter()
            .filter(|(shard, _)| self.view.is_listed(shard));
        let unhealthy = groups.filter(|(_, group)| {
            let ObservedGroup { status, desired_hosts, n_voters, health_issues, .. } = group;
            let is_any_down =
                desired_hosts.iter().any(|pod| self.view.observed.is_unreachable(pod));
            let is_short = status.in_sync < status.desired && (is_recovering || is_any_down);
            let is_missing = match status.desired {
                // Replicas are leaving on purpose, but their pods should run.
                1 => {
                    is_any_down
                        || status.hosts.keys().any(|it| self.view.observed.is_unreachable(it))
                }
                _ => is_short || status.in_sync < *n_voters,
            };
            is_missing || !health_issues.is_empty()
        });
        let missing = self.describe_replicas(unhealthy.map(|(shard, _)| shard.as_str()))?;
        let is_any_unreachable =
            self.view.observed.pods.keys().any(|pod| self.view.observed.is_unreachable(pod));
        Some(match is_any_unreachable && self.view.observed.lacks_infrastructure() {
            true => format!("{missing}; {NO_NODE_ACCESS}"),
            false => missing,
        })
    }

    /// Describes the work that remains until every replica is in its desired place.
    pub(super) fn replication_progress(&self) -> Option<String> {
        let (groups, shards) = (&self.view.observed.replication.groups, self.view.cluster.shards());
        if self.view.cluster.replication_factor > 1
            && shards.iter().any(|shard| !groups.contains_key(shard))
        {
            let why = "replication starts once all pods respond and run one image that supports it";
            return Some(why.to_owned());
        }
        let unsettled =
            shards.iter().filter(|it| groups.get(*it).is_some_and(|it| !it.status.settled));
        self.describe_replicas(unsettled.map(String::as_str))
    }

    /// Builds the `Spread` condition of a replicated cluster.
    pub(super) fn spread(&self) -> Option<ConditionState> {
        if self.view.cluster.replication_factor == 1
            || self.view.observed.replication.groups.is_empty()
        {
            return None;
        }
        let colocated = self.view.observed.colocated_pods();
        let sharing = |node| {
            let pods = colocated.iter().filter(|(_, shares_node)| **shares_node == node);
            pods.map(|(pod, _)| (*pod).to_owned()).reduce(|all, pod| format!("{all}, {pod}"))
        };
        if let Some(pods) = sharing(true) {
            let remedy = match self.view.observed.lacks_infrastructure() {
                true => NO_NODE_ACCESS,
                false => "the operator moves a pod as soon as a free node can run it",
            };
            let message = format!(
                "{pods} share a node. If it fails, every shard with two replicas on it becomes \
                 unavailable and may lose acknowledged writes. Add a node; {remedy}"
            );
            return Some(ConditionState::no(reason::SHARED_MACHINE, message));
        }
        // An unscheduled pod may return to the node or zone that it shared before.
        let known = self
            .before
            .condition(ConditionType::Spread)
            .filter(|_| !self.view.observed.are_all_placed());
        let was = |reason| {
            known.filter(|it| it.reason == reason).map(|it| ConditionState::no(reason, &it.message))
        };
        let zone = sharing(false).map(|pods| {
            let message = format!(
                "{pods} share a zone. If it fails, every shard with two replicas in it becomes \
                 unavailable. Add a node in another zone; the operator moves replicas and pods \
                 there as soon as it has room"
            );
            ConditionState::no(reason::SHARED_ZONE, message)
        });
        let shared = was(reason::SHARED_MACHINE).or(zone).or_else(|| was(reason::SHARED_ZONE));
        shared.or_else(|| {
            Some(ConditionState::yes(reason::APART, "each shard's replicas are spread"))
        })
    }

    /// Describes the replicas of these shards that are not in their desired state, naming each
    /// problem of a pod once. Returns `None` if there are no shards.
    fn describe_replicas<'a>(&self, shards: impl IntoIterator<Item = &'a str>) -> Option<String> {
        let mut shards = shards.into_iter().peekable();
        shards.peek()?;
        let mut problems: BTreeMap<(&String, String), Vec<&str>> = BTreeMap::new();
        for shard in shards {
            let Some(group) = self.view.observed.replication.groups.get(shard) else { continue };
            for (host, state) in &group.status.hosts {
                let of_pod = || self.view.observed.pods.get(host)?.failure.as_ref();
                let how = match group.health_issues.get(host).or_else(of_pod) {
                    Some(failure) => format!("unhealthy ({failure})"),
                    None if !group.desired_hosts.contains(host) => "being removed".to_owned(),
                    None if group.is_in_sync_on(host) => continue,
                    None => match self.view.observed.unreachable_node(host) {
                        Some(node) => format!("down because node {node} is unreachable"),
                        None => describe_state(*state, group.status.leader.is_some()),
                    },
                };
                problems.entry((host, how)).or_default().push(shard);
            }
        }
        let described = problems.into_iter().map(|((host, how), shards)| match shards[..] {
            [shard] => format!("the replica of {shard} on {host} is {how}"),
            _ => format!("the replicas of {} on {host} are {how}", shards.join(", ")),
        });
        // The remaining zones need no room for the replicas of one that will return.
        let shortage = self.view.observed.replication.shortage().cloned();
        let shortage = shortage.filter(|_| self.describe_zone_outage().is_none());
        joined(described.chain(shortage))
            .or_else(|| Some("a membership change is in progress".to_owned()))
    }
}

/// The state of a replica, in words that can follow "the replica is".
fn describe_state(state: SyncState, has_leader: bool) -> String {
    match state {
        SyncState::CatchingUp { percent } => {
            format!("catching up ({}%)", percent - percent % PERCENT_STEP)
        }
        SyncState::InSync => "in sync".to_owned(),
        SyncState::Lagging if has_leader => "lagging".to_owned(),
        SyncState::Lagging => "waiting for a leader".to_owned(),
        SyncState::Empty => "empty".to_owned(),
        SyncState::Diverged => "inconsistent with the leader".to_owned(),
        SyncState::Unreachable => "unreachable".to_owned(),
    }
}

/// The state of each replica by pod name, as the public values of `status.servers[].copies`.
pub(super) fn replica_states(group: &ObservedGroup) -> BTreeMap<String, String> {
    let text = |state: &SyncState| match state {
        SyncState::CatchingUp { percent } => {
            format!("Filling {} %", percent - percent % PERCENT_STEP)
        }
        SyncState::InSync => "Complete".to_owned(),
        SyncState::Lagging => "Behind".to_owned(),
        SyncState::Empty => "Empty".to_owned(),
        SyncState::Diverged => "Different".to_owned(),
        SyncState::Unreachable => "Away".to_owned(),
    };
    group.status.hosts.iter().map(|(host, state)| (host.clone(), text(state))).collect()
}
