//! Shell. The other copies of a server, as far as this one reaches them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consensus::{Amnesia, ConfState, CopyId, Fitness, Follower, Trouble};
use shard_api::Roster;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::task::AbortOnDropHandle;

use super::links::Links;
use super::wire::Report;

/// See the module.
pub(super) struct Peers {
    links: Arc<Links>,
    pub(super) roster: Roster,
    by_host: BTreeMap<String, Peer>,
}

struct Peer {
    address: String,
    _connecting: AbortOnDropHandle<()>,
    met: Option<Met>,
}

/// A copy that answers.
pub(super) struct Met {
    pub(super) host: String,
    pub(super) address: String,
    pub(super) id: CopyId,
    pub(super) frames: UnboundedSender<Bytes>,
    pub(super) report: Option<Report>,
}

impl Peers {
    pub(super) fn new(links: Arc<Links>) -> Self {
        Self { links, roster: Roster::default(), by_host: BTreeMap::new() }
    }

    /// Connects to the copies of this roster, and to no others.
    pub(super) fn go_by(&mut self, roster: Roster) {
        self.by_host.retain(|host, peer| roster.addresses.get(host) == Some(&peer.address));
        for (host, address) in &roster.addresses {
            if *host != self.links.seat.host && !self.by_host.contains_key(host) {
                let keeping = Arc::clone(&self.links).keep(host.clone(), address.clone());
                let _connecting = AbortOnDropHandle::new(tokio::spawn(keeping));
                self.by_host.insert(
                    host.clone(),
                    Peer { address: address.clone(), _connecting, met: None },
                );
            }
        }
        self.roster = roster;
    }

    pub(super) fn meet(&mut self, host: String, id: CopyId, frames: UnboundedSender<Bytes>) {
        if let Some(peer) = self.by_host.get_mut(&host) {
            peer.met = Some(Met { host, address: peer.address.clone(), id, frames, report: None });
        }
    }

    /// Gives who has reported.
    pub(super) fn hear(&mut self, host: &str, report: Report) -> Option<CopyId> {
        let met = self.by_host.get_mut(host)?.met.as_mut()?;
        met.report = Some(report);
        Some(met.id)
    }

    pub(super) fn lose(&mut self, host: &str) {
        if let Some(peer) = self.by_host.get_mut(host) {
            peer.met = None;
        }
    }

    pub(super) fn get(&self, id: CopyId) -> Option<&Met> {
        self.by_host.values().filter_map(|peer| peer.met.as_ref()).find(|met| met.id == id)
    }

    /// The copies that shall vote. `None` for one that is silent: nobody knows then whether it
    /// is still the one that it was.
    pub(super) fn wanted(&self, own: CopyId) -> Vec<Option<CopyId>> {
        let id = |host: &String| match *host == self.links.seat.host {
            true => Some(own),
            false => Some(self.by_host.get(host)?.met.as_ref()?.id),
        };
        self.roster.wanted.iter().map(id).collect()
    }

    /// What is known of the logs of the others, in a group of these members.
    pub(super) fn logs(&self, own: CopyId, members: ConfState) -> Amnesia {
        let voters = members.voters.into_iter().chain(members.voters_outgoing);
        let met = self.by_host.values().filter_map(|peer| peer.met.as_ref());
        let logs = met.filter_map(|it| Some((it.id, it.report?.last))).collect();
        Amnesia { voters: voters.filter(|id| *id != own).collect(), logs }
    }

    /// That of the copy on a host. Before any are named as wanted all are, and none is preferred.
    pub(super) fn fitness(&self, host: &str, trouble: Option<Trouble>) -> Fitness {
        let wanted = &self.roster.wanted;
        let rank = wanted.iter().position(|it| it == host);
        Fitness { trouble, rank: if wanted.is_empty() { Some(usize::MAX) } else { rank } }
    }

    /// Those of the followers that answer.
    pub(super) fn with_fitness(&self, followers: &[Follower]) -> Vec<(Follower, Fitness)> {
        let known = followers.iter().filter_map(|follower| {
            let met = self.get(follower.id)?;
            Some((*follower, self.fitness(&met.host, met.report?.trouble)))
        });
        known.collect()
    }
}
