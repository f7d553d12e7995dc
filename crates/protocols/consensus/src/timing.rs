//! Pure. Election, lease and replication timing.
//!
//! After a message from the leader, a replica grants no vote for [`VOTE_HOLDOFF`]. So if a quorum
//! acknowledges a request, no other leader can be elected within that time of the request being
//! sent. A leader that announces a shorter [`LeaseDuration`] shortens that time in proportion.

use std::ops::RangeInclusive;
use std::time::Duration;

use planted::Bug;

/// The resolution of Raft's logical clock.
pub const TICK: Duration = Duration::from_millis(50);
/// raft-rs's election timeout. A leader steps down if no quorum has responded for this long.
pub(crate) const ELECTION_TICKS: u32 = 20;
/// How long a replica refuses to vote after a message from the leader.
pub(crate) const VOTE_HOLDOFF: Duration = TICK.saturating_mul(ELECTION_TICKS);
/// The election timeouts of the three voters: long enough that the others are free to vote, and
/// staggered to avoid split votes.
pub(crate) const CAMPAIGN_TICKS: [usize; 3] = [22, 25, 28];
/// Tick multiplier for a pre-candidate, so that it retries sooner. Pre-votes are not disruptive,
/// and the other replicas may have been only moments away from being free to vote.
pub(crate) const PRE_VOTE_SPEEDUP: usize = 4;
/// Lease renewals serve as heartbeats, so raft-rs sends its own as rarely as it allows.
pub(crate) const HEARTBEAT_TICKS: u32 = ELECTION_TICKS - 1;
/// How much of one stall of a replica counts towards Raft's timeouts.
pub(crate) const MAX_CATCH_UP: Duration = TICK.saturating_mul(4);
/// How much of one stall of a follower counts towards [`LeaseDuration::timeout`]. The leader's
/// messages wait in the socket meanwhile.
pub(crate) const MAX_SILENCE_STEP: Duration = Duration::from_millis(75);
/// How long a replica suspends its early campaign in favour of a rival.
pub(crate) const YIELD_TIME: Duration = TICK.saturating_mul(2);
/// The most that slow disks add to a timeout.
pub(crate) const MAX_TIMEOUT_MARGIN: Duration = Duration::from_secs(8);
/// The interval between batches to the follower that is not needed for commits.
pub(crate) const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// A batch is sent early if the faster follower has not acknowledged its entries within this time.
pub(crate) const HEDGE_DELAY: Duration = Duration::from_millis(4);
/// A follower is in sync while it has everything that was committed this long ago.
pub(crate) const MAX_LAG: Duration = Duration::from_secs(1);
/// How long the preferred replica must be in sync before leadership returns to it.
pub(crate) const MIN_STABLE_TIME: Duration = Duration::from_secs(120);
/// The time allowed for sending, storing or applying one MiB of entries.
const KEEPALIVE_PER_MIB: Duration = Duration::from_millis(250);
/// Limits how long keepalives can hide a replica whose disk hangs.
const MAX_KEEPALIVE: Duration = Duration::from_secs(10);

/// The length of a leader's lease. A shorter one speeds up the failover from a frozen or
/// partitioned machine, and a longer one tolerates longer pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseDuration {
    millis: u16,
}

impl LeaseDuration {
    /// The valid lengths, in milliseconds.
    pub const MILLIS: RangeInclusive<u64> = 200..=Self::MAX.millis as u64;
    /// The longest lease, which is also that of a leader that announces none.
    pub const MAX: Self = Self { millis: 800 };

    /// Returns `None` if `millis` is outside [`Self::MILLIS`].
    #[must_use]
    pub fn from_millis(millis: u64) -> Option<Self> {
        Self::MILLIS.contains(&millis).then_some(Self { millis: millis as u16 })
    }

    pub(crate) const fn millis(self) -> u16 {
        self.millis
    }

    pub(crate) const fn get(self) -> Duration {
        Duration::from_millis(self.millis as u64)
    }

    /// The silence after which a follower may vote. The margin allows for clock drift.
    pub(crate) fn timeout(self) -> Duration {
        if planted::is(Bug::NoDriftMargin) { self.get() } else { self.get() * 5 / 4 }
    }

    /// The interval between renewals. A few of them can fail before the lease expires.
    pub(crate) fn renewal_ticks(self) -> u32 {
        ticks_in(self.get() / 4)
    }
}

impl Default for LeaseDuration {
    fn default() -> Self {
        Self { millis: 400 }
    }
}

/// The number of whole ticks in a timeout.
pub(crate) const fn ticks_in(timeout: Duration) -> u32 {
    (timeout.as_millis() / TICK.as_millis()) as u32
}

/// How long a replica sends [keepalives](crate::Replica::keepalives) when it starts to work on this
/// many bytes of entries. It is zero below one MiB.
#[must_use]
pub fn keepalive_time(n_bytes: usize) -> Duration {
    let n_mib = u32::try_from(n_bytes >> 20).unwrap_or(u32::MAX);
    KEEPALIVE_PER_MIB.saturating_mul(n_mib).min(MAX_KEEPALIVE)
}

// The lease tolerates 10% clock drift.
const _: () = assert!(LeaseDuration::MAX.get().as_millis() * 110 <= VOTE_HOLDOFF.as_millis() * 100);
// A replica must not campaign during a lease, even if a tick immediately follows a heartbeat.
const _: () =
    assert!(VOTE_HOLDOFF.as_millis() <= TICK.as_millis() * (CAMPAIGN_TICKS[0] as u128 - 1));
