//! Invariants checked at every step of the simulation. They catch a bug where it occurs, even in
//! the many runs in which no client observes it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};

use super::host::Host;
use crate::{Log as _, ReplicaId, decode_message, encode_message};

#[derive(Default)]
pub(super) struct Invariants {
    /// The leader of each term.
    leaders: BTreeMap<u64, ReplicaId>,
    /// Every entry that any replica has applied, by index.
    applied: BTreeMap<u64, Entry>,
    /// When the lease of each ReadIndex request would expire, by term and context.
    requests: BTreeMap<(u64, Bytes), u64>,
    /// Until when a lease may depend on each replica's responses, by replica and term.
    confirmed_until: BTreeMap<(ReplicaId, u64), u64>,
    /// The terms whose leader's process has ended.
    pub(super) exits: BTreeSet<u64>,
    /// The terms whose leader has started a leadership transfer.
    transfers: BTreeSet<u64>,
}

impl Invariants {
    pub(super) fn last_applied(&self) -> u64 {
        self.applied.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// Checks that all replicas apply the same entries.
    pub(super) fn check_applied(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            let first = self.applied.entry(entry.index).or_insert_with(|| entry.clone());
            assert_eq!(*first, entry, "replicas apply different entries");
        }
    }

    /// Checks that a replica neither votes nor campaigns while a lease may depend on its response,
    /// whether or not that response reached the leader. This covers the latest leader, and
    /// [`Self::check_leaders`] covers earlier ones.
    pub(super) fn check_no_vote_during_lease(
        &mut self,
        message: &Message,
        sender: &Host,
        now: u64,
    ) {
        let request = (message.term, message.context.clone());
        match message.msg_type {
            MessageType::MsgHeartbeat if !message.context.is_empty() => {
                self.requests.entry(request).or_insert(now + sender.real_lease());
            }
            MessageType::MsgHeartbeatResponse if !message.context.is_empty() => {
                let until = self.confirmed_until.entry((message.from, message.term)).or_default();
                *until = self.requests[&request].max(*until);
            }
            MessageType::MsgTimeoutNow => drop(self.transfers.insert(message.term)),
            MessageType::MsgRequestVote
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVote
            | MessageType::MsgRequestPreVoteResponse => {
                let Some((term, _)) = self.leaders.range(..message.term).next_back() else {
                    return;
                };
                let is_bound = self.confirmed_until.get(&(message.from, *term)) > Some(&now);
                let has_ended = self.transfers.contains(term) || self.exits.contains(term);
                assert!(message.reject || !is_bound || has_ended, "must not vote during a lease");
            }
            _ => {}
        }
    }

    /// Checks that each term has at most one leader, that each leader is a voter, and that no
    /// leader still holds a lease once a later one is elected.
    pub(super) fn check_leaders(&mut self, hosts: &[Host], now: u64) {
        let leaders = || hosts.iter().filter_map(|host| Some((host, host.leader()?)));
        for (host, replica) in leaders() {
            let first = *self.leaders.entry(replica.term()).or_insert(host.id);
            assert_eq!(first, host.id, "a term has two leaders");
            let members = replica.members();
            let votes =
                members.voters.contains(&host.id) || members.voters_outgoing.contains(&host.id);
            assert!(votes, "a removed replica leads");
        }
        for (host, replica) in leaders() {
            let is_deposed = self.leaders.range(replica.term() + 1..).next().is_some();
            let has_lease = replica.lease_expiry() > Some(host.clock(now));
            assert!(!(is_deposed && has_lease), "a leader is elected during the lease of another");
        }
    }
}

/// Checks that a restarted replica is at most one membership change behind its log, so that its
/// quorums overlap those of the latest membership.
pub(super) fn check_started(host: &Host) {
    let applied = host.process.as_ref().map(|process| process.replica.applied());
    let changes = host.disk.membership_changes().into_iter();
    let n_unapplied = changes.filter(|index| Some(*index) > applied).count();
    assert!(n_unapplied <= 1, "a replica starts {n_unapplied} membership changes behind");
}

/// Checks that a power cut could not invalidate a sent message, except as `everysec` allows.
pub(super) fn check_sent(message: &Message, sender: &Host, is_everysec: bool) {
    assert_eq!(decode_message(encode_message(message).into()).as_ref(), Ok(message));
    let (state, last_index) = sender.disk.durable();
    let is_on_disk = match message.msg_type {
        MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse => true,
        _ if state.term != message.term || message.reject => state.term >= message.term,
        MessageType::MsgRequestVote => state.vote == message.from,
        MessageType::MsgRequestVoteResponse => state.vote == message.to,
        MessageType::MsgAppendResponse => is_everysec || message.index <= last_index,
        _ => true,
    };
    assert!(is_on_disk, "a message was sent before its state was on disk: {message:?}");
}
