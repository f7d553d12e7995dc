//! Pure. What the copies of a server say to each other.

use bytes::Bytes;
use consensus::{decode_message, encode_message};

/// Any bytes as a message: what is read is written so that it is read alike.
pub(crate) fn message(bytes: &[u8]) {
    if let Ok(message) = decode_message(Bytes::copy_from_slice(bytes)) {
        assert_eq!(decode_message(encode_message(&message).into()), Ok(message));
    }
}
