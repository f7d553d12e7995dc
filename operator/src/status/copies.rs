//! Pure. What the status says of copies.

use std::collections::BTreeMap;

use crd::condition_reasons as reason;
use node_api::Standing;

use super::joined;
use crate::condition::Verdict;
use crate::facts::GroupFacts;
use crate::view::View;

/// Progress is told in such steps, since each one writes a status.
const PERCENT_STEP: u8 = 5;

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
            None => format!("has no leader: {}", self.lacks(group)),
            Some((last, loss)) => format!(
                "has only its copy on {last} left. Bring another one back; or, if both are gone \
                 for good, accept that writes which only they had are lost: {}",
                self.acceptance(server, *loss)
            ),
        })
    }

    /// What is wrong with copies of servers that serve.
    pub(super) fn missing_copies(&self) -> Option<String> {
        let groups = self.facts.copies.groups.iter().filter(|(server, _)| self.is_listed(server));
        let unwell = groups.filter(|(_, group)| group.lacks_one() || !group.troubles.is_empty());
        joined(unwell.map(|(server, group)| format!("{server}: {}", self.lacks(group))))
    }

    /// What is left to do until all copies are where they shall be.
    pub(super) fn copying(&self) -> Option<String> {
        let copies = &self.facts.copies;
        joined(self.cluster.servers().into_iter().filter_map(|server| {
            let left = match copies.groups.get(&server) {
                Some(group) if !group.copies.settled => self.lacks(group),
                None if self.cluster.spec.copies > 1 => {
                    "waits until all pods run one image, of a release that has copies".to_owned()
                }
                _ => return None,
            };
            Some(format!("{server}: {left}"))
        }))
    }

    /// With three copies, whether they are apart.
    pub(super) fn spread(&self) -> Option<Verdict> {
        let crowded = self.facts.crowded();
        let sharing = |machine| {
            let pods = crowded.iter().filter(|(_, shares_machine)| **shares_machine == machine);
            pods.map(|(pod, _)| (*pod).to_owned()).reduce(|all, pod| format!("{all}, {pod}"))
        };
        let told = |reason, pods, what| {
            let remedy = "A pod whose volume cannot move goes there when you delete its claim";
            let message = format!(
                "{pods} share a {what}, whose loss would stop each server with two copies there. \
                 Add a {what}. {remedy}"
            );
            Verdict::no(reason, message)
        };
        let verdict = match (sharing(true), sharing(false)) {
            (Some(pods), _) => told(reason::SHARED_MACHINE, pods, "machine"),
            (None, Some(pods)) => told(reason::SHARED_ZONE, pods, "zone"),
            (None, None) => Verdict::yes(reason::APART, "the copies of each server are apart"),
        };
        (self.cluster.spec.copies > 1 && !self.facts.copies.groups.is_empty()).then_some(verdict)
    }

    /// The copies of a group that are not as they shall be.
    fn lacks(&self, group: &GroupFacts) -> String {
        let told = standings(group).into_iter().filter_map(|(host, standing)| {
            let of_pod = || self.facts.pods.get(&host)?.trouble.as_ref();
            let how = match group.troubles.get(&host).or_else(of_pod) {
                Some(trouble) => format!("not well ({trouble})"),
                None if !group.wanted.contains(&host) => "to be deleted".to_owned(),
                None if group.counts_on(&host) => return None,
                None => match self.facts.unreachable_machine(&host) {
                    Some(machine) => format!("away with its machine {machine}"),
                    None => standing.to_lowercase(),
                },
            };
            Some(format!("the copy on {host} is {how}"))
        });
        told.reduce(|all, one| format!("{all}, {one}")).unwrap_or_else(|| "nearly done".to_owned())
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
