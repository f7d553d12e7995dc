//! Pure. Errors with which the router answers in place of a server.

use bytes::{Bytes, BytesMut};
use resp::Value;

use crate::table::Node;

/// How the error begins where a command may or may not have been applied.
const OUTCOME_UNKNOWN: &str = "ERR outcome unknown";

/// An error reply with this text, its code first.
pub(crate) fn error_reply(text: &str) -> Bytes {
    let mut reply = BytesMut::new();
    resp::encode::error(&mut reply, text);
    reply.freeze()
}

/// A server could not be reached.
pub(crate) fn unreachable(server: &Node) -> Bytes {
    error_reply(&format!(
        "TRYAGAIN server {server} is unreachable; the command was not applied; try again"
    ))
}

/// The answer to a read was lost, and a later answer could be out of turn.
pub(crate) fn answer_lost(server: &str) -> Bytes {
    error_reply(&format!(
        "TRYAGAIN connection to {server} was lost before the answer came; try again"
    ))
}

/// A command may or may not have been applied.
pub(crate) fn outcome_unknown(server: &str) -> Bytes {
    error_reply(&format!(
        "{OUTCOME_UNKNOWN}: connection to {server} was lost after sending; \
         the command may or may not have been applied"
    ))
}

/// The text for a server's answer that has another form than it should.
pub(crate) const NOT_UNDERSTOOD: Bytes =
    Bytes::from_static(b"ERR a server gave an answer that is not understood");

/// Whether this text of an error reply says that the command may have been applied.
pub(crate) fn is_outcome_unknown(text: &Bytes) -> bool {
    text.starts_with(OUTCOME_UNKNOWN.as_bytes())
}

/// Keeps the first error of the parts of a command, unless another one says that its part may have
/// been applied.
pub(crate) fn keep_error(kept: &mut Option<Bytes>, text: Bytes) {
    if kept.as_ref().is_none_or(|kept| !is_outcome_unknown(kept) && is_outcome_unknown(&text)) {
        *kept = Some(text);
    }
}

/// The answer to a command of several parts of which one failed; the note says what became of the
/// others.
pub(crate) fn error_with_note(error: &Bytes, note: &str) -> Value {
    Value::Error([error, note.as_bytes()].concat().into())
}
