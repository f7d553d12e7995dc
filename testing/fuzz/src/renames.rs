//! Pure. The requests and the stored intents of a RENAME between shards.

use renaming::{Intents, Request};
use resp::Command;

/// What is read is written so that it is read alike.
pub(crate) fn forms(bytes: &[u8]) {
    if let Some(intents) = Intents::decode(bytes) {
        assert_eq!(Intents::decode(&intents.encode()), Some(intents));
    }
    if let Some(request) = Command::parse(bytes).and_then(|command| Request::parse(&command, 0)) {
        assert_eq!(Request::parse(&request.command(), 0), Some(request));
    }
}
