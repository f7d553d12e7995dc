//! Shell. Tracks the other replicas of the group: their addresses, connections and latest reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consensus::{Amnesia, ConfState, CopyId, Fitness, Follower, Trouble};
use shard_api::Roster;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::task::AbortOnDropHandle;

use super::links::Links;
use super::wire::Report;

/// The other replicas, by host. Each has a task that maintains the connection to it.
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

    /// Connects to the replicas in this membership, and disconnects from all others.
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

    /// Records a host's report. Returns the ID of its replica, if that is connected.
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

    /// The IDs of the desired voters. An unreachable host yields `None`, because its replica may
    /// have been replaced by one with a new ID.
    pub(super) fn wanted(&self, own: CopyId) -> Vec<Option<CopyId>> {
        let id = |host: &String| match *host == self.links.seat.host {
            true => Some(own),
            false => Some(self.by_host.get(host)?.met.as_ref()?.id),
        };
        self.roster.wanted.iter().map(id).collect()
    }

    /// Builds the guard for voting after a power loss from the other voters' last log entries.
    pub(super) fn logs(&self, own: CopyId, members: ConfState) -> Amnesia {
        let voters = members.voters.into_iter().chain(members.voters_outgoing);
        let met = self.by_host.values().filter_map(|peer| peer.met.as_ref());
        let logs = met.filter_map(|it| Some((it.id, it.report?.last))).collect();
        Amnesia { voters: voters.filter(|id| *id != own).collect(), logs }
    }

    /// The fitness of a host's replica to lead. Until the desired hosts are known, all hosts count
    /// as desired and none is preferred.
    pub(super) fn fitness(&self, host: &str, trouble: Option<Trouble>) -> Fitness {
        let wanted = &self.roster.wanted;
        let rank = wanted.iter().position(|it| it == host);
        Fitness { trouble, rank: if wanted.is_empty() { Some(usize::MAX) } else { rank } }
    }

    /// Pairs each follower with its fitness. Omits those that are disconnected or have not
    /// reported.
    pub(super) fn with_fitness(&self, followers: &[Follower]) -> Vec<(Follower, Fitness)> {
        let known = followers.iter().filter_map(|follower| {
            let met = self.get(follower.id)?;
            Some((*follower, self.fitness(&met.host, met.report?.trouble)))
        });
        known.collect()
    }
}
