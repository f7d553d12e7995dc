//! Pure. Derives a cluster's replica groups and shard addresses from the hosts' reports. Nothing
//! here is persisted: after a restart, all state is derived from the reports again.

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
    /// The shards that the ring document lists; `None` if there is no document yet.
    listed: Option<BTreeMap<String, Incarnation>>,
    by_server: BTreeMap<String, Group>,
    /// Groups whose remaining replicas should be deleted, as pairs of shard and group ID.
    ended: BTreeSet<(String, Option<u64>)>,
    /// The site of each host. A pod that is not scheduled keeps its last known site.
    sites: BTreeMap<String, Site>,
    /// The time of the last observation, by a monotonic clock.
    now: Duration,
}

/// The replica group that currently represents a shard.
struct Group {
    id: u64,
    incarnation: Incarnation,
    copies: CopyGroup,
    /// The host of the current or most recent leader, and the shard's addresses on that host.
    leader: Option<(String, ServerAddresses)>,
    /// Whether the group has ever had several voters. Until then, a new shard receives no ranges.
    was_complete: bool,
}

/// The observed state of one shard's replica group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupFacts {
    /// The state of each replica.
    pub copies: Copies,
    /// Whether the shard is still being created: it has neither ranges nor a second voter.
    pub is_new: bool,
    /// The hosts that should have a replica.
    pub wanted: Vec<String>,
    /// The number of voters that the leader reports: briefly four while the leader is being
    /// replaced, and 0 without a leader or while the voters change.
    pub n_voters: usize,
    /// The number of replicas on reachable hosts, except those known to be empty. This goes by the
    /// host because a replica is briefly unreachable whenever it gains or loses leadership.
    pub n_present: usize,
    /// The host of the current or most recent leader.
    pub last_leader: Option<String>,
    /// The health problems that replicas report, by host.
    pub troubles: BTreeMap<String, String>,
    /// If only one replica survives: its host, and the ID with which a user can accept the loss.
    pub loss: Option<(String, Incarnation)>,
}

impl GroupFacts {
    /// Whether the replica on `host` is a voter and in sync.
    #[must_use]
    pub fn counts_on(&self, host: &str) -> bool {
        self.copies.hosts.get(host) == Some(&Standing::Complete)
    }

    /// Whether a quorum of in-sync voters would remain without `hosts`.
    #[must_use]
    pub fn outlives(&self, hosts: &[&str]) -> bool {
        let left = self.copies.hosts.keys().filter(|host| !hosts.contains(&host.as_str()));
        self.n_voters > 0 && left.filter(|host| self.counts_on(host)).count() > self.n_voters / 2
    }
}

impl Groups {
    /// Records the hosts' reports and sites, and the ring document. `now` is monotonic time.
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

    /// The addresses at which the coordinator should reach each shard. A new shard that should be
    /// replicated is omitted until it has several voters, so that it receives no ranges before.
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
        // Without a ring document, the coordinator recovers it from the shards. Any of them may
        // hold the newest one, so it must see all or none. Remnants of removed shards are ignored.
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

    /// Removes the shard's group from the map and returns the one that now represents the shard:
    /// the newest group, preferring those whose incarnation the ring document lists. Neither an
    /// empty volume nor an outdated one can therefore prevail.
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

    /// Whether `group` is only a remnant, because the shard runs unreplicated on its own host. With
    /// the same incarnation, a group that has a leader wins. Otherwise the ring document decides.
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

    /// The shards that have a host, a replica or a group.
    fn servers(&self) -> BTreeSet<String> {
        let named = self.hosts.0.values().flat_map(|host| host.copies.keys());
        named.chain(self.hosts.0.keys()).chain(self.by_server.keys()).cloned().collect()
    }

    /// Whether any shard is replicated, or should be.
    pub fn are_in_use(&self, desired: &Desired) -> bool {
        desired.replication_factor > 1 || !self.by_server.is_empty()
    }

    /// The unreplicated shard that `host` serves itself, if the host is reachable and has one.
    pub fn only_copy(&self, host: &str) -> Option<&HostedCopy> {
        self.hosts.answering(host)?.copies.get(host).filter(|copy| copy.group.is_none())
    }

    fn answers(&self, host: &str) -> bool {
        self.hosts.answering(host).is_some()
    }

    /// Whether every volume that may hold relevant data is on a reachable host. Retained volumes
    /// matter only if there is no ring document.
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

    /// Whether the shard is known to own no keys.
    fn is_unlisted(&self, server: &str) -> bool {
        self.listed.is_some() && self.listed_as(server).is_none()
    }

    /// Whether this replica belongs to a group that was given up. A replica of a listed shard that
    /// turns out to have data revives its group: its disk may have been mounted late.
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

    /// If only one replica survives, returns its host and the ID with which a user accepts the
    /// loss. The ID combines the group ID and the term, so it never applies to a later loss.
    fn loss(&self, server: &str, hosts: &Hosts) -> Option<(String, Incarnation)> {
        let last = self.copies.last_copy().filter(|last| last.has_data)?;
        let term = hosts.answering(&last.host)?.copies.get(server)?.state.as_ref()?.term;
        Some((last.host, Incarnation(u128::from(self.id) << 64 | u128::from(term))))
    }
}
