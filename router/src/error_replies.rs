//! Pure. Error replies that the router generates on behalf of a shard.

use bytes::{Bytes, BytesMut};
use resp::Value;
use resp::redis::{ErrorKind, OUTCOME_UNKNOWN, Refusal};

use crate::routing::table::ShardInfo;

/// Encodes an error reply. `text` must start with the error code.
pub(crate) fn error_reply(text: &str) -> Bytes {
    let mut reply = BytesMut::new();
    resp::encode::error(&mut reply, text);
    reply.freeze()
}

/// Encodes the reply to a request that Redis would have run. It stops the client's pipeline.
pub(crate) fn refusal_reply(reason: &str) -> Bytes {
    error_reply(&Refusal(reason).to_string())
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

/// The error for a lost request that had no effect. It cannot be retried, because a later write by
/// the same client may have been applied.
pub(crate) fn reply_lost(shard: &str) -> Bytes {
    error_reply(&format!(
        "TRYAGAIN connection to {shard} was lost before the reply arrived; try again"
    ))
}

/// The error for a write whose reply was too large for a receipt.
pub(crate) fn reply_not_kept(shard: &str) -> Bytes {
    error_reply(&format!(
        "{OUTCOME_UNKNOWN}: the command ran, but its reply was lost with the connection to \
         {shard}, and was too large for the shard to keep"
    ))
}

/// The error for a command during which its shard has failed twice. For a read, it is not TRYAGAIN,
/// which some client libraries retry by themselves.
pub(crate) fn may_have_crashed(shard: &str, writes: bool) -> Bytes {
    if writes {
        return error_reply(&format!(
            "TRYAGAIN connection to {shard} was lost twice during this command, which may have \
             crashed the shard; the command was not applied"
        ));
    }
    error_reply(&format!(
        "{OUTCOME_UNKNOWN}: connection to {shard} was lost twice during this read, so it was not \
         sent again; if it reads much data, it may have crashed the shard: read less at a time"
    ))
}

/// How to raise the limits that follow from the memory budget.
pub(crate) const MORE_MEMORY: &str = "give the router more memory (--max-clients-bytes)";

/// Extends the encoded error for a request that is too large for a transaction, but can be split.
pub(crate) fn with_advice_to_split(error: &[u8]) -> Bytes {
    const ADVICE: &[u8] =
        b"; if it need not be atomic, set --split-multi-key (router.splitMultiKey)\r\n";
    [error.trim_ascii_end(), ADVICE].concat().into()
}

/// The error for a reply that can never fit into the budget.
pub(crate) fn reply_too_large(limit: usize, writes: bool) -> Bytes {
    let reason = format!("reply is over the limit of {limit} bytes; read less, or {MORE_MEMORY}");
    if writes {
        return error_reply(&format!("{OUTCOME_UNKNOWN}: the command ran, but its {reason}"));
    }
    refusal_reply(&format!("ERR {reason}"))
}

/// The error for a reply that has waited too long for memory.
pub(crate) fn no_memory_for_reply(writes: bool) -> Bytes {
    let code = if writes {
        format!("{OUTCOME_UNKNOWN}: the command ran, but")
    } else {
        "TRYAGAIN".to_owned()
    };
    error_reply(&format!(
        "{code} the router had no memory for the reply; read less at a time, or {MORE_MEMORY}"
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
