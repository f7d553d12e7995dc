//! Pure. The last reported state of a cluster's hosts, from which each shard's leader is derived.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use capacity::Volume;

use crate::types::{HostedReplica, ReplicaPorts, ShardAddresses};

/// The hosts that have been polled, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hosts(pub BTreeMap<String, Host>);

/// The last known state of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// The address of its admin API.
    pub address: SocketAddr,
    /// Whether the most recent poll succeeded.
    pub is_reachable: bool,
    /// Why that poll failed, if the host is evidently running.
    pub refusal: Option<Refusal>,
    /// The replicas in its last response, by shard name.
    pub replicas: BTreeMap<String, HostedReplica>,
    /// The space on its volume, if it reports that.
    pub volume: Option<Volume>,
}

/// Why a running host does not report its state. Its replicas may well be serving. The text of each
/// variant can follow the host's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It has another token.
    #[error("refuses the cluster token")]
    Token,
    /// It has another TLS mode, or one side does not accept the other's certificate.
    #[error("has mismatched internal TLS settings or an expired certificate")]
    Tls,
}

impl Host {
    /// Formats the host's IP address with this port, as `address:port`.
    #[must_use]
    pub fn address_of(&self, port: u16) -> String {
        SocketAddr::new(self.address.ip(), port).to_string()
    }

    /// Returns the addresses at which a replica on this host serves its shard when it is the
    /// leader.
    #[must_use]
    pub fn addresses(&self, replica: &HostedReplica) -> ShardAddresses {
        let ReplicaPorts { resp, http, peer, .. } = replica.ports;
        ShardAddresses {
            resp: self.address_of(resp),
            http: self.address_of(http),
            peer: self.address_of(peer),
        }
    }
}

impl Hosts {
    /// Returns the named host if it is reachable.
    #[must_use]
    pub fn reachable(&self, name: &str) -> Option<&Host> {
        self.0.get(name).filter(|host| host.is_reachable)
    }

    /// Returns the hosts that are running, but refuse to report their state.
    pub fn refusals(&self) -> impl Iterator<Item = (&String, &Refusal)> {
        self.0.iter().filter_map(|(name, host)| Some((name, host.refusal.as_ref()?)))
    }

    /// Returns each replica of a shard as (host name, host, replica).
    pub fn replicas_of<'a>(
        &'a self,
        shard: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Host, &'a HostedReplica)> {
        self.0.iter().filter_map(move |(name, host)| Some((name, host, host.replicas.get(shard)?)))
    }

    /// Returns each shard's leader among the reachable replicas that pass the filter. A partitioned
    /// leader may not know that it has been deposed, so the latest group and term win.
    pub fn leaders(
        &self,
        is_eligible: impl Fn(&str, &HostedReplica) -> bool,
    ) -> BTreeMap<&String, (&Host, &HostedReplica)> {
        let hosts = self.0.values().filter(|host| host.is_reachable);
        let replicas =
            hosts.flat_map(|host| host.replicas.iter().map(move |(shard, it)| (shard, (host, it))));
        let mut candidates: Vec<_> =
            replicas.filter(|(shard, (_, it))| it.is_leader() && is_eligible(shard, it)).collect();
        // Later entries overwrite earlier ones in the map, so the newest leader is sorted last.
        candidates.sort_by_key(|(_, (_, it))| it.group_and_term());
        let mut leaders = BTreeMap::new();
        leaders.extend(candidates);
        leaders
    }

    /// Raises each shard's group and term in `highest` to those of the replicas that pass the
    /// filter, whether they lead or not.
    pub fn raise_terms(
        &self,
        highest: &mut BTreeMap<String, (u64, u64)>,
        is_eligible: impl Fn(&str, &HostedReplica) -> bool,
    ) {
        for (shard, replica) in self.0.values().flat_map(|host| &host.replicas) {
            let reported = replica.group_and_term().filter(|_| is_eligible(shard, replica));
            if let Some(reported) = reported.filter(|it| Some(it) > highest.get(shard)) {
                highest.insert(shard.clone(), reported);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use handoff::Incarnation;

    use super::*;
    use crate::types::ReplicaState;

    /// Returns the 1-based index of the leader among hosts given as (group, term, claims to lead).
    /// `unreachable` is the index of an unreachable host, or 0 for none.
    fn leader(reported: &[(Option<u64>, u64, bool)], unreachable: u16) -> Option<u16> {
        let hosts = reported.iter().zip(1..).map(|(&(group, term, is_leader), number)| {
            let state = group.map(|_| ReplicaState { term, is_leader, ..ReplicaState::default() });
            let (incarnation, (ports, desired)) = (Incarnation(1), Default::default());
            let replicas = [(
                "kv".into(),
                HostedReplica { incarnation, group, ports, desired, exited_leader: None, state },
            )];
            let (address, is_reachable) = (([10, 0, 0, 1], number).into(), number != unreachable);
            (
                number.to_string(),
                Host {
                    address,
                    is_reachable,
                    refusal: None,
                    volume: None,
                    replicas: replicas.into(),
                },
            )
        });
        let hosts = Hosts(hosts.collect());
        assert!(hosts.leaders(|_, it| it.incarnation == Incarnation(2)).is_empty());
        hosts.leaders(|_, _| true).into_values().next().map(|(host, _)| host.address.port())
    }

    #[test]
    fn the_reachable_leader_with_the_latest_group_and_term_wins() {
        assert_eq!(leader(&[(Some(1), 6, true), (Some(1), 5, true)], 0), Some(1));
        assert_eq!(leader(&[(Some(1), 9, true), (Some(2), 2, true)], 0), Some(2));
        assert_eq!(leader(&[(Some(1), 5, true), (Some(1), 6, false)], 1), None);
        assert_eq!(leader(&[(None, 0, false), (Some(1), 6, false)], 0), Some(1));
        assert_eq!(leader(&[(Some(1), 6, true), (None, 0, false)], 0), Some(1));
    }
}
