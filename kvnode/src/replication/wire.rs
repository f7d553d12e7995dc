//! Pure. What the copies of a server say to each other.
//!
//! A frame is: length of what follows (4 bytes), kind (1), content. Numbers are big-endian. Whoever
//! connects greets, and is welcomed or refused. A message of the library has the form of
//! [`consensus::encode_message`]. Who has welcomed reports how it is, again and again. Files are
//! offered, and come in pieces: length of the path (1), that, a CRC-32 of the bytes (4), and these.

use bytes::{Buf as _, BufMut as _, Bytes};
use consensus::{CopyId, LastEntry, Message, Trouble};
use engine::Piece;
use serde::{Deserialize, Serialize};
use shard_api::Secret;

use super::storage::Digest;
use crate::config::Seat;

const GREETING: u8 = 1;
const SAID: u8 = 2;
const PIECE: u8 = 3;
const OFFER: u8 = 4;
const WELCOME: u8 = 65;
const REFUSED: u8 = 66;
const TAKEN: u8 = 67;
const REPORT: u8 = 68;

/// Bytes that are no frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("another copy does not follow the protocol; run the same release everywhere")]
pub(super) struct Malformed;

/// How a copy is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) trouble: Option<Trouble>,
    pub(super) free_bytes: u64,
    /// Of its last audit.
    pub(super) digest: Option<Digest>,
    #[serde(default)]
    pub(super) last: LastEntry,
}

/// See the module.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Frame {
    /// Who is meant, and the token, where servers ask for one.
    Greeting(Seat, Option<Secret>),
    Said(Message),
    /// Files of about so many bytes follow, and then the message that says what they are.
    Offer(u64),
    Piece(Piece),
    Report(Report),
    /// Who answers.
    Welcome(CopyId),
    /// Why the connection is of no use.
    Refused(String),
    /// The offer, or the next piece, has been taken.
    Taken,
}

impl Frame {
    /// With its length in front.
    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = vec![0; 4];
        match self {
            Self::Greeting(greeting, token) => {
                let token = token.as_ref().map_or(&[][..], Secret::reveal);
                bytes.put_u8(GREETING);
                bytes.put_u16(u16::try_from(token.len()).unwrap_or(u16::MAX));
                bytes.put_slice(token);
                bytes.put_slice(&serde_json::to_vec(greeting).unwrap_or_default());
            }
            Self::Said(message) => {
                bytes.put_u8(SAID);
                bytes.put_slice(&consensus::encode_message(message));
            }
            Self::Offer(n_bytes) => {
                bytes.put_u8(OFFER);
                bytes.put_u64(*n_bytes);
            }
            Self::Piece(piece) => {
                bytes.put_u8(PIECE);
                bytes.put_u8(u8::try_from(piece.path.len()).unwrap_or(u8::MAX));
                bytes.put_slice(piece.path.as_bytes());
                bytes.put_u32(crc32fast::hash(&piece.bytes));
                bytes.put_slice(&piece.bytes);
            }
            Self::Report(report) => {
                bytes.put_u8(REPORT);
                bytes.put_slice(&serde_json::to_vec(report).unwrap_or_default());
            }
            Self::Welcome(copy) => {
                bytes.put_u8(WELCOME);
                bytes.put_u64(*copy);
            }
            Self::Refused(why) => {
                bytes.put_u8(REFUSED);
                bytes.put_slice(why.as_bytes());
            }
            Self::Taken => bytes.put_u8(TAKEN),
        }
        net::link::set_frame_len(&mut bytes);
        bytes.into()
    }

    /// Reads a frame without its length.
    pub(super) fn decode(mut frame: Bytes) -> Result<Self, Malformed> {
        let kind = frame.try_get_u8().map_err(|_| Malformed)?;
        Ok(match kind {
            GREETING => {
                let n_token_bytes = usize::from(frame.try_get_u16().map_err(|_| Malformed)?);
                if n_token_bytes > frame.len() {
                    return Err(Malformed);
                }
                let token = frame.split_to(n_token_bytes);
                let token = (!token.is_empty()).then(|| Secret::new(&token)).transpose();
                let greeting = serde_json::from_slice(&frame).map_err(|_| Malformed)?;
                Self::Greeting(greeting, token.map_err(|_| Malformed)?)
            }
            SAID => Self::Said(consensus::decode_message(frame).map_err(|_| Malformed)?),
            OFFER => Self::Offer(frame.try_get_u64().map_err(|_| Malformed)?),
            PIECE => Self::Piece(decode_piece(frame).ok_or(Malformed)?),
            REPORT => Self::Report(serde_json::from_slice(&frame).map_err(|_| Malformed)?),
            WELCOME => Self::Welcome(frame.try_get_u64().map_err(|_| Malformed)?),
            REFUSED => Self::Refused(String::from_utf8_lossy(&frame).into_owned()),
            TAKEN => Self::Taken,
            _ => return Err(Malformed),
        })
    }
}

fn decode_piece(mut bytes: Bytes) -> Option<Piece> {
    let n_path_bytes = usize::from(bytes.try_get_u8().ok()?);
    let path = str::from_utf8(bytes.get(..n_path_bytes)?).ok()?.to_owned();
    bytes.advance(n_path_bytes);
    (bytes.try_get_u32().ok()? == crc32fast::hash(&bytes)).then_some(Piece { path, bytes })
}

/// See [`crate::fuzzing`].
pub(crate) fn fuzz(frame: Bytes) {
    if let Ok(frame) = Frame::decode(frame) {
        assert_eq!(Frame::decode(frame.encode().slice(4..)), Ok(frame));
    }
}

#[cfg(test)]
mod tests {
    use consensus::MessageType;

    use super::*;

    #[test]
    fn frames_are_read_as_they_were_written() {
        let greeting = Seat { group: 7, host: "kv-0".to_owned() };
        let digest = Some(Digest { index: 9, checksum: 1 });
        let token = Secret::new(b"t0ken").expect("a token");
        let mut message = Message { to: 2, from: 1, term: 3, ..Message::default() };
        message.set_msg_type(MessageType::MsgHeartbeat);
        for frame in [
            Frame::Greeting(greeting.clone(), Some(token)),
            Frame::Greeting(greeting, None),
            Frame::Said(message),
            Frame::Offer(7),
            Frame::Piece(Piece { path: "1/v3".into(), bytes: "list".into() }),
            Frame::Report(Report {
                trouble: Some(Trouble::DiskFull),
                free_bytes: 3,
                digest,
                last: (1, 2),
            }),
            Frame::Welcome(u64::MAX),
            Frame::Refused("why".to_owned()),
            Frame::Taken,
        ] {
            let bytes = frame.encode();
            assert_eq!(bytes[..4], u32::try_from(bytes.len() - 4).expect("short").to_be_bytes());
            assert_eq!(Frame::decode(bytes.slice(4..)), Ok(frame));
        }
        assert_eq!(Frame::decode(Bytes::from_static(&[PIECE, 0, 0, 0, 0, 0, 1])), Err(Malformed));
        assert_eq!(Frame::decode(Bytes::new()), Err(Malformed));
        assert_eq!(Frame::decode(Bytes::from_static(&[GREETING, 0, 9])), Err(Malformed));
    }
}
