//! Pure. Where the replicas belong while every host is healthy and has room.
//!
//! The first hosts of all zones form a *row*, the second ones another, and so on. A shard has its
//! replicas on its own host and the next ones of that row. Three even zones thereby get disjoint
//! replica sets, and a new row moves no replica. With few distinct sets, simultaneous failures hit
//! all replicas of some shard far less often than with random ones.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How many more shards [`Layout::next_even_size`] tries.
const MAX_SUGGESTED_GROWTH: usize = 6;

/// The sites of the hosts that have been scheduled, by name.
pub type Sites = BTreeMap<String, Site>;

/// The failure domains of a host, if known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    /// The name of the host's node.
    pub node: Option<String>,
    /// The name of that node's zone.
    pub zone: Option<String>,
}

impl Site {
    /// Returns whether the two sites are known to be on the same node, and in the same zone.
    #[must_use]
    pub fn shares_node_and_zone(&self, other: &Self) -> (bool, bool) {
        let is_same = |own: &Option<String>, other| own.is_some() && own == other;
        (is_same(&self.node, &other.node), is_same(&self.zone, &other.zone))
    }
}

/// The preferred hosts of each shard. It depends only on its arguments, so planners agree on it.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    pub(crate) hosts: Vec<String>,
    pub(crate) sites: Sites,
    pub(crate) replication_factor: usize,
    max_replicas: usize,
    /// For each shard, the indexes of its hosts, starting with its own.
    groups: Vec<Vec<usize>>,
    /// The number of replicas on each host.
    counts: Vec<usize>,
    next_even_size: Option<usize>,
}

/// A host's node and zone, each identified by the index of its first host.
#[derive(Clone, Copy)]
struct Domains {
    node: usize,
    zone: usize,
}

impl Layout {
    /// Places the shards of these hosts, each of which is named after its own shard. A host gets
    /// more than `max_replicas` only to keep a shard's replicas on distinct nodes.
    #[must_use]
    pub fn new(
        hosts: &[String],
        sites: &Sites,
        replication_factor: usize,
        max_replicas: usize,
    ) -> Self {
        let place = |n_hosts: usize| {
            let known = (0..n_hosts).map(|index| sites.get(hosts.get(index)?));
            Draft::new(domains(&known.collect::<Vec<_>>()), replication_factor, max_replicas)
        };
        let draft = place(hosts.len());
        let mut larger = hosts.len() + 1..=hosts.len() + MAX_SUGGESTED_GROWTH;
        let next_even_size =
            if draft.is_even() { None } else { larger.find(|size| place(*size).is_even()) };
        Self {
            hosts: hosts.to_vec(),
            sites: sites.clone(),
            replication_factor,
            max_replicas,
            groups: draft.groups,
            counts: draft.counts,
            next_even_size,
        }
    }

    /// Computes the layout again, unless it was created with these arguments.
    pub fn update(
        &mut self,
        hosts: &[String],
        sites: &Sites,
        replication_factor: usize,
        max_replicas: usize,
    ) {
        let known = (&*self.hosts, &self.sites, self.replication_factor, self.max_replicas);
        if known != (hosts, sites, replication_factor, max_replicas) {
            *self = Self::new(hosts, sites, replication_factor, max_replicas);
        }
    }

    /// The hosts of a shard, starting with its own. There are none for an unknown shard.
    pub fn hosts_of(&self, shard: &str) -> impl Iterator<Item = &String> + use<'_> {
        let index = self.hosts.iter().position(|host| host == shard);
        index.into_iter().flat_map(|index| &self.groups[index]).map(|host| &self.hosts[*host])
    }

    /// The shard and the host of every replica.
    pub fn replicas(&self) -> impl Iterator<Item = (&String, &String)> {
        let groups = self.hosts.iter().zip(&self.groups);
        groups.flat_map(move |(shard, group)| {
            group.iter().map(move |host| (shard, &self.hosts[*host]))
        })
    }

    /// If the hosts have different numbers of replicas, the next size at which they would not.
    #[must_use]
    pub const fn next_even_size(&self) -> Option<usize> {
        self.next_even_size
    }

    /// Explains why this number of shards wastes room, if it does.
    #[must_use]
    pub fn advice(&self) -> Option<String> {
        let (count, host) = self.counts.iter().zip(&self.hosts).max()?;
        Some(format!(
            "{} shards do not spread evenly over the nodes and zones, so {host} gets {count} \
             replicas and limits the room for data; with {} shards, each host gets {}",
            self.hosts.len(),
            self.next_even_size?,
            self.replication_factor
        ))
    }

    /// Describes the fault tolerance that a scale-in to these hosts would cost.
    #[must_use]
    pub fn risks_of(&self, hosts: &[String]) -> Vec<String> {
        if !(self.replication_factor..self.hosts.len()).contains(&hosts.len()) {
            return Vec::new();
        }
        let [before, after] = [&*self.hosts, hosts].map(|hosts| {
            let sites = Vec::from_iter(hosts.iter().map(|host| self.sites.get(host)));
            Draft::new(domains(&sites), self.replication_factor, self.max_replicas)
        });
        let risk = |preposition: &str, kind: &str, domain: fn(Domains) -> usize| {
            let (n_before, _) = before.narrowest_group(domain)?;
            let (n_after, shard) = after.narrowest_group(domain).filter(|it| it.0 < n_before)?;
            Some(format!(
                "with {} shards, {} would have a quorum {preposition} one {kind}, and would not \
                 survive its failure: the number of its {kind}s would fall from {n_before} to \
                 {n_after}",
                hosts.len(),
                hosts[shard]
            ))
        };
        let risks = [risk("on", "node", |it| it.node), risk("in", "zone", |it| it.zone)];
        risks.into_iter().flatten().collect()
    }
}

/// A host without a site is assumed to get a node of its own, in the zone with the fewest hosts.
fn domains(sites: &[Option<&Site>]) -> Vec<Domains> {
    let mut nodes = BTreeMap::new();
    let mut zones = BTreeMap::new();
    let mut populations: BTreeMap<usize, usize> = BTreeMap::new();
    let mut all: Vec<_> = (0..sites.len()).map(|host| Domains { node: host, zone: host }).collect();
    for (own, site) in all.iter_mut().zip(sites) {
        if let Some(node) = site.and_then(|site| site.node.as_ref()) {
            own.node = *nodes.entry(node).or_insert(own.node);
        }
        if let Some(zone) = site.and_then(|site| site.zone.as_ref()) {
            own.zone = *zones.entry(zone).or_insert(own.zone);
            *populations.entry(own.zone).or_default() += 1;
        }
    }
    for (own, _) in all.iter_mut().zip(sites).filter(|(_, site)| site.is_none()) {
        if let Some((zone, n_hosts)) = populations.iter_mut().min_by_key(|(_, n_hosts)| **n_hosts) {
            own.zone = *zone;
            *n_hosts += 1;
        }
    }
    all
}

/// A layout in terms of indexes.
struct Draft {
    domains: Vec<Domains>,
    groups: Vec<Vec<usize>>,
    counts: Vec<usize>,
}

impl Draft {
    fn new(domains: Vec<Domains>, replication_factor: usize, max_replicas: usize) -> Self {
        let n_hosts = domains.len();
        let row_of = |host: usize| {
            domains[..host].iter().filter(|other| other.zone == domains[host].zone).count()
        };
        let rows: Vec<usize> = (0..n_hosts).map(row_of).collect();
        let mut order: Vec<usize> = (0..n_hosts).collect();
        order.sort_by_key(|host| (rows[*host], domains[*host].zone));
        let groups = (0..n_hosts).map(|own| vec![own]).collect();
        let mut draft = Self { domains, groups, counts: vec![1; n_hosts] };
        for (position, &shard) in order.iter().enumerate() {
            for _ in 1..replication_factor {
                let group = &draft.groups[shard];
                let following = order[position..].iter().chain(&order[..position]).copied();
                let best = following.filter(|host| !group.contains(host)).min_by_key(|host| {
                    let (shares_node, shares_zone) = draft.overlap(group.iter(), *host);
                    let is_crowded = draft.counts[*host] >= max_replicas;
                    (shares_node, is_crowded, shares_zone, rows[*host] != rows[shard])
                });
                let Some(host) = best else { break };
                draft.groups[shard].push(host);
                draft.counts[host] += 1;
            }
        }
        let highest = draft.counts.iter().copied().max().unwrap_or(0);
        for count in (replication_factor..=highest).rev() {
            while draft.relieve(count) {}
        }
        draft
    }

    fn is_even(&self) -> bool {
        self.counts.iter().min() == self.counts.iter().max()
    }

    /// The lowest number of distinct domains of any shard, and the first such shard.
    fn narrowest_group(&self, domain: fn(Domains) -> usize) -> Option<(usize, usize)> {
        let n_domains = |group: &Vec<usize>| {
            BTreeSet::from_iter(group.iter().map(|host| domain(self.domains[*host]))).len()
        };
        self.groups.iter().map(n_domains).zip(0..).min()
    }

    /// Whether a host shares its node, and its zone, with any of the others.
    fn overlap<'a>(&self, others: impl Iterator<Item = &'a usize>, host: usize) -> (bool, bool) {
        let Domains { node, zone } = self.domains[host];
        others.map(|other| self.domains[*other]).fold((false, false), |shared, other| {
            (shared.0 || other.node == node, shared.1 || other.zone == zone)
        })
    }

    /// Finds the shortest chain of moves from a host with `count` replicas to one with at least two
    /// fewer, and makes them. Returns whether there was one.
    fn relieve(&mut self, count: usize) -> bool {
        let hosts = 0..self.counts.len();
        if self.counts.iter().all(|other| other + 2 > count) {
            return false;
        }
        let mut queue: VecDeque<usize> =
            hosts.clone().filter(|host| self.counts[*host] == count).collect();
        // For each host that has been reached, the shard that would move to it, and from where.
        let mut arrivals: Vec<Option<(usize, usize)>> = vec![None; hosts.len()];
        while let Some(from) = queue.pop_front() {
            let chain = std::iter::successors(arrivals[from], |(_, source)| arrivals[*source]);
            let chain: Vec<(usize, usize)> = chain.collect();
            if self.counts[from] + 2 <= count {
                chain.into_iter().fold(from, |to, (shard, source)| {
                    self.move_replica(shard, source, to);
                    source
                });
                return true;
            }
            let followed = hosts.clone().filter(|shard| self.groups[*shard][1..].contains(&from));
            for shard in followed.filter(|shard| chain.iter().all(|(moved, _)| moved != shard)) {
                for to in hosts.clone().filter(|to| self.counts[*to] < count) {
                    if arrivals[to].is_none() && self.may_move(shard, from, to) {
                        arrivals[to] = Some((shard, from));
                        // The end of a chain need not wait for its turn.
                        match self.counts[to] + 2 <= count {
                            true => queue.push_front(to),
                            false => queue.push_back(to),
                        }
                    }
                }
            }
        }
        false
    }

    /// Whether a move would leave the shard on as many nodes and in as many zones.
    fn may_move(&self, shard: usize, from: usize, to: usize) -> bool {
        let others = || self.groups[shard].iter().filter(|host| **host != from);
        !self.groups[shard].contains(&to)
            && self.overlap(others(), to) <= self.overlap(others(), from)
    }

    fn move_replica(&mut self, shard: usize, from: usize, to: usize) {
        self.groups[shard].retain(|host| *host != from);
        self.groups[shard].push(to);
        self.counts[from] -= 1;
        self.counts[to] += 1;
    }
}
