//! Pure. Tells a client that has timed out from one that sends its commands and closes at once.
//!
//! The former is likely to retry on a new connection. If its requests still ran once their shard
//! is back, one call would take effect several times. The latter expects its commands to run.

use std::time::Duration;

use tokio::time::Instant;

/// A client has timed out if it was silent for this long before its input ended.
const MIN_TIMEOUT: Duration = Duration::from_millis(100);

/// The error for a command that is dropped because its client has timed out.
pub(crate) const ABANDONED: &str = "TRYAGAIN the connection was closed while a command was \
    waiting for its shard; the command was not applied";

/// How a client's input has ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Patience {
    /// The router has just received input, or is not reading.
    #[default]
    Unknown,
    /// The router has been reading in vain since this time.
    Silent(Instant),
    /// The input ended at this time, after a silence.
    TimedOut(Instant),
    /// The client has timed out while one of its requests was waiting.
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
            *self = Self::TimedOut(now);
        }
    }

    /// Returns true, at most once, if this wait has made the client time out.
    pub(super) fn gives_up_on(&mut self, waiting_since: Instant) -> bool {
        let gives_up = matches!(*self, Self::TimedOut(at) if waiting_since + MIN_TIMEOUT <= at);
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
mod tests {
    use super::*;

    /// All times are in milliseconds. The last input arrives at `input`, and ends at 1,000.
    fn gives_up(waiting_since: u64, input: u64, pauses: bool) -> bool {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut patience = Patience::default();
        patience.listen(at(0));
        patience.stop_listening();
        patience.listen(at(input));
        if pauses {
            patience.stop_listening();
        }
        patience.listen(at(1_000));
        patience.on_end_of_input(at(1_000));
        patience.stop_listening();
        assert_eq!(patience.gives_up_on(at(waiting_since)), patience.has_given_up());
        patience.has_given_up()
    }

    #[test]
    fn only_a_client_that_was_silent_during_the_wait_has_given_up() {
        assert!(gives_up(900, 900, false));
        assert!(!gives_up(0, 901, false), "it has closed right after sending");
        assert!(!gives_up(901, 0, false), "it has closed for another reason");
        assert!(!gives_up(0, 0, true), "its input may have ended long ago");
    }
}
