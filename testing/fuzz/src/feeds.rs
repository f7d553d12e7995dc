//! Pure. Fuzzes request headers, and the frames of feeds and of attempts at blocking commands.

use bytes::Bytes;
use resp::Command;
use router_protocol::attempt::{self, Unfinished};
use router_protocol::feed::{Event, Request};
use router_protocol::{Header, Welcome, digests, legacy};

/// Parses the input as each kind of frame. Whatever parses must survive a round trip.
pub(crate) fn frames(bytes: &[u8]) {
    if let Some(event) = Event::parse(&Bytes::copy_from_slice(bytes)) {
        assert_eq!(Event::parse(&event.encode()), Some(event));
    }
    if Unfinished::parse(bytes).is_some() {
        assert!(bytes.starts_with(b"+"), "a reply for the client must not be taken for a status");
    }
    if let Some(header) = Header::decode(&mut &bytes[..]) {
        assert_eq!(Header::decode(&mut &header.encode()[..]), Some(header));
    }
    if Welcome::parse(bytes).is_some() {
        assert!(!bytes.starts_with(b"-"), "an error must not be taken for a welcome");
    }
    let Some(command) = Command::parse(bytes) else { return };
    assert!(digests::positions(&command).iter().all(|position| *position < command.len()));
    if let Some(translated) = legacy::decode(&command) {
        assert!(translated.command.len() <= command.len(), "translating only removes context");
    }
    if let Some(request) = Request::parse(&command) {
        let again = Command::parse(&request.encode());
        assert_eq!(again.as_ref().and_then(Request::parse), Some(request));
    }
    if let Some((waiter, mode, inner)) = attempt::parse(&command) {
        // The parsed command shares the frame of the whole attempt.
        let inner = Command::new(&inner.args().collect::<Vec<_>>());
        let again = Command::parse(&attempt::frame(waiter, mode, &inner));
        let again = again.as_ref().and_then(attempt::parse).expect("a frame can be parsed");
        assert_eq!((again.0, again.1), (waiter, mode));
        assert!(again.2.args().eq(inner.args()));
    }
}
