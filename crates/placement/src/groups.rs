//! Pure. The replica groups of one cluster, as the hosts report them, and where each shard is
//! reached. Nothing here is persisted: after a restart it is all derived from the reports again.

mod orders;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use handoff::{Incarnation, Server};
use rebalance::Copies;
use ring::RingDocument;
use shard_api::{HostedCopy, Hosts, ServerAddresses, Standing};

use crate::copy_group::{CopyGroup, CopyPolicy, Site};
use crate::view::{Desired, Infrastructure};

/// The replica groups of one cluster, as last observed.
#[derive(Default)]
pub struct Groups {
    hosts: Hosts,
    /// The servers of the ring document; `None` before there is one.
    listed: Option<BTreeMap<String, Incarnation>>,
    by_server: BTreeMap<String, Group>,
    /// Groups of which nothing is needed any more, by server and id.
    ended: BTreeSet<(String, Option<u64>)>,
    /// Of each pod; while it has no machine, the last one.
    sites: BTreeMap<String, Site>,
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

/// The copies of one server.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupFacts {
    /// The state of each replica.
    pub copies: Copies,
    /// Whether its server is new, and has neither keys nor a second copy yet.
    pub is_new: bool,
    /// The hosts that are to have them.
    pub wanted: Vec<String>,
    /// By its leader: four for a moment while that is replaced, and none while they change.
    pub n_voters: usize,
    /// The replicas on hosts that answer, without those that are known to be empty. A replica
    /// itself is silent for a moment whenever it gains or loses the leadership.
    pub n_present: usize,
    /// The host of the current or most recent leader.
    pub last_leader: Option<String>,
    /// What is wrong with copies, by host.
    pub troubles: BTreeMap<String, String>,
    /// Where one copy is left: its host, and the name by which the loss of the others is accepted.
    pub loss: Option<(String, Incarnation)>,
}

impl GroupFacts {
    /// Whether its copy in this host votes and keeps up.
    #[must_use]
    pub fn counts_on(&self, host: &str) -> bool {
        self.copies.hosts.get(host) == Some(&Standing::Complete)
    }

    /// Whether it goes on without these hosts.
    #[must_use]
    pub fn outlives(&self, hosts: &[&str]) -> bool {
        let left = self.copies.hosts.keys().filter(|host| !hosts.contains(&host.as_str()));
        self.n_voters > 0 && left.filter(|host| self.counts_on(host)).count() > self.n_voters / 2
    }
}

impl Groups {
    /// Takes what there is now.
    pub fn learn(
        &mut self,
        hosts: Hosts,
        sites: impl IntoIterator<Item = (String, Site)>,
        document: Option<&RingDocument>,
        now: Duration,
    ) {
        let is_back = |it: &&String| hosts.answering(it).is_some() && !self.answers(it);
        let back: Vec<String> = hosts.0.keys().filter(is_back).cloned().collect();
        let listed = document.map(|document| document.listed().filter_map(Server::of));
        self.listed = listed.map(|all| all.map(|it| (it.name, it.incarnation)).collect());
        self.ended.retain(|(server, id)| hosts.copies_of(server).any(|(.., it)| it.group == *id));
        (self.hosts, self.now) = (hosts, now);
        self.sites.extend(sites);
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
    pub fn are_replicated(&self) -> bool {
        let mut groups = self.by_server.iter();
        groups.any(|(server, it)| self.listed.is_none() || self.lists(server, it.incarnation))
    }

    /// Where the coordinator is to find the servers.
    pub fn addresses(
        &self,
        desired: &Desired,
        infrastructure: &Infrastructure,
    ) -> BTreeMap<String, ServerAddresses> {
        let may_lack_copies =
            |server: &str| desired.replication_factor == 1 || !desired.wants(server);
        let mut addresses = infrastructure.addresses.clone();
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
            let counts = |it: &Group| desired.wants(server) || it.copies.last_copy().is_none();
            self.by_server.get(server).is_some_and(counts) && !addresses.contains_key(server)
        };
        let is_partial = !self.all_answer(infrastructure) || infrastructure.hosts.iter().any(lacks);
        if self.listed.is_none() && self.are_in_use(desired) && is_partial {
            addresses.clear();
        }
        addresses
    }

    /// The state of each group, by shard.
    pub fn facts(&self, desired: &Desired) -> BTreeMap<String, GroupFacts> {
        let policy = self.policy(desired);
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
        self.by_server.iter().map(of_group).collect()
    }

    /// The group of a shard, if it is replicated.
    pub fn get(&self, shard: &str) -> Option<&CopyGroup> {
        self.by_server.get(shard).map(|group| &group.copies)
    }

    /// The groups of all replicated shards.
    pub fn all(&self) -> impl Iterator<Item = &CopyGroup> {
        self.by_server.values().map(|group| &group.copies)
    }

    /// The reports that were last passed to [`Self::learn`].
    pub const fn hosts(&self) -> &Hosts {
        &self.hosts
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

    /// The placement policy that applies to every group.
    pub fn policy<'a>(&'a self, desired: &'a Desired) -> CopyPolicy<'a> {
        CopyPolicy {
            hosts: &desired.shards,
            sites: &self.sites,
            copies: desired.replication_factor,
            replace_after: desired.replace_after,
            vacating: desired.vacating.as_deref(),
        }
    }

    /// Those that have a pod, a copy or a group.
    fn servers(&self) -> BTreeSet<String> {
        let named = self.hosts.0.values().flat_map(|host| host.copies.keys());
        named.chain(self.hosts.0.keys()).chain(self.by_server.keys()).cloned().collect()
    }

    /// Whether any shard is replicated, or should be.
    pub fn are_in_use(&self, desired: &Desired) -> bool {
        desired.replication_factor > 1 || !self.by_server.is_empty()
    }

    /// The unreplicated shard that this host serves itself, if it responds and does so.
    pub fn only_copy(&self, host: &str) -> Option<&HostedCopy> {
        self.hosts.answering(host)?.copies.get(host).filter(|copy| copy.group.is_none())
    }

    fn answers(&self, host: &str) -> bool {
        self.hosts.answering(host).is_some()
    }

    /// Whether it is known what each volume holds.
    fn all_answer(&self, infrastructure: &Infrastructure) -> bool {
        let Infrastructure { volumes, retained_volumes, .. } = infrastructure;
        let mut volumes =
            volumes.iter().filter(|it| self.listed.is_none() || !retained_volumes.contains(*it));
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
