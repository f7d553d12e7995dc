//! Pure. Stops a pipeline once one of its commands is lost, so that nothing runs behind it.
//!
//! A command is *lost* if it ends in TRYAGAIN or an unknown outcome. Redis has neither, so a client
//! may pipeline a deletion behind the write that copies a value, or behind the read that takes it.
//! A refusal causes a [stop](super::stop) instead.

use resp::redis::ErrorKind;

/// Why no further command of a connection starts. A later variant replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Halt {
    /// The connection goes on once all commands that have arrived have failed.
    Temporary,
    /// A connection that pipelines closes instead, because more commands may be on their way.
    LostWrite,
    /// The replies to a pipeline over HTTP have reached their limit.
    RepliesTooLarge,
}

impl Halt {
    /// Decides what follows from the encoded reply to a command. `self` applies if it was lost.
    pub(super) fn after(self, reply: &[u8]) -> Option<Self> {
        match ErrorKind::of_frame(reply)? {
            ErrorKind::TryAgain | ErrorKind::OutcomeUnknown => Some(self),
            _ => None,
        }
    }

    /// The error for each command that does not start.
    pub(crate) const fn error(self) -> &'static str {
        match self {
            Self::Temporary | Self::LostWrite => {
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
    fn only_a_lost_command_halts_a_pipeline() {
        use Halt::{LostWrite, Temporary};
        for (if_lost, reply, halt) in [
            (LostWrite, "-TRYAGAIN kv-0 is down", Some(LostWrite)),
            (LostWrite, "-ERR outcome unknown: lost", Some(LostWrite)),
            (LostWrite, "-ERR reply is over the limit of 9 bytes", None),
            (LostWrite, "-WRONGTYPE not a list", None),
            (LostWrite, "-ERR disk full", None),
            (LostWrite, "+TRYAGAIN", None),
            (Temporary, "-TRYAGAIN kv-0 is down", Some(Temporary)),
        ] {
            assert_eq!(if_lost.after(reply.as_bytes()), halt, "{reply}");
        }
    }
}
