//! Pure. A shard's part of a read across shards that takes no locks (ADR 70).
//!
//! The [header](crate::Header::with_mark) of the request carries a mark from an earlier reply. The
//! request runs [`alone`](crate::alone), so it is declined if a key is locked or not served.

use bytes::Bytes;
use resp::Value;
use resp::commands::Id;
use resp::redis::Reply;

/// Names an instant in the life of a shard's leader. Only that leader can interpret it.
pub type Mark = u128;

/// Stands in for a mark if the router has none. No shard issues it.
pub const NO_MARK: Mark = 0;

/// Whether a command may be sent with a mark. Its result must depend only on the keys' records.
pub const fn is_allowed(id: Id) -> bool {
    matches!(id, Id::MGet | Id::Exists)
}

/// Builds the reply: a new mark, and the command's result unless a key may have changed since the
/// mark of the request.
pub fn reply(mark: Mark, result: Option<Reply>) -> Reply {
    let mark = Reply::Bulk(Bytes::copy_from_slice(&mark.to_le_bytes()));
    Reply::Array(vec![mark, result.unwrap_or(Reply::Null)])
}

/// Parses a [`reply`]. Returns `None` for anything else, such as an error.
pub fn parse_reply(reply: Value) -> Option<(Mark, Option<Value>)> {
    let Value::Array(Some(values)) = reply else { return None };
    let [mark, result] = <[Value; 2]>::try_from(values).ok()?;
    let Value::Bulk(Some(mark)) = mark else { return None };
    let mark = Mark::from_le_bytes(mark[..].try_into().ok()?);
    Some((mark, (!result.is_null()).then_some(result)))
}
