//! Pure. A request whose client has no other in flight. Nothing can overtake it, so it may use any
//! keys that the shard serves, in any number of slots.

/// The error that replaces every [`RangeRefusal`](super::RangeRefusal). Nothing was applied, and no
/// range is blocked. The router runs the request as a transaction across shards.
pub const DECLINED: &str = "DECLINED this shard cannot run the request on its own";

/// Whether an encoded reply is [`DECLINED`].
pub fn is_declined(reply: &[u8]) -> bool {
    let text = reply.strip_prefix(b"-").and_then(|line| line.strip_suffix(b"\r\n"));
    text == Some(DECLINED.as_bytes())
}
