//! Pure. The wire format between the source and the target of a handoff.
//!
//! A frame consists of the length of the rest (4 bytes), the format version (1), the kind (1) and
//! the payload. Numbers are big-endian. The source connects and sends a hello frame, and the stream
//! resumes from the cursor in the target's reply. Frames on one connection are ordered.

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use handoff::{ClusterId, Cursor, Epoch, HandoffId, Moved, Shard, Version};
use net::link::{LENGTH_BYTES, LinkError, MAX_SHORT_FRAME_BYTES, set_frame_len};
use ring::{MAX_NAME_BYTES, Point, RangeSet};
use serde::{Deserialize, Serialize};
use shard_api::Secret;
use store::{Flushes, RecordKey};

/// The format version in every frame.
pub(crate) const WIRE_VERSION: u8 = 1;
/// Maximum number of ranges in a hello frame. It exceeds the token count of any shard.
pub(crate) const MAX_RANGES: usize = 16_384;
/// Size of a record's two length prefixes in a chunk.
pub(crate) const RECORD_OVERHEAD_BYTES: usize = 8;
/// Size of a frame's length, version and kind.
const HEAD_BYTES: usize = LENGTH_BYTES + 2;
/// Initial payload capacity, which is enough for most frames other than chunks.
const SHORT_CONTENT_BYTES: usize = 58;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WireError {
    #[error("frame has version {0}, but this binary reads {WIRE_VERSION}")]
    Version(u8),
    #[error("unknown frame kind {0}")]
    Kind(u8),
    #[error("frame is truncated or has invalid values")]
    Malformed,
}

impl From<WireError> for LinkError {
    fn from(error: WireError) -> Self {
        Self::Protocol(error.into())
    }
}

impl From<TryGetError> for WireError {
    fn from(_: TryGetError) -> Self {
        Self::Malformed
    }
}

/// The source's state when it connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SourceStatus {
    /// The source is copying and needs the target's cursor.
    Copying,
    /// The source is frozen and needs the target's decision or cursor.
    Frozen,
    /// The source has recorded that the target owns the ranges.
    Given,
    /// The source has dropped the handoff.
    Dropped,
}

/// The source's handshake, which identifies the handoff.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) id: HandoffId,
    pub(crate) cluster: ClusterId,
    pub(crate) source: Shard,
    pub(crate) target: Shard,
    #[serde(rename = "arcs")]
    pub(crate) ranges: RangeSet,
    pub(crate) epoch: Epoch,
    #[serde(rename = "standing")]
    pub(crate) status: SourceStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) attempt: u32,
    pub(crate) watermark: Version,
    pub(crate) version_clock: Version,
}

/// A frame from the source to the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ToTarget {
    /// Precedes the hello frame if a token is configured.
    Token(Secret),
    Hello(Box<Hello>),
    /// Encoded records, tombstones included.
    Chunk(Vec<(RecordKey, Bytes)>),
    /// Everything up to this cursor has been sent.
    Watermark(Cursor),
    /// Requests a confirmation and carries the estimated size of the handoff.
    Heartbeat {
        total: Moved,
    },
    /// Precedes the end frame if the ranges have flushes, which takes store format 13.
    Flushes(Flushes),
    End(End),
    /// Asks the target to decide immediately.
    DecideNow,
    Given,
    Dropped,
}

/// A frame from the target to the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ToSource {
    /// The target has not decided. Everything up to the cursor is durable.
    NotYet(Cursor),
    /// Everything up to the cursor, and `received_bytes` of this connection, is durable.
    Confirm {
        cursor: Cursor,
        received_bytes: u64,
        moved: Moved,
    },
    Yes(Moved),
    No,
    Settled,
    /// The target is closing the connection for the given reason.
    Failed(String),
}

const HELLO: u8 = 1;
const CHUNK: u8 = 2;
const WATERMARK: u8 = 3;
const HEARTBEAT: u8 = 4;
const END: u8 = 5;
const DECIDE_NOW: u8 = 6;
const GIVEN: u8 = 7;
const DROPPED: u8 = 8;
const TOKEN: u8 = 9;
const FLUSHES: u8 = 10;
const NOT_YET: u8 = 65;
const CONFIRM: u8 = 66;
const YES: u8 = 67;
const NO: u8 = 68;
const SETTLED: u8 = 69;
const FAILED: u8 = 70;

impl ToTarget {
    /// Encodes the frame, including its length prefix.
    pub(crate) fn encode(&self) -> Bytes {
        frame(self.content_bytes(), |out| match self {
            Self::Token(token) => {
                out.put_u8(TOKEN);
                out.put_slice(token.reveal());
            }
            Self::Hello(hello) => {
                out.put_u8(HELLO);
                out.put_slice(&serde_json::to_vec(hello).unwrap_or_default());
            }
            Self::Chunk(records) => {
                out.put_u8(CHUNK);
                for (key, record) in records {
                    put_bytes(out, key.as_bytes());
                    put_bytes(out, record);
                }
            }
            Self::Watermark(cursor) => {
                out.put_u8(WATERMARK);
                put_cursor(out, cursor);
            }
            Self::Heartbeat { total } => {
                out.put_u8(HEARTBEAT);
                put_moved(out, total);
            }
            Self::Flushes(flushes) => {
                out.put_u8(FLUSHES);
                out.put_slice(&flushes.encode());
            }
            Self::End(end) => {
                out.put_u8(END);
                out.put_u32(end.attempt);
                out.put_u64(end.watermark);
                // Unused, but part of the frame.
                out.put_u64(0);
                out.put_u64(end.version_clock);
            }
            Self::DecideNow => out.put_u8(DECIDE_NOW),
            Self::Given => out.put_u8(GIVEN),
            Self::Dropped => out.put_u8(DROPPED),
        })
    }

    fn content_bytes(&self) -> usize {
        let Self::Chunk(records) = self else { return SHORT_CONTENT_BYTES };
        let of = |(key, record): &(RecordKey, Bytes)| {
            RECORD_OVERHEAD_BYTES + key.as_bytes().len() + record.len()
        };
        records.iter().map(of).sum()
    }

    /// Decodes a frame whose length prefix has been removed.
    pub(crate) fn decode(frame: Bytes) -> Result<Self, WireError> {
        let (kind, mut content) = open(frame)?;
        let message = match kind {
            TOKEN => {
                return Secret::new(&content).map(Self::Token).map_err(|_| WireError::Malformed);
            }
            HELLO => return Ok(Self::Hello(Box::new(get_hello(&content)?))),
            CHUNK => Self::Chunk(get_records(&mut content)?),
            WATERMARK => Self::Watermark(get_cursor(&mut content)?),
            HEARTBEAT => Self::Heartbeat { total: get_moved(&mut content)? },
            FLUSHES => {
                return Flushes::decode(&content).map(Self::Flushes).ok_or(WireError::Malformed);
            }
            END => {
                let (attempt, watermark) = (content.try_get_u32()?, content.try_get_u64()?);
                let _legacy_time = content.try_get_u64()?;
                Self::End(End { attempt, watermark, version_clock: content.try_get_u64()? })
            }
            DECIDE_NOW => Self::DecideNow,
            GIVEN => Self::Given,
            DROPPED => Self::Dropped,
            kind => return Err(WireError::Kind(kind)),
        };
        done(&content, message)
    }
}

impl ToSource {
    /// Encodes the frame, including its length prefix.
    pub(crate) fn encode(&self) -> Bytes {
        frame(SHORT_CONTENT_BYTES, |out| match self {
            Self::NotYet(cursor) => {
                out.put_u8(NOT_YET);
                put_cursor(out, cursor);
            }
            Self::Confirm { cursor, received_bytes, moved } => {
                out.put_u8(CONFIRM);
                put_cursor(out, cursor);
                out.put_u64(*received_bytes);
                put_moved(out, moved);
            }
            Self::Yes(moved) => {
                out.put_u8(YES);
                put_moved(out, moved);
            }
            Self::No => out.put_u8(NO),
            Self::Settled => out.put_u8(SETTLED),
            Self::Failed(text) => {
                out.put_u8(FAILED);
                out.put_slice(text.as_bytes());
            }
        })
    }

    /// Decodes a frame whose length prefix has been removed.
    pub(crate) fn decode(frame: Bytes) -> Result<Self, WireError> {
        let (kind, mut content) = open(frame)?;
        let message = match kind {
            NOT_YET => Self::NotYet(get_cursor(&mut content)?),
            CONFIRM => Self::Confirm {
                cursor: get_cursor(&mut content)?,
                received_bytes: content.try_get_u64()?,
                moved: get_moved(&mut content)?,
            },
            YES => Self::Yes(get_moved(&mut content)?),
            NO => Self::No,
            SETTLED => Self::Settled,
            FAILED => return Ok(Self::Failed(String::from_utf8_lossy(&content).into_owned())),
            kind => return Err(WireError::Kind(kind)),
        };
        done(&content, message)
    }
}

/// Builds a frame. `content_bytes` is only a capacity hint.
fn frame(content_bytes: usize, write: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::with_capacity(HEAD_BYTES + content_bytes);
    out.put_u32(0);
    out.put_u8(WIRE_VERSION);
    write(&mut out);
    set_frame_len(&mut out);
    out.freeze()
}

fn open(mut frame: Bytes) -> Result<(u8, Bytes), WireError> {
    let version = frame.try_get_u8()?;
    if version != WIRE_VERSION {
        return Err(WireError::Version(version));
    }
    let kind = frame.try_get_u8()?;
    Ok((kind, frame))
}

fn done<T>(rest: &Bytes, message: T) -> Result<T, WireError> {
    if rest.is_empty() { Ok(message) } else { Err(WireError::Malformed) }
}

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    out.put_slice(bytes);
}

fn get_bytes(from: &mut Bytes) -> Result<Bytes, WireError> {
    let length = usize::try_from(from.try_get_u32()?).map_err(|_| WireError::Malformed)?;
    if length > from.len() {
        return Err(WireError::Malformed);
    }
    Ok(from.split_to(length))
}

fn get_hello(content: &[u8]) -> Result<Hello, WireError> {
    if content.len() > MAX_SHORT_FRAME_BYTES {
        return Err(WireError::Malformed);
    }
    let hello: Hello = serde_json::from_slice(content).map_err(|_| WireError::Malformed)?;
    let names = [&hello.source.name, &hello.target.name];
    let are_named = names.into_iter().all(|name| (1..=MAX_NAME_BYTES).contains(&name.len()));
    let has_ranges = (1..=MAX_RANGES).contains(&hello.ranges.len());
    if are_named && has_ranges { Ok(hello) } else { Err(WireError::Malformed) }
}

fn get_records(from: &mut Bytes) -> Result<Vec<(RecordKey, Bytes)>, WireError> {
    let mut records = Vec::new();
    while !from.is_empty() {
        let key = RecordKey::from_raw(get_bytes(from)?).ok_or(WireError::Malformed)?;
        records.push((key, get_bytes(from)?));
    }
    Ok(records)
}

fn put_cursor(out: &mut BytesMut, cursor: &Cursor) {
    out.put_u8(u8::from(cursor.point.is_some()));
    out.put_u128(cursor.point.map_or(0, |point| point.0));
    out.put_u64(cursor.watermark);
}

fn get_cursor(from: &mut Bytes) -> Result<Cursor, WireError> {
    let has_point = from.try_get_u8()?;
    let point = from.try_get_u128()?;
    let point = match has_point {
        0 => None,
        1 => Some(Point(point)),
        _ => return Err(WireError::Malformed),
    };
    Ok(Cursor { point, watermark: from.try_get_u64()? })
}

fn put_moved(out: &mut BytesMut, moved: &Moved) {
    out.put_u64(moved.keys);
    out.put_u64(moved.bytes);
}

fn get_moved(from: &mut Bytes) -> Result<Moved, WireError> {
    Ok(Moved { keys: from.try_get_u64()?, bytes: from.try_get_u64()? })
}

/// A target's progress, stored in the same commits as the records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Received {
    pub(crate) cursor: Cursor,
    pub(crate) moved: Moved,
}

const RECEIVED_FORMAT: u8 = 1;

impl Received {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(42);
        out.put_u8(RECEIVED_FORMAT);
        put_cursor(&mut out, &self.cursor);
        put_moved(&mut out, &self.moved);
        out.freeze()
    }

    pub(crate) fn decode(mut from: Bytes) -> Result<Self, WireError> {
        match from.try_get_u8()? {
            RECEIVED_FORMAT => {}
            other => return Err(WireError::Version(other)),
        }
        let received = Self { cursor: get_cursor(&mut from)?, moved: get_moved(&mut from)? };
        done(&from, received)
    }
}

/// Fuzz check: every frame that decodes from `stream` must survive a round trip.
#[cfg(feature = "testing")]
pub(crate) fn check_round_trip(stream: &[u8]) {
    let mut stream = Bytes::copy_from_slice(stream);
    while let Ok(Some(length)) = net::link::frame_len(&stream, MAX_SHORT_FRAME_BYTES) {
        stream.advance(4);
        let frame = stream.split_to(length.min(stream.len()));
        if let Ok(message) = ToTarget::decode(frame.clone()) {
            assert_eq!(ToTarget::decode(message.encode().slice(4..)), Ok(message));
        }
        if let Ok(message) = ToSource::decode(frame.clone()) {
            assert_eq!(ToSource::decode(message.encode().slice(4..)), Ok(message));
        }
        if let Ok(received) = Received::decode(frame) {
            assert_eq!(Received::decode(received.encode()), Ok(received));
        }
    }
}

#[cfg(test)]
mod tests;
