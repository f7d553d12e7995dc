//! Pure. Error replies that the router generates on behalf of a shard.

use bytes::{Bytes, BytesMut};
use resp::Value;
use resp::redis::{ErrorKind, OUTCOME_UNKNOWN};

use crate::routing::table::ShardInfo;

/// Encodes an error reply. `text` must start with the error code.
pub(crate) fn error_reply(text: &str) -> Bytes {
    let mut reply = BytesMut::new();
    resp::encode::error(&mut reply, text);
    reply.freeze()
}

/// The error for a command that was not sent because its shard is unreachable.
pub(crate) fn unreachable(shard: &ShardInfo, tls_failure: Option<&str>) -> Bytes {
    let cause = tls_cause(tls_failure);
    error_reply(&format!(
        "TRYAGAIN shard {shard} is unreachable{cause}; the command was not applied; try again"
    ))
}

/// The clause that follows the name of a shard with which TLS has failed. Otherwise empty.
pub(crate) fn tls_cause(tls_failure: Option<&str>) -> String {
    let clause = |cause| format!(" (the router's TLS handshake with it failed: {cause})");
    tls_failure.map(clause).unwrap_or_default()
}

/// The error for a read that lost its reply and cannot be retried, because a retry could observe a
/// later write by the same client.
pub(crate) fn reply_lost(shard: &str) -> Bytes {
    error_reply(&format!(
        "TRYAGAIN connection to {shard} was lost before the reply arrived; try again"
    ))
}

/// The error for a write that may or may not have been applied.
pub(crate) fn outcome_unknown(shard: &str) -> Bytes {
    error_reply(&format!(
        "{OUTCOME_UNKNOWN}: connection to {shard} was lost after sending; \
         the command may or may not have been applied"
    ))
}

/// The error text for a shard reply that has an unexpected shape.
pub(crate) const UNEXPECTED_REPLY: Bytes =
    Bytes::from_static(b"ERR a shard sent an unexpected reply");

/// Keeps the first error of a multi-part command, except that "outcome unknown" takes precedence.
pub(crate) fn merge_error(kept: &mut Option<Bytes>, text: Bytes) {
    let is_unknown = |text: &Bytes| ErrorKind::of(text) == ErrorKind::OutcomeUnknown;
    if kept.as_ref().is_none_or(|kept| !is_unknown(kept) && is_unknown(&text)) {
        *kept = Some(text);
    }
}

/// The error for a multi-part command that failed in part. `note` describes what was applied.
pub(crate) fn error_with_note(error: &Bytes, note: &str) -> Value {
    Value::Error([error, note.as_bytes()].concat().into())
}
