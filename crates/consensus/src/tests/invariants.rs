//! Invariants checked at every step of the simulation. They catch a bug where it occurs, even in
//! the many runs in which no client observes it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};

use super::host::{Host, MIN_CLOCK_RATE};
use crate::timing::LEASE_DURATION;
use crate::{Log as _, ReplicaId, decode_message, encode_message};

/// The lease duration on the slowest clock, in microseconds of real time.
const MAX_LEASE: u64 = LEASE_DURATION.as_micros() as u64 * 1_000_000 / MIN_CLOCK_RATE;

#[derive(Default)]
pub(super) struct Invariants {
    /// The leader of each term.
    leaders: BTreeMap<u64, ReplicaId>,
    /// Every entry that any replica has applied, by index.
    applied: BTreeMap<u64, Entry>,
    /// When each ReadIndex request was first sent, by term and context.
    requests: BTreeMap<(u64, Bytes), u64>,
    /// Until when a lease may depend on each replica's responses.
    confirmed_until: BTreeMap<ReplicaId, u64>,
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

    /// Checks that a replica does not vote while a lease may depend on its response, whether or not
    /// that response reached the leader.
    pub(super) fn check_no_vote_during_lease(&mut self, message: &Message, now: u64) {
        let request = (message.term, message.context.clone());
        match message.msg_type {
            MessageType::MsgHeartbeat if !message.context.is_empty() => {
                self.requests.entry(request).or_insert(now);
            }
            MessageType::MsgHeartbeatResponse if !message.context.is_empty() => {
                let until = self.confirmed_until.entry(message.from).or_default();
                *until = (self.requests[&request] + MAX_LEASE).max(*until);
            }
            MessageType::MsgTimeoutNow => drop(self.transfers.insert(message.term)),
            MessageType::MsgRequestVote | MessageType::MsgRequestVoteResponse => {
                let is_bound = self.confirmed_until.get(&message.from) > Some(&now);
                let is_transfer = self.transfers.contains(&(message.term - 1));
                assert!(message.reject || !is_bound || is_transfer, "must not vote during a lease");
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
