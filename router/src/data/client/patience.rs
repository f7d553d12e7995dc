//! Pure. Tells a client that has timed out from one that sends its commands and closes at once.
//!
//! The former is likely to retry on a new connection. If its requests still ran once their shard
//! is back, one call would take effect several times. The latter expects its commands to run.

use std::time::Duration;

use tokio::time::Instant;

/// A client has timed out if it was silent for this long before its input ended. A long stall of
/// the router itself counts as one tick of its clock, which is shorter.
const MIN_TIMEOUT: Duration = Duration::from_millis(150);

/// The error for a command that is dropped because its client has timed out.
pub(super) const ABANDONED: &str = "TRYAGAIN the connection was closed while a command was \
    waiting for its shard; the command was not applied";

/// How a client's input has ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Patience {
    /// The router has just received input, or is not reading.
    #[default]
    Unknown,
    /// The router has been reading in vain since this time.
    Silent(Instant),
    /// The input has ended after a silence.
    TimedOut,
    /// The client has timed out, and one of its requests has waited for a shard or a key.
    GaveUp,
}

impl Patience {
    /// Records that the router is about to read.
    pub(super) const fn listen(&mut self, now: Instant) {
        if let Self::Unknown = self {
            *self = Self::Silent(now);
        }
    }

    /// Records input, or a pause in reading, during which the end of the input would go unnoticed.
    pub(crate) const fn stop_listening(&mut self) {
        if let Self::Silent(_) = self {
            *self = Self::Unknown;
        }
    }

    pub(super) fn on_end_of_input(&mut self, now: Instant) {
        if matches!(*self, Self::Silent(since) if since + MIN_TIMEOUT <= now) {
            *self = Self::TimedOut;
        }
    }

    /// Returns true, at most once, if a request's wait explains the client's timeout.
    pub(super) fn gives_up_after(&mut self, waited: Duration) -> bool {
        let gives_up = matches!(self, Self::TimedOut) && waited >= MIN_TIMEOUT;
        if gives_up {
            *self = Self::GaveUp;
        }
        gives_up
    }

    pub(crate) const fn has_given_up(self) -> bool {
        matches!(self, Self::GaveUp)
    }
}

#[cfg(test)]
mod tests;
