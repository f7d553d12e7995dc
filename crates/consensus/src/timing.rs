//! Pure. How long copies wait for each other.
//!
//! A copy that has heard from a leader votes for nobody else for [`PROMISE`]. So a leader
//! that a majority has confirmed is the only one for that time, counted from when it asked.

use std::time::Duration;

/// The least time that makes a difference.
pub const TICK: Duration = Duration::from_millis(50);
/// The library's election timeout. A leader steps down if no quorum has answered for so long.
pub(crate) const ELECTION_TICKS: u32 = 20;
/// For so long after it has heard from a leader, a copy votes for nobody else.
pub(crate) const PROMISE: Duration = TICK.saturating_mul(ELECTION_TICKS);
/// After so many the first, second and third copy want to lead: when the others are free to vote,
/// and so far apart that they do not split the votes.
pub(crate) const CAMPAIGN_TICKS: [usize; 3] = [22, 25, 28];
/// So much faster time passes for a copy whose pre-vote found no majority. That disturbs nobody,
/// and the others may have been bound for just a moment longer.
pub(crate) const PRE_VOTE_HASTE: usize = 4;
/// Between two signs of life of a leader.
pub(crate) const HEARTBEAT_TICKS: u32 = 4;
/// How often a leader has itself confirmed. Before its lease ends it may miss a few answers.
pub(crate) const CONFIRM_EACH: Duration = Duration::from_millis(200);
/// How long a confirmed leader answers without asking again.
pub(crate) const LEASE: Duration = Duration::from_millis(800);
/// How often a copy gets entries that are committed without it.
pub(crate) const PACE: Duration = Duration::from_millis(50);
/// It gets them sooner where the other copy has not confirmed them for so long.
pub(crate) const HEDGE: Duration = Duration::from_millis(4);
/// A copy is complete while it has all that was committed so long ago.
pub(crate) const MAX_LAG: Duration = Duration::from_secs(1);
/// For so long the copy on a server's own host has to be complete before it leads again.
pub(crate) const CALM: Duration = Duration::from_secs(120);

// Clocks may run a tenth apart.
const _: () = assert!(LEASE.as_millis() * 110 <= PROMISE.as_millis() * 100);
// Nor does a copy vote for itself, even if the first tick comes just after the leader was heard.
const _: () = assert!(PROMISE.as_millis() <= TICK.as_millis() * (CAMPAIGN_TICKS[0] as u128 - 1));
