//! Pure. The last reported state of a cluster's hosts, from which each shard's leader is derived.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::types::{CopyPorts, HostedCopy, ServerAddresses};

/// The hosts that have been polled, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hosts(pub BTreeMap<String, Host>);

/// The last known state of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// The address of its admin API.
    pub address: SocketAddr,
    /// Whether the most recent poll succeeded.
    pub answers: bool,
    /// The replicas in its last response, by shard name.
    pub copies: BTreeMap<String, HostedCopy>,
}

impl Host {
    /// Formats the host's IP address with this port, as `address:port`.
    #[must_use]
    pub fn at(&self, port: u16) -> String {
        SocketAddr::new(self.address.ip(), port).to_string()
    }

    /// Returns the addresses at which a replica on this host serves its shard while it leads.
    #[must_use]
    pub fn addresses(&self, copy: &HostedCopy) -> ServerAddresses {
        let CopyPorts { resp, http, peer, .. } = copy.ports;
        ServerAddresses { resp: self.at(resp), http: self.at(http), peer: self.at(peer) }
    }
}

impl Hosts {
    /// Returns the named host if it is reachable.
    #[must_use]
    pub fn answering(&self, name: &str) -> Option<&Host> {
        self.0.get(name).filter(|host| host.answers)
    }

    /// Returns each replica of a shard as (host name, host, replica).
    pub fn copies_of<'a>(
        &'a self,
        server: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Host, &'a HostedCopy)> {
        self.0.iter().filter_map(move |(name, host)| Some((name, host, host.copies.get(server)?)))
    }

    /// Returns each shard's leader among the reachable replicas that pass the filter. A partitioned
    /// leader may not know that it has been deposed, so the latest group and term win.
    pub fn leaders(
        &self,
        counts: impl Fn(&str, &HostedCopy) -> bool,
    ) -> BTreeMap<&String, (&Host, &HostedCopy)> {
        let hosts = self.0.values().filter(|host| host.answers);
        let copies =
            hosts.flat_map(|host| host.copies.iter().map(move |(of, it)| (of, (host, it))));
        let mut acting: Vec<_> =
            copies.filter(|(of, (_, it))| it.acts() && counts(of, it)).collect();
        acting.sort_by_key(|(_, (_, it))| it.reign());
        let mut leaders = BTreeMap::new();
        leaders.extend(acting);
        leaders
    }
}

#[cfg(test)]
mod tests {
    use handoff::Incarnation;

    use super::*;
    use crate::types::CopyState;

    /// Returns the 1-based index of the leader among hosts given as (group, term, claims to lead).
    fn leader(said: &[(Option<u64>, u64, bool)], silent: u16) -> Option<u16> {
        let hosts = said.iter().zip(1..).map(|(&(group, term, leads), number)| {
            let state = group.map(|_| CopyState { term, leads, ..CopyState::default() });
            let (incarnation, (ports, wish)) = (Incarnation(1), Default::default());
            let copies = [("kv".into(), HostedCopy { incarnation, group, ports, wish, state })];
            let (address, answers) = (([10, 0, 0, 1], number).into(), number != silent);
            (number.to_string(), Host { address, answers, copies: copies.into() })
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
