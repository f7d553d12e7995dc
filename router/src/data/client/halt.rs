//! Pure. Stops a pipeline once one of its commands is lost, so that nothing runs behind it.
//!
//! A command is *lost* if it ends in TRYAGAIN or an unknown outcome. Redis has neither, so a client
//! may pipeline a deletion behind the write that copies a value, or behind the read that takes it.

use resp::redis::ErrorKind;

/// Why no further command of a connection starts. A later variant replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Halt {
    /// The connection goes on once all commands that have arrived have failed.
    LostRead,
    /// The connection closes instead, because more commands may be on their way.
    LostWrite,
    /// The replies to a pipeline over HTTP have reached their limit.
    RepliesTooLarge,
}

/// What is known about the commands behind one that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behind {
    /// The client has always waited for each reply.
    Nothing,
    /// None has arrived, but the client is known to send commands without waiting.
    Unknown,
    /// Some have arrived.
    Commands,
}

impl Halt {
    /// Decides what follows from the encoded reply to a command. `self` applies if it was lost.
    pub(super) fn after(self, reply: &[u8], behind: Behind) -> Option<Self> {
        let is_lost = matches!(
            ErrorKind::of_frame(reply),
            Some(ErrorKind::TryAgain | ErrorKind::OutcomeUnknown)
        );
        let is_needed = match behind {
            Behind::Nothing => false,
            Behind::Unknown => self == Self::LostWrite,
            Behind::Commands => true,
        };
        (is_lost && is_needed).then_some(self)
    }

    /// The error for each command that does not start.
    pub(crate) const fn error(self) -> &'static str {
        match self {
            Self::LostRead | Self::LostWrite => {
                "TRYAGAIN an earlier command of the pipeline has failed; the command was not \
                 applied; send them again in the same order"
            }
            Self::RepliesTooLarge => {
                "TRYAGAIN the replies to the pipeline have reached their limit; the command was \
                 not applied; send it in another request"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lost_command_that_may_have_others_behind_it_halts_a_pipeline() {
        use Halt::{LostRead, LostWrite};
        for (halt, reply, behind, halts) in [
            (LostWrite, "-TRYAGAIN kv-0 is down", Behind::Commands, true),
            (LostWrite, "-ERR outcome unknown: lost", Behind::Unknown, true),
            (LostWrite, "-TRYAGAIN kv-0 is down", Behind::Nothing, false),
            (LostWrite, "-WRONGTYPE not a list", Behind::Commands, false),
            (LostWrite, "-ERR disk full", Behind::Commands, false),
            (LostWrite, "+TRYAGAIN", Behind::Commands, false),
            (LostRead, "-TRYAGAIN kv-0 is down", Behind::Commands, true),
            (LostRead, "-TRYAGAIN kv-0 is down", Behind::Unknown, false),
        ] {
            assert_eq!(halt.after(reply.as_bytes(), behind), halts.then_some(halt), "{reply}");
        }
    }
}
