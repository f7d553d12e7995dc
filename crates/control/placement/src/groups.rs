//! Pure. Derives a cluster's replica groups and shard addresses from the hosts' reports. Nothing
//! here is persisted: after a restart, all state is derived from the reports again.

mod commands;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use capacity::{Layout, Site, Sites};
use handoff::{Incarnation, Shard};
use rebalance::ReplicationStatus;
use ring::RingDocument;
use shard_api::{HostedReplica, Hosts, ShardAddresses, SyncState};

use crate::replica_group::ReplicaGroup;
use crate::view::{Desired, Infrastructure};

/// The replica groups of one cluster, as last observed.
#[derive(Default)]
pub struct Groups {
    hosts: Hosts,
    /// The incarnation of each shard that the ring document lists; `None` if there is no document
    /// yet. An incarnation distinguishes a shard from earlier ones with the same name.
    listed: Option<BTreeMap<String, Incarnation>>,
    by_shard: BTreeMap<String, Group>,
    /// Groups whose remaining replicas should be deleted, as pairs of shard and group ID.
    obsolete: BTreeSet<(String, Option<u64>)>,
    /// The node and zone of each host. A pod that is not scheduled keeps its last known ones.
    sites: Sites,
    /// The layout of the last round, which is slow to compute for many hosts.
    layout: Arc<Layout>,
    /// The time of the last observation, by a monotonic clock.
    now: Duration,
}

/// The replica group that currently represents a shard.
struct Group {
    id: u64,
    incarnation: Incarnation,
    replicas: ReplicaGroup,
    /// The host of the current or most recent leader, and the shard's addresses on that host.
    leader: Option<(String, ShardAddresses)>,
    /// Whether the group has ever had several voters. Until then, a new shard receives no ranges.
    had_multiple_voters: bool,
}

/// The observed state of one shard's replica group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObservedGroup {
    /// The state of each replica.
    pub status: ReplicationStatus,
    /// Whether the shard is still being created: it has neither ranges nor a second voter.
    pub is_new: bool,
    /// The hosts that should have a replica.
    pub desired_hosts: Vec<String>,
    /// The number of voters that the leader reports: briefly four while the leader is being
    /// replaced, and 0 without a leader or while the voters change.
    pub n_voters: usize,
    /// The number of replicas on reachable hosts, except those known to be empty. The host's
    /// reachability is used, not the replica's, because a replica is briefly unreachable whenever
    /// it gains or loses leadership.
    pub n_present: usize,
    /// The host of the current or most recent leader.
    pub last_leader: Option<String>,
    /// The health problems that replicas report, by host.
    pub health_issues: BTreeMap<String, String>,
    /// If only one replica survives: its host, and the ID with which a user can accept the loss.
    pub loss: Option<(String, Incarnation)>,
    /// Why a replica cannot be added or moved yet, if that is for lack of room.
    pub shortage: Option<String>,
}

impl ObservedGroup {
    /// Whether the replica on `host` is a voter and in sync.
    #[must_use]
    pub fn is_in_sync_on(&self, host: &str) -> bool {
        self.status.hosts.get(host) == Some(&SyncState::InSync)
    }

    /// Whether a quorum of in-sync voters would remain without `hosts`.
    #[must_use]
    pub fn has_quorum_without(&self, hosts: &[&str]) -> bool {
        let remaining = self.status.hosts.keys().filter(|host| !hosts.contains(&host.as_str()));
        self.n_voters > 0
            && remaining.filter(|host| self.is_in_sync_on(host)).count() > self.n_voters / 2
    }
}

impl Groups {
    /// Derives the groups from a single set of reports, for a process that plans nothing. A desired
    /// host that does not respond is assumed to have a replica.
    #[must_use]
    pub fn from_reports(hosts: Hosts, document: &RingDocument) -> Self {
        let mut groups = Self::default();
        groups.observe(hosts, [], Some(document), Duration::ZERO);
        for Group { replicas, .. } in groups.by_shard.values_mut() {
            let desired = replicas.membership().desired_voters;
            let silent = desired.iter().filter(|host| groups.hosts.reachable(host).is_none());
            silent.for_each(|host| replicas.mark_added(host));
        }
        groups
    }

    /// Records the hosts' reports and sites, and the ring document. `now` is monotonic time.
    pub fn observe(
        &mut self,
        hosts: Hosts,
        sites: impl IntoIterator<Item = (String, Site)>,
        document: Option<&RingDocument>,
        now: Duration,
    ) {
        let has_returned = |it: &&String| hosts.reachable(it).is_some() && !self.is_reachable(it);
        let returned: Vec<String> = hosts.0.keys().filter(has_returned).cloned().collect();
        let listed = document.map(|document| document.listed().filter_map(Shard::of));
        self.listed = listed.map(|all| all.map(|it| (it.name, it.incarnation)).collect());
        self.obsolete
            .retain(|(shard, id)| hosts.replicas_of(shard).any(|(.., it)| it.group == *id));
        (self.hosts, self.now) = (hosts, now);
        self.sites.extend(sites);
        for shard in self.shards() {
            if let Some(mut group) = self.take_current_group(&shard) {
                returned.iter().for_each(|host| group.replicas.mark_reachable(host));
                group.observe(&shard, &self.hosts);
                if !self.is_dissolved(&shard, &group) {
                    self.by_shard.insert(shard, group);
                }
            }
        }
    }

    /// Whether any shard that may hold data is replicated.
    pub fn has_replicated_shards(&self) -> bool {
        let mut groups = self.by_shard.iter();
        groups.any(|(shard, it)| self.listed.is_none() || self.lists(shard, it.incarnation))
    }

    /// The addresses at which the coordinator should reach each shard. A new shard that should be
    /// replicated is omitted until it has several voters, so that it gets no ranges until then.
    pub fn addresses(
        &self,
        desired: &Desired,
        infrastructure: &Infrastructure,
    ) -> BTreeMap<String, ShardAddresses> {
        let needs_no_redundancy =
            |shard: &str| desired.replication_factor == 1 || !desired.is_desired(shard);
        let mut addresses = infrastructure.addresses.clone();
        addresses.retain(|shard, _| match self.unreplicated_shard(shard) {
            _ if self.by_shard.contains_key(shard) => false,
            Some(unreplicated) => {
                needs_no_redundancy(shard) || self.lists(shard, unreplicated.incarnation)
            }
            None if self.is_reachable(shard) => false,
            None => needs_no_redundancy(shard) || self.listed_as(shard).is_some(),
        });
        for (shard, group) in &self.by_shard {
            if group.had_multiple_voters
                || needs_no_redundancy(shard)
                || self.listed_as(shard).is_some()
            {
                addresses.extend(group.leader.clone().map(|(_, at)| (shard.clone(), at)));
            }
        }
        // Without a ring document, the coordinator recovers it from the shards. Any of them may
        // hold the newest one, so the coordinator gets all addresses or none. Remnants of removed
        // shards are ignored.
        let is_missing = |shard: &String| {
            let is_required =
                |it: &Group| desired.is_desired(shard) || it.replicas.survivor().is_none();
            self.by_shard.get(shard).is_some_and(is_required) && !addresses.contains_key(shard)
        };
        let is_partial = !self.can_read_all_records(desired, infrastructure)
            || infrastructure.hosts.iter().any(is_missing);
        if self.listed.is_none() && self.is_replication_enabled(desired) && is_partial {
            addresses.clear();
        }
        addresses
    }

    /// The state of each group, by shard.
    pub fn observed(&self, desired: &Desired) -> BTreeMap<String, ObservedGroup> {
        let policy = desired.policy();
        let observe_group = |(shard, group): (&String, &Group)| {
            let reported =
                || self.hosts.replicas_of(shard).filter(|(_, host, _)| host.is_reachable);
            let present = reported().filter(|(.., replica)| {
                replica.group == Some(group.id)
                    && replica.state.as_ref().is_none_or(|it| it.has_data)
            });
            let health_issues = reported().filter_map(|(host, _, replica)| {
                Some((host.clone(), replica.state.as_ref()?.error.clone()?))
            });
            let observed = ObservedGroup {
                status: group.replicas.status(policy),
                desired_hosts: group.replicas.membership().desired_voters,
                is_new: self.is_unlisted(shard) && !group.had_multiple_voters,
                n_voters: group.replicas.n_voters(),
                n_present: present.count(),
                last_leader: group.leader.clone().map(|(host, _)| host),
                health_issues: health_issues.collect(),
                loss: group.survivor_and_loss_id(shard, &self.hosts),
                shortage: group.replicas.shortage(),
            };
            (shard.clone(), observed)
        };
        self.by_shard.iter().map(observe_group).collect()
    }

    /// The group of a shard, if it is replicated.
    pub fn get(&self, shard: &str) -> Option<&ReplicaGroup> {
        self.by_shard.get(shard).map(|group| &group.replicas)
    }

    /// The status of a shard that has no group, or `None` if it should not have one.
    pub fn status_without_group(&self, shard: &str, desired: usize) -> Option<ReplicationStatus> {
        let leader = self.unreplicated_shard(shard).map(|_| shard.to_owned());
        (desired > 1).then(|| ReplicationStatus {
            desired,
            in_sync: leader.iter().count(),
            hosts: leader.iter().map(|host| (host.clone(), SyncState::InSync)).collect(),
            leader,
            ..ReplicationStatus::default()
        })
    }

    /// The groups of all replicated shards.
    pub fn all(&self) -> impl Iterator<Item = &ReplicaGroup> {
        self.by_shard.values().map(|group| &group.replicas)
    }

    /// The reports that were last passed to [`Self::observe`].
    pub const fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    /// Removes the shard's group from the map and returns the one that now represents the shard:
    /// the newest group, preferring those whose incarnation the ring document lists. So a group
    /// from an empty or outdated volume is not chosen over the current one.
    fn take_current_group(&mut self, shard: &str) -> Option<Group> {
        let known = self.by_shard.remove(shard);
        let reported =
            self.hosts.replicas_of(shard).filter(|(.., it)| !self.is_obsolete_replica(shard, it));
        let reported =
            reported.filter_map(|(.., replica)| Some((replica.group?, replica.incarnation)));
        let all = reported.chain(known.as_ref().map(|known| (known.id, known.incarnation)));
        let (id, incarnation) = all.max_by_key(|(id, it)| (self.lists(shard, *it), *id))?;
        let replicas = ReplicaGroup::new(shard, []);
        let new = Group { id, incarnation, replicas, leader: None, had_multiple_voters: false };
        Some(known.filter(|known| known.id == id).unwrap_or(new))
    }

    /// Whether `group` is only a remnant, because the shard runs unreplicated on its own host. If
    /// both have the same incarnation, the group is a remnant unless it has a leader. If not, it is
    /// a remnant if the ring document lists the unreplicated shard's incarnation.
    fn is_dissolved(&self, shard: &str, group: &Group) -> bool {
        self.unreplicated_shard(shard).is_some_and(|unreplicated| {
            match unreplicated.incarnation == group.incarnation {
                true => group.replicas.leader().is_none(),
                false => self.lists(shard, unreplicated.incarnation),
            }
        })
    }

    /// Where the replicas belong, as of the last call of [`Self::commands`].
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The shards that have a host, a replica or a group.
    fn shards(&self) -> BTreeSet<String> {
        let named = self.hosts.0.values().flat_map(|host| host.replicas.keys());
        named.chain(self.hosts.0.keys()).chain(self.by_shard.keys()).cloned().collect()
    }

    /// Whether any shard is replicated, or should be.
    pub fn is_replication_enabled(&self, desired: &Desired) -> bool {
        desired.replication_factor > 1 || !self.by_shard.is_empty()
    }

    /// The unreplicated shard that `host` serves itself, if the host is reachable and has one.
    pub fn unreplicated_shard(&self, host: &str) -> Option<&HostedReplica> {
        self.hosts.reachable(host)?.replicas.get(host).filter(|replica| replica.group.is_none())
    }

    fn is_reachable(&self, host: &str) -> bool {
        self.hosts.reachable(host).is_some()
    }

    /// Whether every volume that may hold relevant data is on a reachable host. Retained volumes
    /// matter only if there is no ring document.
    fn all_volumes_reachable(&self, infrastructure: &Infrastructure) -> bool {
        let Infrastructure { volumes, retained_volumes, .. } = infrastructure;
        let mut volumes =
            volumes.iter().filter(|it| self.listed.is_none() || !retained_volumes.contains(*it));
        volumes.all(|host| self.is_reachable(host))
    }

    /// Whether no unreachable volume can have the only record of the latest ring document. Every
    /// member records a document before it is committed, and a leader has all records of its shard.
    fn can_read_all_records(&self, desired: &Desired, infrastructure: &Infrastructure) -> bool {
        let has_quorum = |shard: &String| self.get(shard).is_some_and(|it| it.n_voters() > 1);
        desired.shards.iter().all(has_quorum)
            || infrastructure.volumes.iter().all(|host| self.is_reachable(host) || has_quorum(host))
    }

    fn listed_as(&self, shard: &str) -> Option<Incarnation> {
        self.listed.as_ref()?.get(shard).copied()
    }

    fn lists(&self, shard: &str, incarnation: Incarnation) -> bool {
        self.listed_as(shard) == Some(incarnation)
    }

    /// Whether the shard is known to own no keys.
    fn is_unlisted(&self, shard: &str) -> bool {
        self.listed.is_some() && self.listed_as(shard).is_none()
    }

    /// Whether this replica belongs to a group that was given up. A replica of a listed shard that
    /// turns out to have data revives its group: its disk may have been mounted late.
    fn is_obsolete_replica(&self, shard: &str, replica: &HostedReplica) -> bool {
        let is_empty = replica.state.as_ref().is_some_and(|state| !state.has_data);
        (is_empty || self.is_unlisted(shard))
            && self.obsolete.contains(&(shard.to_owned(), replica.group))
    }
}

impl Group {
    fn observe(&mut self, shard: &str, hosts: &Hosts) {
        self.replicas.may_have_hidden_replicas = hosts.refusals().next().is_some();
        for host in self.replicas.hosts().cloned().collect::<Vec<_>>() {
            self.replicas.observe(&host, None);
        }
        let reachable = hosts.replicas_of(shard).filter(|(_, host, _)| host.is_reachable);
        let own: Vec<_> =
            reachable.filter(|(.., replica)| replica.group == Some(self.id)).collect();
        for (name, _, replica) in &own {
            self.replicas.mark_added(name);
            self.replicas.observe_membership(replica.desired.version, &replica.desired.voters);
            self.replicas.observe(name, replica.state.clone());
        }
        let leading = own.into_iter().find(|(name, ..)| self.replicas.leader() == Some(name));
        if let Some((name, host, replica)) = leading {
            self.leader = Some((name.clone(), host.addresses(replica)));
            self.had_multiple_voters |= self.replicas.n_voters() > 1;
        }
    }

    /// If only one replica survives, returns its host and the ID with which a user accepts the
    /// loss. The ID combines the group ID and the term, so it never applies to a later loss.
    fn survivor_and_loss_id(&self, shard: &str, hosts: &Hosts) -> Option<(String, Incarnation)> {
        let survivor = self.replicas.survivor().filter(|survivor| survivor.has_data)?;
        let term = hosts.reachable(&survivor.host)?.replicas.get(shard)?.state.as_ref()?.term;
        Some((survivor.host, Incarnation(u128::from(self.id) << 64 | u128::from(term))))
    }
}
