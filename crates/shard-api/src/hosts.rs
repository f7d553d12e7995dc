//! Pure. What the hosts of a cluster have said, and who acts as each server by that.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::types::{CopyPorts, HostedCopy, ServerAddresses};

/// The hosts that have been asked, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hosts(pub BTreeMap<String, Host>);

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// Where it is asked.
    pub address: SocketAddr,
    /// Whether it has answered the last question.
    pub answers: bool,
    /// By its last answer, if there was any.
    pub copies: BTreeMap<String, HostedCopy>,
}

impl Host {
    /// One of its ports, as `address:port`.
    #[must_use]
    pub fn at(&self, port: u16) -> String {
        SocketAddr::new(self.address.ip(), port).to_string()
    }

    /// Where a copy on it is reached while that acts as its server.
    #[must_use]
    pub fn addresses(&self, copy: &HostedCopy) -> ServerAddresses {
        let CopyPorts { resp, http, peer, .. } = copy.ports;
        ServerAddresses { resp: self.at(resp), http: self.at(http), peer: self.at(peer) }
    }
}

impl Hosts {
    /// The host of that name, if it answers.
    #[must_use]
    pub fn answering(&self, name: &str) -> Option<&Host> {
        self.0.get(name).filter(|host| host.answers)
    }

    /// The copies of a server, each with its host and the name of that.
    pub fn copies_of<'a>(
        &'a self,
        server: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Host, &'a HostedCopy)> {
        self.0.iter().filter_map(move |(name, host)| Some((name, host, host.copies.get(server)?)))
    }

    /// For each server the copy that acts, of those that `count`. A leader that is cut off may not
    /// know yet that it leads no more, so the latest group and term win.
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

    /// The number of the host that acts, of hosts with a group, a term, and whether they lead.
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
    fn the_latest_leader_that_answers_acts() {
        assert_eq!(leader(&[(Some(1), 6, true), (Some(1), 5, true)], 0), Some(1));
        assert_eq!(leader(&[(Some(1), 9, true), (Some(2), 2, true)], 0), Some(2));
        assert_eq!(leader(&[(Some(1), 5, true), (Some(1), 6, false)], 1), None);
        assert_eq!(leader(&[(None, 0, false), (Some(1), 6, false)], 0), Some(1));
        assert_eq!(leader(&[(Some(1), 6, true), (None, 0, false)], 0), Some(1));
    }
}
