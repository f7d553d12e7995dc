//! Pure. A replica's timers: when a leader sends heartbeats, and when a follower gives up on its
//! leader and campaigns (docs/adr/0016-leases-and-replica-identity.md).

use std::time::Duration;

use planted::Bug;
use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, StateRole};

use super::Replica;
use crate::log::Log;
use crate::timing::{
    CAMPAIGN_TICKS, ELECTION_TICKS, LeaseDuration, MAX_CATCH_UP, PRE_VOTE_SPEEDUP, TICK,
    VOTE_HOLDOFF, YIELD_TIME, ticks_in,
};
use crate::{ReplicaId, lease};

/// The pre-votes that a replica repeats after it has forgotten its leader. They go on until even a
/// peer that waits for the whole holdoff is free to vote. After that, Raft's timeouts apply.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarlyCampaign {
    term: u64,
    next_at: Duration,
    until: Duration,
}

impl<L: Log> Replica<L> {
    /// Makes a replica that has just started use and announce this lease as leader, and heed such
    /// announcements as follower. The caller must then send [keepalives](Self::keepalives_due_at).
    /// With `None`, it keeps the timing of earlier releases.
    #[must_use]
    pub fn with_fast_failover(self, lease: Option<LeaseDuration>) -> Self {
        Self { announced_lease: lease, ..self }
    }

    fn lease_duration(&self) -> LeaseDuration {
        self.announced_lease.unwrap_or(LeaseDuration::MAX)
    }

    /// The time that this replica adds to its timeouts, because disks have recently been slow.
    pub fn timeout_margin(&mut self, now: Duration) -> Duration {
        self.time_last_write(now);
        self.timeout_margin.get()
    }

    fn time_last_write(&mut self, now: Duration) {
        if std::mem::take(&mut self.has_written) {
            self.timeout_margin.on_delay(now.saturating_sub(self.last_tick));
        }
    }

    /// On a leader, when the next lease renewal is overdue. From then on, its followers need
    /// [`Replica::on_keepalive`] to tell a blocked Raft loop from a failed machine.
    pub fn keepalives_due_at(&self) -> Option<Duration> {
        let lease = self.announced_lease.filter(|_| self.is_leader())?;
        Some(self.lease.renewed_at().unwrap_or_default() + TICK * (lease.renewal_ticks() + 1))
    }

    /// Records that the process of the leader of `term` is running. This does not reset Raft's
    /// election timer, so a leader whose disk hangs is still replaced.
    pub fn on_keepalive(&mut self, term: u64, now: Duration) {
        self.holdoff.on_keepalive(term, now);
    }

    /// Starts an election at once if this replica follows `leader` in `term`. The caller must have
    /// proof that the process that led this term has exited. The news may be of any age, because a
    /// restarted replica never leads the same term again.
    pub fn on_leader_exit(&mut self, leader: ReplicaId, term: u64, now: Duration) {
        if let Some(term) = self.holdoff.end_for_exit(leader, term) {
            self.forget_leader(term, now);
        }
    }

    /// Advances the replica's timers to `now`. Must be called at least once per [`TICK`].
    pub fn tick(&mut self, now: Duration) {
        self.time_last_write(now);
        // A pause of this process must not count as silence from its peers. Dropping ticks is
        // always safe, because leases are measured by the clock.
        self.last_tick = self.last_tick.max(now.saturating_sub(MAX_CATCH_UP));
        let mut is_renewal_due = false;
        while self.last_tick + TICK <= now {
            self.last_tick += TICK;
            self.n_ticks += 1;
            self.tick_raft();
            is_renewal_due |=
                self.n_ticks.is_multiple_of(self.lease_duration().renewal_ticks().into());
        }
        if self.is_leader() {
            self.followers.tick(&self.node.raft, now);
            if is_renewal_due || !self.lease.is_requested() {
                self.confirm_leadership(now);
            }
            // A renewal doubles as a heartbeat, except where raft-rs sends nothing for it.
            let raft = &self.node.raft;
            if is_renewal_due && (raft.prs().is_singleton() || !raft.commit_to_current_term()) {
                self.node.ping();
            }
        } else if let Some(term) = self.holdoff.end_if_silent(now) {
            self.forget_leader(term, now);
        } else if let Some(campaign) = self.early_campaign(now).filter(|it| it.next_at <= now) {
            campaign.next_at = now + TICK / 2;
            self.request_pre_votes();
        }
    }

    fn tick_raft(&mut self) {
        self.timeout_margin.decay(TICK);
        let state = self.node.raft.state;
        let n_ticks = match state {
            StateRole::PreCandidate => PRE_VOTE_SPEEDUP,
            // The interval of the quorum check is fixed, so a leader skips ticks to extend it.
            StateRole::Leader => {
                let slowdown = 1 + ticks_in(self.timeout_margin.get()) / ELECTION_TICKS;
                usize::from(self.n_ticks.is_multiple_of(slowdown.into()))
            }
            StateRole::Follower | StateRole::Candidate => 1,
        };
        for _ in 0..n_ticks {
            self.choose_timeout();
            self.node.tick();
        }
        if state == StateRole::Candidate && self.node.raft.state == StateRole::PreCandidate {
            self.timeout_margin.on_failed_election();
        }
    }

    /// Replaces raft-rs's random election timeout with one that rotates among the voters by term.
    /// This avoids split votes and keeps simulations deterministic.
    fn choose_timeout(&mut self) {
        let raft = &mut self.node.raft;
        let voters = raft.prs().conf().voters();
        let rank =
            raft.prs().iter().filter(|(id, _)| **id < raft.id && voters.contains(**id)).count();
        let turn = rank.wrapping_add(raft.term as usize) % CAMPAIGN_TICKS.len();
        // A late pre-vote still counts after a retry, so a pre-candidate needs no margin.
        let extra = if raft.state == StateRole::PreCandidate {
            0
        } else {
            ticks_in(self.timeout_margin.get())
        };
        raft.set_randomized_election_timeout(CAMPAIGN_TICKS[turn] + extra as usize);
    }

    /// Restarts the holdoff, because the response to this message may confirm a lease.
    pub(super) fn on_leader_message(&mut self, message: &Message, now: Duration) {
        let announced = match lease::announced_in(message) {
            _ if self.announced_lease.is_none() => None,
            Some(_) if planted::is(Bug::TimeoutFromOwnLease) => self.announced_lease,
            None if planted::is(Bug::UnannouncedLeaseIsShort) => Some(LeaseDuration::default()),
            announced => announced,
        };
        if !(planted::is(Bug::HoldoffNotRestored) && self.early_campaign(now).is_some()) {
            self.holdoff.restart(message, announced, now);
            self.early_campaign = None;
        }
    }

    /// Campaigns, and grants votes, without waiting for Raft's timeout. The holdoff must be over.
    /// A replica that is wrong about the leader disrupts nothing, as a quorum must grant pre-votes.
    fn forget_leader(&mut self, term: u64, now: Duration) {
        if self.term() == term {
            self.node.raft.leader_id = INVALID_ID;
            let until = now + VOTE_HOLDOFF + 2 * TICK;
            self.early_campaign = Some(EarlyCampaign { term, next_at: now + TICK / 2, until });
            self.request_pre_votes();
        }
    }

    fn early_campaign(&mut self, now: Duration) -> Option<&mut EarlyCampaign> {
        self.early_campaign.as_mut().filter(|it| it.term == self.node.raft.term && now < it.until)
    }

    fn request_pre_votes(&mut self) {
        let raft = &self.node.raft;
        // raft-rs would let a learner campaign, and panics if a sole voter wins before its entries
        // are on disk.
        if raft.promotable() && raft.raft_log.persisted == raft.raft_log.last_index() {
            let _ = self.node.campaign();
        }
    }

    /// Settles which of two replicas without a leader goes ahead, when one asks for a pre-vote.
    pub(super) fn settle_rivalry(&mut self, request: &Message, now: Duration) {
        if request.msg_type != MessageType::MsgRequestPreVote
            || request.term <= self.term()
            || self.holdoff.is_active(now)
        {
            return;
        }
        let raft = &self.node.raft;
        if !raft.raft_log.is_up_to_date(request.index, request.log_term) {
            // The rival cannot get this vote. It is typically the follower that was paced.
            let has_timed_out = raft.state == StateRole::Follower
                && raft.election_elapsed >= ELECTION_TICKS as usize;
            if has_timed_out || self.early_campaign(now).is_some() {
                self.request_pre_votes();
            }
        } else if request.from < raft.id
            && let Some(campaign) = self.early_campaign(now)
        {
            // If their requests have crossed, both would win the pre-vote and then split the vote.
            // The rival's grant arrives after its request, and a follower ignores it.
            campaign.next_at = now + YIELD_TIME;
            let raft = &mut self.node.raft;
            let elapsed = raft.election_elapsed;
            raft.become_follower(raft.r.term, INVALID_ID);
            raft.election_elapsed = elapsed;
        }
    }
}
