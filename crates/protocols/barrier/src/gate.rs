//! Pure. A shard's side of the barrier: it holds commands for a bounded time, and afterwards
//! confirms that its snapshot was its current state throughout.

use std::time::Duration;

use planted::Bug;

/// The minimum time from the end of one hold to the start of the next, so that commands get to run
/// however long the holds are.
pub const MIN_HOLD_INTERVAL: Duration = Duration::from_secs(1);

/// Decides whether a shard's commands may run. `C` describes what the shard serves, its *claims*.
/// All times are on the shard's own monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Gate<C> {
    state: State<C>,
    next_hold_at: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum State<C> {
    #[default]
    Open,
    Holding(Hold<C>),
    /// The deadline passed before the release, so commands may have run.
    Lapsed(Hold<C>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Hold<C> {
    id: u128,
    claims: C,
    since: Duration,
    deadline: Duration,
}

/// Why a hold cannot begin now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Another hold is in effect.
    #[error("another snapshot is being taken")]
    Holding,
    /// The previous hold ended less than [`MIN_HOLD_INTERVAL`] ago.
    #[error("clients were paused for another snapshot less than a second ago")]
    TooSoon,
    /// The shard cannot tell which transactions have committed.
    #[error("the record of an unfinished transaction cannot be read; see the shard's log")]
    DamagedTransaction,
    /// The shard has a vote whose outcome it does not know.
    #[error("a transaction is waiting for another shard or a router")]
    Voting,
    /// A rename has written its target, and may not have deleted its source.
    #[error("a RENAME is waiting for another shard or a router")]
    Renaming,
}

/// Why a shard cannot confirm its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Unconfirmed {
    /// There is no hold with this ID, for example after a restart.
    #[error("the shard is not holding commands for this snapshot")]
    Unknown,
    /// Commands may have run since the snapshot.
    #[error("the barrier took longer than the maximum pause")]
    Lapsed,
    /// Another shard may have served some of the ranges since the snapshot.
    #[error("a range changed owner during the barrier")]
    ClaimsChanged,
    /// Another replica may have served the ranges since the snapshot.
    #[error("the replica could not confirm that it is still the leader")]
    NotLeader,
    /// The shard has decided a transaction that the router does not list as committed.
    #[error("a transaction across shards has not finished")]
    Committing,
}

impl<C: PartialEq> Gate<C> {
    /// Checks whether a hold could begin now.
    ///
    /// # Errors
    /// Fails during another hold, and too soon after one.
    pub fn check(&self, now: Duration) -> Result<(), Refusal> {
        match &self.state {
            State::Holding(hold) if now < hold.deadline => Err(Refusal::Holding),
            _ if now < self.next_hold_at => Err(Refusal::TooSoon),
            _ => Ok(()),
        }
    }

    /// Begins to hold commands, for at most `max_pause`. `last_batch` is the newest batch with a
    /// write of an earlier command.
    ///
    /// # Errors
    /// Fails, without effect, if [`Gate::check`] does.
    pub fn hold(
        &mut self,
        id: u128,
        claims: C,
        last_batch: u64,
        now: Duration,
        max_pause: Duration,
    ) -> Result<PendingCommit, Refusal> {
        self.check(now)?;
        let deadline = now.saturating_add(max_pause);
        self.state = State::Holding(Hold { id, claims, since: now, deadline });
        self.next_hold_at = deadline.saturating_add(MIN_HOLD_INTERVAL);
        Ok(PendingCommit { last_batch })
    }

    /// Returns the deadline of the hold if commands must wait. Call it before each command. The
    /// clock is read only during a hold.
    #[inline]
    pub fn held_until(&mut self, now: impl FnOnce() -> Duration) -> Option<Duration> {
        let State::Holding(hold) = &self.state else { return None };
        if now() < hold.deadline || planted::is(Bug::HoldNeverLapses) {
            return Some(hold.deadline);
        }
        if let State::Holding(hold) = std::mem::replace(&mut self.state, State::Open) {
            self.state = State::Lapsed(hold);
        }
        None
    }

    /// Ends the hold with this ID, given the shard's current claims. Any other hold continues.
    ///
    /// # Errors
    /// Fails if the hold is unknown or has lapsed, or if the claims have changed.
    pub fn release(
        &mut self,
        id: u128,
        claims: &C,
        now: Duration,
    ) -> Result<Released<C>, Unconfirmed> {
        let hold = match std::mem::replace(&mut self.state, State::Open) {
            State::Holding(hold) | State::Lapsed(hold) if hold.id == id => hold,
            other => {
                self.state = other;
                return Err(Unconfirmed::Unknown);
            }
        };
        self.next_hold_at = self.next_hold_at.min(now.saturating_add(MIN_HOLD_INTERVAL));
        if now >= hold.deadline && !planted::is(Bug::LapsedHoldConfirmed) {
            return Err(Unconfirmed::Lapsed);
        }
        if hold.claims != *claims && !planted::is(Bug::ChangedClaimsConfirmed) {
            return Err(Unconfirmed::ClaimsChanged);
        }
        Ok(Released { claims: hold.claims, pause: now.saturating_sub(hold.since) })
    }
}

/// The writes that were executed before a hold began. The snapshot must include them, because they
/// may be acknowledged during the hold, and their clients may then write to a shard not yet held.
/// The hold need not last until they are committed, but the confirmation waits for that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[must_use]
pub struct PendingCommit {
    last_batch: u64,
}

impl PendingCommit {
    /// The batch after whose commit the snapshot is taken, before any later batch is committed.
    pub fn last_batch(self) -> u64 {
        if planted::is(Bug::SnapshotBeforeCommit) { 0 } else { self.last_batch }
    }
}

/// A hold that ended in time and with unchanged claims. Only the leadership check remains.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[must_use]
pub struct Released<C> {
    claims: C,
    pause: Duration,
}

impl<C> Released<C> {
    /// Returns the claims for which the snapshot is valid, and how long commands were held.
    /// `is_leader` is whether the replica is known to have been the leader at some time after the
    /// release. It is always true for an unreplicated shard.
    ///
    /// # Errors
    /// Fails unless `is_leader` is set.
    pub fn confirm(self, is_leader: bool) -> Result<(C, Duration), Unconfirmed> {
        if is_leader || planted::is(Bug::DeposedLeaderConfirms) {
            Ok((self.claims, self.pause))
        } else {
            Err(Unconfirmed::NotLeader)
        }
    }
}
