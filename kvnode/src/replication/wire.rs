//! Pure. The wire protocol between the replicas of a shard.
//!
//! A frame consists of the length of the rest (4 bytes), the kind (1) and the payload. Integers are
//! big-endian. The connecting side sends a greeting; the other side either refuses it, or welcomes
//! it and then sends periodic reports. Raft messages use [`consensus::encode_message`].
//!
//! If a report allows it, the connecting side may [compress](super::compression) frames.
//!
//! A snapshot is an offer followed by chunks. Each chunk consists of the length of its path (1),
//! the path, a CRC-32 of the data (4) and the data.

use bytes::{Buf as _, BufMut as _, Bytes};
use consensus::{GrayTransfer, HealthIssue, HealthMetrics, LastEntry, Message, ReplicaId};
use engine::CheckpointChunk;
use net::link::LENGTH_BYTES;
use serde::{Deserialize, Serialize};
use shard_api::{LeaderChangeCause, Secret};

use super::storage::Digest;
use crate::config::ReplicaAssignment;

const GREETING: u8 = 1;
const RAFT: u8 = 2;
const CHUNK: u8 = 3;
const OFFER: u8 = 4;
const KEEPALIVE: u8 = 5;
pub(super) const COMPRESSED: u8 = 6;
const WELCOME: u8 = 65;
const REFUSED: u8 = 66;
const ACK: u8 = 67;
const REPORT: u8 = 68;

/// A frame is invalid or unexpected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("protocol violation by another replica; run the same release everywhere")]
pub(super) struct MalformedFrame;

/// A replica's periodic report of its health and its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    #[serde(rename = "trouble")]
    pub(super) health_issue: Option<HealthIssue>,
    pub(super) free_bytes: u64,
    /// The result of the latest audit.
    pub(super) digest: Option<Digest>,
    pub(super) last: LastEntry,
    /// The sorted voters, if there are exactly three and the replica has caught up with a leader.
    pub(super) voters: Option<[ReplicaId; 3]>,
    /// The approximate size of a snapshot of the replica.
    pub(super) stored_bytes: u64,
    /// Whether the replica needs a snapshot that does not fit next to its data.
    pub(super) lacks_space: bool,
    /// How long writes must at least take to fill a memtable, for the replica to keep up.
    pub(super) min_fill_ms: u16,
    /// Whether the replica accepts compressed frames on the connection that carries this report.
    pub(super) accepts_compression: bool,
    pub(super) leadership: LeadershipReport,
}

/// The part of a report that leadership transfers depend on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LeadershipReport {
    pub(super) metrics: HealthMetrics,
    /// The group's latest transfer for a gray failure, whichever replica made it.
    pub(super) gray_transfer: Option<GrayTransfer>,
    /// The term whose leadership the replica is giving up, and why.
    pub(super) step_down: Option<(u64, LeaderChangeCause)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Frame {
    /// Identifies the intended receiver, and carries the cluster's token if there is one.
    Greeting(ReplicaAssignment, Option<Secret>),
    Raft(Message),
    /// The leader of this term is running.
    Keepalive(u64),
    /// Announces a snapshot of about this many bytes. Its chunks follow, and then `MsgSnapshot`.
    Offer(u64),
    Chunk(CheckpointChunk),
    Report(Report),
    /// Accepts a greeting, with the ID of the accepting replica.
    Welcome(ReplicaId),
    /// Ends the connection, with the reason.
    Refused(String),
    /// Acknowledges an offer or a chunk.
    Ack,
}

impl Frame {
    /// Encodes the frame, including its length prefix.
    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = vec![0; LENGTH_BYTES];
        match self {
            Self::Greeting(greeting, token) => {
                let token = token.as_ref().map_or(&[][..], Secret::reveal);
                bytes.put_u8(GREETING);
                bytes.put_u16(u16::try_from(token.len()).unwrap_or(u16::MAX));
                bytes.put_slice(token);
                bytes.put_slice(&serde_json::to_vec(greeting).unwrap_or_default());
            }
            Self::Raft(message) => {
                bytes.put_u8(RAFT);
                bytes.put_slice(&consensus::encode_message(message));
            }
            Self::Keepalive(term) => {
                bytes.put_u8(KEEPALIVE);
                bytes.put_u64(*term);
            }
            Self::Offer(n_bytes) => {
                bytes.put_u8(OFFER);
                bytes.put_u64(*n_bytes);
            }
            Self::Chunk(chunk) => {
                bytes.put_u8(CHUNK);
                bytes.put_u8(u8::try_from(chunk.path.len()).unwrap_or(u8::MAX));
                bytes.put_slice(chunk.path.as_bytes());
                bytes.put_u32(crc32fast::hash(&chunk.bytes));
                bytes.put_slice(&chunk.bytes);
            }
            Self::Report(report) => {
                bytes.put_u8(REPORT);
                bytes.put_slice(&serde_json::to_vec(report).unwrap_or_default());
            }
            Self::Welcome(replica) => {
                bytes.put_u8(WELCOME);
                bytes.put_u64(*replica);
            }
            Self::Refused(reason) => {
                bytes.put_u8(REFUSED);
                bytes.put_slice(reason.as_bytes());
            }
            Self::Ack => bytes.put_u8(ACK),
        }
        net::link::set_frame_len(&mut bytes);
        bytes.into()
    }

    /// Encodes a [`Frame::Raft`] in two parts. The second shares the memory of the last entry.
    pub(super) fn encode_in_parts(message: &Message) -> (Bytes, Bytes) {
        let mut start = vec![0; LENGTH_BYTES];
        start.put_u8(RAFT);
        let rest = consensus::encode_message_start(message, &mut start);
        let length = u32::try_from(start.len() - LENGTH_BYTES + rest.len());
        start.as_mut_slice().put_u32(length.unwrap_or(u32::MAX));
        (start.into(), rest)
    }

    /// Decodes a frame whose length prefix has been removed.
    pub(super) fn decode(mut frame: Bytes) -> Result<Self, MalformedFrame> {
        let kind = frame.try_get_u8().map_err(|_| MalformedFrame)?;
        Ok(match kind {
            GREETING => {
                let n_token_bytes = usize::from(frame.try_get_u16().map_err(|_| MalformedFrame)?);
                if n_token_bytes > frame.len() {
                    return Err(MalformedFrame);
                }
                let token = frame.split_to(n_token_bytes);
                let token = (!token.is_empty()).then(|| Secret::new(&token)).transpose();
                let greeting = serde_json::from_slice(&frame).map_err(|_| MalformedFrame)?;
                Self::Greeting(greeting, token.map_err(|_| MalformedFrame)?)
            }
            RAFT => Self::Raft(consensus::decode_message(frame).map_err(|_| MalformedFrame)?),
            KEEPALIVE => Self::Keepalive(frame.try_get_u64().map_err(|_| MalformedFrame)?),
            OFFER => Self::Offer(frame.try_get_u64().map_err(|_| MalformedFrame)?),
            CHUNK => Self::Chunk(decode_chunk(frame).ok_or(MalformedFrame)?),
            REPORT => Self::Report(serde_json::from_slice(&frame).map_err(|_| MalformedFrame)?),
            WELCOME => Self::Welcome(frame.try_get_u64().map_err(|_| MalformedFrame)?),
            REFUSED => Self::Refused(String::from_utf8_lossy(&frame).into_owned()),
            ACK => Self::Ack,
            _ => return Err(MalformedFrame),
        })
    }
}

fn decode_chunk(mut bytes: Bytes) -> Option<CheckpointChunk> {
    let n_path_bytes = usize::from(bytes.try_get_u8().ok()?);
    let path = str::from_utf8(bytes.get(..n_path_bytes)?).ok()?.to_owned();
    bytes.advance(n_path_bytes);
    (bytes.try_get_u32().ok()? == crc32fast::hash(&bytes))
        .then_some(CheckpointChunk { path, bytes })
}

/// Checks that any frame that decodes survives a round trip.
#[cfg(feature = "testing")]
pub(super) fn fuzz(frame: Bytes) {
    if let Ok(frame) = Frame::decode(frame) {
        assert_eq!(Frame::decode(frame.encode().slice(4..)), Ok(frame));
    }
}

#[cfg(test)]
mod tests {
    use consensus::MessageType;

    use super::*;

    #[test]
    fn frames_round_trip() {
        let greeting = ReplicaAssignment { group: 7, host: "kv-0".to_owned() };
        let digest = Some(Digest { index: 9, checksum: 1 });
        let token = Secret::new(b"t0ken").expect("a token");
        let mut message = Message { to: 2, from: 1, term: 3, ..Message::default() };
        message.set_msg_type(MessageType::MsgHeartbeat);
        for frame in [
            Frame::Greeting(greeting.clone(), Some(token)),
            Frame::Greeting(greeting, None),
            Frame::Raft(message),
            Frame::Keepalive(3),
            Frame::Offer(7),
            Frame::Chunk(CheckpointChunk { path: "1/v3".into(), bytes: "list".into() }),
            Frame::Report(Report {
                health_issue: Some(HealthIssue::DiskFull),
                free_bytes: 3,
                digest,
                last: (1, 2),
                voters: Some([1, 2, u64::MAX]),
                stored_bytes: 4,
                lacks_space: true,
                min_fill_ms: 9,
                accepts_compression: true,
                leadership: LeadershipReport {
                    step_down: Some((5, LeaderChangeCause::SlowDisk)),
                    ..LeadershipReport::default()
                },
            }),
            Frame::Welcome(u64::MAX),
            Frame::Refused("why".to_owned()),
            Frame::Ack,
        ] {
            let bytes = frame.encode();
            assert_eq!(bytes[..4], u32::try_from(bytes.len() - 4).expect("short").to_be_bytes());
            assert_eq!(Frame::decode(bytes.slice(4..)), Ok(frame));
        }
        assert_eq!(
            Frame::decode(Bytes::from_static(&[CHUNK, 0, 0, 0, 0, 0, 1])),
            Err(MalformedFrame)
        );
        assert_eq!(Frame::decode(Bytes::new()), Err(MalformedFrame));
        assert_eq!(Frame::decode(Bytes::from_static(&[GREETING, 0, 9])), Err(MalformedFrame));
    }
}
