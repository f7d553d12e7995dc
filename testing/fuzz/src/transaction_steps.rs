//! Pure. Fuzzes the requests, responses and stored records of transactions across shards.

use bytes::Bytes;
use resp::Command;
use transactions::{Request, Response, Stored};

/// Decodes the input as each of the three. Whatever decodes must survive a round trip.
pub(crate) fn round_trip(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Some((id, request)) = Request::decode(&bytes) {
        let payload = Command::parse(&request.encode(id)).and_then(|command| command.arg_bytes(1));
        assert_eq!(payload.as_ref().and_then(Request::decode), Some((id, request)));
    }
    if let Some(response) = Response::decode(&bytes) {
        assert_eq!(Response::decode(&response.encode()), Some(response));
    }
    if let Some(stored) = Stored::decode(&bytes) {
        assert_eq!(Stored::decode(&stored.encode()), Some(stored));
    }
}
