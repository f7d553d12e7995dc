//! Pure. Fuzzes the encoding of the messages that the replicas of a shard exchange.

use bytes::Bytes;
use consensus::{decode_message, encode_message};

/// Checks that any message that decodes also survives a round trip.
pub(crate) fn message(bytes: &[u8]) {
    if let Ok(message) = decode_message(Bytes::copy_from_slice(bytes)) {
        assert_eq!(decode_message(encode_message(&message).into()), Ok(message));
    }
}
