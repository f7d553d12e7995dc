//! Pure. Chooses the hosts of each shard: those of the [`Layout`], as far as they are healthy and
//! have room. Replicas move only towards the layout or away from a fault, so they cannot oscillate.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::account::Account;
use crate::layout::Layout;
use crate::volume::{ALMOST_FULL, Volume};

/// The state of the hosts, apart from their volumes.
#[derive(Clone, Debug, Default)]
pub struct Conditions {
    /// The hosts of the layout that do not respond.
    pub unreachable: BTreeSet<String>,
    /// The hosts that are receiving a snapshot. Moves that can wait do so.
    pub receiving: BTreeSet<String>,
    /// A host that is about to lose its volume. Its replicas move to hosts that have room.
    pub vacating: Option<String>,
    /// Whether all moves that can wait should, as during an upgrade.
    pub is_paused: bool,
}

/// The present replicas of one shard.
#[derive(Clone, Copy, Debug)]
pub struct Replicas<'a> {
    /// The shard's name.
    pub shard: &'a String,
    /// The hosts that were chosen last, followed by any others that have a replica.
    pub hosts: &'a [String],
    /// The hosts whose replica has been given up.
    pub avoided: &'a [String],
}

/// Where a shard should have its replicas now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    /// The hosts, starting with the preferred leader.
    pub hosts: Vec<String>,
    /// Those of them whose new replica must wait, because it fits neither there nor elsewhere.
    pub overfull: Vec<String>,
    /// A host that would get a replica if it had the disk space and the memory.
    pub lacks_room: Option<String>,
}

/// The objections to a host, the gravest first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Objections {
    is_leaving: bool,
    /// Waiting for a missing replica is safer than putting a quorum on one node.
    shares_node: bool,
    /// A new replica would not fit.
    overflows: bool,
    /// Nothing is known of its room, and the shard does not need another host.
    is_unknown: bool,
    /// By how much a new replica would exceed the fill that is tolerated.
    excess_percent: u32,
    /// It lacks the memory for another replica.
    is_crowded: bool,
    is_avoided: bool,
    is_vacating: bool,
    shares_zone: bool,
}

/// Places one shard after another, and charges each new replica to its volume.
#[derive(Debug)]
pub struct Placer<'a> {
    layout: &'a Layout,
    account: Account,
    conditions: Conditions,
}

impl<'a> Placer<'a> {
    /// Starts a round. A host that is not in the account is assumed to have room.
    #[must_use]
    pub const fn new(layout: &'a Layout, account: Account, conditions: Conditions) -> Self {
        Self { layout, account, conditions }
    }

    /// Chooses the hosts of a shard. The replicas of one that is being removed stay where they are.
    pub fn place(&mut self, replicas: Replicas<'_>) -> Choice {
        let preferred = self.preferred_hosts(replicas);
        let is_settled = |host: &String| {
            self.has_replica(host, replicas)
                && self.objections(host, replicas, 0.0) == Objections::default()
        };
        if self.layout.replication_factor == 1 || preferred.iter().all(is_settled) {
            return Choice { hosts: preferred, ..Choice::default() };
        }
        let mut candidates = self.candidates(replicas, &preferred);
        let hosts = self.choose(&candidates);
        let overfull =
            candidates.iter().filter(|(host, own)| own.overflows && hosts.contains(host));
        let overfull: Vec<String> = overfull.map(|(host, _)| host.clone()).collect();
        for (_, own) in &mut candidates {
            *own = Objections { overflows: false, excess_percent: 0, is_crowded: false, ..*own };
        }
        let rejected = self.choose(&candidates).into_iter().find(|host| !hosts.contains(host));
        for host in hosts.iter().filter(|host| !overfull.contains(host)) {
            if !self.has_replica(host, replicas) {
                self.account.add_replica(host, replicas.shard);
                self.conditions.receiving.insert(host.clone());
            }
        }
        Choice { hosts, lacks_room: overfull.first().cloned().or(rejected), overfull }
    }

    fn preferred_hosts(&self, Replicas { shard, hosts, .. }: Replicas<'_>) -> Vec<String> {
        let factor = self.layout.replication_factor;
        let own = Some(shard).filter(|own| factor == 1 || hosts.contains(own));
        let all = self.layout.hosts_of(shard).chain(own).chain(hosts).chain(&self.layout.hosts);
        distinct(all).take(factor).cloned().collect()
    }

    /// All hosts in order of preference, with the objections that do not depend on one another.
    fn candidates(
        &self,
        replicas: Replicas<'_>,
        preferred: &[String],
    ) -> Vec<(String, Objections)> {
        let Conditions { unreachable, receiving, is_paused, .. } = &self.conditions;
        let is_due = |host: &&String| {
            *host == replicas.shard
                || replicas.hosts.contains(host)
                || !is_paused && unreachable.is_empty() && !receiving.contains(*host)
        };
        let mut others: Vec<&String> = self.layout.hosts.iter().collect();
        let own = others.iter().position(|host| *host == replicas.shard);
        others.rotate_left(own.unwrap_or(0));
        others.sort_by_cached_key(|host| {
            self.volume(host).map_or(usize::MAX, |volume| volume.stores.len())
        });
        // A move may make a volume as full as those that the shard is on already.
        let fills = self.account.volumes_of(replicas.shard).map(Volume::fill);
        let tolerated = fills.fold(ALMOST_FULL, f64::max);
        let all =
            preferred.iter().filter(is_due).chain(replicas.hosts).chain(preferred).chain(others);
        distinct(all)
            .map(|host| (host.clone(), self.objections(host, replicas, tolerated)))
            .collect()
    }

    fn objections(&self, host: &String, replicas: Replicas<'_>, tolerated_fill: f64) -> Objections {
        let is_member = |name| self.layout.hosts.contains(name);
        let is_present = replicas.hosts.contains(host);
        let mut objections = Objections {
            is_leaving: is_present && !is_member(host) && is_member(replicas.shard),
            is_unknown: !is_present
                && replicas.hosts.len() >= self.layout.replication_factor
                && self.conditions.unreachable.contains(host),
            is_avoided: replicas.avoided.contains(host),
            is_vacating: self.conditions.vacating.as_ref() == Some(host),
            ..Objections::default()
        };
        if let Some(volume) = self.volume(host).filter(|_| !self.has_replica(host, replicas)) {
            let fill = volume.fill_with(self.account.size(replicas.shard));
            objections.overflows = fill > 1.0;
            objections.excess_percent = (100.0 * (fill - tolerated_fill)) as u32;
            objections.is_crowded = volume.stores.len() >= volume.max_replicas();
        }
        objections
    }

    fn choose(&self, candidates: &[(String, Objections)]) -> Vec<String> {
        let site = |index: usize| self.layout.sites.get(&candidates[index].0);
        let mut chosen: Vec<usize> = Vec::new();
        for _ in 0..self.layout.replication_factor {
            let remaining = (0..candidates.len()).filter(|index| !chosen.contains(index));
            let best = remaining.min_by_key(|index| {
                let overlap =
                    |other: &usize| Some(site(*index)?.shares_node_and_zone(site(*other)?));
                let (shares_node, shares_zone) =
                    chosen.iter().filter_map(overlap).max().unwrap_or_default();
                Objections { shares_node, shares_zone, ..candidates[*index].1 }
            });
            chosen.extend(best);
        }
        chosen.sort_by_key(|index| (candidates[*index].1.is_avoided, *index));
        chosen.into_iter().map(|index| candidates[index].0.clone()).collect()
    }

    fn volume(&self, host: &str) -> Option<&Volume> {
        self.account.volumes().get(host)
    }

    fn has_replica(&self, host: &String, replicas: Replicas<'_>) -> bool {
        match self.volume(host) {
            Some(volume) => volume.stores.contains_key(replicas.shard),
            None => replicas.hosts.contains(host),
        }
    }
}

fn distinct<'a>(hosts: impl Iterator<Item = &'a String>) -> impl Iterator<Item = &'a String> {
    let mut seen = BTreeSet::new();
    hosts.filter(move |host| seen.insert(*host))
}
