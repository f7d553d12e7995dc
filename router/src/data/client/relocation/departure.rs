//! Pure. When a client tries to move to another worker, and when it pauses its input for that.

use std::time::Duration;

use tokio::time::Instant;

/// A client stays where it was accepted for this many reads. A move would not pay for a short
/// connection, and those that subscribe or track at once remain spread over all workers.
const MIN_READS: u8 = 8;
/// The longest pause in reading, during which the requests in flight should finish.
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// The time after such a pause until the next may begin.
const PAUSE_INTERVAL: Duration = Duration::from_secs(1);

/// The progress of a client towards another worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    /// The client has been read this many times.
    New(u8),
    Unplanned,
    /// The client stays at least until this time.
    Postponed(Instant),
    /// The client moves as soon as it is quiet.
    Planned,
    /// It has sent more instead, so its input is paused until this time.
    Forced(Instant),
    /// The client is on another worker, and this is what it has left behind.
    Moved,
}

impl Departure {
    /// Records a read. `is_misplaced` tells whether the client should and can move.
    #[inline]
    pub(super) fn on_input(&mut self, is_misplaced: bool, now: Instant) {
        *self = match *self {
            Self::New(n_reads) if n_reads < MIN_READS => Self::New(n_reads + 1),
            Self::Postponed(until) if now < until => return,
            Self::Moved => return,
            _ if !is_misplaced => Self::Unplanned,
            Self::New(_) | Self::Unplanned | Self::Postponed(_) => Self::Planned,
            Self::Forced(until) if now < until + PAUSE_INTERVAL => return,
            Self::Planned | Self::Forced(_) => Self::Forced(now + MAX_PAUSE),
        };
    }

    #[inline]
    pub(crate) const fn is_planned(self) -> bool {
        matches!(self, Self::Planned | Self::Forced(_))
    }

    /// When the pause in reading ends, if there is one.
    #[inline]
    pub(super) fn pause_end(self, now: Instant) -> Option<Instant> {
        match self {
            Self::Forced(until) if now < until => Some(until),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
