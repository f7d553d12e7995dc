//! Pure. The parts of the status that describe replication.

use std::collections::BTreeMap;

use crd::{ConditionType, KvClusterStatus, condition_reasons as reason};
use shard_api::Standing;

use super::joined;
use crate::condition::Verdict;
use crate::facts::GroupFacts;
use crate::view::View;

/// Progress is rounded down to this many percent, since each change writes the status.
const PERCENT_STEP: u8 = 5;
const BLIND: &str = "the operator cannot read Nodes, PersistentVolumes or VolumeAttachments, so it \
    will not move pods or replace volumes (check its log and rbac.readNodes)";

impl View<'_> {
    /// The lowest number of in-sync replicas of any shard in the ring.
    pub(crate) fn fewest_copies(&self) -> usize {
        let complete = |server: &str| match self.facts.copies.groups.get(server) {
            Some(group) => group.copies.complete,
            None => self.server(server).is_some_and(|one| one.ready).into(),
        };
        let listed = self.document.into_iter().flat_map(|document| document.listed());
        listed.map(|member| complete(&member.name)).min().unwrap_or(0)
    }

    /// Explains why a replicated shard has no leader. Returns `None` if it has one.
    pub(super) fn lacks_leader(&self, server: &str) -> Option<String> {
        let group = self.facts.copies.groups.get(server).filter(|it| it.copies.leader.is_none())?;
        Some(match &group.loss {
            None => format!("has no leader: {}", self.lacks([server]).unwrap_or_default()),
            Some((last, loss)) => format!(
                "has only one replica left, on {last}. Restore another replica or, if both are \
                 permanently lost, accept losing the writes that only they had with: {}",
                self.acceptance(server, *loss)
            ),
        })
    }

    /// Names these leaderless shards, and describes the state of their replicas.
    pub(super) fn without_leader<'a>(
        &self,
        shards: impl Iterator<Item = &'a String>,
    ) -> Option<String> {
        let shards: Vec<&str> = shards.map(String::as_str).collect();
        let verb = if shards.len() == 1 { "has" } else { "have" };
        Some(format!("{} {verb} no leader: {}", shards.join(", "), self.lacks(shards)?))
    }

    /// Describes replica problems of shards that are still serving. Having too few replicas is
    /// normal while the replication factor is being raised, but not during recovery.
    pub(super) fn missing_copies(&self, before: &KvClusterStatus) -> Option<String> {
        let degraded = before.condition(ConditionType::Degraded).filter(|it| it.status == "True");
        let is_recovering = degraded.is_some_and(|it| it.reason != reason::SHARED_MACHINE);
        let groups = self.facts.copies.groups.iter().filter(|(server, _)| self.is_listed(server));
        let unwell = groups.filter(|(_, GroupFacts { copies, wanted, n_voters, troubles, .. })| {
            let is_short = copies.complete < copies.wanted
                && (is_recovering || wanted.iter().any(|pod| self.facts.is_silent(pod)));
            copies.wanted > 1 && (is_short || copies.complete < *n_voters) || !troubles.is_empty()
        });
        let missing = self.lacks(unwell.map(|(server, _)| server.as_str()))?;
        let is_any_silent = self.facts.pods.keys().any(|pod| self.facts.is_silent(pod));
        Some(match is_any_silent && self.facts.lacks_infrastructure() {
            true => format!("{missing}; {BLIND}"),
            false => missing,
        })
    }

    /// Describes the work that remains until every replica is in its desired place.
    pub(super) fn copying(&self) -> Option<String> {
        let (groups, servers) = (&self.facts.copies.groups, self.cluster.servers());
        if self.cluster.copies > 1 && servers.iter().any(|server| !groups.contains_key(server)) {
            let why = "replication starts once all pods respond and run one image that supports it";
            return Some(why.to_owned());
        }
        let unsettled =
            servers.iter().filter(|it| groups.get(*it).is_some_and(|it| !it.copies.settled));
        self.lacks(unsettled.map(String::as_str))
    }

    /// Builds the `Spread` condition of a replicated cluster.
    pub(super) fn spread(&self, before: &KvClusterStatus) -> Option<Verdict> {
        if self.cluster.copies == 1 || self.facts.copies.groups.is_empty() {
            return None;
        }
        let crowded = self.facts.crowded();
        let sharing = |machine| {
            let pods = crowded.iter().filter(|(_, shares_machine)| **shares_machine == machine);
            pods.map(|(pod, _)| (*pod).to_owned()).reduce(|all, pod| format!("{all}, {pod}"))
        };
        if let Some(pods) = sharing(true) {
            let remedy = match self.facts.lacks_infrastructure() {
                true => BLIND,
                false => "the operator moves a pod as soon as a free node can run it",
            };
            let message = format!(
                "{pods} share a node. If it fails, every shard with two replicas on it becomes \
                 unavailable and may lose acknowledged writes. Add a node; {remedy}"
            );
            return Some(Verdict::no(reason::SHARED_MACHINE, message));
        }
        // An unscheduled pod may return to the node or zone that it shared before.
        let known =
            before.condition(ConditionType::Spread).filter(|_| !self.facts.are_all_placed());
        let was = |reason| {
            known.filter(|it| it.reason == reason).map(|it| Verdict::no(reason, &it.message))
        };
        let zone = sharing(false).map(|pods| {
            let message = format!(
                "{pods} share a zone. If it fails, every shard with two replicas in it becomes \
                 unavailable. Add a node in another zone; if volumes cannot move between zones, \
                 also delete the PVC of one of these pods"
            );
            Verdict::no(reason::SHARED_ZONE, message)
        });
        let shared = was(reason::SHARED_MACHINE).or(zone).or_else(|| was(reason::SHARED_ZONE));
        shared.or_else(|| Some(Verdict::yes(reason::APART, "each shard's replicas are spread")))
    }

    /// Describes the replicas of these shards that are not in their desired state, naming each
    /// problem of a pod once. Returns `None` if there are no shards.
    fn lacks<'a>(&self, shards: impl IntoIterator<Item = &'a str>) -> Option<String> {
        let mut shards = shards.into_iter().peekable();
        shards.peek()?;
        let mut problems: BTreeMap<(String, String), Vec<&str>> = BTreeMap::new();
        for shard in shards {
            let Some(group) = self.facts.copies.groups.get(shard) else { continue };
            for (host, standing) in standings(group) {
                let of_pod = || self.facts.pods.get(&host)?.trouble.as_ref();
                let how = match group.troubles.get(&host).or_else(of_pod) {
                    Some(trouble) => format!("unhealthy ({trouble})"),
                    None if !group.wanted.contains(&host) => "being removed".to_owned(),
                    None if group.counts_on(&host) => continue,
                    None => match self.facts.unreachable_machine(&host) {
                        Some(machine) => format!("down because node {machine} is unreachable"),
                        None => standing.to_lowercase(),
                    },
                };
                problems.entry((host, how)).or_default().push(shard);
            }
        }
        let described = problems.into_iter().map(|((host, how), shards)| match shards[..] {
            [shard] => format!("the replica of {shard} on {host} is {how}"),
            _ => format!("the replicas of {} on {host} are {how}", shards.join(", ")),
        });
        joined(described).or_else(|| Some("a membership change is in progress".to_owned()))
    }
}

/// The state of each replica by pod name, as it appears in the status.
pub(super) fn standings(group: &GroupFacts) -> BTreeMap<String, String> {
    let text = |standing: &Standing| match standing {
        Standing::Filling { percent } => format!("Filling {} %", percent - percent % PERCENT_STEP),
        Standing::Complete => "Complete".to_owned(),
        Standing::Behind => "Behind".to_owned(),
        Standing::Empty => "Empty".to_owned(),
        Standing::Different => "Different".to_owned(),
        Standing::Away => "Away".to_owned(),
    };
    group.copies.hosts.iter().map(|(host, standing)| (host.clone(), text(standing))).collect()
}
