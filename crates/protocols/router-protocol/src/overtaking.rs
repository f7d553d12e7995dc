//! Pure. Lets a shard answer a request out of turn (ADR 34).
//!
//! Both ends number the requests of a connection, starting at 0 with the handshake. A reply answers
//! the lowest unanswered request, unless a [`notice`] precedes it. A shard sends notices only to a
//! router that has [asked for them](crate::Hello::numbers_replies).

use bytes::BytesMut;
use resp::encode;
use resp::redis::parse_integer;

const NUMBER_START: &[u8] = b">2\r\n$7\r\nANSWERS\r\n";
const POSITION_START: &[u8] = b">2\r\n$9\r\nOVERTAKES\r\n";

/// Which request the next reply answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answered {
    /// The one with this number.
    Number(u64),
    /// The one behind this many unanswered requests. Shards of release 0.5.0 send this form.
    Position(usize),
}

/// Writes the push message which says that the next reply answers the request with this number.
pub fn notice(out: &mut BytesMut, number: u64) {
    out.extend_from_slice(NUMBER_START);
    encode::integer(out, i64::try_from(number).unwrap_or(i64::MAX));
}

/// Parses a [`notice`]. Returns `None` for any other frame.
pub fn parse_notice(frame: &[u8]) -> Option<Answered> {
    let after = |start| {
        parse_integer(frame.strip_prefix(start)?.strip_prefix(b":")?.strip_suffix(b"\r\n")?)
    };
    match after(NUMBER_START) {
        Some(number) => number.try_into().ok().map(Answered::Number),
        None => after(POSITION_START)?.try_into().ok().map(Answered::Position),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BYE, LEAVING};
    use super::*;

    #[test]
    fn a_notice_is_told_from_other_push_messages() {
        let mut frame = BytesMut::new();
        notice(&mut frame, 257);
        assert_eq!(parse_notice(&frame), Some(Answered::Number(257)));
        assert_eq!(parse_notice(b">2\r\n$9\r\nOVERTAKES\r\n:3\r\n"), Some(Answered::Position(3)));
        let negative = [NUMBER_START, b":-1\r\n"].concat();
        assert_eq!([&negative[..], BYE, LEAVING].map(parse_notice), [None; 3]);
    }
}
