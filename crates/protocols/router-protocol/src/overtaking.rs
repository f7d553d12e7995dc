//! Pure. Lets a command overtake those of other clients that wait for the disk (ADR 34).
//!
//! A shard sends a [`notice`] only for a request that is
//! [independent](crate::Header::is_independent).

use bytes::BytesMut;
use resp::encode;
use resp::redis::parse_integer;

const NOTICE_START: &[u8] = b">2\r\n$9\r\nOVERTAKES\r\n";

/// Writes the push message which says that the next reply overtakes this many unanswered requests.
pub fn notice(out: &mut BytesMut, n_overtaken: usize) {
    out.extend_from_slice(NOTICE_START);
    encode::integer(out, i64::try_from(n_overtaken).unwrap_or(i64::MAX));
}

/// Returns the number in a [`notice`], or `None` for any other frame.
pub fn parse_notice(frame: &[u8]) -> Option<usize> {
    let digits = frame.strip_prefix(NOTICE_START)?.strip_prefix(b":")?.strip_suffix(b"\r\n")?;
    parse_integer(digits)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::super::{BYE, LEAVING};
    use super::*;

    #[test]
    fn a_notice_is_told_from_other_push_messages() {
        let mut frame = BytesMut::new();
        notice(&mut frame, 257);
        let negative = [NOTICE_START, b":-1\r\n"].concat();
        let frames = [&frame[..], &negative, BYE, LEAVING];
        assert_eq!(frames.map(parse_notice), [Some(257), None, None, None]);
    }
}
