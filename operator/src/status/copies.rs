//! Pure. What the status says of copies.

use std::collections::BTreeMap;

use crd::{ConditionType, KvClusterStatus, condition_reasons as reason};
use shard_api::Standing;

use super::joined;
use crate::condition::Verdict;
use crate::facts::GroupFacts;
use crate::view::View;

/// Progress is told in such steps, since each one writes a status.
const PERCENT_STEP: u8 = 5;
const BLIND: &str = "the operator cannot read Nodes, PersistentVolumes or VolumeAttachments, so it \
                     neither moves pods nor replaces volumes by itself";

impl View<'_> {
    /// Of the complete copies that the servers of the ring have.
    pub(crate) fn fewest_copies(&self) -> usize {
        let complete = |server: &str| match self.facts.copies.groups.get(server) {
            Some(group) => group.copies.complete,
            None => self.server(server).is_some_and(|one| one.ready).into(),
        };
        let listed = self.document.into_iter().flat_map(|document| document.listed());
        listed.map(|member| complete(&member.name)).min().unwrap_or(0)
    }

    /// Why a server of several copies does not serve, if it is for want of a leader.
    pub(super) fn lacks_leader(&self, server: &str) -> Option<String> {
        let group = self.facts.copies.groups.get(server).filter(|it| it.copies.leader.is_none())?;
        Some(match &group.loss {
            None => format!("has no leader: {}", self.lacks([server]).unwrap_or_default()),
            Some((last, loss)) => format!(
                "has only its copy on {last} left. Bring another one back; or, if both are gone \
                 for good, accept that writes which only they had are lost: {}",
                self.acceptance(server, *loss)
            ),
        })
    }

    /// Names these shards, which have no leader, and says why.
    pub(super) fn without_leader<'a>(
        &self,
        shards: impl Iterator<Item = &'a String>,
    ) -> Option<String> {
        let shards: Vec<&str> = shards.map(String::as_str).collect();
        let verb = if shards.len() == 1 { "has" } else { "have" };
        Some(format!("{} {verb} no leader: {}", shards.join(", "), self.lacks(shards)?))
    }

    /// What is wrong with the replicas of shards that serve. Too few replicas are no fault while
    /// the replication factor is being raised, but they are while a cluster recovers.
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

    /// What is left to do until all copies are where they shall be.
    pub(super) fn copying(&self) -> Option<String> {
        let (groups, servers) = (&self.facts.copies.groups, self.cluster.servers());
        if self.cluster.copies > 1 && servers.iter().any(|server| !groups.contains_key(server)) {
            let why = "replication starts when all pods answer and run one image that supports it";
            return Some(why.to_owned());
        }
        let unsettled =
            servers.iter().filter(|it| groups.get(*it).is_some_and(|it| !it.copies.settled));
        self.lacks(unsettled.map(String::as_str))
    }

    /// With three copies, whether they are apart.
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
                false => "when a free node can take one of the pods, the operator moves it there",
            };
            let message = format!(
                "{pods} share a machine. Its failure would stop each shard with two replicas \
                 there, and could lose acknowledged writes. Add a node; {remedy}"
            );
            return Some(Verdict::no(reason::SHARED_MACHINE, message));
        }
        // A pod that is not scheduled may return to where it was.
        let known =
            before.condition(ConditionType::Spread).filter(|_| !self.facts.are_all_placed());
        let was = |reason| {
            known.filter(|it| it.reason == reason).map(|it| Verdict::no(reason, &it.message))
        };
        let zone = sharing(false).map(|pods| {
            let message = format!(
                "{pods} share a zone. Its failure would stop each shard with two replicas there. \
                 Add a node in another zone; if volumes cannot follow, delete the claim of one pod"
            );
            Verdict::no(reason::SHARED_ZONE, message)
        });
        let shared = was(reason::SHARED_MACHINE).or(zone).or_else(|| was(reason::SHARED_ZONE));
        shared.or_else(|| Some(Verdict::yes(reason::APART, "the copies of each server are apart")))
    }

    /// Describes the replicas of these shards that are not as they shall be, naming each problem of
    /// a pod once. `None` without any shard.
    fn lacks<'a>(&self, shards: impl IntoIterator<Item = &'a str>) -> Option<String> {
        let mut shards = shards.into_iter().peekable();
        shards.peek()?;
        let mut problems: BTreeMap<(String, String), Vec<&str>> = BTreeMap::new();
        for shard in shards {
            let Some(group) = self.facts.copies.groups.get(shard) else { continue };
            for (host, standing) in standings(group) {
                let of_pod = || self.facts.pods.get(&host)?.trouble.as_ref();
                let how = match group.troubles.get(&host).or_else(of_pod) {
                    Some(trouble) => format!("not well ({trouble})"),
                    None if !group.wanted.contains(&host) => "to be deleted".to_owned(),
                    None if group.counts_on(&host) => continue,
                    None => match self.facts.unreachable_machine(&host) {
                        Some(machine) => format!("away with the machine {machine}"),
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
        joined(described).or_else(|| Some("the replicas are changing their membership".to_owned()))
    }
}

/// How each copy stands, by its pod.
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
