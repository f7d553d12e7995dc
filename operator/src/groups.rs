//! Pure. The groups of copies of one cluster: which there are, by what the pods say, and where each
//! server is reached. Nothing here is stored: another operator finds it all out again.

mod orders;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use handoff::{Incarnation, Server};
use rebalance::{CopyGroup, CopyPolicy, Site};
use ring::RingDocument;
use shard_api::{HostedCopy, Hosts, ServerAddresses};

use crate::facts::{CopyFacts, Facts, GroupFacts};
use crate::validate::ValidCluster;

/// See the module.
#[derive(Default)]
pub(crate) struct Groups {
    hosts: Hosts,
    /// The servers of the ring document; `None` before there is one.
    listed: Option<BTreeMap<String, Incarnation>>,
    by_server: BTreeMap<String, Group>,
    /// Groups of which nothing is needed any more, by server and id.
    ended: BTreeSet<(String, Option<u64>)>,
    /// Of each pod; while it has no machine, the last one.
    sites: BTreeMap<String, Site>,
    /// The pod whose replicas are to move to other pods, before it gets a new volume.
    pub(crate) vacating: Option<String>,
    /// The time of a monotonic clock.
    now: Duration,
}

/// The group that is a server.
struct Group {
    id: u64,
    incarnation: Incarnation,
    copies: CopyGroup,
    /// The host that leads or did so last, and where the server is reached there.
    leader: Option<(String, ServerAddresses)>,
    /// A new server gets no keys before.
    was_complete: bool,
}

impl Groups {
    /// Takes what there is now.
    pub(crate) fn learn(
        &mut self,
        hosts: Hosts,
        facts: &Facts,
        document: Option<&RingDocument>,
        now: Duration,
    ) {
        let is_back = |it: &&String| hosts.answering(it).is_some() && !self.answers(it);
        let back: Vec<String> = hosts.0.keys().filter(is_back).cloned().collect();
        let listed = document.map(|document| document.listed().filter_map(Server::of));
        self.listed = listed.map(|all| all.map(|it| (it.name, it.incarnation)).collect());
        self.ended.retain(|(server, id)| hosts.copies_of(server).any(|(.., it)| it.group == *id));
        (self.hosts, self.now) = (hosts, now);
        self.sites.extend(facts.pods.keys().filter_map(|it| Some((it.clone(), facts.site(it)?))));
        for server in self.servers() {
            if let Some(mut group) = self.choose(&server) {
                back.iter().for_each(|host| group.copies.welcome(host));
                group.learn(&server, &self.hosts);
                if !self.is_alone_again(&server, &group) {
                    self.by_server.insert(server, group);
                }
            }
        }
    }

    /// Whether any shard that may hold data is replicated.
    pub(crate) fn are_replicated(&self) -> bool {
        let mut groups = self.by_server.iter();
        groups.any(|(server, it)| self.listed.is_none() || self.lists(server, it.incarnation))
    }

    /// Where the coordinator is to find the servers.
    pub(crate) fn addresses(
        &self,
        cluster: &ValidCluster,
        facts: &Facts,
    ) -> BTreeMap<String, ServerAddresses> {
        let may_lack_copies = |server: &str| cluster.copies == 1 || !cluster.wants(server);
        let mut addresses = facts.addresses();
        addresses.retain(|server, _| match self.only_copy(server) {
            _ if self.by_server.contains_key(server) => false,
            Some(only) => may_lack_copies(server) || self.lists(server, only.incarnation),
            None if self.answers(server) => false,
            None => may_lack_copies(server) || self.listed_as(server).is_some(),
        });
        for (server, group) in &self.by_server {
            if group.was_complete || may_lack_copies(server) || self.listed_as(server).is_some() {
                addresses.extend(group.leader.clone().map(|(_, at)| (server.clone(), at)));
            }
        }
        // Any server may have the latest ring document, but for what is left of one that has gone.
        let lacks = |server: &String| {
            let counts = |it: &Group| cluster.wants(server) || it.copies.last_copy().is_none();
            self.by_server.get(server).is_some_and(counts) && !addresses.contains_key(server)
        };
        let is_partial = !self.all_answer(cluster, facts) || facts.pods.keys().any(lacks);
        if self.listed.is_none() && self.are_in_use(cluster) && is_partial {
            addresses.clear();
        }
        addresses
    }

    /// How the copies stand.
    pub(crate) fn facts(&self, cluster: &ValidCluster) -> CopyFacts {
        let hosts = cluster.servers();
        let policy = self.policy(cluster, &hosts);
        let of_group = |(server, group): (&String, &Group)| {
            let said = || self.hosts.copies_of(server).filter(|(_, host, _)| host.answers);
            let present = said().filter(|(.., copy)| {
                copy.group == Some(group.id) && copy.state.as_ref().is_none_or(|it| it.has_data)
            });
            let troubles = said().filter_map(|(host, _, copy)| {
                Some((host.clone(), copy.state.as_ref()?.trouble.clone()?))
            });
            let facts = GroupFacts {
                copies: group.copies.status(policy),
                wanted: group.copies.roster().wanted,
                is_new: self.is_unlisted(server) && !group.was_complete,
                n_voters: group.copies.n_voters(),
                n_present: present.count(),
                last_leader: group.leader.clone().map(|(host, _)| host),
                troubles: troubles.collect(),
                loss: group.loss(server, &self.hosts),
            };
            (server.clone(), facts)
        };
        let answering = self.hosts.0.iter().filter(|(_, host)| host.answers);
        CopyFacts {
            are_in_use: self.are_in_use(cluster),
            groups: self.by_server.iter().map(of_group).collect(),
            answering: answering.map(|(name, host)| (name.clone(), host.copies.len())).collect(),
            ..CopyFacts::default()
        }
    }

    /// Takes the group of a server out: of those that pods name, the latest with the incarnation
    /// that the ring lists. So neither an empty volume wins, nor one that was away for long.
    fn choose(&mut self, server: &str) -> Option<Group> {
        let known = self.by_server.remove(server);
        let said = self.hosts.copies_of(server).filter(|(.., it)| !self.has_ended(server, it));
        let said = said.filter_map(|(.., copy)| Some((copy.group?, copy.incarnation)));
        let all = said.chain(known.as_ref().map(|known| (known.id, known.incarnation)));
        let (id, incarnation) = all.max_by_key(|(id, it)| (self.lists(server, *it), *id))?;
        let copies = CopyGroup::new(server, []);
        let new = Group { id, incarnation, copies, leader: None, was_complete: false };
        Some(known.filter(|known| known.id == id).unwrap_or(new))
    }

    /// Whether the server is the only copy in its own pod, and this group is what is left of it.
    fn is_alone_again(&self, server: &str, group: &Group) -> bool {
        self.only_copy(server).is_some_and(|only| match only.incarnation == group.incarnation {
            true => group.copies.leader().is_none(),
            false => self.lists(server, only.incarnation),
        })
    }

    fn policy<'a>(&'a self, cluster: &ValidCluster, hosts: &'a [String]) -> CopyPolicy<'a> {
        CopyPolicy {
            hosts,
            sites: &self.sites,
            copies: cluster.copies,
            replace_after: cluster.replace_after(),
            vacating: self.vacating.as_deref(),
        }
    }

    /// Those that have a pod, a copy or a group.
    fn servers(&self) -> BTreeSet<String> {
        let named = self.hosts.0.values().flat_map(|host| host.copies.keys());
        named.chain(self.hosts.0.keys()).chain(self.by_server.keys()).cloned().collect()
    }

    fn are_in_use(&self, cluster: &ValidCluster) -> bool {
        cluster.copies > 1 || !self.by_server.is_empty()
    }

    /// What a pod runs that is no host.
    fn only_copy(&self, host: &str) -> Option<&HostedCopy> {
        self.hosts.answering(host)?.copies.get(host).filter(|copy| copy.group.is_none())
    }

    fn answers(&self, host: &str) -> bool {
        self.hosts.answering(host).is_some()
    }

    /// Whether it is known what each volume holds.
    fn all_answer(&self, cluster: &ValidCluster, facts: &Facts) -> bool {
        let n_pods = facts.stateful_set.as_ref().map_or(0, |set| set.replicas);
        let is_used = |host: &&String| {
            cluster.names().ordinal(host) < Some(n_pods.max(cluster.spec.replicas))
        };
        let mut volumes = facts.with_volume().filter(|it| self.listed.is_none() || is_used(it));
        volumes.all(|host| self.answers(host))
    }

    fn listed_as(&self, server: &str) -> Option<Incarnation> {
        self.listed.as_ref()?.get(server).copied()
    }

    fn lists(&self, server: &str, incarnation: Incarnation) -> bool {
        self.listed_as(server) == Some(incarnation)
    }

    /// Whether the server is known to own no key.
    fn is_unlisted(&self, server: &str) -> bool {
        self.listed.is_some() && self.listed_as(server).is_none()
    }

    fn has_ended(&self, server: &str, copy: &HostedCopy) -> bool {
        let is_empty = copy.state.as_ref().is_some_and(|state| !state.has_data);
        (is_empty || self.is_unlisted(server))
            && self.ended.contains(&(server.to_owned(), copy.group))
    }
}

impl Group {
    fn learn(&mut self, server: &str, hosts: &Hosts) {
        for host in self.copies.hosts().cloned().collect::<Vec<_>>() {
            self.copies.learn(&host, None);
        }
        let answering = hosts.copies_of(server).filter(|(_, host, _)| host.answers);
        let own: Vec<_> = answering.filter(|(.., copy)| copy.group == Some(self.id)).collect();
        for (name, _, copy) in &own {
            self.copies.added(name);
            self.copies.outrank(copy.wish.version, &copy.wish.wanted);
            self.copies.learn(name, copy.state.clone());
        }
        let leading = own.into_iter().find(|(name, ..)| self.copies.leader() == Some(name));
        if let Some((name, host, copy)) = leading {
            self.leader = Some((name.clone(), host.addresses(copy)));
            self.was_complete |= self.copies.n_voters() > 1;
        }
    }

    /// Where only one copy is left: its host, and the name by which a person accepts the loss of
    /// the others. That is of this group and term, so an old acceptance never fits again.
    fn loss(&self, server: &str, hosts: &Hosts) -> Option<(String, Incarnation)> {
        let last = self.copies.last_copy().filter(|last| last.has_data)?;
        let term = hosts.answering(&last.host)?.copies.get(server)?.state.as_ref()?.term;
        Some((last.host, Incarnation(u128::from(self.id) << 64 | u128::from(term))))
    }
}
