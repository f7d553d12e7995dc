//! Pure. Reads that prove without locks that their keys have not changed (ADR 70).
//!
//! The header of such a request carries a mark from an earlier reply. The request runs
//! [`alone`](crate::alone), so it is declined if a key is locked or not served. It is either:
//!
//! - a whole read in a pipeline, with [`Header::since`](crate::Header::since). It gets its plain
//!   reply, unless the shard has a [`Notice`] to add;
//! - or [a part](crate::Header::with_mark) of a read across shards, which gets a [`reply`].

use bytes::{Buf as _, Bytes};
use resp::commands::{CommandSpec, Id, Kind};
use resp::redis::{Reply, parse_integer};
use resp::{Rope, Value};

/// Names an instant in the life of a shard's leader. Only that leader can interpret it.
pub type Mark = u128;

/// Stands in for a mark if the router has none. No shard issues it.
pub const NO_MARK: Mark = 0;

/// Whether a command may be sent with a mark. Its result must depend only on the records of its
/// declared keys.
#[inline]
pub fn is_allowed(spec: &CommandSpec) -> bool {
    spec.kind == Kind::Read
        && !spec.is_script()
        && !matches!(spec.id, Id::Object | Id::SortRo | Id::Watch)
}

/// Whether a command may also be sent in parts, each with a mark.
pub const fn may_be_split(id: Id) -> bool {
    matches!(id, Id::MGet | Id::Exists)
}

/// What a shard adds to the reply to a whole read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Notice {
    /// A new mark, which is below 2^63.
    pub mark: u64,
    /// Whether a key may have changed since the mark of the request.
    pub has_changed: bool,
}

impl Notice {
    /// Wraps a result. No read returns an array that starts with one of these simple strings.
    pub fn wrap(self, result: Reply) -> Reply {
        let verdict = Reply::Simple(if self.has_changed { "CHANGED" } else { "CURRENT" });
        Reply::Array(vec![verdict, Reply::Integer(self.mark.cast_signed()), result])
    }

    /// Removes the notice from an encoded reply, if it has one, and leaves the result.
    #[inline]
    pub fn take(reply: &mut Rope) -> Option<Self> {
        let rest = reply.start().strip_prefix(b"*3\r\n+C")?;
        let changed = rest.strip_prefix(b"HANGED\r\n:");
        let rest = changed.or_else(|| rest.strip_prefix(b"URRENT\r\n:"))?;
        let (digits, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'\r')?);
        let mark = parse_integer(digits)?.try_into().ok()?;
        let notice = Self { mark, has_changed: changed.is_some() };
        let n_bytes = reply.start().len() - rest.strip_prefix(b"\r\n")?.len();
        match reply {
            Rope::Whole(whole) => whole.advance(n_bytes),
            Rope::Pieces(pieces) => {
                pieces.first_mut()?.advance(n_bytes);
                pieces.retain(|piece| !piece.is_empty());
            }
        }
        Some(notice)
    }
}

/// Builds the reply to a part: a new mark, and its result unless a key may have changed since the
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

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use resp::Protocol;

    use super::*;

    fn encoded(reply: &Reply) -> Bytes {
        let mut out = BytesMut::new();
        reply.encode(&mut out, Protocol::Resp3WithResp2Nulls);
        out.freeze()
    }

    #[test]
    fn a_notice_is_removed_from_its_result_and_stored_values_cannot_imitate_one() {
        let result = Reply::Array(vec![Reply::text("CHANGED"), Reply::Integer(1), Reply::Null]);
        let plain = encoded(&result);
        for has_changed in [false, true] {
            let notice = Notice { mark: 1 << 62, has_changed };
            let whole = encoded(&notice.wrap(result.clone()));
            let pieces = vec![whole.slice(..whole.len() - plain.len()), plain.clone()];
            for mut reply in [Rope::Whole(whole), Rope::Pieces(pieces)] {
                assert_eq!(Notice::take(&mut reply), Some(notice));
                assert_eq!(Notice::take(&mut reply), None);
                assert_eq!(reply.pieces(), std::slice::from_ref(&plain));
            }
        }
    }
}
