//! Pure. The push messages that tell a router to repeat a request which has met a lock.
//!
//! A wake-up follows the reply to that request on the same connection. It is only a hint: the
//! request may meet another lock, and a router also retries on a timer.

use bytes::BytesMut;
use ring::Point;

use super::{parse_number, parse_point};

const TRANSACTION_START: &[u8] = b">2\r\n+WAKE\r\n+";
const SLOT_START: &[u8] = b">2\r\n+UNLOCKED\r\n+";

/// What a router should send again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wakeup {
    /// The queued LOCK of the attempt with this ID.
    Transaction(u64),
    /// The commands that were refused in the slot with this first point.
    Slot(Point),
}

impl Wakeup {
    /// Writes the push message.
    pub fn encode(self, out: &mut BytesMut) {
        let (start, text) = match self {
            Self::Transaction(id) => (TRANSACTION_START, id.to_string()),
            Self::Slot(point) => (SLOT_START, point.to_string()),
        };
        out.extend_from_slice(start);
        out.extend_from_slice(text.as_bytes());
        out.extend_from_slice(b"\r\n");
    }

    /// Parses a push message. Returns `None` for any other frame.
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let frame = frame.strip_suffix(b"\r\n")?;
        match frame.strip_prefix(TRANSACTION_START) {
            Some(id) => parse_number(id).map(Self::Transaction),
            None => parse_point(frame.strip_prefix(SLOT_START)?).map(Self::Slot),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BYE, LEAVING};
    use super::*;

    #[test]
    fn a_wakeup_is_told_from_other_push_messages() {
        for wakeup in [Wakeup::Transaction(u64::MAX), Wakeup::Slot(Point::MIN)] {
            let mut frame = BytesMut::new();
            wakeup.encode(&mut frame);
            assert_eq!([&frame[..], BYE, LEAVING].map(Wakeup::parse), [Some(wakeup), None, None]);
        }
    }
}
