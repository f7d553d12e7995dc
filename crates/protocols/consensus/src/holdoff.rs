//! Pure. The follower's side of a lease: a replica does not vote, even for itself, while a leader
//! may be using a lease that depends on it.
//!
//! The holdoff lasts for [`VOTE_HOLDOFF`] after each message from a leader. It ends sooner only if
//! that leader has announced a shorter lease, or its process has exited. Leaders of earlier terms
//! do not matter then, because their leases ended before this one was elected.

use std::time::Duration;

use planted::Bug;
use raft::eraftpb::Message;

use crate::ReplicaId;
use crate::timing::{LeaseDuration, MAX_SILENCE_STEP, VOTE_HOLDOFF};

/// Decides when a replica may vote. raft-rs has a similar rule, but drops it on any message from a
/// later term.
#[derive(Debug)]
pub(crate) struct Holdoff {
    until: Duration,
    leader: Option<Leader>,
}

/// The leader that the replica has heard from last.
#[derive(Clone, Copy, Debug)]
struct Leader {
    id: ReplicaId,
    term: u64,
    /// The lease that it has announced for this term.
    lease: Option<LeaseDuration>,
    liveness: Liveness,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Liveness {
    /// `silence` leaves out the replica's own stalls, so it never exceeds the time on the clock.
    Alive {
        silence: Duration,
        counted_at: Duration,
    },
    /// It has been silent for longer than its lease, but may return.
    TimedOut,
    Exited,
}

impl Liveness {
    const fn heard_at(now: Duration) -> Self {
        Self::Alive { silence: Duration::ZERO, counted_at: now }
    }
}

impl Holdoff {
    /// Before it restarted, the replica may have confirmed a lease of any length.
    pub(crate) fn at_start(now: Duration) -> Self {
        let until = if planted::is(Bug::VoteAfterStart) { now } else { now + VOTE_HOLDOFF };
        Self { until, leader: None }
    }

    pub(crate) fn is_active(&self, now: Duration) -> bool {
        now < self.until
    }

    /// Whether the leader of `term` is known to have exited.
    pub(crate) fn has_exited(&self, term: u64) -> bool {
        self.leader.is_some_and(|it| it.term == term && it.liveness == Liveness::Exited)
    }

    /// Restarts the holdoff after a message from the leader, which may have announced its lease.
    pub(crate) fn restart(
        &mut self,
        message: &Message,
        announced: Option<LeaseDuration>,
        now: Duration,
    ) {
        if !planted::is(Bug::NoVoteHoldoff) {
            self.until = now + VOTE_HOLDOFF;
        }
        let known = self
            .leader
            .filter(|it| it.term == message.term || planted::is(Bug::AnnouncementOutlivesTerm));
        self.leader = Some(Leader {
            id: message.from,
            term: message.term,
            lease: announced.or(known.and_then(|it| it.lease)),
            liveness: Liveness::heard_at(now),
        });
    }

    /// Ends the silence of the leader of `term`, unless it has already timed out.
    pub(crate) fn on_keepalive(&mut self, term: u64, now: Duration) {
        if let Some(leader) = self.leader.as_mut().filter(|it| it.term == term)
            && matches!(leader.liveness, Liveness::Alive { .. })
        {
            leader.liveness = Liveness::heard_at(now);
        }
    }

    /// Ends the holdoff if the leader's silence has just outlasted its lease, and returns its term.
    pub(crate) fn end_if_silent(&mut self, now: Duration) -> Option<u64> {
        let leader = self.leader.as_mut()?;
        let Liveness::Alive { silence, counted_at } = &mut leader.liveness else { return None };
        *silence += now.saturating_sub(*counted_at).min(MAX_SILENCE_STEP);
        *counted_at = now.max(*counted_at);
        if *silence < leader.lease?.timeout() {
            return None;
        }
        leader.liveness = Liveness::TimedOut;
        self.until = Duration::ZERO;
        Some(leader.term)
    }

    /// Ends the holdoff if it protects this leader, whose process has exited, and returns its term.
    pub(crate) fn end_for_exit(&mut self, id: ReplicaId, term: u64) -> Option<u64> {
        let leader = self.leader.as_mut().filter(|it| it.liveness != Liveness::Exited)?;
        if (leader.id, leader.term) != (id, term) && !planted::is(Bug::NoticeForAnyTerm) {
            return None;
        }
        leader.liveness = Liveness::Exited;
        self.until = Duration::ZERO;
        Some(leader.term)
    }
}
