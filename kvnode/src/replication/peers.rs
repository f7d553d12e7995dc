//! Shell. Tracks the other replicas of the group: their addresses, connections and latest reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consensus::{
    ConfState, Fitness, Follower, HealthIssue, HealthMetrics, Message, ReplicaId, VoteGuard,
};
use shard_api::Membership;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::task::AbortOnDropHandle;

use super::keepalive::Keepalive;
use super::links::Links;
use super::send_queue::SendQueue;
use super::wire::Report;

/// The other replicas, by host. Each has a task that maintains the connection to it.
pub(super) struct Peers {
    links: Arc<Links>,
    pub(super) membership: Membership,
    by_host: BTreeMap<String, Peer>,
}

struct Peer {
    address: String,
    _connecting: AbortOnDropHandle<()>,
    connected: Option<ConnectedPeer>,
    /// The replica that answered the latest connection.
    last_id: Option<ReplicaId>,
}

pub(super) struct ConnectedPeer {
    pub(super) host: String,
    pub(super) address: String,
    pub(super) id: ReplicaId,
    pub(super) queue: SendQueue,
    pub(super) report: Option<Report>,
}

impl Peers {
    pub(super) fn new(links: Arc<Links>) -> Self {
        Self { links, membership: Membership::default(), by_host: BTreeMap::new() }
    }

    /// Connects to the replicas in this membership, and disconnects from all others.
    pub(super) fn set_membership(&mut self, membership: Membership) {
        self.by_host.retain(|host, peer| membership.addresses.get(host) == Some(&peer.address));
        for (host, address) in &membership.addresses {
            if *host != self.links.assignment.host && !self.by_host.contains_key(host) {
                let connecting =
                    Arc::clone(&self.links).maintain_connection(host.clone(), address.clone());
                let _connecting = AbortOnDropHandle::new(shell::task::spawn(connecting));
                self.by_host.insert(
                    host.clone(),
                    Peer { address: address.clone(), _connecting, connected: None, last_id: None },
                );
            }
        }
        self.membership = membership;
    }

    pub(super) fn on_connected(
        &mut self,
        host: String,
        id: ReplicaId,
        frames: UnboundedSender<Bytes>,
    ) {
        if let Some(peer) = self.by_host.get_mut(&host) {
            peer.last_id = Some(id);
            peer.connected = Some(ConnectedPeer {
                host,
                address: peer.address.clone(),
                id,
                queue: SendQueue::new(frames, &self.links.memory),
                report: None,
            });
        }
    }

    /// Records a host's report. Returns the ID of its replica, if that is connected.
    pub(super) fn on_report(&mut self, host: &str, report: Report) -> Option<ReplicaId> {
        let connected = self.by_host.get_mut(host)?.connected.as_mut()?;
        connected.report = Some(report);
        if report.accepts_compression {
            connected.queue.allow_compression();
        }
        Some(connected.id)
    }

    pub(super) fn on_disconnected(&mut self, host: &str) {
        if let Some(peer) = self.by_host.get_mut(host) {
            peer.connected = None;
        }
    }

    pub(super) fn get(&self, id: ReplicaId) -> Option<&ConnectedPeer> {
        self.by_host
            .values()
            .filter_map(|peer| peer.connected.as_ref())
            .find(|connected| connected.id == id)
    }

    /// Addresses a keepalive, even if the connection to its receiver has timed out.
    pub(super) fn address(&self, message: Message) -> Option<Keepalive> {
        let (host, peer) = self.by_host.iter().find(|(_, it)| it.last_id == Some(message.to))?;
        Some(Keepalive { host: host.clone(), address: peer.address.clone(), message })
    }

    /// The host of a replica, even if the connection to it has been lost.
    pub(super) fn host_of(&self, id: ReplicaId) -> Option<&String> {
        self.by_host.iter().find(|(_, peer)| peer.last_id == Some(id)).map(|(host, _)| host)
    }

    /// The IDs of the desired voters. An unreachable host yields `None`, because its replica may
    /// have been replaced by one with a new ID.
    pub(super) fn desired_voter_ids(&self, own: ReplicaId) -> Vec<Option<ReplicaId>> {
        let id = |host: &String| match *host == self.links.assignment.host {
            true => Some(own),
            false => Some(self.by_host.get(host)?.connected.as_ref()?.id),
        };
        self.membership.desired_voters.iter().map(id).collect()
    }

    /// Builds the guard that restricts this replica's voting after a power loss. It holds the last
    /// log entry that each connected peer has reported.
    pub(super) fn vote_guard(&self, own: ReplicaId, members: ConfState) -> VoteGuard {
        let voters = members.voters.into_iter().chain(members.voters_outgoing);
        let connected = self.by_host.values().filter_map(|peer| peer.connected.as_ref());
        let logs = connected.filter_map(|it| Some((it.id, it.report?.last))).collect();
        VoteGuard { voters: voters.filter(|id| *id != own).collect(), logs }
    }

    /// The fitness of a host's replica to lead. Until the desired voters are known, all hosts count
    /// as desired and none is preferred.
    pub(super) fn fitness(
        &self,
        host: &str,
        health_issue: Option<HealthIssue>,
        metrics: HealthMetrics,
    ) -> Fitness {
        let desired = &self.membership.desired_voters;
        let rank = desired.iter().position(|it| it == host);
        let rank = if desired.is_empty() { Some(usize::MAX) } else { rank };
        Fitness { health_issue, rank, metrics }
    }

    /// Pairs each connected follower that has sent a report with its fitness.
    pub(super) fn with_fitness(&self, followers: &[Follower]) -> Vec<(Follower, Fitness)> {
        let known = followers.iter().filter_map(|follower| {
            let connected = self.get(follower.id)?;
            let Report { health_issue, leadership, .. } = connected.report?;
            Some((*follower, self.fitness(&connected.host, health_issue, leadership.metrics)))
        });
        known.collect()
    }
}
