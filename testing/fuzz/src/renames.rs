//! Pure. Fuzzes the encoding of the requests and stored intents of a RENAME between shards.

use renaming::{Intents, Request};
use resp::Command;

/// Decodes the input as intents and as a request. Whatever decodes must survive a round trip.
pub(crate) fn round_trip(bytes: &[u8]) {
    if let Some(intents) = Intents::decode(bytes) {
        assert_eq!(Intents::decode(&intents.encode()), Some(intents));
    }
    if let Some(request) = Command::parse(bytes).and_then(|command| Request::parse(&command, 0)) {
        assert_eq!(Request::parse(&request.command(), 0), Some(request));
    }
}
