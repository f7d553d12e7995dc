//! Pure. The error replies that callers act on, and the one place that recognizes them.
//!
//! RESP has no error types, so the first words of these replies are part of the protocol. Clients
//! and other releases match on them.

use super::functions::NO_SUCH_FUNCTION;
use crate::refusal::has_mark;

/// The error for an argument that is not a valid integer.
pub const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
/// The error for an invalid combination of arguments.
pub const SYNTAX_ERROR: &str = "ERR syntax error";
/// The error for a command that needs an existing key.
pub const NO_SUCH_KEY: &str = "ERR no such key";
/// The prefix of the error for a command that may or may not have been applied.
pub const OUTCOME_UNKNOWN: &str = "ERR outcome unknown";
/// The error for a login while the password file is unreadable.
pub(super) const PASSWORD_UNAVAILABLE: &str =
    "ERR the password cannot be checked now; see the server log";
/// The reply sent before closing a connection that exceeds the client limit.
pub const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";
/// The reply to a plaintext client while TLS is required.
pub const TLS_REQUIRED: &[u8] = b"-ERR this port requires TLS; the command was not \
    applied; connect with a rediss:// URL, or with redis-cli --tls --cacert ca.crt\r\n";
/// The error text for a command that a client sends while the cluster is being restored.
pub const RESTORING: &str = "LOADING the cluster is being restored from a backup; the \
    command was not applied; try again when the restore has finished";

/// What an error reply from ringkv or Redis means for its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The command was not applied, and may succeed if it is sent again.
    TryAgain,
    /// The server is starting or being restored. The command was not applied.
    Loading,
    /// The server is busy, failing over, or at its client limit.
    Unavailable,
    /// The command may or may not have been applied.
    OutcomeUnknown,
    /// The write was refused for lack of disk space.
    DiskFull,
    /// The write was refused because its database has reached its limit.
    DatabaseFull,
    /// The connection has not logged in.
    NoAuth,
    /// The server accepts no plaintext connections.
    TlsRequired,
    /// The server does not support the command, for example because it is of an older release.
    UnknownCommand,
    /// An argument is malformed or too large, in one of the ways that many commands share.
    InvalidArgument,
    /// The command was not applied, because its reply or its work is too large for ringkv.
    OverLimit,
    /// The key holds another type of value.
    WrongType,
    /// The key, library or function that the command would create exists already.
    KeyExists,
    /// The key or the consumer group does not exist.
    NotFound,
    /// Any other error, including damaged data. It does not imply that the caller is at fault.
    Other,
}

/// The first words of the replies of each kind.
const PREFIXES: &[(&str, ErrorKind)] = &[
    ("TRYAGAIN", ErrorKind::TryAgain),
    ("LOADING", ErrorKind::Loading),
    ("BUSY ", ErrorKind::Unavailable),
    ("CLUSTERDOWN", ErrorKind::Unavailable),
    ("MASTERDOWN", ErrorKind::Unavailable),
    ("NOMASTERLINK", ErrorKind::Unavailable),
    ("ERR max number of clients", ErrorKind::Unavailable),
    (PASSWORD_UNAVAILABLE, ErrorKind::Unavailable),
    (OUTCOME_UNKNOWN, ErrorKind::OutcomeUnknown),
    ("ERR disk full", ErrorKind::DiskFull),
    ("ERR database full", ErrorKind::DatabaseFull),
    ("NOAUTH", ErrorKind::NoAuth),
    ("ERR this port requires TLS", ErrorKind::TlsRequired),
    ("ERR this cluster requires TLS", ErrorKind::TlsRequired),
    ("ERR unknown command", ErrorKind::UnknownCommand),
    (NOT_AN_INTEGER, ErrorKind::InvalidArgument),
    (SYNTAX_ERROR, ErrorKind::InvalidArgument),
    ("ERR invalid expire time", ErrorKind::InvalidArgument),
    ("ERR key of ", ErrorKind::InvalidArgument),
    ("ERR value of ", ErrorKind::InvalidArgument),
    ("ERR command of ", ErrorKind::InvalidArgument),
    ("ERR command is over the limit", ErrorKind::InvalidArgument),
    ("ERR transaction is over the limit", ErrorKind::InvalidArgument),
    ("ERR reply is over", ErrorKind::OverLimit),
    ("ERR the command's memory is over", ErrorKind::OverLimit),
    ("ERR a write to ", ErrorKind::OverLimit),
    ("EXECABORT Transaction discarded because of: reply is over", ErrorKind::OverLimit),
    ("EXECABORT Transaction discarded because of: the command's memory", ErrorKind::OverLimit),
    ("WRONGTYPE", ErrorKind::WrongType),
    ("BUSYKEY", ErrorKind::KeyExists),
    ("ERR Library '", ErrorKind::KeyExists),
    (NO_SUCH_FUNCTION, ErrorKind::Other),
    ("ERR Function ", ErrorKind::KeyExists),
    (NO_SUCH_KEY, ErrorKind::NotFound),
    ("NOGROUP", ErrorKind::NotFound),
];

impl ErrorKind {
    /// Classifies the text of an error reply, which starts with its code.
    pub fn of(text: impl AsRef<[u8]>) -> Self {
        let known =
            PREFIXES.iter().find(|(prefix, _)| text.as_ref().starts_with(prefix.as_bytes()));
        known.map_or(Self::Other, |(_, kind)| *kind)
    }

    /// Classifies an encoded reply. Returns `None` if it is not an error.
    pub fn of_frame(frame: &[u8]) -> Option<Self> {
        frame.strip_prefix(b"-").map(Self::of)
    }

    /// Whether the cause is temporary and the command was not applied, so that it can be repeated.
    pub const fn is_transient(self) -> bool {
        matches!(self, Self::TryAgain | Self::Loading | Self::Unavailable)
    }
}

/// Whether the text of an error reports a [`Refusal`](super::Refusal).
pub fn is_refusal(text: impl AsRef<[u8]>) -> bool {
    has_mark(text.as_ref()) || ErrorKind::of(text) == ErrorKind::OverLimit
}

/// Whether an encoded reply is an error that reports a [`Refusal`](super::Refusal).
#[inline]
pub fn is_refusal_frame(frame: &[u8]) -> bool {
    frame.strip_prefix(b"-").is_some_and(is_refusal)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::LimitExceeded;
    use crate::redis::NO_PASSWORD;

    #[test]
    fn shared_replies_have_their_kinds() {
        assert_eq!(ErrorKind::of(RESTORING), ErrorKind::Loading);
        assert_eq!(ErrorKind::of(NO_PASSWORD), ErrorKind::NoAuth);
        assert_eq!(ErrorKind::of_frame(TLS_REQUIRED), Some(ErrorKind::TlsRequired));
        assert_eq!(ErrorKind::of_frame(TOO_MANY_CLIENTS), Some(ErrorKind::Unavailable));
        for exceeded in [
            LimitExceeded::TooManyArguments { count: 2, limit: 1 },
            LimitExceeded::ArgumentTooLarge { bytes: 2, limit: 1 },
            LimitExceeded::CommandTooLarge { limit: 1 },
        ] {
            let mut frame = BytesMut::new();
            exceeded.encode(&mut frame);
            assert_eq!(ErrorKind::of_frame(&frame), Some(ErrorKind::InvalidArgument), "{exceeded}");
        }
    }

    #[test]
    fn only_the_start_of_an_error_counts() {
        assert_eq!(ErrorKind::of("ERR unknown command 'TRYAGAIN'"), ErrorKind::UnknownCommand);
        assert_eq!(ErrorKind::of("BUSYKEY Target key name already exists."), ErrorKind::KeyExists);
        assert_eq!(ErrorKind::of(""), ErrorKind::Other);
        assert_eq!(ErrorKind::of_frame(b"+TRYAGAIN\r\n"), None);
    }

    #[test]
    fn an_unknown_outcome_is_not_safe_to_repeat() {
        assert!(ErrorKind::of("TRYAGAIN shard kv-0 is overloaded").is_transient());
        assert!(!ErrorKind::of(OUTCOME_UNKNOWN).is_transient());
    }
}
