//! Pure. Whether a client gets replies, as set by CLIENT REPLY.

use resp::Command;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    On,
    Off,
    /// This many replies are dropped, which is at least one.
    Skip(u8),
}

impl ReplyMode {
    /// Parses CLIENT REPLY. Returns `None` for any other or a malformed CLIENT command.
    pub(crate) fn parse(command: &Command) -> Option<Self> {
        // SKIP drops its own reply and the next one.
        let modes = [("ON", Self::On), ("OFF", Self::Off), ("SKIP", Self::Skip(2))];
        let (_, mode) = modes.into_iter().find(|(name, _)| command.arg_is(2, name))?;
        (command.len() == 3 && command.arg_is(1, "REPLY")).then_some(mode)
    }

    /// The mode after a client has asked for `new`. SKIP does not end OFF.
    pub(crate) const fn change_to(self, new: Self) -> Self {
        if matches!((self, new), (Self::Off, Self::Skip(_))) { self } else { new }
    }

    /// Whether to drop the reply to the current command. Must be called once for each command.
    #[inline]
    pub(crate) const fn drops_next(&mut self) -> bool {
        match *self {
            Self::On => return false,
            Self::Off => {}
            Self::Skip(0 | 1) => *self = Self::On,
            Self::Skip(n_replies) => *self = Self::Skip(n_replies - 1),
        }
        true
    }
}
