//! Pure. The inputs of replica placement, apart from the reports of the hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use capacity::{Account, Conditions, Volume};
use rebalance::{ShardStatus, Status};
use ring::RingDocument;
use shard_api::{Host, Hosts, ShardAddresses};

use crate::replica_group::PlacementPolicy;

/// The desired state of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Desired {
    /// The shards, in placement order. Each has a host of the same name.
    pub shards: Vec<String>,
    /// The number of replicas of each shard.
    pub replication_factor: usize,
    /// How long a replica may be missing before it is replaced on another host.
    pub replace_after: Duration,
    /// The rate limit of snapshot transfers and handoffs, per shard.
    pub max_bytes_per_second: Option<u64>,
    /// A host whose replicas should move to other hosts, because its volume will be replaced.
    pub vacating: Option<String>,
}

/// The hosts and volumes that exist, whether or not they respond. Volumes have their host's name.
#[derive(Clone, Debug, Default)]
pub struct Infrastructure {
    /// All hosts, including those that have no address yet.
    pub hosts: BTreeSet<String>,
    /// The addresses at which each host serves its own shard while that shard is unreplicated.
    pub addresses: BTreeMap<String, ShardAddresses>,
    /// The volumes that may hold data.
    pub volumes: BTreeSet<String>,
    /// The volumes that were retained after a scale-in, and that no host will mount.
    pub retained_volumes: BTreeSet<String>,
    /// The volumes that are being deleted.
    pub terminating_volumes: BTreeSet<String>,
    /// Whether processes of different releases are running, as during an upgrade.
    pub has_mixed_releases: bool,
}

/// A point-in-time view of one cluster.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The desired state.
    pub desired: &'a Desired,
    /// The hosts and volumes.
    pub infrastructure: &'a Infrastructure,
    /// The committed ring document; `None` before the first one.
    pub document: Option<&'a RingDocument>,
    /// The coordinator's status.
    pub ring: &'a Status,
    /// Whether that status already reflects the desired shards.
    pub is_ring_current: bool,
}

impl Desired {
    /// The placement policy that applies to every group.
    #[must_use]
    pub fn policy(&self) -> PlacementPolicy<'_> {
        PlacementPolicy {
            hosts: &self.shards,
            replication_factor: self.replication_factor,
            replace_after: self.replace_after,
        }
    }

    /// Adds the members that a scale-in has not yet removed from the ring. It may be held or
    /// withdrawn, so their replicas stay, unless the scale-in needs the space on their hosts.
    #[must_use]
    pub fn with_remaining_members(
        mut self,
        document: Option<&RingDocument>,
        ring: &Status,
    ) -> Self {
        let members = document.map(|it| &*it.members).unwrap_or_default();
        if members.len() > self.shards.len() && !ring.only_lacks_space {
            for (position, member) in members.iter().enumerate() {
                if !self.is_desired(&member.name) {
                    self.shards.insert(position.min(self.shards.len()), member.name.clone());
                }
            }
        }
        self
    }

    pub(crate) fn is_desired(&self, shard: &str) -> bool {
        self.shards.iter().any(|it| it == shard)
    }
}

impl View<'_> {
    /// Whether ranges are moving between shards, or are about to.
    fn is_rebalancing(&self) -> bool {
        let n_listed = self.document.map_or(0, |document| document.listed().count());
        self.ring.rebalance.is_some() || n_listed != self.desired.shards.len()
    }

    /// The space on the reachable hosts. One that has just started, or runs an older release, does
    /// not report it, and is assumed to have a volume like the largest.
    pub(crate) fn account(&self, hosts: &Hosts) -> Account {
        let reachable = hosts.0.iter().filter(|(_, host)| host.is_reachable);
        let measured = hosts.0.values().filter_map(|host| host.volume.as_ref());
        let assumed = match measured.max_by_key(|volume| volume.usable_bytes) {
            Some(largest) => Volume { stores: [].into(), ..*largest },
            None => Volume::with_room(u64::MAX),
        };
        let volumes = reachable.map(|(name, host)| {
            let volume = host.volume.as_ref().unwrap_or(&assumed);
            // The list of replicas is newer than the measurement.
            let store =
                |shard: &String| (shard.clone(), volume.stores.get(shard).copied().unwrap_or(0));
            (name.clone(), Volume { stores: host.replicas.keys().map(store).collect(), ..*volume })
        });
        let account = Account::new(volumes.collect());
        if self.is_rebalancing() { account.rebalancing_to(&self.desired.shards) } else { account }
    }

    pub(crate) fn conditions(&self, hosts: &Hosts) -> Conditions {
        let is_receiving = |host: &Host| {
            let mut states = host.replicas.values().map(|replica| replica.state.as_ref());
            states.any(|state| state.is_none_or(|state| !state.has_data))
        };
        let names = || self.desired.shards.iter().cloned();
        Conditions {
            unreachable: names().filter(|name| hosts.reachable(name).is_none()).collect(),
            receiving: names()
                .filter(|name| hosts.reachable(name).is_some_and(is_receiving))
                .collect(),
            vacating: self.desired.vacating.clone(),
            is_paused: self.infrastructure.has_mixed_releases,
        }
    }

    pub(crate) fn is_listed(&self, shard: &str) -> bool {
        self.document.is_some_and(|document| document.lists(shard))
    }

    pub(crate) fn shard(&self, name: &str) -> Option<&ShardStatus> {
        self.ring.shards.iter().find(|shard| shard.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_keeps_its_place_until_the_ring_has_removed_it() {
        let id = "a".repeat(32);
        let members = ["a", "b", "c", "d"].map(|name| (name, &*id));
        let document = RingDocument::bootstrap(&id, ring::Placement::Classic, 1, members).unwrap();
        let hosts = |document: &RingDocument, only_lacks_space| {
            let shards = ["a", "c", "d"].map(String::from).into();
            let ring = Status { only_lacks_space, ..Status::default() };
            let desired = Desired { shards, ..Desired::default() };
            desired.with_remaining_members(Some(document), &ring).shards.concat()
        };
        assert_eq!(hosts(&document, false), "abcd");
        assert_eq!(hosts(&document, true), "acd");
        assert_eq!(hosts(&document.bootstrapped().with_member_removed("b").unwrap(), false), "acd");
    }
}
