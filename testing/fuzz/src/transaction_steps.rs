//! Pure. Fuzzes the messages and the stored records of transactions across shards.

use bytes::Bytes;
use resp::Command;
use ring::ClusterVersion;
use transactions::forwarding::Message;
use transactions::{Request, Response, Stored, take_nominations};

const NEWEST: ClusterVersion = ClusterVersion::NEWEST;

/// Decodes the input as each of them. Whatever decodes must survive a round trip.
pub(crate) fn round_trip(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Some((id, request)) = Request::decode(&bytes) {
        let payload =
            Command::parse(&request.encode(id, NEWEST)).and_then(|command| command.arg_bytes(1));
        assert_eq!(payload.as_ref().and_then(Request::decode), Some((id, request)));
    }
    if let Some(message) = Message::decode(&bytes) {
        assert_eq!(Message::decode(&message.encode(NEWEST)), Some(message));
    }
    let mut rest = bytes.clone();
    if let Some(response) = take_nominations(&mut rest).and_then(|_| Response::decode(&rest)) {
        assert_eq!(Response::decode(&response.encode()), Some(response));
    }
    if let Some(stored) = Stored::decode(&bytes) {
        assert_eq!(Stored::decode(&stored.encode()), Some(stored));
    }
}
