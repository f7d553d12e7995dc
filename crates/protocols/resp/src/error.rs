//! Pure. Decoding errors: protocol violations, and commands that exceed a limit.

use bytes::BytesMut;

use crate::encode;
use crate::refusal::Refusal;

/// The input is not valid RESP. The start of the next frame is unknown, so the connection must be
/// closed after the error reply is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The count after `*` is not a number, or out of range.
    #[error("Protocol error: invalid multibulk length")]
    InvalidMultibulkLength,
    /// The length after `$` is not a number, negative, or above [`crate::MAX_BULK_BYTES`].
    #[error("Protocol error: invalid bulk length")]
    InvalidBulkLength,
    /// An argument of a command is not a bulk string.
    #[error("Protocol error: expected '$', got '{}'", .got.escape_ascii())]
    ExpectedBulk {
        /// The byte found instead of `$`.
        got: u8,
    },
    /// A bulk string or a line does not end where it should.
    #[error("Protocol error: expected CRLF")]
    ExpectedCrlf,
    /// The client started a TLS handshake.
    #[error("Protocol error: this port does not speak TLS")]
    Tls,
    /// An inline command is longer than [`crate::Limits::max_inline_bytes`].
    #[error("Protocol error: too big inline request")]
    InlineTooLarge,
    /// An inline command has a quote that is not closed, or not followed by a space.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// A scalar in a reply is not a valid value of its type.
    #[error("Protocol error: invalid {kind} in reply")]
    InvalidScalar {
        /// The name of the type.
        kind: &'static str,
    },
    /// A reply is malformed or exceeds a limit.
    #[error("Protocol error: {0} reply")]
    InvalidReply(&'static str),
}

impl ProtocolError {
    /// Writes the error reply: `-ERR Protocol error: ...`.
    pub fn encode(&self, out: &mut BytesMut) {
        encode::error(out, &format!("ERR {self}"));
    }
}

/// A well-formed command exceeded a limit. The decoder discarded it, and the connection remains
/// usable after the error reply is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LimitExceeded {
    /// More arguments than [`crate::Limits::max_args`].
    #[error("command of {count} arguments is over the limit of {limit}; send several commands")]
    TooManyArguments {
        /// The number of arguments in the command.
        count: usize,
        /// The maximum number of arguments.
        limit: usize,
    },
    /// An argument longer than [`crate::Limits::max_bulk_bytes`].
    #[error(
        "value of {bytes} bytes is over the limit of {limit} bytes; split it or raise \
         --max-value-bytes"
    )]
    ArgumentTooLarge {
        /// The size of the argument, in bytes.
        bytes: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
    /// A frame longer than [`crate::Limits::max_command_bytes`].
    #[error(
        "command is over the limit of {limit} bytes; send several commands, or raise \
         --max-value-bytes and --max-clients-bytes"
    )]
    CommandTooLarge {
        /// The maximum size, in bytes.
        limit: usize,
    },
}

impl LimitExceeded {
    /// Writes the error reply, which is a [`Refusal`].
    pub fn encode(&self, out: &mut BytesMut) {
        encode::error(out, &Refusal(format!("ERR {self}")).to_string());
    }
}
